//! Log rotation. `path` becomes `path.1`, `path.1` becomes `path.2`, and the oldest file is deleted.
//!
//! The monitor does not compress logs. The engine later compresses `path.N` to `path.N.gz`. Both processes
//! take a [`RotationLock`] before renaming files. If the engine holds the lock, the monitor does not wait,
//! and instead retries the rotation when it writes the next line.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use rustix::fs::{FlockOperation, flock};

/// Compression state of a rotated file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Uncompressed, as written by the monitor.
    Plain,
    /// Compressed with gzip.
    Packed,
}

/// Returns the path of log file `number`, where 0 is the current file.
pub fn name(path: &Path, number: u32, form: Form) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    if number > 0 {
        name.push(format!(".{number}"));
    }
    if form == Form::Packed {
        name.push(".gz");
    }
    name.into()
}

/// An exclusive flock(2) on the log directory, required to rename log files. It is released if its holder
/// dies.
#[derive(Debug)]
pub struct RotationLock(File);

impl RotationLock {
    /// Tries to lock the log at `path`. Returns `None` if the lock is already held.
    ///
    /// # Errors
    ///
    /// Fails if the log directory cannot be opened or does not support locking.
    pub fn take(path: &Path) -> io::Result<Option<RotationLock>> {
        let dir = File::open(path.parent().unwrap_or(Path::new("/")))?;
        match flock(&dir, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(RotationLock(dir))),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Rotates the log by renaming each file to the next higher number and deleting the oldest file.
    /// `max_file` is the number of files to keep, including the new log file that the caller creates
    /// afterward.
    ///
    /// # Errors
    ///
    /// Fails if an existing file cannot be renamed or deleted.
    pub fn rotate(&self, path: &Path, max_file: u32) -> io::Result<()> {
        let last = max_file.saturating_sub(1);
        for number in (0..=last).rev() {
            for form in [Form::Plain, Form::Packed] {
                let old = name(path, number, form);
                let done = match number == last {
                    // Unlink rather than truncate, so that current readers can finish.
                    true => fs::remove_file(old),
                    false => fs::rename(old, name(path, number + 1, form)),
                };
                done.or_else(
                    |error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) },
                )?;
            }
        }
        Ok(())
    }
}

impl Drop for RotationLock {
    fn drop(&mut self) {
        // Unlock explicitly, because a recently forked child may share the file descriptor.
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}
