//! Atomic file replacement and early writeback.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Atomically replaces a file by writing a sibling with the suffix `.tmp` and renaming it. Does not call
/// `fsync`. Calls for the same path must not overlap.
///
/// # Errors
///
/// Fails if the write or rename fails, for example on a full disk. The original file is left intact.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with(path, 0o666, |file| file.write_all(bytes))
}

/// Like [`replace`], but only the file's owner can read it.
///
/// # Errors
///
/// Fails like [`replace`].
pub fn replace_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with(path, 0o600, |file| file.write_all(bytes))
}

/// Like [`replace_private`], but the new content survives a power failure.
///
/// # Errors
///
/// Fails if the write, the rename or a sync fails. The file then has either its old or its new content.
pub fn replace_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with(path, 0o600, |file| file.write_all(bytes).and_then(|()| file.sync_all()))?;
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

fn replace_with(path: &Path, mode: u32, write: impl Fn(&mut File) -> io::Result<()>) -> io::Result<()> {
    let temporary = path.with_added_extension("tmp");
    let create = || File::options().create_new(true).write(true).mode(mode).open(&temporary);
    // A leftover file may have another mode, or be a symbolic link.
    let mut file = match create() {
        Err(_) if std::fs::remove_file(&temporary).is_ok() => create()?,
        created => created?,
    };
    let replaced = write(&mut file).and_then(|()| std::fs::rename(&temporary, path));
    replaced.inspect_err(|_| drop(std::fs::remove_file(&temporary)))
}

/// Starts writing a file's dirty pages to disk (sync_file_range(2)). The data is not guaranteed to be on disk
/// when the call returns, but a later sync finishes sooner.
///
/// # Errors
///
/// Fails on an I/O error, or if `file` is a pipe or socket.
pub fn start_writeback(file: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: the descriptor is open during the borrow, and the call takes no pointer.
    let result = unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_leftover_temporary_file_gives_the_new_file_neither_its_mode_nor_its_target() {
        let dir = tempfile::tempdir().unwrap();
        let [key, temporary, other] = ["a.key", "a.key.tmp", "a.tmp"].map(|name| dir.path().join(name));
        fs::write(&other, "other").unwrap();
        fs::set_permissions(&other, fs::Permissions::from_mode(0o644)).unwrap();
        for link in [fs::hard_link::<&Path, &Path>, std::os::unix::fs::symlink::<&Path, &Path>] {
            link(&other, &temporary).unwrap();
            replace_private(&key, b"secret").unwrap();
            assert_eq!(fs::symlink_metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
            assert_eq!(fs::read(&key).unwrap(), b"secret");
            assert_eq!(fs::read(&other).unwrap(), b"other");
            assert!(!temporary.exists());
        }
    }
}
