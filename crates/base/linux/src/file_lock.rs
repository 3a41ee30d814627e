//! Exclusive file locks (flock(2)), used to restrict a directory to one process at a time.

use rustix::fd::AsFd;
use rustix::fs::FlockOperation;
use rustix::io::Errno;
use std::io;
use std::time::{Duration, Instant};

/// How long to wait for a lock that another process holds. After this time, the lock's owner is assumed to be
/// alive.
///
/// Waiting is necessary because a lock can briefly outlive its owner. If the owner is killed while spawning a
/// child, the child holds the inherited lock until the child calls exec(3).
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Acquires an exclusive lock, which lasts until all duplicates of the file descriptor are closed. Returns
/// `false` if another process still holds it after 2 seconds.
///
/// # Errors
///
/// Fails if flock(2) fails for a reason other than contention, such as `ENOLCK`.
pub fn take(file: impl AsFd) -> io::Result<bool> {
    let start = Instant::now();
    loop {
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => return Ok(true),
            Err(Errno::WOULDBLOCK) if start.elapsed() > LOCK_TIMEOUT => return Ok(false),
            Err(Errno::WOULDBLOCK | Errno::INTR) => std::thread::sleep(Duration::from_millis(10)),
            Err(errno) => return Err(errno.into()),
        }
    }
}
