//! Faults that use ptrace to affect every process in a container. Child processes are traced automatically.
//! Processes that join from outside, such as execs, are picked up by a periodic scan.

mod clock;
mod full_disk;

pub use clock::Clock;
pub use full_disk::FullDisk;

use crate::{ActiveFault, Result, failed};
use gantry_linux::cgroup::Cgroup;
use gantry_linux::trace::{self, ResumeUntil, Stop};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fs, thread};

/// Interval between scans of the cgroup for new processes.
const SCAN_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of ptrace stops to handle before checking whether the injector should exit.
const BATCH: usize = 256;
/// Timeout for reverting an effect.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// An effect that a tracer applies to its tracees.
pub trait TraceEffect {
    /// Name of the injection mechanism, for the fault history.
    const MECHANISM: &'static str;

    /// Applies the effect to a process whose threads ptrace has interrupted. Returns `false` if the call must
    /// be retried.
    fn adopt(&mut self, _pid: i32) -> Result<bool> {
        Ok(true)
    }

    /// Handles a ptrace stop. Returns how to resume the thread, or `None` to leave it stopped.
    fn stopped(&mut self, thread: i32, stop: Stop) -> Option<ResumeUntil>;

    /// Switches to cleanup mode, in which `adopt` reverts the effect instead of applying it. Returns whether
    /// any thread still needs cleanup.
    fn wind_down(&mut self) -> bool {
        false
    }
}

/// An effect that keeps all threads stopped.
pub struct Pause;

impl TraceEffect for Pause {
    const MECHANISM: &'static str = "ptrace";

    fn stopped(&mut self, thread: i32, stop: Stop) -> Option<ResumeUntil> {
        // Resume so that the pending signal is not lost. The thread stops again before its handler runs.
        (matches!(stop, Stop::Signal(_)) && trace::interrupt(thread).is_ok()).then_some(ResumeUntil::Event)
    }
}

/// A tracer for all processes in a cgroup.
pub struct Tracer<T> {
    cgroup: Cgroup,
    effect: T,
    adopted: BTreeSet<i32>,
    next_search: Instant,
}

impl<T: TraceEffect> Tracer<T> {
    /// Creates a tracer without attaching to any process.
    pub fn new(cgroup: Cgroup, effect: T) -> Self {
        Self { cgroup, effect, adopted: BTreeSet::new(), next_search: Instant::now() }
    }

    /// Attaches to all processes in the cgroup.
    pub fn begin(cgroup: Cgroup, touch: T) -> Result<Self> {
        let mut this = Self::new(cgroup, touch);
        if let Err(error) = this.search() {
            // Report the original error rather than a cleanup failure.
            let _ = this.release();
            return Err(error);
        }
        Ok(this)
    }

    /// Starts tracing the processes that have joined the cgroup since the last scan. If one process cannot be
    /// traced, the remaining processes are still attempted. Returns `true` if there were no new processes.
    fn search(&mut self) -> Result<bool> {
        let listed: BTreeSet<i32> = self.cgroup.processes().into_iter().collect();
        self.adopted.retain(|pid| listed.contains(pid));
        let new: Vec<i32> = listed.difference(&self.adopted).copied().collect();
        let mut outcome = Ok(new.is_empty());
        for pid in new {
            match seize(pid).and_then(|()| self.effect.adopt(pid)) {
                Ok(false) => continue,
                Ok(true) => {}
                Err(error) => outcome = outcome.and(Err(error)),
            }
            self.adopted.insert(pid);
        }
        self.next_search = Instant::now() + SCAN_INTERVAL;
        outcome
    }

    /// Handles a batch of stopped threads. Returns whether more may be pending.
    fn serve(&mut self) -> bool {
        for _ in 0..BATCH {
            let Some((thread, stop)) = trace::next() else { return false };
            if let Stop::Signal(signal) = stop
                && trace::has_faulted(thread)
                && !catches(thread, signal)
            {
                // While traced, a container's init process would survive the signal and retry the faulting
                // instruction forever.
                let _ = trace::detach(thread, signal);
            } else if let Some(until) = self.effect.stopped(thread, stop) {
                // The thread may have been killed in the meantime.
                let _ = trace::resume(thread, stop, until);
            }
        }
        true
    }
}

impl<T: TraceEffect> ActiveFault for Tracer<T> {
    fn mechanism(&self) -> &'static str {
        T::MECHANISM
    }

    fn work(&mut self) -> Result<Option<Instant>> {
        if Instant::now() >= self.next_search {
            // Ignore errors, or a container could end the fault by spawning one process that it cannot be
            // applied to.
            let _ = self.search();
        }
        Ok(Some(if self.serve() { Instant::now() } else { self.next_search }))
    }

    fn release(&mut self) -> Result<()> {
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        while self.effect.wind_down() && Instant::now() < deadline {
            self.serve();
        }
        // Threads are no longer resumed, so the scan terminates. They all resume when this process exits.
        self.adopted.clear();
        let mut outcome = Ok(());
        while Instant::now() < deadline {
            match self.search() {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
        outcome
    }
}

/// Returns the thread IDs of a process, or an empty list if it has exited.
fn threads(pid: i32) -> Vec<i32> {
    let listed = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    listed.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// Returns a thread's state code (proc_pid_stat(5)), or `None` if the thread no longer exists.
fn state(thread: i32) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{thread}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

/// Returns whether the thread has a handler for `signal`.
fn catches(thread: i32, signal: i32) -> bool {
    let status = fs::read(format!("/proc/{thread}/status")).unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let mask =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (signal - 1) & 1 == 1)
}

/// Seizes and interrupts all threads of a process, including any created concurrently.
fn seize(pid: i32) -> Result<()> {
    // Reap in the background to avoid a deadlock: execve waits for the other threads to be reaped, and no
    // thread can be seized until execve completes.
    let (seizing, is_done) = mpsc::channel::<()>();
    let reap = move || {
        while is_done.recv_timeout(SCAN_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
            let others = threads(pid).into_iter().filter(|thread| *thread != pid);
            others.filter(|thread| state(*thread) == Some('Z')).for_each(trace::reap);
        }
    };
    thread::scope(|scope| {
        let _seizing = seizing;
        thread::Builder::new().spawn_scoped(scope, reap).map_err(failed("start a thread"))?;
        seize_threads(pid)
    })
}

fn seize_threads(pid: i32) -> Result<()> {
    let mut seen = BTreeSet::new();
    loop {
        let new: Vec<i32> = threads(pid).into_iter().filter(|thread| seen.insert(*thread)).collect();
        if new.is_empty() {
            return Ok(());
        }
        for thread in new {
            let seized = trace::seize(thread);
            // An automatically attached thread cannot be seized again, but it can be interrupted.
            if let (Err(_), Err(error)) = (trace::interrupt(thread), seized)
                && Errno::from_io_error(&error) != Some(Errno::SRCH)
                && state(thread).is_some_and(|state| !"ZX".contains(state))
            {
                return Err(failed(format!("trace process {pid} (a debugger may be attached)"))(error));
            }
        }
    }
}
