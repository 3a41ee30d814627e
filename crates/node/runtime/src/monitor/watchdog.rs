//! The watchdog, a child process of the monitor that kills a container when the node's lease expires or the
//! monitor dies.
//!
//! ```text
//! monitor ─┬─ watchdog ──── PID 1 of an outer PID namespace
//!          └─ container, PID 1 of a namespace nested in the outer one
//! ```
//!
//! No process has to run for the container to die. The watchdog arms a kernel timer that sends it SIGKILL at
//! the end of the lease. Its death sends a parent-death signal to the outer PID 1, and the kernel then kills
//! every process in that namespace and below (pid_namespaces(7)). Both extra processes are needed, because a
//! PID 1 is immune to its own timer, and the container's own parent-death signal is cleared when it changes
//! its user. The timer is not in the monitor, which can block on a log file.
//!
//! A container cannot be nested if an external runtime creates it or if it joins another PID namespace. The
//! watchdog then kills the container's init process with a signal, so it has to be running.

use std::{
    io::{self, Read, Write},
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::net::UnixStream,
    },
    path::Path,
    time::Duration,
};

use gantry_linux::{
    namespace::{self, Namespaces},
    process::{self, Cloned, KillTimer},
};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::Signal,
};

use super::lease;
use crate::error::{Context, Error, Result};

/// Maximum time between reads of the lease file.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What a watchdog kills.
#[derive(Clone, Copy)]
enum Victim {
    Namespace,
    Process(i32),
}

/// The monitor's connection to its watchdog. Dropping it kills the container.
pub struct Watchdog(UnixStream);

impl Watchdog {
    /// Starts a watchdog for a container that does not exist yet. Also returns the PID namespace in which the
    /// container's own must be nested.
    pub fn with_namespace(lease: &Path) -> Result<(Self, OwnedFd)> {
        let (watchdog, pid) = Self::spawn(lease, Victim::Namespace)?;
        let outer = namespace::open(Path::new(&format!("/proc/{pid}/ns/pid_for_children")));
        Ok((watchdog, outer.context(|| "open the watchdog's PID namespace".to_owned())?))
    }

    /// Starts a watchdog for `pid`, a child of the caller.
    pub fn for_process(lease: &Path, pid: i32) -> Result<Self> {
        Ok(Self::spawn(lease, Victim::Process(pid))?.0)
    }

    fn spawn(lease: &Path, victim: Victim) -> Result<(Self, i32)> {
        let action = || "start the lease watchdog".to_owned();
        let (mut ours, theirs) = UnixStream::pair().context(action)?;
        let Cloned::Parent(child) = process::clone(Namespaces::EMPTY, None).context(action)? else {
            process::exit_now(i32::from(run(theirs, lease, victim).is_err()))
        };
        drop(theirs);
        ours.read_exact(&mut [0]).context(action)?;
        Ok((Self(ours), child.pid))
    }

    /// Makes the watchdog enforce the lease from now on. Fails with [`Error::LeaseExpired`] if it has
    /// expired.
    pub fn arm(&mut self) -> Result<()> {
        let mut answer = [0];
        match self.0.write_all(&[READY]).and_then(|()| self.0.read_exact(&mut answer)) {
            Ok(()) if answer == [READY] => Ok(()),
            _ => Err(Error::LeaseExpired),
        }
    }

    /// Returns whether the watchdog has fired or died. This is true before the container dies from it.
    pub fn has_fired(&self) -> bool {
        is_readable(self.as_fd(), Some(Duration::ZERO))
    }
}

/// The descriptor becomes readable when the watchdog fires.
impl AsFd for Watchdog {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// The only message in either direction.
const READY: u8 = 1;

fn is_readable(fd: BorrowedFd<'_>, timeout: Option<Duration>) -> bool {
    let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
    poll(&mut [PollFd::new(&fd, PollFlags::IN)], timeout.as_ref()).is_ok_and(|ready| ready > 0)
}

/// The watchdog process.
fn run(mut monitor: UnixStream, lease: &Path, victim: Victim) -> io::Result<()> {
    // The engine waits for the monitor's pipes and sockets to close.
    process::close_from(0, monitor.as_fd())?;
    process::set_name(c"gantry-watchdog")?;
    // Lowering the score requires privileges.
    let _ = crate::init::set_oom_score(std::process::id().cast_signed(), crate::monitor::OOM_SCORE);
    match victim {
        Victim::Namespace => {
            let timer = KillTimer::new()?;
            let watchdog = process::pidfd(std::process::id().cast_signed())?;
            namespace::unshare(Namespaces::PID)?;
            if let Cloned::Child = process::clone(Namespaces::EMPTY, None)? {
                rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
                monitor.write_all(&[READY])?;
                drop(monitor);
                // Covers a watchdog that died before the signal was set.
                while !is_readable(watchdog.as_fd(), None) {}
                return Ok(());
            }
            watch(&mut monitor, lease, Some(&timer))
        }
        Victim::Process(pid) => {
            let init = process::pidfd(pid)?;
            let watched = monitor.write_all(&[READY]).and_then(|()| watch(&mut monitor, lease, None));
            drop(monitor);
            process::signal(init.as_fd(), libc::SIGKILL).and(watched)
        }
    }
}

/// Waits for [`Watchdog::arm`], and then until the lease expires or the monitor exits.
fn watch(monitor: &mut UnixStream, lease: &Path, timer: Option<&KillTimer>) -> io::Result<()> {
    monitor.read_exact(&mut [0])?;
    let mut end = Duration::ZERO;
    let mut answer = Some([READY]);
    loop {
        // A lease that was granted stays valid if the file cannot be read.
        end = lease::read(lease).unwrap_or(end);
        let Some(left) = end.checked_sub(lease::now()) else { return Ok(()) };
        timer.map(|timer| timer.set(end)).transpose()?;
        answer.take().map(|answer| monitor.write_all(&answer)).transpose()?;
        // A poll(2) timeout does not advance while the host is suspended, which is another reason to keep it
        // short.
        if is_readable(monitor.as_fd(), Some(left.min(POLL_INTERVAL))) {
            return Ok(());
        }
    }
}
