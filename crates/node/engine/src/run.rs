//! A process that runs under a monitor. It is recorded in the monitor's folder, so that a later engine can
//! find it again. Also its exit status.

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

/// Name of the file with the process's pid and start time.
const PID_FILE: &str = "pid";
/// 128 + SIGKILL.
const KILLED_EXIT_CODE: i32 = 137;

/// A process that runs.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    /// Process id on the host.
    pub pid: i32,
    /// Identifies the process even if its pid is reused.
    pub pidfd: Arc<OwnedFd>,
    /// The monitor's folder.
    pub dir: PathBuf,
    /// Ends the health checks and other tasks of the run.
    pub over: CancellationToken,
}

/// A started process, and the connection that reports its end.
pub(crate) struct LaunchedRun {
    pub run: Run,
    pub exit: UnixStream,
}

impl Run {
    /// Sends a signal to its first process. It is not an error if the process is gone.
    pub fn signal(&self, signal: i32) -> std::io::Result<()> {
        match gantry_linux::process::signal(self.pidfd.as_fd(), signal) {
            // ESRCH: the process has ended meanwhile.
            Err(error) if error.raw_os_error() == Some(3) => Ok(()),
            other => other,
        }
    }

    /// Whether its first process has ended. The record may not know this yet.
    pub fn has_ended(&self) -> bool {
        use rustix::event::{PollFd, PollFlags, Timespec, poll};
        // A pidfd becomes readable when its process ends (pidfd_open(2)).
        let mut fds = [PollFd::new(&*self.pidfd, PollFlags::IN)];
        poll(&mut fds, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })).is_ok_and(|ready| ready > 0)
    }

    /// Whether it is the same process.
    pub fn is(&self, other: &Run) -> bool {
        Arc::ptr_eq(&self.pidfd, &other.pidfd)
    }
}

/// Records the running process in a monitor's folder.
pub(crate) fn record_pid(dir: &Path, pid: i32) -> Result<()> {
    let start_time = gantry_linux::process::start_time(pid).unwrap_or(0);
    let note = dir.join(PID_FILE);
    std::fs::write(&note, format!("{pid} {start_time}")).map_err(io("write", &note))
}

/// Records the process that a monitor has created, and listens for its end.
pub(crate) async fn watch(dir: PathBuf, pid: i32) -> Result<LaunchedRun> {
    let pidfd = gantry_linux::process::pidfd(pid).map_err(io("open process of", &dir))?;
    record_pid(&dir, pid)?;
    let exit = monitor::connect(&dir, Subscription::EXIT).await.map_err(io("connect to monitor in", &dir))?;
    Ok(LaunchedRun { run: Run { pid, pidfd: Arc::new(pidfd), dir, over: CancellationToken::new() }, exit })
}

/// Finds the process that is recorded in a monitor's folder, if the monitor answers.
pub(crate) async fn find(dir: &Path) -> Option<LaunchedRun> {
    let note = std::fs::read_to_string(dir.join(PID_FILE)).ok()?;
    let (pid, started) = note.trim().split_once(' ')?;
    let (pid, started): (i32, u64) = (pid.parse().ok()?, started.parse().ok()?);
    if dir.join(EXIT_FILE).exists() {
        return None;
    }
    let exit = monitor::connect(dir, Subscription::EXIT).await.ok()?;
    let pidfd = gantry_linux::process::pidfd(pid);
    // The pidfd is already open. If the start time still matches, it refers to this process for good.
    if pidfd.is_err() || gantry_linux::process::start_time(pid) != Some(started) {
        // The process has just ended, and its monitor is writing the exit status.
        let _ = tokio::time::timeout(Duration::from_secs(5), monitor::wait_exit(exit)).await;
        return None;
    }
    let pidfd = pidfd.ok()?;
    let run = Run { pid, pidfd: Arc::new(pidfd), dir: dir.to_owned(), over: CancellationToken::new() };
    Some(LaunchedRun { run, exit })
}

/// Reads the exit status in a monitor's folder; `None` if it is missing or unreadable.
pub(crate) fn read_exit(dir: &Path) -> Option<ExitStatus> {
    match ExitStatus::read(dir) {
        Ok(status) => status,
        Err(error) => {
            tracing::error!(error = crate::error::whole(&error), "read exit status");
            None
        }
    }
}

/// The exit status of a run whose end nobody saw.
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
