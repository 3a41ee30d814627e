//! The node lease: a file holding the deadline until which containers may run. The engine renews it, and each
//! monitor kills its container on expiry, so fencing works even if the daemon has crashed or hung.
//!
//! The deadline is in milliseconds of `CLOCK_BOOTTIME`, which cannot be set and keeps counting during
//! suspend.

use std::{
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::time::{ClockId, clock_gettime};

/// Maximum time between lease checks. Needed because poll(2) timeouts do not advance during suspend.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or(Duration::MAX)
}

/// Atomically sets the lease at `path` to expire at `until`.
///
/// # Errors
///
/// Fails if the lease file cannot be written or renamed into place.
pub fn extend(path: &Path, until: Instant) -> io::Result<()> {
    // Read the boot clock first, so that a delay between the two clock reads can only shorten the lease.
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

    /// Returns the time until the next check, or `None` if the lease has expired or cannot be read.
    pub fn left(&mut self) -> Option<Duration> {
        if self.end <= now() {
            self.end = Duration::from_millis(std::fs::read_to_string(&self.path).ok()?.parse().ok()?);
        }
        self.end.checked_sub(now()).map(|left| left.min(POLL_INTERVAL))
    }
}
