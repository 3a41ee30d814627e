//! A host with both engines: a playground node and a dockerd in the same namespaces.

use acceptance::docker::Docker;
use acceptance::image::{self, Image};
use acceptance::nodes::Nodes;
use acceptance::{forky, wait};
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

/// The Docker version and storage backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Debian 12's 20.10.
    Debian,
    /// Debian 12's 20.10 with the vfs storage driver.
    Vfs,
    /// 28.5.2 with the classic store.
    Classic,
    /// 28.5.2 with the containerd store.
    Containerd,
}

pub struct Machine {
    pub nodes: Nodes,
    kind: Kind,
    /// Holds Docker's data, socket and log. It is on Gantry's filesystem and is removed with the playground.
    dir: PathBuf,
    /// Docker's cgroup parent, named so that it is removed with the playground.
    cgroup: String,
    /// The process that holds the node's namespaces.
    holder: u32,
    daemon: RefCell<Option<Child>>,
}

/// Returns a root directory containing the latest Docker and its CLI plugins.
pub fn newest() -> PathBuf {
    forky::docker()
}

impl Machine {
    pub fn new(kind: Kind) -> Self {
        let nodes = Nodes::up(1);
        let node = nodes.playground().node(1).expect("a node").clone();
        let (dir, cgroup, holder) =
            (node.data.with_file_name("docker"), format!("/{}-docker", node.cgroup), node.holder());
        std::fs::create_dir(&dir).expect("a folder for Docker");
        let machine = Self { nodes, kind, dir, cgroup, holder, daemon: RefCell::default() };
        // Simulate a fresh boot, after which Docker sets the firewall's forwarding policy to drop.
        wait::stdout(machine.inside("sh").args(["-c", "echo 0 > /proc/sys/net/ipv4/ip_forward"]));
        machine.start_docker();
        machine
    }

    pub fn inside(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new("nsenter");
        command
            .args(["-t", &self.holder.to_string(), "-m", "-n", "-u"])
            .arg(program.as_ref())
            .stdin(Stdio::null());
        command
    }

    fn dockerd(&self, socket: &str) -> Command {
        let tree = if matches!(self.kind, Kind::Debian | Kind::Vfs) { PathBuf::from("/") } else { newest() };
        let at = |name: &str| self.dir.join(name).display().to_string();
        let mut command = self.inside(tree.join("usr/sbin/dockerd"));
        command
            .env("PATH", format!("{0}/usr/bin:{0}/usr/sbin:/usr/sbin:/usr/bin:/sbin:/bin", tree.display()));
        command.args(["--data-root", &at("data"), "--exec-root", &at("exec"), "--pidfile", &at("pid")]);
        command.args(["--host", &format!("unix://{}", at(socket)), "--cgroup-parent", &self.cgroup]);
        command.args(match self.kind {
            Kind::Containerd => ["--feature", "containerd-snapshotter=true"],
            Kind::Vfs => ["--storage-driver", "vfs"],
            Kind::Debian | Kind::Classic => ["--storage-driver", "overlay2"],
        });
        command
    }

    pub fn start_docker(&self) {
        let log = || {
            std::fs::File::options()
                .create(true)
                .append(true)
                .open(self.dir.join("log"))
                .expect("Docker's log")
        };
        self.daemon.replace(Some(self.dockerd("sock").stdout(log()).stderr(log()).spawn().expect("dockerd")));
        self.until("Docker answers", || wait::that(self.engine() == "docker", self.log()));
    }

    pub fn stop_docker(&self) {
        let pidfile = self.dir.join("pid");
        let pid = std::fs::read_to_string(&pidfile).expect("a running Docker");
        wait::stdout(Command::new("kill").arg(pid.trim()));
        let program = format!("/proc/{}/exe", pid.trim());
        self.until("Docker ends", || wait::that(std::fs::read_link(&program).is_err(), self.log()));
    }

    /// Asserts that dockerd cannot start, as a reboot or an operator might attempt.
    pub fn docker_is_kept_from_starting(&self) {
        let output = wait::output(&mut self.dockerd("other")).expect("dockerd ends");
        let told = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && told.contains("plugins/tmp"), "{told}");
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    pub fn root(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Removes Docker's data directory, as purging the package would.
    pub fn remove_dockers_dir(&self) {
        wait::stdout(self.inside("sh").args(["-c", "umount \"$0\"; rm -r \"$0\""]).arg(self.root()));
    }

    /// Returns a Docker CLI client for Docker's socket, which either engine may be serving.
    pub fn docker(&self) -> Docker {
        self.nodes.docker(1).at(&self.dir.join("sock"))
    }

    /// Returns a Gantry CLI client for Gantry's socket.
    pub fn gantry(&self) -> Docker {
        self.nodes.cli(1)
    }

    /// Returns the engine serving Docker's socket: `docker`, `gantry` or `nobody`.
    pub fn engine(&self) -> &'static str {
        let told = self.docker().try_run(["info", "--format", "{{.DockerRootDir}}"]);
        match told.out.trim() {
            root if told.code != 0 || root.is_empty() => "nobody",
            root if Path::new(root) == self.root() => "docker",
            _ => "gantry",
        }
    }

    /// Builds a `migrate docker` command line.
    pub fn line(&self, flags: &str) -> String {
        format!("migrate docker --from {} {flags}", self.docker().socket().display())
    }

    pub fn migrate(&self, flags: &str) -> String {
        self.gantry().ok(&self.line(flags))
    }

    pub fn import_sample(&self) {
        Image::new(&image::sample_rootfs())
            .change(r#"CMD ["/sample-server"]"#)
            .change("ENV PATH=/usr/bin:/bin")
            .import(&self.docker(), "sample:1");
    }

    pub fn until<T>(&self, what: &str, ask: impl FnMut() -> Result<T, String>) -> T {
        wait::until(what, WAIT_TIMEOUT, ask)
    }

    /// Polls `url` from outside the node until it responds, and returns the body.
    pub fn answers(&self, url: &str) -> String {
        self.until(url, || self.nodes.try_from_outside(url))
    }

    /// Returns the names and PIDs of Docker's containers.
    pub fn fingerprint(&self) -> String {
        let ids = self.docker().ok("ps -aq");
        self.docker().ok(&format!("inspect --format {{{{.Name}}}}={{{{.State.Pid}}}} {ids}"))
    }

    /// Returns checksums of Docker's state files, excluding volume contents.
    pub fn records(&self) -> String {
        let script = "cd \"$0\" && find . -type f ! -path '*/_data/*' ! -path ./plugins/tmp -size -1024k -print0 | sort -z | xargs -0 cksum";
        wait::stdout(Command::new("sh").args(["-c", script]).arg(self.root()))
    }

    pub fn gantry_is_empty(&self) {
        let gantry = self.gantry();
        let all = ["ps -aq", "volume ls -q", "network ls -q --filter type=custom", "migrate --format json"]
            .map(|line| gantry.ok(line));
        assert_eq!(all, ["", "", "", "null"]);
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            eprintln!(
                "the end of Docker's log:\n{}",
                &log[log.floor_char_boundary(log.len().saturating_sub(3000))..]
            );
        }
        // The playground kills all processes in its namespaces, including a dockerd started by Gantry.
        if let Some(mut daemon) = self.daemon.take() {
            let _ended = daemon.kill().and_then(|()| daemon.wait());
        }
    }
}
