//! Isolates a container engine in its own namespaces. Killing their init process removes everything that the
//! engine created.
//!
//! Daemons, shims, conmon processes and containers share a PID namespace, a mount namespace with a private
//! /run, and a network namespace. Cgroups outlive their processes, so they are all placed under a parent
//! named after the sandbox.

use crate::bench::dockerd::children;
use crate::docker::{CommandOutput, answer};
use crate::wait;
use gantry_linux::cgroup::{Cgroup, Hierarchies};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The init process's setup script. Its mounts must not propagate to the host, and the engine must not see
/// the host's /run. It enables IP forwarding, which is otherwise inherited from the host, because dockerd
/// warns every client if it is off.
const SETUP: &str = "mount -t proc proc /proc && mount -t tmpfs -o mode=755 run /run && ip link set lo up && \
                     echo 1 > /proc/sys/net/ipv4/ip_forward && echo ready > \"$1/ready\" && exec \"$2\" init -- sleep infinity";

/// The namespaces and a directory. Both are removed on drop.
pub struct Sandbox {
    holder: Child,
    first: u32,
    daemons: Vec<Child>,
    dir: tempfile::TempDir,
    parent: String,
}

impl Sandbox {
    /// Creates the namespaces with `gantry-runtime init` as PID 1, which reaps the orphans of shims and
    /// conmon.
    pub fn new(name: &str) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let dir = tempfile::Builder::new().prefix(&format!("gty-{name}-")).tempdir();
        let dir = dir.unwrap_or_else(|e| panic!("make a folder: {e}"));
        // Rootless Podman runs here too, so unprivileged users need access.
        open_to_all(dir.path());
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let parent = format!("/gty-{name}-{}-{number}", std::process::id());
        let holder = Command::new("unshare")
            .args(["--mount", "--pid", "--net", "--fork", "--kill-child", "--propagation", "private"])
            .args(["sh", "-c", SETUP, "sh"])
            .arg(dir.path())
            .arg(crate::nodes::gantry().with_file_name("gantry-runtime"))
            .stdin(Stdio::null())
            .spawn()
            .unwrap_or_else(|e| panic!("start unshare: {e}"));
        let mut pen = Self { holder, first: 0, daemons: Vec::new(), dir, parent };
        let ready = pen.path("ready");
        wait::until("the pen's namespaces", Duration::from_secs(20), || {
            wait::that(ready.exists(), "its first process is not ready")
        });
        pen.first =
            children(pen.holder.id()).first().copied().unwrap_or_else(|| panic!("the pen has no process"));
        pen
    }

    /// Returns a path in the sandbox directory, valid both inside and outside the sandbox.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the cgroup parent that all containers in the sandbox must use.
    pub fn parent(&self) -> &str {
        &self.parent
    }

    /// Builds a sandboxed command with a 30-second timeout. It runs in the foreground so that it can read
    /// from a terminal.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = self.daemon("timeout");
        command.args(["--foreground", "-k", "1", "30"]).arg(program.as_ref());
        command
    }

    /// Builds a sandboxed command without a timeout.
    pub fn daemon(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new("nsenter");
        let target = self.first.to_string();
        command
            .args(["-t", &target, "-m", "-p", "-n", "--"])
            .arg(program.as_ref())
            .env("HOME", self.dir.path())
            .env("TMPDIR", self.dir.path())
            .stdin(Stdio::null());
        command
    }

    /// Spawns a long-running command that logs to a file in the sandbox directory.
    pub fn start(&mut self, command: &mut Command, log: &str) {
        let path = self.path(log);
        let file = std::fs::File::create(&path).unwrap_or_else(|e| panic!("create {}: {e}", path.display()));
        let copy = file.try_clone().unwrap_or_else(|e| panic!("copy a descriptor: {e}"));
        command.stdout(file).stderr(copy);
        self.daemons.push(command.spawn().unwrap_or_else(|e| panic!("start {command:?}: {e}")));
    }

    /// Reads a file in the sandbox directory. Returns an empty string on error.
    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default()
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // Killing unshare kills PID 1, and the kernel then kills the rest of the PID namespace.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
        for daemon in &mut self.daemons {
            let _ = daemon.wait();
        }
        let group = Hierarchies::detect().and_then(|hierarchies| Cgroup::at(&hierarchies, &self.parent));
        if let Err(error) = group.and_then(|group| group.remove()) {
            eprintln!(
                "remove control group {}: {error}: {:?}",
                self.parent,
                std::error::Error::source(&error)
            );
        }
    }
}

/// Runs a command until it exits and returns its result, whether it succeeds or fails.
pub fn finish(command: &mut Command) -> CommandOutput {
    answer(wait::output(command).unwrap_or_else(|e| panic!("start {command:?}: {e}")))
}

fn open_to_all(dir: &Path) {
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o755))
        .unwrap_or_else(|e| panic!("open {}: {e}", dir.display()));
}
