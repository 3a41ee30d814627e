//! Tests of `gantry up` and related Compose commands on a standalone node. The tests of Compose keys also run
//! on a three-node cluster.

mod commands;
mod compose_compat;
mod coverage;
mod deployments;
mod faults;
mod image_updates;
mod init_containers;
mod keys;
mod languages;
mod lifecycle;
mod nested_keys;
mod ownership;
mod ports;
mod selection;
mod sources;
mod specification;
mod tools;
mod updates;
mod yaml;

use acceptance::docker::{CommandOutput, Docker};
use acceptance::nodes::{Nodes, Setup};
use acceptance::suite::{Case, Suite};
use std::path::PathBuf;
use tempfile::TempDir;

/// A node with the sample image.
pub struct Fixture {
    pub nodes: Nodes,
    /// A private CDI spec directory, so that other tests' nodes do not discover these devices.
    devices: TempDir,
}

impl Fixture {
    /// Starts `count` nodes.
    pub fn new(count: usize) -> Self {
        let devices = tempfile::tempdir().unwrap_or_else(|e| panic!("make a folder for devices: {e}"));
        let flag = format!("--cdi-spec-dir={}", devices.path().display());
        let nodes = Setup::new(count).flags(&[&flag]).up();
        nodes.import_quick_to_stop(1);
        Self { nodes, devices }
    }

    /// Returns the client for a container's node, preferring the node where a container of that name is
    /// running.
    pub fn docker_of(&self, container: &str) -> &Docker {
        let runs = |docker: &Docker| {
            let found = docker.get(&format!("containers/{container}/json")).ok()?;
            Some(found["State"]["Running"] == true)
        };
        let nodes = self.nodes.all().iter().filter_map(|docker| Some((runs(docker)?, docker)));
        let found = nodes.max_by_key(|(runs, _)| *runs);
        found.unwrap_or_else(|| panic!("no node has a container {container}")).1
    }

    /// Returns a client that uses Gantry's CLI.
    pub fn gantry(&self) -> Docker {
        self.nodes.cli(1)
    }

    /// Writes a file in the application directory and returns its path.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.nodes.path("app").join(name);
        let written = std::fs::create_dir_all(path.parent().unwrap_or(&path))
            .and_then(|()| std::fs::write(&path, text));
        written.unwrap_or_else(|e| panic!("write {}: {e}", path.display()));
        path
    }

    /// Runs a `gantry compose` subcommand for the application.
    pub fn compose(&self, words: &[&str]) -> CommandOutput {
        let file = self.nodes.path("app").join("compose.yaml").display().to_string();
        self.gantry().try_run(["compose", "-f", &file].iter().chain(words))
    }

    /// Writes the Compose file and runs `up`.
    pub fn try_up(&self, text: &str, flags: &[&str]) -> CommandOutput {
        self.write("compose.yaml", text);
        self.compose(&[&["up"], flags].concat())
    }

    /// Like [`Self::try_up`], but panics on failure.
    pub fn up(&self, text: &str) -> String {
        let answer = self.try_up(text, &[]);
        assert_eq!(answer.code, 0, "{}\n{}", answer.err, answer.out);
        answer.err
    }

    /// Makes a single node a manager, as the first `gantry up` would.
    pub fn ensure_swarm(&self) {
        if !self.is_cluster() {
            self.nodes.docker(1).ok(&format!("swarm init --advertise-addr {}", self.nodes.address(1)));
        }
    }

    /// Returns whether the fixture has more than one node.
    pub fn is_cluster(&self) -> bool {
        self.nodes.all().len() > 1
    }

    /// Runs a `gantry compose` subcommand and returns its output. Panics on failure.
    pub fn done(&self, words: &[&str]) -> String {
        let answer = self.compose(words);
        assert_eq!(answer.code, 0, "{words:?}: {}{}", answer.err, answer.out);
        answer.out.trim().to_owned()
    }

    /// Runs a command in a service's container and returns its output.
    pub fn exec(&self, service: &str, words: &[&str]) -> String {
        let answer = self.compose(&[&["exec", "-T", service], words].concat());
        assert_eq!(answer.code, 0, "{words:?} in {service}: {}", answer.err);
        answer.out.trim().to_owned()
    }
}

/// Cases that are also run on three nodes.
const SHARED_CASES: [&[Case<Fixture>]; 11] = [
    keys::CASES,
    init_containers::SHARED_CASES,
    specification::CASES,
    nested_keys::CASES,
    ports::CASES,
    commands::CASES,
    selection::SHARED_CASES,
    faults::SHARED_CASES,
    compose_compat::SHARED_CASES,
    sources::SHARED_CASES,
    updates::SHARED_CASES,
];
const SINGLE_NODE_CASES: [&[Case<Fixture>]; 10] = [
    image_updates::CASES,
    ownership::CASES,
    coverage::CASES,
    init_containers::CASES,
    deployments::CASES,
    updates::CASES,
    faults::CASES,
    compose_compat::CASES,
    sources::CASES,
    selection::CASES,
];

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("applications", || Fixture::new(1), &[SINGLE_NODE_CASES.as_slice(), &SHARED_CASES].concat());
    suite.add_with("applications::cluster", || Fixture::new(3), &SHARED_CASES, Case::in_full_tier);
    suite.add(
        "applications::failover",
        || Fixture::new(3),
        &[deployments::CLUSTER_CASES, ownership::CLUSTER_CASES],
    );
    suite.add("applications::languages", || Fixture::new(1), &[languages::CASES]);
    suite.add("applications::yaml", || (), &[yaml::CASES]);
    suite.add("applications::tools", || Fixture::new(1), &[tools::CASES]);
    lifecycle::register(suite);
}
