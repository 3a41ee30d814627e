//! The node lease, a file that contains a deadline. Containers may run only until that deadline, and the
//! engine keeps extending it.
//!
//! If the deadline passes, each monitor kills its own container. Containers are therefore stopped even if the
//! daemon has crashed or hung.
//!
//! The deadline is a `CLOCK_BOOTTIME` value in milliseconds. That clock cannot be set, and it keeps counting
//! while the host is suspended.

use std::{
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::time::{ClockId, clock_gettime};

/// Maximum time between lease checks. A poll(2) timeout does not advance while the host is suspended, so a
/// single long wait could end well after the lease has expired.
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

/// A reader for the node's lease file, which the monitor polls to detect expiry.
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
