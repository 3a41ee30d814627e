//! The node lease, a file that contains a deadline. Containers may run only until that deadline, and the
//! engine keeps extending it.
//!
//! If the deadline passes, each container's watchdog kills it. Containers are therefore stopped even if the
//! daemon has crashed or hung.
//!
//! The deadline is a `CLOCK_BOOTTIME` value in milliseconds. That clock cannot be set, and it keeps counting
//! while the host is suspended.

use std::{
    io,
    path::Path,
    time::{Duration, Instant},
};

use rustix::time::{ClockId, clock_gettime};

/// Returns the current time on the lease's clock.
pub(super) fn now() -> Duration {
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
    gantry_linux::file::replace(path, end.as_millis().to_string().as_bytes())
}

/// Returns the deadline in the lease file, or `None` if it cannot be read.
pub(super) fn read(path: &Path) -> Option<Duration> {
    Some(Duration::from_millis(std::fs::read_to_string(path).ok()?.parse().ok()?))
}
