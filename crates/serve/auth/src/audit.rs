//! The node's audit log, stored as JSON lines in rotated files.
//!
//! The daemon writes one entry before it handles a request and a second entry afterward. Both entries have
//! the same timestamp. When the log is read, the second entry replaces the first.

use gantry_rbac::audit::AuditEntry;
use jiff::Timestamp;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};

/// The file size in bytes at which the log is rotated.
const MAX_FILE_SIZE: u64 = 8 << 20;
/// The number of log files to keep.
const MAX_FILES: usize = 32;

/// An append-only audit log with size-based rotation.
pub struct Log {
    dir: PathBuf,
    node: String,
    file_bytes: u64,
    /// The last timestamp issued, in nanoseconds since the Unix epoch.
    last: AtomicI64,
    writer: Mutex<Writer>,
}

#[derive(Default)]
struct Writer {
    /// The newest file, and its size.
    file: Option<(File, u64)>,
    has_failed: bool,
}

impl Log {
    /// Creates a log in `dir`. The directory and file are created on the first write.
    pub fn new(dir: PathBuf, node: &str) -> Self {
        Self {
            dir,
            node: node.to_owned(),
            file_bytes: MAX_FILE_SIZE,
            last: AtomicI64::new(0),
            writer: Mutex::default(),
        }
    }

    /// Returns an empty entry for this node with a unique timestamp.
    pub(crate) fn line(&self) -> AuditEntry {
        let now = i64::try_from(Timestamp::now().as_nanosecond()).unwrap_or_default();
        // Keep timestamps strictly increasing unless the clock jumps back by 1 ms or more.
        let next = |last: i64| if (0..1_000_000).contains(&(last - now)) { last + 1 } else { now };
        let time = next(self.last.update(Ordering::Relaxed, Ordering::Relaxed, next));
        AuditEntry {
            time: Timestamp::from_nanosecond(time.into()).unwrap_or_default(),
            node: self.node.clone(),
            ..AuditEntry::default()
        }
    }

    fn path(&self, age: usize) -> PathBuf {
        self.dir.join(if age == 0 { "audit.log".to_owned() } else { format!("audit.log.{age}") })
    }

    /// Appends an entry without syncing. The entry survives a daemon crash, but survives a host crash only
    /// after the kernel has flushed it to disk.
    pub(crate) fn write(&self, line: &AuditEntry) -> io::Result<()> {
        let mut bytes = serde_json::to_vec(line)?;
        bytes.push(b'\n');
        let mut writer = self.writer.lock();
        let written = self.append(writer.file.take(), &bytes).map(|file| writer.file = Some(file));
        if let Some(error) = written.as_ref().err().filter(|_| !writer.has_failed) {
            tracing::error!(%error, dir = %self.dir.display(), "failed to write the audit log. Until the log is writable again, only administrators can make changes");
        }
        writer.has_failed = written.is_err();
        written
    }

    fn append(&self, open: Option<(File, u64)>, bytes: &[u8]) -> io::Result<(File, u64)> {
        let (mut file, mut size) = open.map_or_else(|| self.open(), Ok)?;
        if size >= self.file_bytes {
            for age in (1..MAX_FILES).rev() {
                std::fs::rename(self.path(age - 1), self.path(age)).or_else(crate::ignore_missing)?;
            }
            (file, size) = self.open()?;
        }
        file.write_all(bytes)?;
        Ok((file, size + bytes.len() as u64))
    }

    fn open(&self) -> io::Result<(File, u64)> {
        use std::os::unix::fs::FileExt;
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        let mut file = File::options().create(true).read(true).append(true).mode(0o600).open(self.path(0))?;
        let (size, mut last) = (file.metadata()?.len(), *b"\n");
        file.read_at(&mut last, size.saturating_sub(1))?;
        // Terminate a partial line left by a full disk.
        if last != *b"\n" {
            file.write_all(b"\n")?;
        }
        Ok((file, size))
    }

    /// Returns the entries that match `wanted` and are not older than `since`, in chronological order. If
    /// more than `most` entries match, only the newest are returned. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if an existing log file cannot be opened or read.
    pub fn read(
        &self,
        since: Option<Timestamp>,
        most: usize,
        wanted: impl Fn(&AuditEntry) -> bool,
    ) -> io::Result<Vec<AuditEntry>> {
        let files: Vec<io::Result<File>> = {
            let _no_rotation = self.writer.lock();
            (0..MAX_FILES).map(|age| File::open(self.path(age))).collect()
        };
        let (mut found, mut ended) = (Vec::new(), HashSet::new());
        for file in files {
            let mut file = match file {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => file?,
            };
            let changed = Timestamp::try_from(file.metadata()?.modified()?).unwrap_or(Timestamp::MAX);
            // Allow one second of slack, because file modification times are coarse.
            if found.len() >= most || since.is_some_and(|since| changed.as_second() + 1 < since.as_second()) {
                break;
            }
            let mut bytes = Vec::new();
            io::Read::read_to_end(&mut file, &mut bytes)?;
            let lines = bytes
                .rsplit(|byte| *byte == b'\n')
                .filter_map(|text| serde_json::from_slice::<AuditEntry>(text).ok());
            let lines = lines.filter(|line| {
                if line.status.is_some() { ended.insert(line.time) } else { !ended.remove(&line.time) }
            });
            let lines = lines.filter(|line| since.is_none_or(|since| line.time >= since) && wanted(line));
            found.extend(lines.take(most - found.len()));
        }
        found.sort_by_key(|line| line.time);
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_rbac::audit::Outcome;

    fn request(log: &Log, name: usize, ends: bool) {
        let line = AuditEntry { name: name.to_string(), ..log.line() };
        log.write(&line).unwrap();
        if ends {
            log.write(&AuditEntry { status: Some(200), outcome: Outcome::Done, ..line }).unwrap();
        }
    }

    fn names(lines: &[AuditEntry]) -> Vec<usize> {
        lines.iter().map(|line| line.name.parse().unwrap()).collect()
    }

    #[test]
    fn a_request_has_one_line_also_across_files_and_the_oldest_files_go() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log { file_bytes: 400, ..Log::new(dir.path().join("audit"), "node") };
        (0..200).for_each(|name| request(&log, name, name != 198));
        assert_eq!(std::fs::read_dir(&log.dir).unwrap().count(), MAX_FILES);
        let all = log.read(None, 1000, |_| true).unwrap();
        assert_eq!(names(&all), Vec::from_iter(200 - all.len()..200));
        assert!((30..100).contains(&all.len()), "{}", all.len());
        assert_eq!(names(&log.read(None, 1000, |line| line.outcome == Outcome::Begun).unwrap()), [198]);
        assert_eq!(names(&log.read(None, 2, |_| true).unwrap()), [198, 199]);
        assert_eq!(names(&log.read(Some(all[all.len() - 3].time), 9, |_| true).unwrap()), [197, 198, 199]);
    }

    #[test]
    fn half_a_line_does_not_spoil_the_next_one() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("audit.log"), "{\"Time\":\"20").unwrap();
        let log = Log::new(dir.path().to_owned(), "node");
        request(&log, 7, false);
        assert_eq!(names(&log.read(None, 9, |_| true).unwrap()), [7]);
    }
}
