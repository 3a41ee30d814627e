//! On-disk queue of log lines for the daemon to forward.
//!
//! The monitor appends records to segment files and wakes the daemon through a FIFO. Each segment is named
//! after its starting byte offset in the queue, so the backlog can be computed from the file names. The
//! daemon deletes a segment after forwarding all of its records, but always keeps the newest segment. Files
//! are never renamed or rewritten. The queue therefore needs no locking and tolerates a crash of the monitor
//! or the daemon at any time.
//!
//! A record is a [`Header`] followed by its payload. Only the last record in a segment can be truncated.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use super::config::{QueueConfig, WhenFull};

/// Name of the FIFO that wakes the daemon when new records are available.
pub const WAKEUP_FIFO: &str = "bell";
/// Size of a record header in bytes.
pub const HEADER_LEN: usize = 11;

/// The record type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A line from standard output. A partial line has no trailing newline.
    Stdout = 1,
    /// A line from standard error. A partial line has no trailing newline.
    Stderr = 2,
    /// A marker for dropped lines. The payload is their count in decimal.
    Dropped = 3,
}

/// A record header: type, timestamp (i64 LE) and payload length (u16 LE).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The record type.
    pub kind: Kind,
    /// Nanoseconds since the Unix epoch.
    pub time: i64,
    /// Payload length in bytes.
    pub length: u16,
}

impl Header {
    /// Decodes a header. Returns `None` for corrupt data, such as the zeros left by a power failure.
    pub fn decode(bytes: &[u8; HEADER_LEN]) -> Option<Header> {
        let [kind, time @ .., low, high] = *bytes;
        let kind = [Kind::Stdout, Kind::Stderr, Kind::Dropped].into_iter().find(|one| *one as u8 == kind)?;
        Some(Header { kind, time: i64::from_le_bytes(time), length: u16::from_le_bytes([low, high]) })
    }
}

/// Returns the queue's segment numbers, oldest first.
///
/// # Errors
///
/// Fails if `dir` cannot be listed.
pub fn segments(dir: &Path) -> io::Result<Vec<u64>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        found.extend(entry?.file_name().to_str().and_then(|name| name.parse::<u64>().ok()));
    }
    found.sort_unstable();
    Ok(found)
}

/// Returns the path of a segment file.
pub fn segment(dir: &Path, number: u64) -> PathBuf {
    dir.join(number.to_string())
}

/// The writing end of a queue.
#[derive(Debug)]
pub struct Queue {
    config: QueueConfig,
    /// The FIFO that wakes the daemon. The monitor opens the FIFO for both reading and writing, so that
    /// wakeups stay buffered while the daemon does not have the FIFO open.
    wakeup: Option<File>,
    /// The current segment and its length in bytes.
    present: Option<(File, u64)>,
    pending: Vec<u8>,
    lines: u64,
    /// Number of dropped lines not yet covered by a [`Kind::Dropped`] record.
    unreported_drops: u64,
    is_full: bool,
}

impl Queue {
    /// Opens the queue in an existing directory. The first write starts a new segment.
    pub fn open(config: QueueConfig) -> Queue {
        let mut options = File::options();
        let bell =
            options.read(true).write(true).custom_flags(libc::O_NONBLOCK).open(config.dir.join(WAKEUP_FIFO));
        Queue {
            config,
            wakeup: bell.ok(),
            present: None,
            pending: Vec::new(),
            lines: 0,
            unreported_drops: 0,
            is_full: false,
        }
    }

    /// Buffers a line of up to 64 KiB until the next [`Queue::flush`].
    pub fn push(&mut self, kind: Kind, time: jiff::Timestamp, text: &[u8]) {
        encode(kind, time, text, &mut self.pending);
        self.lines += 1;
    }

    /// Writes the buffered lines to the queue. If the queue is full and its mode is [`WhenFull::Drop`], the
    /// lines are dropped instead.
    pub fn flush(&mut self) {
        self.write_out(self.config.when_full == WhenFull::Wait);
    }

    /// Flushes the buffered lines when the process's output ends. If any lines were dropped, writes a record
    /// with their count. That record is written even if the queue is full.
    pub fn finish(&mut self) {
        self.flush();
        self.write_out(true);
    }

    /// Returns the number of dropped lines that have not been reported to the daemon. Lines remain unreported
    /// until a [`Kind::Dropped`] record can be written to the queue.
    pub fn unreported_drops(&self) -> u64 {
        self.unreported_drops
    }

    /// Returns whether the queue is full and must block the process's output.
    pub fn holds_output(&self) -> bool {
        self.is_full && self.config.when_full == WhenFull::Wait
    }

    /// If the queue was full, checks whether it now has space. Returns the time until the next check, or
    /// `None` if no further check is needed.
    pub fn watch(&mut self) -> Option<Duration> {
        if self.holds_output() {
            self.is_full = self.waiting().is_ok_and(|waiting| waiting >= self.config.limit);
        } else if self.unreported_drops > 0 {
            self.flush();
        }
        let pause = if self.holds_output() { 50 } else { 500 };
        (self.holds_output() || self.unreported_drops > 0).then_some(Duration::from_millis(pause))
    }

    fn write_out(&mut self, beyond_limit: bool) {
        if self.lines == 0 && self.unreported_drops == 0 {
            return;
        }
        let written = match self.ensure_capacity(beyond_limit) {
            Ok(()) => self.append(),
            Err(_) => 0,
        };
        self.unreported_drops += self.lines - written;
        self.lines = 0;
        self.pending.clear();
    }

    /// Starts a new segment if there is none or the current one is full.
    fn ensure_capacity(&mut self, beyond_limit: bool) -> io::Result<()> {
        // The limit is exceeded by two segments at most.
        let longest = (self.config.limit / 8).clamp(16 << 10, 1 << 20);
        if self.present.as_ref().is_some_and(|(_, length)| *length < longest) {
            return Ok(());
        }
        self.present = None;
        self.is_full = self.waiting()? >= self.config.limit;
        if self.is_full && !beyond_limit {
            return Err(io::ErrorKind::QuotaExceeded.into());
        }
        let path = segment(&self.config.dir, self.end(&segments(&self.config.dir)?)?);
        self.present = Some((File::options().append(true).create_new(true).mode(0o600).open(path)?, 0));
        Ok(())
    }

    /// Returns the number of bytes waiting to be forwarded. The oldest segment is not counted, because the
    /// daemon may already have forwarded most of that segment.
    fn waiting(&self) -> io::Result<u64> {
        let all = segments(&self.config.dir)?;
        all.get(1).map_or(Ok(0), |second| Ok(self.end(&all)? - second))
    }

    /// Returns the number for the next segment, which is the newest segment's end offset plus 1. Adding 1
    /// keeps the numbers distinct when the newest segment is empty.
    fn end(&self, all: &[u64]) -> io::Result<u64> {
        let Some(newest) = all.last() else { return Ok(0) };
        Ok(newest + segment(&self.config.dir, *newest).metadata()?.len() + 1)
    }

    /// Appends the buffered lines and returns how many were written completely.
    fn append(&mut self) -> u64 {
        let Some((file, length)) = &mut self.present else { return 0 };
        let mut note = Vec::new();
        if self.unreported_drops > 0 {
            encode(
                Kind::Dropped,
                jiff::Timestamp::now(),
                self.unreported_drops.to_string().as_bytes(),
                &mut note,
            );
        }
        let written = file.write_all(&note).and_then(|()| {
            self.unreported_drops = 0;
            file.write_all(&self.pending)
        });
        // A full FIFO means that a wakeup is already pending. Wake the daemon after a failure too, so that it
        // removes the partial segment.
        let _ = self.wakeup.as_ref().map(|mut bell| bell.write(&[0]));
        let before = *length + note.len() as u64;
        if written.is_ok() {
            *length = before + self.pending.len() as u64;
            return self.lines;
        }
        // Reuse an empty segment, or every retry on a full disk would create another file.
        let now = file.metadata().map(|data| data.len()).ok();
        self.present.take_if(|_| now != Some(0));
        let kept = usize::try_from(now.unwrap_or(0).saturating_sub(before)).ok();
        kept.and_then(|kept| self.pending.get(..kept)).map_or(0, whole_records)
    }
}

fn whole_records(mut bytes: &[u8]) -> u64 {
    let mut count = 0;
    while let Some((.., rest)) = record(bytes) {
        (count, bytes) = (count + 1, rest);
    }
    count
}

/// Splits off the first record and returns its header, its payload and the remaining bytes. Returns `None` if
/// the record is truncated or corrupt.
pub fn record(bytes: &[u8]) -> Option<(Header, &[u8], &[u8])> {
    let (header, rest) = bytes.split_first_chunk::<HEADER_LEN>()?;
    let header = Header::decode(header)?;
    let (text, rest) = rest.split_at_checked(usize::from(header.length))?;
    Some((header, text, rest))
}

fn encode(kind: Kind, time: jiff::Timestamp, text: &[u8], out: &mut Vec<u8>) {
    let length = u16::try_from(text.len()).unwrap_or(u16::MAX);
    out.push(kind as u8);
    out.extend_from_slice(&i64::try_from(time.as_nanosecond()).unwrap_or(i64::MAX).to_le_bytes());
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&text[..usize::from(length)]);
}
