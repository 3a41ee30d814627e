//! Tracks a monitored process and its exit status. The PID is stored in the run directory for recovery after
//! an engine restart.

use crate::error::{Result, io};
use crate::monitor;
use crate::signal;
use gantry_runtime::monitor::frame::Subscription;
use gantry_runtime::monitor::{EXIT_FILE, ExitStatus};
use jiff::Timestamp;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;

/// File that stores the PID and process start time.
const PID_FILE: &str = "pid";
/// 128 + SIGKILL.
const KILLED_EXIT_CODE: i32 = 137;

/// Handle to a running container process.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    /// Host PID.
    pub pid: i32,
    /// Identifies the process even if its PID is reused.
    pub pidfd: Arc<OwnedFd>,
    /// The monitor's run directory.
    pub dir: PathBuf,
    /// Canceled on exit to stop health checks and other per-run tasks.
    pub over: CancellationToken,
}

/// A started process and the monitor connection that reports its exit.
pub(crate) struct LaunchedRun {
    pub run: Run,
    pub exit: UnixStream,
}

impl Run {
    /// Signals the init process. Succeeds if it has already exited.
    pub fn signal(&self, signal: i32) -> std::io::Result<()> {
        match gantry_linux::process::signal(self.pidfd.as_fd(), signal) {
            // ESRCH: the process has already exited.
            Err(error) if error.raw_os_error() == Some(3) => Ok(()),
            other => other,
        }
    }

    /// Returns whether the init process has exited, even if the exit is not recorded yet.
    pub fn has_ended(&self) -> bool {
        use rustix::event::{PollFd, PollFlags, Timespec, poll};
        // A pidfd becomes readable when its process exits (see pidfd_open(2)).
        let mut fds = [PollFd::new(&*self.pidfd, PollFlags::IN)];
        poll(&mut fds, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })).is_ok_and(|ready| ready > 0)
    }

    /// Returns the host's mount of the root file system if the runtime runs the container in a sandbox, such
    /// as gVisor's. The namespaces and the root of [`Self::pid`] are then not those of the container.
    pub fn sandboxed_root(&self) -> Option<PathBuf> {
        let root = self.dir.join("rootfs");
        (crate::dirs::is_mount_point(&root) && gantry_runtime::monitor::is_sandboxed(&root, self.pid))
            .then_some(root)
    }

    /// Returns whether both handles refer to the same process.
    pub fn is(&self, other: &Run) -> bool {
        Arc::ptr_eq(&self.pidfd, &other.pidfd)
    }
}

/// Writes the PID and process start time to the run directory.
pub(crate) fn record_pid(dir: &Path, pid: i32) -> Result<()> {
    let start_time = gantry_linux::process::start_time(pid).unwrap_or(0);
    let note = dir.join(PID_FILE);
    std::fs::write(&note, format!("{pid} {start_time}")).map_err(io("write", &note))
}

/// Records a process created by a monitor and subscribes to its exit status.
pub(crate) async fn watch(dir: PathBuf, pid: i32) -> Result<LaunchedRun> {
    let pidfd = gantry_linux::process::pidfd(pid).map_err(io("open process of", &dir))?;
    record_pid(&dir, pid)?;
    let exit = monitor::connect(&dir, Subscription::EXIT).await.map_err(io("connect to monitor in", &dir))?;
    Ok(LaunchedRun { run: Run { pid, pidfd: Arc::new(pidfd), dir, over: CancellationToken::new() }, exit })
}

/// Reconnects to the process recorded in a run directory, if it and its monitor are still alive.
pub(crate) async fn find(dir: &Path) -> Option<LaunchedRun> {
    let note = std::fs::read_to_string(dir.join(PID_FILE)).ok()?;
    let (pid, started) = note.trim().split_once(' ')?;
    let (pid, started): (i32, u64) = (pid.parse().ok()?, started.parse().ok()?);
    if dir.join(EXIT_FILE).exists() {
        return None;
    }
    let exit = monitor::connect(dir, Subscription::EXIT).await.ok()?;
    let pidfd = gantry_linux::process::pidfd(pid);
    // Checking the start time after opening the pidfd rules out PID reuse.
    if pidfd.is_err() || gantry_linux::process::start_time(pid) != Some(started) {
        // The process just exited. Wait for the monitor to write the exit status.
        let _ = tokio::time::timeout(Duration::from_secs(5), monitor::wait_exit(exit)).await;
        return None;
    }
    let pidfd = pidfd.ok()?;
    let run = Run { pid, pidfd: Arc::new(pidfd), dir: dir.to_owned(), over: CancellationToken::new() };
    Some(LaunchedRun { run, exit })
}

/// Reads the exit status from a run directory. Returns `None` if it is missing or unreadable.
pub(crate) fn read_exit(dir: &Path) -> Option<ExitStatus> {
    match ExitStatus::read(dir) {
        Ok(status) => status,
        Err(error) => {
            tracing::error!(error = crate::error::whole(&error), "failed to read exit status");
            None
        }
    }
}

/// Synthesizes an exit status for a process whose exit was not observed.
pub(crate) fn lost(reason: &str) -> ExitStatus {
    let now = Timestamp::now().to_string();
    ExitStatus {
        exit_code: KILLED_EXIT_CODE,
        signal: Some(signal::KILL),
        oom_killed: false,
        started_at: String::new(),
        finished_at: now,
        dropped_log_lines: 0,
        unreported_log_lines: 0,
        error: Some(reason.to_owned()),
        lease_expired: false,
    }
}
