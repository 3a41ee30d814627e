//! A step talks to the SSH agent of the client.

use crate::Bench;
use crate::project::Project;
use acceptance::docker::Docker;
use acceptance::nodes::IMAGE;
use acceptance::programs::Programs;
use acceptance::suite::Case;
use acceptance::{packages, wait};
use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

/// The cases.
pub const CASES: &[Case<Bench>] = &[
    ("a_step_gets_answers_from_the_clients_agent", a_step_gets_answers_from_the_clients_agent),
    ("the_socket_of_the_clients_agent_stays_as_it_is", the_socket_of_the_clients_agent_stays_as_it_is),
    ("a_key_file_serves_in_place_of_an_agent", a_key_file_serves_in_place_of_an_agent),
];

/// Puts `ssh-add` with its libraries into a context, and makes a key beside it.
const GATHER: &str = r#"set -e; mkdir tools; ssh-keygen -q -t ed25519 -N '' -f "$0"
ldd /usr/bin/ssh-add | grep -o '/[^ ]*' | xargs cp -L --parents -t tools /usr/bin/ssh-add"#;

/// A key, and a project whose step asks an agent for its keys.
struct Asking {
    project: Project,
    keys: tempfile::TempDir,
}

impl Asking {
    /// `ssh-add -L` sends the request 11 of the agent's protocol, and prints the keys in the answer 12.
    fn new(options: &str, user: &str) -> Self {
        let project = Project::new(&format!(
            "FROM {IMAGE}\nCOPY tools /\nUSER {user}\nRUN --mount=type=ssh,required=true{options} ssh-add -L >/tmp/keys\n"
        ));
        let asking = Self { project, keys: tempfile::tempdir().expect("a folder") };
        let mut gather = Command::new("sh");
        packages::printed(gather.args(["-c", GATHER]).arg(asking.key()).current_dir(asking.project.path()));
        asking
    }

    fn key(&self) -> PathBuf {
        self.keys.path().join("key")
    }

    /// Starts an agent that has the key. Gives its socket, too.
    fn agent(&self) -> (Programs, PathBuf) {
        let socket = self.keys.path().join("agent.sock");
        let agent = Command::new("ssh-agent").arg("-Da").arg(&socket).stdout(Stdio::null()).spawn();
        let agent = Programs(vec![agent.expect("ssh-agent")]);
        let connect = || UnixStream::connect(&socket).map_err(|error| error.to_string());
        wait::until("the agent listens", Duration::from_secs(10), connect);
        packages::printed(Command::new("ssh-add").arg(self.key()).env("SSH_AUTH_SOCK", &socket));
        (agent, socket)
    }

    /// Builds with this value of `--ssh`. The step must see the key.
    fn sees_the_key(&self, docker: &Docker, ssh: &str) {
        self.project.build(docker, &format!("-t asked --no-cache --ssh {ssh}"));
        let public = std::fs::read_to_string(self.key().with_extension("pub")).expect("the public key");
        let seen = docker.ok("run --rm asked cat /tmp/keys");
        // The kind of the key comes first, and a comment last.
        assert_eq!(seen.split(' ').nth(1), public.split(' ').nth(1), "{ssh}");
        docker.ok("rmi asked");
    }
}

fn a_step_gets_answers_from_the_clients_agent(bench: &Bench) {
    let asking = Asking::new("", "0");
    let (_agent, socket) = asking.agent();
    let socket = socket.display().to_string();
    for docker in [bench.docker(), bench.gantry()] {
        asking.sees_the_key(&docker, &format!("default={socket}"));
        let docker = docker.with("SSH_AUTH_SOCK", &socket);
        asking.sees_the_key(&docker, "default");
        let refused = asking.project.try_build(&docker, "--no-cache");
        assert_ne!(refused.code, 0, "the step has an agent that nobody gave to it");
    }
}

fn the_socket_of_the_clients_agent_stays_as_it_is(bench: &Bench) {
    for (options, user) in [("", "0"), (",mode=0666,uid=5", "5")] {
        let asking = Asking::new(options, user);
        let (_agent, socket) = asking.agent();
        // It differs in all from what the steps ask for.
        std::os::unix::fs::chown(&socket, Some(7), Some(8)).expect("give the socket away");
        std::fs::set_permissions(&socket, Permissions::from_mode(0o700)).expect("change the socket's mode");
        asking.sees_the_key(&bench.gantry(), &format!("default={}", socket.display()));
        let after = socket.metadata().expect("the socket");
        assert_eq!((after.uid(), after.gid(), after.mode() & 0o7777), (7, 8, 0o700), "{options}");
    }
}

fn a_key_file_serves_in_place_of_an_agent(bench: &Bench) {
    let asking = Asking::new(",id=deploy", "0");
    for docker in [bench.docker(), bench.gantry()] {
        asking.sees_the_key(&docker, &format!("deploy={}", asking.key().display()));
    }
}
