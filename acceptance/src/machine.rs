//! A simulated host: one daemon in a sandbox with its own accounts and subordinate IDs.

use crate::docker::{CommandOutput, Docker};
use crate::image::{self, Image};
use crate::nodes::{self, IMAGE};
use crate::sandbox::{Sandbox, finish};
use crate::{http, wait};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// UID of the unprivileged user. Its subordinate UIDs start at 200000 and its subordinate GIDs at 300000.
pub const USER: &str = "4242";
/// The machine's address.
pub const HOST: &str = "192.0.2.1";
/// Address of the machine's gateway, which runs the sample server.
pub const ROUTER_ADDRESS: &str = "192.0.2.2";

/// Sets up accounts, user-accessible executables and a network with one neighbor. As on systemd hosts, any
/// user may ping and create TAP devices; without udev, only root could.
const SETUP: &str = r#"set -e; cd "$1"
(cat /etc/passwd; echo "tenant:x:4242:4242::$1/user:/bin/sh") > passwd; (cat /etc/group; echo tenant:x:4242:) > group
echo tenant:200000:65536 > subuid; echo 4242:300000:65536 > subgid
for file in passwd group subuid subgid; do mount --bind $file /etc/$file; done
mkdir -p bin cdi user/run; mount --bind "$2" bin; chown -R 4242:4242 user; chmod 700 user/run
mount -t tmpfs -o mode=755 net /dev/net; mknod -m 666 /dev/net/tun c 10 200
ip netns add far; ip link add eth0 type veth peer name eth0 netns far
ip address add 192.0.2.1/24 dev eth0; ip link set eth0 up; ip route add default via 192.0.2.2
ip -n far address add 192.0.2.2/24 dev eth0; ip -n far link set eth0 up
echo 0 2147483647 > /proc/sys/net/ipv4/ping_group_range; echo 1024 > /proc/sys/net/ipv4/ip_unprivileged_port_start
nsenter --net=/run/netns/far bin/sample-server > /dev/null 2>&1 &"#;

/// The account that runs the daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// The root user.
    Root,
    /// The unprivileged user, with the daemon's default settings.
    User,
}

/// A simulated host, removed on drop.
pub struct Machine {
    /// The machine's namespaces and directory.
    pub pen: Sandbox,
    /// Docker CLI client for the machine's daemon.
    pub docker: Docker,
    owner: Owner,
    flags: String,
}

impl Machine {
    /// Creates a machine without starting its daemon.
    pub fn new(owner: Owner, flags: &str) -> Self {
        let pen = Sandbox::new("machine");
        let programs = nodes::gantry().with_file_name("");
        let answer = finish(pen.command("sh").args(["-c", SETUP, "sh"]).arg(pen.path("")).arg(programs));
        assert_eq!(answer.code, 0, "set a machine up: {}", answer.err);
        let docker = Docker::new(&pen.path("user/run/gantry.sock"), &pen.path("config"));
        Self { pen, docker, owner, flags: flags.to_owned() }
    }

    /// Creates a machine, starts its daemon and imports the sample image.
    pub fn up(owner: Owner, flags: &str) -> Self {
        let mut machine = Self::new(owner, flags);
        machine.start();
        let image = Image::new(&image::sample_rootfs()).change(r#"CMD ["/sample-server"]"#);
        image.change("ENV PATH=/usr/bin:/bin").change("STOPSIGNAL SIGKILL").import(&machine.docker, IMAGE);
        machine
    }

    /// Returns a path in the machine's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.pen.path(name)
    }

    /// Returns a client that uses Gantry's CLI.
    pub fn cli(&self) -> Docker {
        self.docker.by(nodes::gantry())
    }

    /// Builds a command that runs as the unprivileged user with a login environment.
    pub fn of_user(&self) -> Command {
        self.of_user_in("1")
    }

    /// Like [`Self::of_user`], but in the mount namespace of process `pid`.
    pub fn of_user_in(&self, pid: &str) -> Command {
        let (mut command, home) = (self.pen.daemon("nsenter"), self.path("user"));
        command.args([
            "--target",
            pid,
            "--mount",
            "setpriv",
            "--reuid",
            USER,
            "--regid",
            USER,
            "--clear-groups",
            "--inh-caps=-all",
        ]);
        command
            .env("HOME", &home)
            .env("TMPDIR", &home)
            .env("XDG_RUNTIME_DIR", home.join("run"))
            .env("USER", "tenant");
        for variable in ["GANTRY_RUNTIME", "GANTRY_HOST", "DOCKER_HOST", "DOCKER_CONFIG", "XDG_DATA_HOME"] {
            command.env_remove(variable);
        }
        command.env("PATH", format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", self.path("bin").display()));
        command
    }

    /// Builds the daemon's command.
    pub fn daemon(&self) -> Command {
        let mut command = match self.owner {
            Owner::Root => self.pen.daemon("env"),
            Owner::User => self.of_user(),
        };
        command.arg(self.path("bin/gantry")).arg("daemon").args(self.flags.split_whitespace());
        command
            .arg("--pidfile")
            .arg(self.path("user/daemon.pid"))
            .arg("--cdi-spec-dir")
            .arg(self.path("cdi"));
        if self.owner == Owner::Root {
            command.args(["--config-file", &self.write("daemon.json", "{}")]);
            command.arg("--data-root").arg(self.path("data")).args(["--cgroup-parent", self.pen.parent()]);
            command.arg("--host").arg(format!("unix://{}", self.docker.socket().display()));
        }
        command
    }

    /// Starts the daemon and waits until it is ready.
    pub fn start(&mut self) {
        let mut command = self.daemon();
        self.pen.start(&mut command, "daemon.log");
        wait::until("the daemon answers", Duration::from_secs(30), || {
            let answer = http::try_request(self.docker.socket(), "GET", "/_ping", "text/plain", b"");
            wait::that(answer.is_some(), self.pen.read("daemon.log"))
        });
    }

    /// Signals the daemon and waits for it to exit.
    pub fn stop(&self, signal: &str) {
        let pid = self.pen.read("user/daemon.pid");
        self.sh(&format!("kill -{signal} {pid}"));
        wait::until("the daemon ends", Duration::from_secs(30), || {
            wait::that(self.try_sh(&format!("kill -0 {pid}")).code != 0, "it runs")
        });
    }

    /// Runs a script as root in the machine's directory.
    pub fn try_sh(&self, script: &str) -> CommandOutput {
        finish(self.pen.command("sh").args(["-c", &format!("set -e; cd \"$HOME\"; {script}")]))
    }

    /// Like [`Self::try_sh`], but returns stdout and panics on failure.
    pub fn sh(&self, script: &str) -> String {
        let answer = self.try_sh(script);
        assert_eq!(answer.code, 0, "{script}: {}{}", answer.out, answer.err);
        answer.out.trim_end().to_owned()
    }

    /// Runs a script in a new container with these flags.
    pub fn run(&self, flags: &str, script: &str) -> String {
        let words = ["run", "--rm"].into_iter().chain(flags.split_whitespace());
        self.docker.ok_args(&words.chain([IMAGE, "sh", "-ec", script]).collect::<Vec<_>>())
    }

    /// Runs a script in a running container.
    pub fn exec(&self, container: &str, script: &str) -> String {
        self.docker.ok_args(&["exec", container, "sh", "-ec", script])
    }

    /// Writes a file in the machine's directory and returns its path.
    pub fn write(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        let written =
            std::fs::create_dir_all(path.with_file_name("")).and_then(|()| std::fs::write(&path, text));
        written.unwrap_or_else(|e| panic!("write {}: {e}", path.display()));
        path.display().to_string()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.pen.read("daemon.log"));
        }
    }
}
