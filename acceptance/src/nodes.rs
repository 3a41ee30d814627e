//! A test cluster: a playground, a Docker client per node and a temporary directory, all removed on drop.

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

/// The default test image, containing the sample server and BusyBox.
pub const IMAGE: &str = "sample:1";

/// A builder for [`Nodes`].
#[derive(Debug)]
pub struct Setup {
    count: usize,
    flags: Vec<String>,
    gantry: PathBuf,
    dir: tempfile::TempDir,
}

impl Setup {
    /// Configures `count` nodes running the current build. Two or more form a cluster.
    pub fn new(count: usize) -> Self {
        let dir = tempfile::tempdir().unwrap_or_else(|e| panic!("create a temporary directory: {e}"));
        Self { count, flags: flags(), gantry: gantry(), dir }
    }

    /// Like [`Nodes::path`], for files that must exist before the daemons start.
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
        // Keep tests away from the host's certificate directories.
        daemon_flags.push(format!("--certs-dir={}", certificates_in(dir.path()).display()));
        let options = Options { name: lease.name.clone(), nodes: count, gantry, daemon_flags };
        let playground = playground::up(&options, &|line| println!("  {line}"))
            .unwrap_or_else(|e| panic!("bring up {count} nodes: {}", chain(&e)));
        let clients = playground.nodes.iter().map(|n| Docker::new(&n.socket, dir.path())).collect();
        Nodes {
            client: self::gantry(),
            etcd: None,
            _lease: lease,
            playground: RefCell::new(playground),
            clients,
            dir,
        }
    }
}

/// The nodes of one test.
pub struct Nodes {
    // Drop order matters: etcd listens on a playground address, and the playground uses the directory.
    etcd: Option<Etcd>,
    _lease: Lease,
    playground: RefCell<Playground>,
    clients: Vec<Docker>,
    /// The executable of [`Nodes::cli`].
    client: PathBuf,
    dir: tempfile::TempDir,
}

impl Nodes {
    /// Starts `count` nodes of the current build. Two or more form a cluster.
    pub fn up(count: usize) -> Self {
        Setup::new(count).up()
    }

    /// Starts etcd and migrates the cluster state to it.
    #[must_use]
    pub fn on_etcd(self) -> Self {
        let etcd = Etcd::start(&self.outside_address().to_string(), &[]);
        self.cli(1).ok(&format!("swarm store move {} {}", etcd.url(), etcd.access()));
        Self { etcd: Some(etcd), ..self }
    }

    /// Returns the etcd cluster started by [`Nodes::on_etcd`], if any.
    pub fn etcd(&self) -> Option<&Etcd> {
        self.etcd.as_ref()
    }

    /// Returns the Docker client for node `number` (1-based).
    pub fn docker(&self, number: usize) -> &Docker {
        &self.clients[number - 1]
    }

    /// Has [`Nodes::cli`] use the executable of [`client`].
    #[must_use]
    pub fn with_client(self) -> Self {
        Self { client: client(), ..self }
    }

    /// Returns a client for node `number` that uses Gantry's CLI.
    pub fn cli(&self, number: usize) -> Docker {
        self.docker(number).by(self.client.clone())
    }

    /// Returns the Docker clients for all nodes.
    pub fn all(&self) -> &[Docker] {
        &self.clients
    }

    /// Returns the underlying playground, for tests that inject faults.
    pub fn playground(&self) -> Ref<'_, Playground> {
        self.playground.borrow()
    }

    /// Returns the addresses and paths of node `number`.
    pub fn node(&self, number: usize) -> Node {
        self.playground.borrow().node(number).unwrap_or_else(|e| panic!("{e}")).clone()
    }

    /// Returns the hostname of node `number`.
    pub fn hostname(&self, number: usize) -> String {
        self.node(number).hostname
    }

    /// Returns the IP address of node `number`.
    pub fn address(&self, number: usize) -> Ipv4Addr {
        self.node(number).address
    }

    /// Returns the `host:port` of the registry on the first node.
    pub fn registry(&self) -> String {
        self.playground.borrow().registry()
    }

    /// Returns the source address of clients outside the cluster.
    pub fn outside_address(&self) -> Ipv4Addr {
        self.playground.borrow().outside
    }

    /// Returns the runtime directory of node `number`, which does not survive a reboot.
    pub fn run_dir(&self, number: usize) -> PathBuf {
        self.node(number).run
    }

    /// Returns the name of the interface that connects a node to its peers.
    pub fn uplink(&self, number: usize) -> &'static str {
        assert!(number <= self.clients.len());
        "eth0"
    }

    /// Returns a path in the test's temporary directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the daemons' registry certificate directory.
    pub fn certificates(&self) -> PathBuf {
        certificates_in(self.dir.path())
    }

    /// Spawns a process in the network namespace of node `number`.
    pub fn spawn_on(&self, number: usize, mut command: Command) -> Child {
        let netns = self.playground.borrow().netns(number).unwrap_or_else(|e| panic!("node {number}: {e}"));
        inside(&netns, || command.spawn()).unwrap_or_else(|e| panic!("start a program on node {number}: {e}"))
    }

    /// Runs a script in the network and mount namespaces of node `number`.
    pub fn try_sh(&self, number: usize, script: &str) -> CommandOutput {
        let holder = self.node(number).holder().to_string();
        crate::sandbox::finish(Command::new("nsenter").args(["-t", &holder, "-m", "-n", "sh", "-ec", script]))
    }

    /// Keeps the sockets of wireguard-go, which remain after it is killed, out of the host's /run.
    pub fn isolate_wireguard_sockets(&self) {
        for number in 1..=self.all().len() {
            self.sh(number, "mkdir -p /run/wireguard; mount -t tmpfs sockets /run/wireguard");
        }
    }

    /// Like [`Nodes::try_sh`], but returns the trimmed stdout and panics on failure.
    pub fn sh(&self, number: usize, script: &str) -> String {
        let answer = self.try_sh(number, script);
        assert_eq!(answer.code, 0, "{script}: {}{}", answer.out, answer.err);
        answer.out.trim_end().to_owned()
    }

    /// Listens on an address of node `number`.
    pub fn listen_on(&self, number: usize, address: &str) -> TcpListener {
        let netns = self.playground.borrow().netns(number).unwrap_or_else(|e| panic!("node {number}: {e}"));
        let listener = inside(&netns, || TcpListener::bind(address));
        listener.unwrap_or_else(|e| panic!("listen on {address} of node {number}: {e}"))
    }

    /// Connects to `address` from node `number`.
    pub fn connect_on(&self, number: usize, address: &str) -> std::io::Result<TcpStream> {
        let netns = self.playground.borrow().netns(number).unwrap_or_else(|e| panic!("node {number}: {e}"));
        inside(&netns, || TcpStream::connect(address))
    }

    /// Returns how many bytes a node has received from the network.
    pub fn received_bytes(&self, number: usize) -> u64 {
        let counters = self.sh(number, "cat /proc/net/dev");
        let own = counters
            .lines()
            .find_map(|line| line.trim_start().strip_prefix(self.uplink(number))?.strip_prefix(':'));
        own.and_then(|own| own.split_whitespace().next()?.parse().ok())
            .unwrap_or_else(|| panic!("read {counters}"))
    }

    /// Imports the sample image under [`IMAGE`] on node `number`.
    pub fn import_sample(&self, number: usize) {
        self.import(number, &[]);
    }

    /// Like [`Nodes::import_sample`], but with SIGKILL as the stop signal. The image's executables ignore
    /// other signals as PID 1, so removing a task would otherwise take the full ten-second grace period.
    pub fn import_quick_to_stop(&self, number: usize) {
        self.import(number, &["STOPSIGNAL SIGKILL"]);
    }

    fn import(&self, number: usize, changes: &[&str]) {
        let image = Image::new(&image::sample_rootfs()).change(r#"CMD ["/sample-server"]"#);
        let image = image.change("ENV PATH=/usr/bin:/bin").change("EXPOSE 80/tcp");
        let image = changes.iter().fold(image, |image, change| image.change(change));
        image.import(self.docker(number), IMAGE);
    }

    /// Waits until one of the nodes 1 to 3 says that it is the leader, and returns its number.
    pub fn leader(&self) -> usize {
        // A daemon may be down.
        let ask = ["node", "inspect", "--format", "{{.ManagerStatus.Leader}}", "self"];
        let leads = |number: &usize| self.docker(*number).try_run(ask).out.trim() == "true";
        wait::until("a manager leads", crate::cluster::WAIT_TIMEOUT, || {
            (1..=3).find(leads).ok_or_else(String::new)
        })
    }

    /// Kills a node's daemon with SIGKILL.
    pub fn kill_daemon(&self, number: usize) {
        self.playground
            .borrow()
            .kill_daemon(number)
            .unwrap_or_else(|e| panic!("kill daemon {number}: {}", chain(&e)));
    }

    /// Restarts a stopped daemon and waits until it is ready.
    pub fn start_daemon(&self, number: usize) {
        let outcome = self.playground.borrow_mut().start_daemon(number);
        outcome.unwrap_or_else(|e| panic!("start daemon {number}: {}", chain(&e)));
    }

    /// Starts a node's daemon and kills it after `life`, whether or not it is ready.
    pub fn start_daemon_killed_after(&self, number: usize, life: Duration) {
        let name = self.playground.borrow().name.clone();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                std::thread::sleep(life);
                // Reopen the playground, because the other thread has borrowed it mutably.
                if let Ok(playground) = Playground::open(&name) {
                    let _ended = playground.kill_daemon(number);
                }
            });
            // Fails if the daemon is killed before it is ready.
            let _either = self.playground.borrow_mut().start_daemon(number);
        });
        self.kill_daemon(number);
    }

    /// Returns the current contents of a node's daemon log.
    pub fn daemon_log(&self, number: usize) -> String {
        std::fs::read_to_string(self.node(number).log).unwrap_or_default()
    }

    /// Runs Gantry's CLI against a node.
    pub fn gantry(&self, number: usize, args: &[&str]) -> CommandOutput {
        let socket = format!("unix://{}", self.node(number).socket.display());
        let output = wait::output(Command::new(gantry()).args(["-H", &socket]).args(args));
        answer(output.unwrap_or_else(|e| panic!("start gantry: {e}")))
    }

    /// Replaces placeholders such as `NODE1` with node addresses.
    fn resolve(&self, text: &str) -> String {
        let playground = self.playground.borrow();
        let named =
            |text: String, n: &Node| text.replace(&format!("NODE{}", n.number), &n.address.to_string());
        playground.nodes.iter().fold(text.to_owned(), named)
    }

    /// Sends a GET request from outside the cluster. Returns the body or an error message.
    pub fn try_from_outside(&self, url: &str) -> Result<String, String> {
        request::get(&self.resolve(url))
    }

    /// Sends a GET request from outside the cluster and returns the body. Panics on failure.
    pub fn from_outside(&self, url: &str) -> String {
        self.try_from_outside(url).unwrap_or_else(|reason| panic!("GET {url} from outside: {reason}"))
    }

    /// Sends a datagram from outside the cluster and returns the reply.
    pub fn udp_from_outside(&self, address: &str) -> String {
        request::udp(&self.resolve(address), "ping")
            .unwrap_or_else(|reason| panic!("udp to {address} from outside: {reason}"))
    }

    /// Sends a GET request from a node's network namespace.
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

    /// Returns the node number and ID of any running container of `service`, or an error if there is none.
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

    /// Like [`Nodes::try_container_of`], but panics if there is no running container.
    pub fn container_of(&self, service: &str) -> (usize, String) {
        self.try_container_of(service).unwrap_or_else(|reason| panic!("{reason}"))
    }
}

/// Like [`Nodes::in_container_of`], but callable from any thread and does not panic if the client fails.
pub fn client_of(pid: i64, args: &[&str]) -> CommandOutput {
    let pid = u32::try_from(pid).unwrap_or_else(|_| panic!("no process id: {pid}"));
    let netns = NetNs::of_process(pid).unwrap_or_else(|e| panic!("process {pid}: {e}"));
    let output = inside(&netns, || wait::output(Command::new(image::sample_server()).args(&args[1..])));
    answer(output.unwrap_or_else(|e| panic!("start {args:?}: {e}")))
}

fn certificates_in(dir: &Path) -> PathBuf {
    dir.join("certs.d")
}

/// Returns the extra daemon flags from `GANTRY_DAEMON_FLAGS`.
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

/// Returns the path of the `gantry` executable built by `cargo xtask build`.
pub fn gantry() -> PathBuf {
    std::env::var_os("GANTRY")
        .map_or_else(|| panic!("GANTRY is not set: run this with cargo xtask"), PathBuf::from)
}

/// Returns the path of the client without the server in the full tier, and that of [`gantry`] otherwise.
pub fn client() -> PathBuf {
    std::env::var_os("GANTRY_CLIENT").map_or_else(gantry, PathBuf::from)
}
