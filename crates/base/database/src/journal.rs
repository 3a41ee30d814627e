//! [`Journal`]: changes that a database does not have yet.
//!
//! To wait until files are on the disk often takes longer than to make them. A line in this file does not reach the disk
//! either, but the kernel has it, so it survives the death of the process. After a crash of the machine nobody knows which
//! of the files that the lines speak of are whole. Therefore only a process that runs since the same start of the machine
//! reads the lines again.

use parking_lot::Mutex;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The kernel draws it at each start of the machine (random(4)).
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";
/// What the first line begins with. The number is that of the format.
const HEADER_PREFIX: &str = "journal 1 ";

/// A file of lines; see the module's text.
#[derive(Debug)]
pub struct Journal {
    path: PathBuf,
    head: String,
    file: Mutex<File>,
}

impl Journal {
    /// Opens or creates the file, and gives the lines that a process left which died. They stay until [`Journal::restart`].
    pub fn open(path: &Path) -> io::Result<(Journal, Vec<String>)> {
        let head = format!("{HEADER_PREFIX}{}\n", fs::read_to_string(BOOT_ID_PATH)?.trim());
        let file = reopen(path)?;
        // After a crash of the machine it may hold anything.
        let left = String::from_utf8(fs::read(path)?).unwrap_or_default();
        // The last line is not whole if the process died while it wrote.
        let whole = &left[..left.rfind('\n').map_or(0, |end| end + 1)];
        let lines: Vec<String> =
            whole.strip_prefix(&head).unwrap_or_default().lines().map(str::to_owned).collect();
        file.set_len(if lines.is_empty() { 0 } else { whole.len() as u64 })?;
        Ok((Journal { path: path.to_owned(), head, file: Mutex::new(file) }, lines))
    }

    /// Adds a line, which must not contain a line break. After an error there is none.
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

    /// Forgets all lines but these, because the database has the others. After an error all are still there. To forget all needs
    /// no room on the disk.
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
        // The process dies in the middle of a line.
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
