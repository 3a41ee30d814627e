//! Small files that readers see whole or not at all.

use std::{fs, io, io::Write, path::Path};

use rustix::fs::{CWD, RenameFlags, renameat_with};

/// Writes or replaces a file. It survives the death of this process, but perhaps not a power failure.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    fs::write(&temporary, bytes)?;
    // If a rename replaces a file, ext4 writes the new one to the disk at once (ext4(5), auto_da_alloc). An exchange costs nothing.
    match renameat_with(CWD, &temporary, CWD, path, RenameFlags::EXCHANGE) {
        Ok(()) => fs::remove_file(&temporary),
        // The file is new, or its file system can't exchange.
        Err(_) => fs::rename(&temporary, path),
    }
}

/// The same for a file that must survive a power failure.
pub fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = fs::File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    match path.parent() {
        Some(parent) => fs::File::open(parent)?.sync_all(),
        None => Ok(()),
    }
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
