//! Exclusive locks on files (flock(2)), so that only one process at a time works in a folder.

use rustix::fd::AsFd;
use rustix::fs::FlockOperation;
use rustix::io::Errno;
use std::io;
use std::time::{Duration, Instant};

/// If a process was killed while it started another one, its locks remain until the new process calls
/// exec(3). A lock that is held for longer than this belongs to a live process.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Takes the lock, which ends with the last descriptor of this open file. Returns false if another process
/// keeps it.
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
