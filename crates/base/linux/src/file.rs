//! Replaces files atomically, and writes them out early.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::Path;

/// Writes beside the file, and renames: a full disk costs nothing that was there.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let fresh = path.with_extension("new");
    std::fs::write(&fresh, bytes).and_then(|()| std::fs::rename(&fresh, path)).inspect_err(|_| {
        // It may not even exist.
        let _ = std::fs::remove_file(&fresh);
    })
}

/// Starts to write a file's dirty pages to the disk (sync_file_range(2)). This makes nothing durable, but shortens a
/// later sync.
pub fn start_writeback(file: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: the descriptor is open during the borrow, and the call takes no pointer.
    let result = unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
