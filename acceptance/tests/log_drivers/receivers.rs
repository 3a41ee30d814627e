//! Log receivers on the node's loopback interface. Each writes the parsed messages to a JSON Lines file.

use crate::log_drivers::WAIT_TIMEOUT;
use acceptance::children::ChildGuard;
use acceptance::nodes::Nodes;
use acceptance::{fixtures, wait};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// npm packages for the Fluentd project's server and a GELF server. Neither Debian nor conda-forge has
/// fluentd or fluent-bit.
const NODE: [&str; 2] = ["@fluent-org/logger@1.0.10", "graygelf@2.0.0"];

/// A receiver that runs until it is dropped.
pub struct Receiver {
    programs: ChildGuard,
    file: PathBuf,
}

/// Writes `ca.crt`, `server.{crt,key}` and `client.{crt,key}`.
pub fn make_certificates(nodes: &Nodes) {
    let write = |name: &str, text: String| fs::write(nodes.path(name), text).expect("a file");
    let (mut authority, key) = (CertificateParams::default(), KeyPair::generate().expect("a key"));
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "authority");
    write("ca.crt", authority.self_signed(&key).expect("a certificate").pem());
    let issuer = Issuer::new(authority, key);
    for name in ["server", "client"] {
        let key = KeyPair::generate().expect("a key");
        let params = CertificateParams::new(["127.0.0.1".to_owned(), format!("{name}.test")]).expect("names");
        write(&format!("{name}.crt"), params.signed_by(&key, &issuer).expect("a certificate").pem());
        write(&format!("{name}.key"), key.serialize_pem());
    }
}

impl Receiver {
    /// Starts rsyslog with UDP and TCP on port 5514, mutual TLS on port 6514, and the Unix socket
    /// `rsyslog.sock`.
    pub fn rsyslog(nodes: &Nodes) -> Receiver {
        let dir = nodes.path("").display().to_string();
        fs::write(nodes.path("rsyslog.conf"), include_str!("rsyslog.conf").replace("FOLDER/", &dir))
            .expect("a file");
        let mut command = Command::new("/usr/sbin/rsyslogd");
        command.args(["-n", "-iNONE", "-f"]).arg(nodes.path("rsyslog.conf"));
        let receiver = Receiver::start(nodes, command);
        for port in [5514, 6514] {
            await_port(nodes, port);
        }
        receiver
    }

    /// Starts the servers in `servers.js`.
    pub fn servers(nodes: &Nodes) -> Receiver {
        let tree = fixtures::npm("log-receivers", &NODE);
        let mut command = Command::new("node");
        command.args(["--eval", include_str!("servers.js")]).env("NODE_PATH", tree.join("node_modules"));
        command.current_dir(nodes.path(""));
        let receiver = Receiver::start(nodes, command);
        await_port(nodes, 8089);
        receiver
    }

    /// Starts a process that prints the messages it receives.
    pub fn start(nodes: &Nodes, mut command: Command) -> Receiver {
        let file = nodes.path("received");
        let _none = fs::remove_file(&file);
        command.stdin(Stdio::null()).stdout(File::create(&file).expect("a file"));
        Receiver { programs: ChildGuard(vec![nodes.spawn_on(1, command)]), file }
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.programs.0[0]), signal).expect("a signal");
    }

    /// Waits for at least `count` messages with `tag` and returns all of them.
    pub fn await_count(&self, tag: &str, count: usize) -> Vec<Value> {
        self.await_that(tag, |found| found.len() >= count)
    }

    /// Waits until the messages with `tag` satisfy `is_wanted`.
    pub fn await_that(&self, tag: &str, is_wanted: impl Fn(&[Value]) -> bool) -> Vec<Value> {
        wait::until(&format!("the messages of {tag}"), WAIT_TIMEOUT, || {
            let text = fs::read_to_string(&self.file).unwrap_or_default();
            let all = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let found: Vec<Value> = all.filter(|message| message["tag"] == tag).collect();
            let last = text.lines().last().unwrap_or_default();
            let told = format!("there are {}, and the last of any tag is {last:.300}", found.len());
            if is_wanted(&found) { Ok(found) } else { Err(told) }
        })
    }
}

fn await_port(nodes: &Nodes, port: u16) {
    // Check the socket table, because a probe connection would cause errors in a TLS server.
    let table = format!("/proc/{}/net/tcp", nodes.playground().nodes[0].holder());
    wait::until(&format!("a receiver at port {port}"), WAIT_TIMEOUT, || {
        let sockets = fs::read_to_string(&table).unwrap_or_default();
        wait::that(sockets.contains(&format!(":{port:04X} 00000000:0000 0A")), "nobody listens")
    });
}

/// An empty directory mounted over a host directory, visible only to the node.
pub struct MaskedDir {
    holder: String,
    dir: String,
}

impl MaskedDir {
    pub fn new(nodes: &Nodes, dir: &str) -> MaskedDir {
        let hidden =
            MaskedDir { holder: nodes.playground().nodes[0].holder().to_string(), dir: dir.to_owned() };
        wait::stdout(&mut hidden.command(&format!("mkdir -p {dir} && mount -t tmpfs hidden {dir}")));
        hidden
    }

    /// Builds a command that runs `script` in the node's mount and network namespaces.
    pub fn command(&self, script: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--net", "--target", &self.holder, "sh", "-c", script]);
        command
    }
}

impl Drop for MaskedDir {
    fn drop(&mut self) {
        let _gone = self.command(&format!("umount --lazy {}", self.dir)).status();
    }
}

/// A systemd journal that is private to the node.
pub struct Journal {
    _programs: ChildGuard,
    hidden: MaskedDir,
}

impl Journal {
    pub fn start(nodes: &Nodes) -> Journal {
        let hidden = MaskedDir::new(nodes, "/run/systemd");
        // Give journald a private /run, because the node shares the host's.
        let script = "mkdir /run/systemd/journal /run/systemd/run && exec unshare --mount sh -c \
            'cd /run/systemd && mkdir run/systemd && mount --bind . run/systemd && mount --rbind run /run \
            && exec /lib/systemd/systemd-journald'";
        let journald = hidden.command(script).stdout(Stdio::null()).spawn().expect("journald");
        Journal { _programs: ChildGuard(vec![journald]), hidden }
    }

    /// Waits for `count` journal entries from a container.
    pub fn await_count(&self, name: &str, count: usize) -> Vec<Value> {
        let line = format!("journalctl -D /run/systemd/run/log/journal --all -o json CONTAINER_NAME={name}");
        wait::until("the entries of the journal", WAIT_TIMEOUT, || {
            let answer = acceptance::docker::answer(
                wait::output(&mut self.hidden.command(&line)).expect("journalctl"),
            );
            let found: Vec<Value> =
                answer.out.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
            if found.len() >= count { Ok(found) } else { Err(format!("{found:?} {}", answer.err)) }
        })
    }
}
