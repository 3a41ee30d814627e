//! An append-only journal of changes that are not yet committed to the database.
//!
//! The journal lets callers record new files without waiting for `fsync`, which often takes longer than
//! creating the files. The journal itself is not synced, but its lines are in the page cache and so survive a
//! process crash. Lines are replayed only within the same boot, because a host crash can leave the recorded
//! files incomplete.

use parking_lot::Mutex;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// A random ID that the kernel generates on each boot (random(4)).
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";
/// Prefix of the header line. The number is the format version.
const HEADER_PREFIX: &str = "journal 1 ";

/// A line-based journal that survives a process crash but is discarded after a reboot.
#[derive(Debug)]
pub struct Journal {
    path: PathBuf,
    head: String,
    file: Mutex<File>,
}

impl Journal {
    /// Opens or creates the journal and returns the lines that a previous process wrote since the last
    /// reboot. The lines remain in the file until [`Journal::restart`] is called.
    ///
    /// # Errors
    ///
    /// Fails if the boot ID cannot be read, or the file cannot be opened, read or truncated.
    pub fn open(path: &Path) -> io::Result<(Journal, Vec<String>)> {
        let head = format!("{HEADER_PREFIX}{}\n", fs::read_to_string(BOOT_ID_PATH)?.trim());
        let file = reopen(path)?;
        // The file may contain garbage after a host crash.
        let left = String::from_utf8(fs::read(path)?).unwrap_or_default();
        // The last line is incomplete if the process died while writing it.
        let whole = &left[..left.rfind('\n').map_or(0, |end| end + 1)];
        let lines: Vec<String> =
            whole.strip_prefix(&head).unwrap_or_default().lines().map(str::to_owned).collect();
        file.set_len(if lines.is_empty() { 0 } else { whole.len() as u64 })?;
        Ok((Journal { path: path.to_owned(), head, file: Mutex::new(file) }, lines))
    }

    /// Appends `line`, which must not contain a newline.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written, for example on a full disk. A partially written line is removed.
    pub fn append(&self, line: &str) -> io::Result<()> {
        let mut file = self.file.lock();
        let length = file.metadata()?.len();
        let head = if length == 0 { self.head.as_str() } else { "" };
        let written = file.write_all(format!("{head}{line}\n").as_bytes());
        if written.is_err() {
            file.set_len(length)?;
        }
        written
    }

    /// Replaces the journal's contents with `lines`. Every existing line that is not in `lines` is discarded,
    /// so the caller must first commit those lines to the database. If `lines` is empty, the call works even
    /// on a full disk.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be truncated or replaced. No uncommitted line is lost.
    pub fn restart(&self, lines: &[String]) -> io::Result<()> {
        let mut file = self.file.lock();
        if lines.is_empty() {
            return file.set_len(0);
        }
        *file = self.replace(lines)?;
        Ok(())
    }

    fn replace(&self, lines: &[String]) -> io::Result<File> {
        let new = self.path.with_extension("new");
        fs::write(&new, format!("{}{}\n", self.head, lines.join("\n")))?;
        fs::rename(&new, &self.path)?;
        reopen(&self.path)
    }
}

fn reopen(path: &Path) -> io::Result<File> {
    File::options().append(true).create(true).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_dead_process_left_is_read_until_the_journal_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("j");
        let (journal, left) = Journal::open(&path).unwrap();
        assert!(left.is_empty());
        journal.append("one").unwrap();
        journal.append("two").unwrap();
        // Simulate a crash in the middle of a line.
        fs::OpenOptions::new().append(true).open(&path).unwrap().write_all(b"thr").unwrap();
        for _ in 0..2 {
            assert_eq!(Journal::open(&path).unwrap().1, ["one", "two"]);
        }
        let (journal, _) = Journal::open(&path).unwrap();
        journal.restart(&["two".to_owned()]).unwrap();
        journal.append("three").unwrap();
        assert_eq!(Journal::open(&path).unwrap().1, ["two", "three"]);
    }

    #[test]
    fn what_is_from_before_the_start_of_the_machine_is_not_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("j");
        for old in [b"journal 1 another\none\n".as_slice(), b"\0\0\xff\n", b"journal 2 x\none\n", b""] {
            fs::write(&path, old).unwrap();
            assert!(Journal::open(&path).unwrap().1.is_empty());
            Journal::open(&path).unwrap().0.append("new").unwrap();
            assert_eq!(Journal::open(&path).unwrap().1, ["new"]);
        }
    }
}
