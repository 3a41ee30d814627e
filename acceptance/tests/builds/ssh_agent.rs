//! SSH agent forwarding to build steps and `git`.

use crate::builds::Fixture;
use crate::builds::project::Project;
use crate::clients::packages as python;
use acceptance::children::ChildGuard;
use acceptance::docker::Docker;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    case("a_step_gets_answers_from_the_clients_agent", a_step_gets_answers_from_the_clients_agent),
    full("the_socket_of_the_clients_agent_stays_as_it_is", the_socket_of_the_clients_agent_stays_as_it_is),
    full("a_key_file_serves_in_place_of_an_agent", a_key_file_serves_in_place_of_an_agent),
    full("git_logs_in_with_the_clients_key", git_logs_in_with_the_clients_key),
];

/// Copies `ssh-add` and its libraries into the context and generates a key outside it.
const SETUP_SCRIPT: &str = r#"set -e; mkdir tools; ssh-keygen -q -t ed25519 -N '' -f "$0"
ldd /usr/bin/ssh-add | grep -o '/[^ ]*' | xargs cp -L --parents -t tools /usr/bin/ssh-add"#;

/// An SSH key and a project whose build step lists the agent's keys.
struct AgentProject {
    project: Project,
    keys: tempfile::TempDir,
}

impl AgentProject {
    /// Creates the project. `ssh-add -L` sends agent message 11 (request identities) and prints the keys from
    /// reply 12.
    fn new(options: &str, user: &str) -> Self {
        let project = Project::new(&format!(
            "FROM {IMAGE}\nCOPY tools /\nUSER {user}\nRUN --mount=type=ssh,required=true{options} ssh-add -L >/tmp/keys\n"
        ));
        let asking = Self { project, keys: tempfile::tempdir().expect("a folder") };
        let mut gather = Command::new("sh");
        wait::stdout(gather.args(["-c", SETUP_SCRIPT]).arg(asking.key()).current_dir(asking.project.path()));
        asking
    }

    fn key(&self) -> PathBuf {
        self.keys.path().join("key")
    }

    /// Starts an agent holding the key and returns it with its socket path.
    fn agent(&self) -> (ChildGuard, PathBuf) {
        let socket = self.keys.path().join("agent.sock");
        let agent = Command::new("ssh-agent").arg("-Da").arg(&socket).stdout(Stdio::null()).spawn();
        let agent = ChildGuard(vec![agent.expect("ssh-agent")]);
        let connect = || UnixStream::connect(&socket).map_err(|error| error.to_string());
        wait::until("the agent listens", Duration::from_secs(10), connect);
        wait::stdout(Command::new("ssh-add").arg(self.key()).env("SSH_AUTH_SOCK", &socket));
        (agent, socket)
    }

    /// Builds with the given `--ssh` value and asserts that the step sees the key.
    fn sees_the_key(&self, docker: &Docker, ssh: &str) {
        self.project.build(docker, &format!("-t asked --no-cache --ssh {ssh}"));
        let public = std::fs::read_to_string(self.key().with_extension("pub")).expect("the public key");
        let seen = docker.ok("run --rm asked cat /tmp/keys");
        // Compare only the key data, not the type or comment.
        assert_eq!(seen.split(' ').nth(1), public.split(' ').nth(1), "{ssh}");
        docker.ok("rmi asked");
    }
}

fn a_step_gets_answers_from_the_clients_agent(bench: &Fixture) {
    let asking = AgentProject::new("", "0");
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

fn the_socket_of_the_clients_agent_stays_as_it_is(bench: &Fixture) {
    for (options, user) in [("", "0"), (",mode=0666,uid=5", "5")] {
        let asking = AgentProject::new(options, user);
        let (_agent, socket) = asking.agent();
        // Use an owner, group and mode that differ from those the steps request.
        std::os::unix::fs::chown(&socket, Some(7), Some(8)).expect("give the socket away");
        std::fs::set_permissions(&socket, Permissions::from_mode(0o700)).expect("change the socket's mode");
        asking.sees_the_key(&bench.gantry(), &format!("default={}", socket.display()));
        let after = socket.metadata().expect("the socket");
        assert_eq!((after.uid(), after.gid(), after.mode() & 0o7777), (7, 8, 0o700), "{options}");
    }
}

fn a_key_file_serves_in_place_of_an_agent(bench: &Fixture) {
    let asking = AgentProject::new(",id=deploy", "0");
    for docker in [bench.docker(), bench.gantry()] {
        asking.sees_the_key(&docker, &format!("deploy={}", asking.key().display()));
    }
}

/// A Git SSH server for its working directory that accepts a single key. The host key changes on every start.
const SERVER: &str = r#"
import asyncio, asyncssh, shlex, sys
async def upload(client):
    pipe = asyncio.subprocess.PIPE
    git = await asyncio.create_subprocess_exec("git", "upload-pack", "." + shlex.split(client.command)[1], stdin=pipe, stdout=pipe)
    async def copy(reader, writer):
        while data := await reader.read(65536):
            writer.write(data)
        writer.write_eof()
    await asyncio.gather(copy(client.stdin, git.stdin), copy(git.stdout, client.stdout))
    client.exit(await git.wait())
async def main():
    key = asyncssh.generate_private_key("ssh-ed25519")
    await asyncssh.listen("127.0.0.1", 2219, reuse_address=True, server_host_keys=[key], authorized_client_keys=sys.argv[1],
                          process_factory=upload, encoding=None)
    await asyncio.Future()
asyncio.run(main())
"#;

fn git_logs_in_with_the_clients_key(bench: &Fixture) {
    const REMOTE: &str = "ssh://git@127.0.0.1:2219/shop.git";
    let (asking, dockerfile) = (AgentProject::new("", "0"), format!("FROM {IMAGE}\nCOPY f /f\n"));
    let files = Project::new("").with("shop.git/Dockerfile", &dockerfile).with("shop.git/f", "private");
    let script =
        "git init -qb main && git add . && git -c user.name=a -c user.email=a@example.org commit -qm first";
    wait::stdout(Command::new("sh").args(["-c", script]).current_dir(files.path().join("shop.git")));
    let serve = || {
        let mut server = Command::new("python3");
        server.args(["-Wignore", "-c", SERVER]).arg(asking.key().with_extension("pub"));
        server.env("PYTHONPATH", python::python()).current_dir(files.path());
        let server = ChildGuard(vec![bench.nodes.spawn_on(1, server)]);
        let connect = || bench.nodes.connect_on(1, "127.0.0.1:2219").map_err(|error| error.to_string());
        wait::until("the server listens", Duration::from_secs(30), connect);
        server
    };
    let (server, ssh) = (serve(), format!("--ssh default={}", asking.key().display()));
    let adding = Project::new(&format!("FROM {IMAGE}\nADD {REMOTE} /\n"));
    for docker in [bench.docker(), bench.gantry()] {
        for context in [REMOTE.to_owned(), adding.path().display().to_string()] {
            docker.ok(&format!("build -t cloned {ssh} {context}"));
            assert_eq!(docker.ok("run --rm cloned cat /f"), "private");
            docker.ok("rmi cloned");
        }
        // The cached repository must not be served to a client without the key.
        let refused = adding.try_build(&docker, "");
        assert!(refused.code != 0 && refused.err.contains("Permission denied"), "{refused:?}");
    }
    drop(server);
    let _other = serve();
    let refused = adding.try_build(&bench.gantry(), &ssh);
    assert!(refused.code != 0 && refused.err.contains("Host key verification failed"), "{refused:?}");
}
