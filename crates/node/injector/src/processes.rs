//! Effects on all processes of a container, which the injector traces for that. Their children are traced from their birth.
//! A process that comes from outside, as that of an exec does, is found a moment later.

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

/// How often the cgroup is searched for new processes.
const SCAN_INTERVAL: Duration = Duration::from_millis(20);
/// After so many stops, the injector looks whether it has to end.
const BATCH: usize = 256;
/// How long the end of an effect may take.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// What a tracer does to its processes.
pub trait TraceEffect {
    /// By what means, for the record.
    const MECHANISM: &'static str;

    /// Takes a process whose threads were interrupted. Returns `false` if that has to be tried again.
    fn adopt(&mut self, _pid: i32) -> Result<bool> {
        Ok(true)
    }

    /// Takes a thread that has stopped. Returns how far it runs on, if it does.
    fn stopped(&mut self, thread: i32, stop: Stop) -> Option<ResumeUntil>;

    /// From now on, `adopt` takes the effect back. Returns whether a thread has yet to be seen to.
    fn wind_down(&mut self) -> bool {
        false
    }
}

/// Holds all threads.
pub struct Pause;

impl TraceEffect for Pause {
    const MECHANISM: &'static str = "ptrace";

    fn stopped(&mut self, thread: i32, stop: Stop) -> Option<ResumeUntil> {
        // A signal that was on its way would be lost. The thread stops again before its handler runs.
        (matches!(stop, Stop::Signal(_)) && trace::interrupt(thread).is_ok()).then_some(ResumeUntil::Event)
    }
}

/// The processes of a cgroup, traced.
pub struct Tracer<T> {
    cgroup: Cgroup,
    effect: T,
    adopted: BTreeSet<i32>,
    next_search: Instant,
}

impl<T: TraceEffect> Tracer<T> {
    /// Traces nothing yet.
    pub fn new(cgroup: Cgroup, effect: T) -> Self {
        Self { cgroup, effect, adopted: BTreeSet::new(), next_search: Instant::now() }
    }

    /// Traces all processes.
    pub fn begin(cgroup: Cgroup, touch: T) -> Result<Self> {
        let mut this = Self::new(cgroup, touch);
        if let Err(error) = this.search() {
            // The first error says more than a second one.
            let _ = this.release();
            return Err(error);
        }
        Ok(this)
    }

    /// Adopts the processes that are new, and goes on after an error. Returns whether there was none to adopt.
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

    /// Serves threads that have stopped. Returns whether more may wait.
    fn serve(&mut self) -> bool {
        for _ in 0..BATCH {
            let Some((thread, stop)) = trace::next() else { return false };
            if let Stop::Signal(signal) = stop
                && trace::has_faulted(thread)
                && !catches(thread, signal)
            {
                // While it is traced, the first process of a container would not die of that, but try again for ever.
                let _ = trace::detach(thread, signal);
            } else if let Some(until) = self.effect.stopped(thread, stop) {
                // It may have been killed meanwhile.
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
            // A container can't end the effect by making one process that can't have it.
            let _ = self.search();
        }
        Ok(Some(if self.serve() { Instant::now() } else { self.next_search }))
    }

    fn release(&mut self) -> Result<()> {
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        while self.effect.wind_down() && Instant::now() < deadline {
            self.serve();
        }
        // No thread runs on any more, so the search comes to an end. The end of this process frees them all.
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

/// The threads of a process; none if it has ended.
fn threads(pid: i32) -> Vec<i32> {
    let listed = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    listed.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// The letter of a thread's state (proc_pid_stat(5)); `None` if it is gone.
fn state(thread: i32) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{thread}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

/// Whether a thread has a handler for a signal.
fn catches(thread: i32, signal: i32) -> bool {
    let status = fs::read(format!("/proc/{thread}/status")).unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let mask =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (signal - 1) & 1 == 1)
}

/// Traces and interrupts all threads of a process, also those that it makes meanwhile.
fn seize(pid: i32) -> Result<()> {
    // An exec waits until the other threads are reaped, and no thread can be seized until the exec is done.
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
            // One that is traced from its birth can't be seized again, but it can be interrupted.
            if let (Err(_), Err(error)) = (trace::interrupt(thread), seized)
                && Errno::from_io_error(&error) != Some(Errno::SRCH)
                && state(thread).is_some_and(|state| !"ZX".contains(state))
            {
                return Err(failed(format!("trace process {pid}, which may have a debugger"))(error));
            }
        }
    }
}
