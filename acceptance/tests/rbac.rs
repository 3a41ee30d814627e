//! Access control on three nodes (docs/guides/access-control.md). Authorization decisions have their own unit
//! tests; these tests verify that every entry point enforces them.

mod builds;
mod clients;
mod dashboard;
mod endpoints;
mod escapes;
mod http_ingress;
mod monitoring;
mod permission_matrix;
mod providers;
mod registry;
mod teams;
mod users;
mod web;

use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::docker::{CommandOutput, Docker};
use acceptance::nodes::{Nodes, Setup};
use acceptance::suite::Suite;
use acceptance::{fixtures, wait};
use serde_json::Value;
use std::ops::Deref;
use std::path::{Path, PathBuf};

/// The password of all users.
const PASSWORD: &str = "correct horse";

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add(
        "rbac",
        Fixture::new,
        &[
            permission_matrix::CASES,
            endpoints::CASES,
            escapes::CASES,
            teams::CASES,
            monitoring::CASES,
            users::CASES,
            clients::CASES,
            http_ingress::CASES,
            builds::CASES,
            dashboard::CASES,
            registry::CASES,
            providers::CASES,
        ],
    );
}

/// Returns the TLS flags for a daemon or client, using the certificate `name` if given.
fn tls_flags(keys: &Path, name: Option<&str>) -> Vec<String> {
    let flag = |flag: &str, file: &str| format!("--{flag}={}", keys.join(file).display());
    let own = name
        .iter()
        .flat_map(|name| [flag("tlscert", &format!("{name}.crt")), flag("tlskey", &format!("{name}.key"))]);
    ["--tlsverify".to_owned(), "--host=tcp://127.0.0.1:2376".to_owned(), flag("tlscacert", "ca.crt")]
        .into_iter()
        .chain(own)
        .collect()
}

/// The nodes and their TLS certificate directory.
struct Fixture(Nodes, PathBuf);

impl Deref for Fixture {
    type Target = Nodes;

    fn deref(&self) -> &Nodes {
        &self.0
    }
}

impl Fixture {
    fn new() -> Self {
        // One of the tests uses a browser.
        fixtures::isolate_network();
        let setup = Setup::new(3);
        let keys = setup.path("keys");
        std::fs::create_dir(&keys).expect("create a directory");
        acceptance::certificates::write(&keys, &["server", "alice", "stranger"]).expect("certificates");
        let mut flags = tls_flags(&keys, Some("server"));
        let users = keys.join("panel.users");
        std::fs::write(&users, dashboard::HTPASSWD).expect("a file");
        flags.push(format!("--dashboard-htpasswd={}", users.display()));
        flags.extend(
            ["--dashboard-listen=127.0.0.1:9321", "--registry-listen=0.0.0.0:5000"].map(str::to_owned),
        );
        let nodes = setup.flags(&flags.iter().map(String::as_str).collect::<Vec<_>>()).up();
        (1..=3).for_each(|number| nodes.import_quick_to_stop(number));
        Fixture(nodes, keys)
    }

    /// Waits until the current rules have propagated to all nodes.
    fn settle(&self) {
        self.docker(1).call("POST", "gantry/settled", &Value::Null).expect("a leader");
        // A read makes each manager catch up with all earlier writes.
        self.all().iter().for_each(|docker| drop(docker.get("gantry/sockets")));
    }

    /// Creates the teams that space-separated `grants` name, unless they exist.
    fn create_teams(&self, grants: &str) {
        for team in grants.split([' ', ',']).filter_map(|term| term.strip_prefix("team=")) {
            if self.docker(1).get(&format!("gantry/teams/{team}")).is_err() {
                self.cli(1).ok(&format!("team create {team}"));
            }
        }
    }

    /// Creates a scoped socket with space-separated `grants` and returns a Docker client for it on the first
    /// node.
    fn socket(&self, name: &str, grants: &str) -> Docker {
        self.create_teams(grants);
        let only: String = grants.split(' ').map(|grant| format!(" --only {grant}")).collect();
        self.docker(1).at(Path::new(&self.cli(1).ok(&format!("socket create {name}{only}"))))
    }

    /// Returns a Docker client for the scoped socket `name` on node `number`.
    fn socket_on(&self, number: usize, name: &str) -> Docker {
        let docker =
            self.docker(number).at(&self.run_dir(number).join(format!("sockets/{name}/docker.sock")));
        wait::until("the node serves the socket", WAIT_TIMEOUT, || docker.get("version"));
        docker
    }

    /// Creates the `admin` user if it does not exist.
    fn admin(&self) {
        if self.docker(1).get("gantry/users/admin").is_err() {
            succeeds(
                &self.cli(1).with_input(
                    "user create admin --grant administrator --password-stdin",
                    PASSWORD.as_bytes(),
                ),
            );
        }
    }

    /// Creates a user with [`PASSWORD`] and returns a token for it.
    fn token(&self, name: &str, grants: &str) -> String {
        self.admin();
        self.create_teams(grants);
        let grants: String = grants.split_whitespace().map(|grant| format!(" --grant {grant}")).collect();
        succeeds(
            &self
                .cli(1)
                .with_input(&format!("user create {name} --password-stdin{grants}"), PASSWORD.as_bytes()),
        );
        self.cli(1).ok(&format!("token create --user {name}"))
    }

    /// Creates a user and returns an authenticated Gantry client for the first node.
    fn user(&self, name: &str, grants: &str) -> Docker {
        self.cli(1).with("GANTRY_TOKEN", self.token(name, grants))
    }

    /// Returns a Docker client whose config file supplies `token`.
    fn stock(&self, number: usize, token: &str) -> Docker {
        let dir = self.path(&format!("config-{}", &token[..16]));
        std::fs::create_dir_all(&dir).expect("a folder");
        let config = serde_json::json!({"HttpHeaders": {"Authorization": format!("Bearer {token}")}});
        std::fs::write(dir.join("config.json"), config.to_string()).expect("a configuration");
        self.docker(number).with("DOCKER_CONFIG", dir.to_string_lossy())
    }
}

/// Repeats a command until its output contains `text`.
fn shows(client: &Docker, line: &str, text: &str) {
    wait::until(&format!("{line} shows {text}"), WAIT_TIMEOUT, || {
        let answer = client.try_run(line.split(' '));
        wait::that(answer.out.contains(text) || answer.err.contains(text), format!("{answer:?}"))
    });
}

#[track_caller]
fn succeeds(answer: &CommandOutput) {
    assert_eq!(answer.code, 0, "{answer:?}");
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "not all of {parts:?} are in:\n{text}");
}

/// Asserts that a command is denied for lack of a permission that starts with `right`.
#[track_caller]
fn refused(client: &Docker, line: &str, right: &str) {
    let answer = client.fails(line);
    let said = answer.out + &answer.err;
    assert!(
        said.contains(&format!("the permission {right}")),
        "{line}: expected the permission {right} in:\n{said}"
    );
}
