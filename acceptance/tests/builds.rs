//! Dockerfile builds with each supported client: Docker with and without buildx and Compose, and
//! `gantry build`.

mod cache;
mod debug;
pub mod docker_cli;
mod dockerfiles;
mod emulation;
mod faults;
mod flags;
mod history;
mod image_api;
mod language;
mod logins;
mod machines;
mod outputs;
pub mod project;
mod projects;
pub mod proxy;
mod remote;
mod sessions;
mod ssh_agent;
mod stages;
mod tools;

use acceptance::docker::Docker;
use acceptance::fixtures;
use acceptance::nodes::Nodes;
use acceptance::suite::Suite;
use std::path::PathBuf;

/// A node with the sample image, and the stock clients.
pub struct Fixture {
    nodes: Nodes,
    stock: PathBuf,
}

impl Fixture {
    fn new() -> Self {
        let nodes = Nodes::up(1);
        nodes.import_sample(1);
        Self { nodes, stock: docker_cli::clients() }
    }

    /// Returns the Docker CLI with buildx and Compose.
    pub fn docker(&self) -> Docker {
        self.docker_of(&self.nodes, 1)
    }

    /// Like [`Self::docker`], for a node started by the test.
    pub fn docker_of(&self, nodes: &Nodes, number: usize) -> Docker {
        docker_cli::configure(&nodes.path("config.json"), &self.stock);
        nodes.docker(number).by(self.stock.join("docker"))
    }

    /// Returns Debian 12's Docker CLI 20.10, which builds via `POST /build?version=2`.
    pub fn debians(&self) -> Docker {
        self.nodes.docker(1).by("/usr/bin/docker".into()).with("DOCKER_BUILDKIT", "1")
    }

    /// Returns a client that uses Gantry's CLI.
    pub fn gantry(&self) -> Docker {
        self.nodes.cli(1)
    }
}

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    let cases = &[
        language::CASES,
        dockerfiles::CASES,
        cache::CASES,
        stages::CASES,
        machines::CASES,
        sessions::CASES,
        ssh_agent::CASES,
        logins::CASES,
        outputs::CASES,
        flags::CASES,
        history::CASES,
        remote::CASES,
        faults::CASES,
        projects::CASES,
        image_api::CASES,
        debug::CASES,
        tools::CASES,
    ];
    suite.add_with("builds", Fixture::new, cases, |case| case.requires(fixtures::micromamba));
    suite.add("builds", Fixture::new, &[emulation::CASES]);
}
