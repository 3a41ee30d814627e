//! Support for external OCI runtimes with a runc-compatible CLI. The external runtime exits after creating
//! the container process. The monitor is a subreaper, so the monitor then becomes the parent of that process.

use std::{
    fs,
    io::{self, Seek},
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::MetadataExt,
    },
    path::{Path, PathBuf},
    process::Command,
};

use rustix::{
    fs::{MemfdFlags, OFlags},
    net::{SocketFlags, SocketType},
    process::WaitOptions,
};

use super::Restore;
use crate::{
    channel,
    error::{Context, Error, Result},
    null,
    plan::Stdio,
    protect, start_socket,
};

/// An external runtime, configured for one container.
#[derive(Debug)]
pub struct External {
    /// Path of the runtime executable.
    pub path: PathBuf,
    /// The runtime's state directory (`--root`).
    pub root: PathBuf,
    /// Pass `--systemd-cgroup`.
    pub systemd_cgroup: bool,
    /// The monitor directory.
    pub dir: PathBuf,
    /// Checkpoint to restore the container from, if any.
    pub restore: Option<Restore>,
}

/// Returns whether a runtime runs the container in a sandbox such as gVisor's or a virtual machine. The
/// process `pid` is then the sandbox, whose root is not the file system that is mounted at `rootfs`.
pub fn is_sandboxed(rootfs: &Path, pid: i32) -> bool {
    match (fs::metadata(rootfs), fs::metadata(format!("/proc/{pid}/root"))) {
        (Ok(mounted), Ok(root)) => mounted.dev() != root.dev(),
        _ => false,
    }
}

/// The annotation that is `sandbox` for a pod's pause container, and `container` for its other containers.
/// Runtimes such as gVisor's run all of them in the sandbox of the pause container.
pub const CONTAINER_TYPE_ANNOTATION: &str = "io.kubernetes.cri.container-type";

/// Name of the file with the PID that an exec has inside a sandbox.
const SANDBOX_PID_FILE: &str = "sandbox-pid";
/// Name of the console socket in the monitor directory.
const CONSOLE_SOCKET: &str = "console.sock";

impl External {
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.arg("--root").arg(&self.root).arg("--log").arg(self.log()).args(["--log-format", "json"]);
        if self.systemd_cgroup {
            command.arg("--systemd-cgroup");
        }
        if let Some(restore) = &self.restore {
            command.arg("--criu").arg(&restore.criu);
        }
        // The external runtime may be gantry-runtime itself, which must not inherit this marker.
        command.env_remove(protect::PROTECTED_ENV);
        gantry_linux::process::with_fresh_signals(&mut command);
        command
    }

    fn log(&self) -> PathBuf {
        self.dir.join("runtime.log")
    }

    fn pid_file(&self) -> PathBuf {
        self.dir.join("pid")
    }

    /// Runs `create` or `restore`. Returns the init process's PID and the PTY master, if any.
    pub fn create(&self, id: &str, bundle: &Path, stdio: Stdio) -> Result<(i32, Option<OwnedFd>)> {
        self.with_process(
            if self.restore.is_some() { "restore" } else { "create" },
            stdio,
            |command| {
                command.arg("--bundle").arg(bundle);
                if let Some(restore) = &self.restore {
                    // The engine blocks the container's traffic itself.
                    command.args(["--detach", "--tcp-established", "--file-locks"]);
                    command.args(crate::criu::NO_NETWORK_LOCK).arg("--image-path");
                    command.arg(&restore.images);
                }
            },
            &[id],
        )
    }

    /// Runs `exec --detach`. Returns the process's PID and the PTY master, if any.
    pub fn exec(
        &self,
        container: &str,
        process: &Path,
        is_sandboxed: bool,
        stdio: Stdio,
    ) -> Result<(i32, Option<OwnedFd>)> {
        self.with_process(
            "exec",
            stdio,
            |command| {
                command.arg("--detach").arg("--process").arg(process);
                if is_sandboxed {
                    command.arg("--internal-pid-file").arg(self.dir.join(SANDBOX_PID_FILE));
                }
            },
            &[container],
        )
    }

    /// Kills the process of [`Self::exec`] inside a sandbox, and its descendants. They outlive the host
    /// process that represents them.
    pub fn kill_in_sandbox(&self, container: &str) {
        let Ok(pid) = fs::read_to_string(self.dir.join(SANDBOX_PID_FILE)) else { return };
        let table = self.command().args(["ps", container]).output().map(|it| it.stdout).unwrap_or_default();
        let table = String::from_utf8_lossy(&table);
        // The columns start with UID, PID and PPID.
        let rows: Vec<Vec<&str>> = table.lines().map(|row| row.split_whitespace().collect()).collect();
        let mut doomed = vec![pid.trim()];
        while let Some(parent) = doomed.pop() {
            // The process or its container may have exited.
            let _ = self.simple("kill", &["--pid", parent, container, "KILL"], succeeds);
            doomed.extend(rows.iter().filter(|row| row.get(2) == Some(&parent)).map(|row| row[1]));
        }
    }

    fn with_process(
        &self,
        name: &'static str,
        stdio: Stdio,
        options: impl FnOnce(&mut Command),
        operands: &[&str],
    ) -> Result<(i32, Option<OwnedFd>)> {
        let mut command = self.command();
        command.arg(name);
        options(&mut command);
        command.arg("--pid-file").arg(self.pid_file());
        let listener = match stdio {
            Stdio::Given([stdin, stdout, stderr]) => {
                command.stdin(stdin).stdout(stdout).stderr(stderr);
                None
            }
            _ => {
                command.arg("--console-socket").arg(self.dir.join(CONSOLE_SOCKET));
                // Some runtimes give their standard streams to the container's user with fchown(2).
                let null = || null::open(OFlags::RDWR);
                command.stdin(null()?).stdout(null()?).stderr(null()?);
                // Remove a stale socket left by a killed monitor.
                let _ = fs::remove_file(self.dir.join(CONSOLE_SOCKET));
                let listener = start_socket::listen_in(
                    &self.dir,
                    CONSOLE_SOCKET,
                    SocketType::STREAM,
                    SocketFlags::empty(),
                );
                Some(listener.context(|| "listen on the console socket".to_owned())?)
            }
        };
        command.args(operands);
        let status = command.status().context(|| format!("run {}", self.path.display()))?;
        // The command holds the container's ends of the pipes.
        drop(command);
        if !status.success() {
            return Err(self.failure(name, &status.to_string()));
        }
        let file = self.pid_file();
        let text = fs::read_to_string(&file).context(|| format!("read {}", file.display()))?;
        let pid = text
            .trim()
            .parse::<i32>()
            .map_err(|_| self.failure(name, &format!("invalid pid file contents {text:?}")))?;
        let terminal = listener.map(|listener| self.take_terminal(&listener)).transpose()?;
        Ok((pid, terminal))
    }

    /// Receives the PTY master from the external runtime. The call does not block, because the runtime has
    /// already sent the file descriptor and exited.
    fn take_terminal(&self, listener: &OwnedFd) -> Result<OwnedFd> {
        let words = || format!("receive the terminal from {}", self.path.display());
        let connection = rustix::net::accept_with(listener, SocketFlags::CLOEXEC).context(words)?;
        let (_, terminal) = channel::receive(connection.as_fd()).context(words)?;
        // The socket is no longer needed.
        let _ = fs::remove_file(self.dir.join(CONSOLE_SOCKET));
        terminal.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof)).context(words)
    }

    /// Runs `start`, unless the container was restored.
    pub fn start(&self, id: &str) -> Result<()> {
        if self.restore.is_some() {
            return Ok(());
        }
        self.simple("start", &[id], succeeds)
    }

    /// Runs `start` for a container in a shared sandbox, which gets the standard streams of that command.
    pub fn start_with(&self, id: &str, [stdin, stdout, stderr]: [OwnedFd; 3]) -> Result<()> {
        let status = self.command().args(["start", id]).stdin(stdin).stdout(stdout).stderr(stderr).status();
        let status = status.context(|| format!("run {}", self.path.display()))?;
        if status.success() { Ok(()) } else { Err(self.failure("start", &status.to_string())) }
    }

    /// Runs `delete --force`, and reaps all children of the monitor meanwhile. runsc waits until its helper
    /// processes no longer exist, and the monitor has adopted them.
    pub fn delete(&self, id: &str) -> Result<()> {
        self.simple("delete", &["--force", id], |command| {
            let own = command.spawn()?.id().cast_signed();
            loop {
                match rustix::process::wait(WaitOptions::empty()) {
                    Ok(Some((pid, status))) if pid.as_raw_nonzero().get() == own => {
                        return Ok(status.exit_status() == Some(0));
                    }
                    Ok(_) | Err(rustix::io::Errno::INTR) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        })
    }

    /// Runs a command that creates no process. `run` returns whether it succeeded.
    fn simple(
        &self,
        name: &'static str,
        operands: &[&str],
        run: fn(&mut Command) -> io::Result<bool>,
    ) -> Result<()> {
        let words = || format!("run {}", self.path.display());
        let mut stderr =
            fs::File::from(rustix::fs::memfd_create("stderr", MemfdFlags::CLOEXEC).context(words)?);
        let mut command = self.command();
        command.arg(name).args(operands).stderr(stderr.try_clone().context(words)?);
        command.stdin(null::open(OFlags::RDONLY)?).stdout(null::open(OFlags::WRONLY)?);
        if run(&mut command).context(words)? {
            return Ok(());
        }
        let said = stderr.rewind().and_then(|()| io::read_to_string(stderr)).unwrap_or_default();
        let said = said.trim();
        Err(self.failure(name, if said.is_empty() { "failed without an error message" } else { said }))
    }

    /// Builds the error for a failed runtime command. The message is the last error in the runtime's log. If
    /// the log contains no error, the `otherwise` argument is used as the message.
    fn failure(&self, command: &'static str, otherwise: &str) -> Error {
        let log = fs::read_to_string(self.log()).unwrap_or_default();
        let message = log
            .lines()
            // runsc writes no line break after an error.
            .flat_map(|line| {
                serde_json::Deserializer::from_str(line)
                    .into_iter::<serde_json::Value>()
                    .map_while(Result::ok)
            })
            .filter(|entry| entry["level"] == "error")
            .last()
            .and_then(|entry| entry["msg"].as_str().map(str::to_owned));
        Error::External {
            runtime: self.path.clone(),
            command,
            message: message.unwrap_or_else(|| otherwise.to_owned()),
        }
    }
}

fn succeeds(command: &mut Command) -> io::Result<bool> {
    Ok(command.status()?.success())
}
