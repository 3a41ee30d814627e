//! Atomic writes of small files.

use std::{fs, io, path::Path};

use rustix::fs::{CWD, RenameFlags, renameat_with};

/// Atomically creates or replaces a file. The write survives a process crash, but may not survive a power
/// failure.
///
/// # Errors
///
/// Fails if the file or its temporary sibling cannot be written or renamed.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_added_extension("tmp");
    fs::write(&temporary, bytes)?;
    // ext4 flushes the new file immediately when a rename replaces an existing one (ext4(5), auto_da_alloc).
    // RENAME_EXCHANGE avoids that cost.
    match renameat_with(CWD, &temporary, CWD, path, RenameFlags::EXCHANGE) {
        Ok(()) => fs::remove_file(&temporary),
        // The target does not exist yet, or the file system does not support RENAME_EXCHANGE.
        Err(_) => fs::rename(&temporary, path),
    }
}

/// Sets aside one block for the next write of `path`, here or with `gantry_linux::file`. That write then
/// succeeds even if the file system has filled up.
///
/// # Errors
///
/// Fails if the temporary sibling cannot be written.
pub fn reserve(path: &Path) -> io::Result<()> {
    fs::write(path.with_added_extension("tmp"), b"\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_keeps_the_old_content_and_nothing_is_left_beside_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.json");
        write(&path, b"one").unwrap();
        let reader = fs::File::open(&path).unwrap();
        write(&path, b"two").unwrap();
        write(&path, b"three").unwrap();
        assert_eq!(io::read_to_string(reader).unwrap(), "one");
        assert_eq!(fs::read(&path).unwrap(), b"three");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
