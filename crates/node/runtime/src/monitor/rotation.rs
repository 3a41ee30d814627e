//! The rotation of a log's files: `path` becomes `path.1`, that becomes `path.2`, and the oldest is removed.
//!
//! The engine replaces `path.N` by `path.N.gz` later, so that the monitor neither has a compressor nor waits for one. Both
//! hold a [`RotationLock`] while they change names. Nobody waits for it: a monitor that does not get it rotates one line later.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use rustix::fs::{FlockOperation, flock};

/// The form of a rotated file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// As the monitor wrote it.
    Plain,
    /// Compressed with gzip.
    Packed,
}

/// The name of a log's file. The newest has the number 0.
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

/// The right to change the names of a log: a lock on its folder, which ends with its process.
#[derive(Debug)]
pub struct RotationLock(File);

impl RotationLock {
    /// Takes the turn; `None` if somebody else has it.
    pub fn take(path: &Path) -> io::Result<Option<RotationLock>> {
        let dir = File::open(path.parent().unwrap_or(Path::new("/")))?;
        match flock(&dir, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(RotationLock(dir))),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Moves each file to the next number, the oldest first. With the next newest one, there are `max_file` at most.
    pub fn rotate(&self, path: &Path, max_file: u32) -> io::Result<()> {
        let last = max_file.saturating_sub(1);
        for number in (0..=last).rev() {
            for form in [Form::Plain, Form::Packed] {
                let old = name(path, number, form);
                let done = match number == last {
                    // Removed, not emptied, so that its readers can finish.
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
        // To close is not enough: a child that was forked just now has the descriptor, too.
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}
