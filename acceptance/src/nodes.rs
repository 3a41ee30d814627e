//! The nodes of a test: a playground, a docker client for each node, and a temporary directory. All are
//! removed on drop.

use crate::docker::{CommandOutput, Docker};
use crate::etcd::Etcd;
use crate::image::Image;
use crate::lease::Lease;
use crate::{image, request, wait};
use gantry_cli::playground::{self, Node, Options, Playground};
use gantry_linux::netns::NetNs;
use gantry_model::error::chain;
use std::cell::{Ref, RefCell};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};
use std::time::Duration;

/// The image that most cases run: the sample server together with busybox.
pub const IMAGE: &str = "sample:1";

/// How the nodes are to be started.
#[derive(Debug)]
pub struct Setup {
    count: usize,
    flags: Vec<String>,
    gantry: PathBuf,
    dir: tempfile::TempDir,
}

impl Setup {
    /// `count` nodes of the current build. Two or more form a cluster.
    pub fn new(count: usize) -> Self {
        let dir = tempfile::tempdir().unwrap_or_else(|e| panic!("create a temporary directory: {e}"));
        Self { count, flags: flags(), gantry: gantry(), dir }
    }

    /// The same as [`Nodes::path`], for files that the daemons read when they start.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Adds flags for the daemons.
    #[must_use]
    pub fn flags(mut self, flags: &[&str]) -> Self {
        self.flags.extend(flags.iter().map(|&flag| flag.to_owned()));
        self
    }

    /// Runs the daemons from another `gantry` executable.
    #[must_use]
    pub fn run_by(self, gantry: PathBuf) -> Self {
        Self { gantry, ..self }
    }

    /// Starts the nodes.
    pub fn up(self) -> Nodes {
        let Self { count, flags: mut daemon_flags, gantry, dir } = self;
        let lease = Lease::acquire();
        // Tests must not use the host's own directories for certificates.
        daemon_flags.push(format!("--certs-dir={}", certificates_in(dir.path()).display()));
        let options = Options { name: lease.name.clone(), nodes: count, gantry, daemon_flags };
        let playground = playground::up(&options, &|line| println!("  {line}"))
            .unwrap_or_else(|e| panic!("bring up {count} nodes: {}", chain(&e)));
        let clients = playground.nodes.iter().map(|n| Docker::new(&n.socket, dir.path())).collect();
        Nodes { etcd: None, _lease: lease, playground: RefCell::new(playground), clients, dir }
    }
}

/// The nodes of one test.
pub struct Nodes {
    // Dropped in this order: etcd listens on an address of the playground, which uses the directory.
    etcd: Option<Etcd>,
    _lease: Lease,
    playground: RefCell<Playground>,
    clients: Vec<Docker>,
    dir: tempfile::TempDir,
}

impl Nodes {
    /// Starts `count` nodes of the current build. Two or more form a cluster.
    pub fn up(count: usize) -> Self {
        Setup::new(count).up()
    }

    /// Starts an etcd and moves the cluster's state there.
    #[must_use]
    pub fn on_etcd(self) -> Self {
        let etcd = Etcd::start(&self.outside_address().to_string(), &[]);
        self.cli(1).ok(&format!("swarm store move {} {}", etcd.url(), etcd.access()));
        Self { etcd: Some(etcd), ..self }
    }

    /// The etcd that has the cluster's state, after [`Nodes::on_etcd`].
    pub fn etcd(&self) -> Option<&Etcd> {
        self.etcd.as_ref()
    }

    /// The docker client of node `number`, counted from 1.
    pub fn docker(&self, number: usize) -> &Docker {
        &self.clients[number - 1]
    }

    /// Gantry's own command line for node `number`.
    pub fn cli(&self, number: usize) -> Docker {
        self.docker(number).by(gantry())
    }

    /// The docker clients of all nodes.
    pub fn all(&self) -> &[Docker] {
        &self.clients
    }

    /// The playground itself, for cases that cause faults.
    pub fn playground(&self) -> Ref<'_, Playground> {
        self.playground.borrow()
    }

    fn node(&self, number: usize) -> Node {
        self.playground.borrow().node(number).unwrap_or_else(|e| panic!("{e}")).clone()
    }

    /// Host name of node `number`.
    pub fn hostname(&self, number: usize) -> String {
        self.node(number).hostname
    }

    /// Address of node `number`.
    pub fn address(&self, number: usize) -> Ipv4Addr {
        self.node(number).address
    }

    /// `host:port` of the registry on the first node.
    pub fn registry(&self) -> String {
        self.playground.borrow().registry()
    }

    /// The address from which clients outside the cluster connect.
    pub fn outside_address(&self) -> Ipv4Addr {
        self.playground.borrow().outside
    }

    /// The folder of node `number` with what ends at a reboot.
    pub fn run_dir(&self, number: usize) -> PathBuf {
        self.node(number).run
    }

    /// Name of the node's network interface towards the others.
    pub fn uplink(&self, number: usize) -> &'static str {
        assert!(number <= self.clients.len());
        "eth0"
    }

    /// A path in the test's temporary directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The directory in which the daemons look for certificates of registries.
    pub fn certificates(&self) -> PathBuf {
        certificates_in(self.dir.path())
    }

    /// Starts a program in the network namespace of node `number`.
    pub fn spawn_on(&self, number: usize, mut command: Command) -> Child {
        let netns = self.playground.borrow().netns(number).unwrap_or_else(|e| panic!("node {number}: {e}"));
        inside(&netns, || command.spawn()).unwrap_or_else(|e| panic!("start a program on node {number}: {e}"))
    }

    /// Listens on an address of node `number`.
    pub fn listen_on(&self, number: usize, address: &str) -> TcpListener {
        let netns = self.playground.borrow().netns(number).unwrap_or_else(|e| panic!("node {number}: {e}"));
        let listener = inside(&netns, || TcpListener::bind(address));
        listener.unwrap_or_else(|e| panic!("listen on {address} of node {number}: {e}"))
    }

    /// Connects with an address from node `number`.
    pub fn connect_on(&self, number: usize, address: &str) -> std::io::Result<TcpStream> {
        let netns = self.playground.borrow().netns(number).unwrap_or_else(|e| panic!("node {number}: {e}"));
        inside(&netns, || TcpStream::connect(address))
    }

    /// Imports the sample image under [`IMAGE`] on node `number`.
    pub fn import_sample(&self, number: usize) {
        self.import(number, &[]);
    }

    /// Like [`Nodes::import_sample`], but with SIGKILL as the stop signal. As process 1 the programs in the
    /// image ignore other signals, so each task that a case removes would use up its grace period of ten
    /// seconds.
    pub fn import_quick_to_stop(&self, number: usize) {
        self.import(number, &["STOPSIGNAL SIGKILL"]);
    }

    fn import(&self, number: usize, changes: &[&str]) {
        let image = Image::new(&image::sample_rootfs()).change(r#"CMD ["/sample-server"]"#);
        let image = image.change("ENV PATH=/usr/bin:/bin").change("EXPOSE 80/tcp");
        let image = changes.iter().fold(image, |image, change| image.change(change));
        image.import(self.docker(number), IMAGE);
    }

    /// Kills a node's daemon with SIGKILL.
    pub fn kill_daemon(&self, number: usize) {
        self.playground
            .borrow()
            .kill_daemon(number)
            .unwrap_or_else(|e| panic!("kill daemon {number}: {}", chain(&e)));
    }

    /// Starts a node's daemon again and waits until it answers.
    pub fn start_daemon(&self, number: usize) {
        let outcome = self.playground.borrow_mut().start_daemon(number);
        outcome.unwrap_or_else(|e| panic!("start daemon {number}: {}", chain(&e)));
    }

    /// Starts a node's daemon and kills it after this time, whether it answers by then or not.
    pub fn start_daemon_killed_after(&self, number: usize, life: Duration) {
        let name = self.playground.borrow().name.clone();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                std::thread::sleep(life);
                // The thread opens the playground anew, because `self` is being changed here.
                if let Ok(playground) = Playground::open(&name) {
                    let _ended = playground.kill_daemon(number);
                }
            });
            // The start fails if the daemon is killed before it answers.
            let _either = self.playground.borrow_mut().start_daemon(number);
        });
        self.kill_daemon(number);
    }

    /// The log of a node's daemon so far.
    pub fn daemon_log(&self, number: usize) -> String {
        std::fs::read_to_string(self.node(number).log).unwrap_or_default()
    }

    /// Runs Gantry's own command line against a node.
    pub fn gantry(&self, number: usize, args: &[&str]) -> CommandOutput {
        let socket = format!("unix://{}", self.node(number).socket.display());
        let output = wait::output(Command::new(gantry()).args(["-H", &socket]).args(args));
        answer(output.unwrap_or_else(|e| panic!("start gantry: {e}")))
    }

    /// Replaces `NODE1` and so on in a URL or address by the nodes' addresses.
    fn resolve(&self, text: &str) -> String {
        let playground = self.playground.borrow();
        let named =
            |text: String, n: &Node| text.replace(&format!("NODE{}", n.number), &n.address.to_string());
        playground.nodes.iter().fold(text.to_owned(), named)
    }

    /// Sends a request from outside the cluster's namespaces. Returns the body, or why there is none.
    pub fn try_from_outside(&self, url: &str) -> Result<String, String> {
        request::get(&self.resolve(url))
    }

    /// Sends a request from outside that must succeed.
    pub fn from_outside(&self, url: &str) -> String {
        self.try_from_outside(url).unwrap_or_else(|reason| panic!("GET {url} from outside: {reason}"))
    }

    /// Sends a datagram from outside and returns the answer.
    pub fn udp_from_outside(&self, address: &str) -> String {
        request::udp(&self.resolve(address), "ping")
            .unwrap_or_else(|reason| panic!("udp to {address} from outside: {reason}"))
    }

    /// Sends a request from a node itself.
    pub fn on_node(&self, number: usize, url: &str) -> String {
        let netns = self.playground.borrow().netns(number).unwrap_or_else(|e| panic!("node {number}: {e}"));
        inside(&netns, || request::get(url))
            .unwrap_or_else(|reason| panic!("GET {url} on node {number}: {reason}"))
    }

    /// Runs the sample server as a client in the network namespace of a container's process. This works
    /// without the daemon.
    pub fn in_container_of(&self, pid: i64, args: &[&str]) -> String {
        let answer = client_of(pid, args);
        assert_eq!(answer.code, 0, "{args:?} in the network of process {pid}: {}", answer.err);
        answer.out
    }

    /// Node and id of one running container of a service, or why there is none.
    pub fn try_container_of(&self, service: &str) -> Result<(usize, String), String> {
        let filter = format!("label=com.docker.swarm.service.name={service}");
        for (index, docker) in self.clients.iter().enumerate() {
            let found = docker.try_run(["ps", "-q", "--filter", &filter, "--filter", "status=running"]);
            if let Some(id) = found.out.lines().next() {
                return Ok((index + 1, id.to_owned()));
            }
        }
        Err(format!("no node has a running container of {service}"))
    }

    /// Node and id of one running container of a service that must have one.
    pub fn container_of(&self, service: &str) -> (usize, String) {
        self.try_container_of(service).unwrap_or_else(|reason| panic!("{reason}"))
    }
}

/// Like [`Nodes::in_container_of`], but callable from any thread, and a failure is returned.
pub fn client_of(pid: i64, args: &[&str]) -> CommandOutput {
    let pid = u32::try_from(pid).unwrap_or_else(|_| panic!("no process id: {pid}"));
    let netns = NetNs::of_process(pid).unwrap_or_else(|e| panic!("process {pid}: {e}"));
    let output = inside(&netns, || wait::output(Command::new(image::sample_server()).args(&args[1..])));
    answer(output.unwrap_or_else(|e| panic!("start {args:?}: {e}")))
}

fn certificates_in(dir: &Path) -> PathBuf {
    dir.join("certs.d")
}

/// Additional flags for every daemon: `GANTRY_DAEMON_FLAGS`, split at spaces.
fn flags() -> Vec<String> {
    std::env::var("GANTRY_DAEMON_FLAGS").unwrap_or_default().split_whitespace().map(str::to_owned).collect()
}

fn inside<T: Send>(netns: &NetNs, work: impl FnOnce() -> T + Send) -> T {
    netns.run(work).unwrap_or_else(|e| panic!("enter a network namespace: {e}"))
}

fn answer(output: Output) -> CommandOutput {
    CommandOutput {
        code: output.status.code().unwrap_or(-1),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// The `gantry` executable, built by `cargo xtask build`.
pub fn gantry() -> PathBuf {
    std::env::var_os("GANTRY")
        .map_or_else(|| panic!("GANTRY is not set: run this with cargo xtask"), PathBuf::from)
}
