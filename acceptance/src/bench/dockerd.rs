//! Runs Debian's dockerd in a node's network namespace, with its own data directory and socket. It is stopped
//! on drop.

use crate::http;
use gantry_linux::netns::NetNs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// A running dockerd.
pub struct Dockerd {
    child: Child,
    dir: tempfile::TempDir,
}

impl Dockerd {
    /// Starts the system's dockerd in a network namespace and waits until it is ready.
    pub fn start(netns: &NetNs, insecure_registry: &str) -> Result<Self, String> {
        Self::start_from(Path::new("/"), netns, insecure_registry)
    }

    /// Like [`Self::start`], but uses the dockerd installed under `tree`.
    pub fn start_from(tree: &Path, netns: &NetNs, insecure_registry: &str) -> Result<Self, String> {
        let dir = tempfile::tempdir().map_err(|e| format!("make a folder: {e}"))?;
        let at = |name: &str| dir.path().join(name).display().to_string();
        let log = std::fs::File::create(dir.path().join("log")).map_err(|e| format!("make a log: {e}"))?;
        let copy = log.try_clone().map_err(|e| format!("make a log: {e}"))?;
        let mut command = Command::new(tree.join("usr/sbin/dockerd"));
        let programs = ["usr/bin", "usr/sbin"].map(|dir| tree.join(dir).display().to_string());
        let usual = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{}:{usual}", programs.join(":")));
        command.args(["--data-root", &at("data"), "--exec-root", &at("exec"), "--pidfile", &at("pid")]);
        command.args(["--host", &format!("unix://{}", at("sock")), "--insecure-registry", insecure_registry]);
        command
            .args(["--bip", "172.31.250.1/24", "--log-level", "warn"])
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(copy);
        let child = netns
            .run(|| command.spawn())
            .map_err(|e| e.to_string())?
            .map_err(|e| format!("start dockerd: {e}"))?;
        let mut dockerd = Self { child, dir };
        dockerd.wait_until_it_answers()?;
        Ok(dockerd)
    }

    fn wait_until_it_answers(&mut self) -> Result<(), String> {
        let start = Instant::now();
        loop {
            if self.socket().exists()
                && std::panic::catch_unwind(|| http::request(&self.socket(), "GET", "/_ping", ""))
                    .is_ok_and(|r| r.status == 200)
            {
                return Ok(());
            }
            if start.elapsed() > Duration::from_secs(60) || matches!(self.child.try_wait(), Ok(Some(_))) {
                let log = std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
                return Err(format!("dockerd does not answer:\n{log}"));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Returns the API socket path.
    pub fn socket(&self) -> PathBuf {
        self.dir.path().join("sock")
    }

    /// Returns the PIDs of dockerd and its containerd.
    pub fn pids(&self) -> Vec<u32> {
        let own = self.child.id();
        let mut all = vec![own];
        all.extend(children(own));
        all
    }
}

/// Returns the PIDs of a process's direct children.
pub fn children(parent: u32) -> Vec<u32> {
    let path = format!("/proc/{parent}/task");
    let tasks = std::fs::read_dir(path).into_iter().flatten().flatten();
    let lists = tasks.map(|t| std::fs::read_to_string(t.path().join("children")).unwrap_or_default());
    lists.flat_map(|l| l.split_whitespace().filter_map(|p| p.parse().ok()).collect::<Vec<u32>>()).collect()
}

impl Drop for Dockerd {
    fn drop(&mut self) {
        // SIGTERM lets dockerd remove its containers, network interfaces and firewall rules.
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = Command::new("kill").arg(self.child.id().to_string()).status();
        }
        let start = Instant::now();
        while matches!(self.child.try_wait(), Ok(None)) {
            if start.elapsed() > Duration::from_secs(20) {
                let _ = self.child.kill();
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        unmount_below(self.dir.path());
    }
}

fn unmount_below(dir: &Path) {
    let text = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let points = text.lines().filter_map(|l| l.split(' ').nth(4)).filter(|p| Path::new(p).starts_with(dir));
    for point in points.collect::<Vec<_>>().into_iter().rev() {
        // If a mount is still busy, removing the directory will fail and report it.
        let _ = gantry_linux::mount::unmount(Path::new(point));
    }
}
