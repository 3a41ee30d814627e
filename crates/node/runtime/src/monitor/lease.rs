//! A lease: a file that says until when containers may run. The engine extends it, and each monitor kills its container when it
//! has run out. So that also happens while the daemon is dead or hangs.
//!
//! The file holds milliseconds of `CLOCK_BOOTTIME`. Nobody can set that clock, and it goes on while the machine sleeps.

use std::{
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::time::{ClockId, clock_gettime};

/// The longest wait between two looks. The timeout of poll(2) stands still while the machine sleeps.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or(Duration::MAX)
}

/// Lets the lease in a file last until a moment.
pub fn extend(path: &Path, until: Instant) -> io::Result<()> {
    // In this order, a delay between the two clocks makes the lease shorter.
    let end = now().saturating_add(until.saturating_duration_since(Instant::now()));
    let new = path.with_extension("new");
    std::fs::write(&new, end.as_millis().to_string())?;
    std::fs::rename(new, path)
}

/// A monitor's view of a lease.
pub(super) struct Lease {
    path: PathBuf,
    end: Duration,
}

impl Lease {
    pub fn new(path: PathBuf) -> Self {
        Self { path, end: Duration::ZERO }
    }

    /// How long the monitor may wait until it asks again; `None` if the lease has run out, or can't be read.
    pub fn left(&mut self) -> Option<Duration> {
        if self.end <= now() {
            self.end = Duration::from_millis(std::fs::read_to_string(&self.path).ok()?.parse().ok()?);
        }
        self.end.checked_sub(now()).map(|left| left.min(POLL_INTERVAL))
    }
}
