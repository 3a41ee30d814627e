//! The queue: lines that wait in a folder until the daemon has sent them to a receiver.
//!
//! The monitor appends records to segments, and rings a bell. A segment's name is a number that grows by the length of the
//! segment before it, so the names tell how much is waiting. The daemon removes a segment when it has sent all of it and there
//! is a later one. Nothing is renamed or changed, so the two need no lock, and each may die at any moment.
//!
//! A record is a [`Header`] and a text. A record that is cut off is the last one of its segment.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use super::config::{QueueConfig, WhenFull};

/// Name of the FIFO that gets a byte when there are new records.
pub const WAKEUP_FIFO: &str = "bell";
/// Bytes of a header.
pub const HEADER_LEN: usize = 11;

/// What a record is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A line of standard output with its newline, or a piece of a line without one.
    Stdout = 1,
    /// The same for standard error.
    Stderr = 2,
    /// Lines are missing here. The text is their number in decimal digits.
    Dropped = 3,
}

/// The head of a record: its kind, its time (i64 LE) and the length of its text (u16 LE).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// Which.
    pub kind: Kind,
    /// Nanoseconds since 1970.
    pub time: i64,
    /// Bytes of the text.
    pub length: u16,
}

impl Header {
    /// Reads a header; `None` for damaged bytes, such as the zeros that a power failure leaves.
    pub fn decode(bytes: &[u8; HEADER_LEN]) -> Option<Header> {
        let [kind, time @ .., low, high] = *bytes;
        let kind = [Kind::Stdout, Kind::Stderr, Kind::Dropped].into_iter().find(|one| *one as u8 == kind)?;
        Some(Header { kind, time: i64::from_le_bytes(time), length: u16::from_le_bytes([low, high]) })
    }
}

/// The numbers of a queue's segments, the oldest first.
pub fn segments(dir: &Path) -> io::Result<Vec<u64>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        found.extend(entry?.file_name().to_str().and_then(|name| name.parse::<u64>().ok()));
    }
    found.sort_unstable();
    Ok(found)
}

/// The file of a segment.
pub fn segment(dir: &Path, number: u64) -> PathBuf {
    dir.join(number.to_string())
}

/// The writing end of a queue.
#[derive(Debug)]
pub struct Queue {
    config: QueueConfig,
    /// It is open for reading too, so that it keeps its bytes while no daemon listens.
    wakeup: Option<File>,
    /// The present segment, and its length.
    present: Option<(File, u64)>,
    pending: Vec<u8>,
    lines: u64,
    /// Dropped lines of which no record tells yet.
    unreported_drops: u64,
    is_full: bool,
}

impl Queue {
    /// Opens a queue whose folder exists. Its first lines begin a new segment.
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

    /// Takes a line of 64 KiB at most. [`Queue::flush`] writes it.
    pub fn push(&mut self, kind: Kind, time: jiff::Timestamp, text: &[u8]) {
        encode(kind, time, text, &mut self.pending);
        self.lines += 1;
    }

    /// Writes the pending lines, or drops them if there is no room and the program must not wait.
    pub fn flush(&mut self) {
        self.write_out(self.config.when_full == WhenFull::Wait);
    }

    /// The output has ended. Dropped lines are told now, even if there is no room.
    pub fn finish(&mut self) {
        self.flush();
        self.write_out(true);
    }

    /// Dropped lines of which the queue does not tell, because even that found no room.
    pub fn unreported_drops(&self) -> u64 {
        self.unreported_drops
    }

    /// Whether the program has to wait.
    pub fn holds_output(&self) -> bool {
        self.is_full && self.config.when_full == WhenFull::Wait
    }

    /// Looks whether a full queue has room again. Returns when to look next.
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

    /// Begins a segment if the present one is long enough.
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

    /// Bytes that are not sent yet. The oldest segment does not count, because most of it may be.
    fn waiting(&self) -> io::Result<u64> {
        let all = segments(&self.config.dir)?;
        all.get(1).map_or(Ok(0), |second| Ok(self.end(&all)? - second))
    }

    /// The number of the next segment. It is a new one even if the newest segment is empty.
    fn end(&self, all: &[u64]) -> io::Result<u64> {
        let Some(newest) = all.last() else { return Ok(0) };
        Ok(newest + segment(&self.config.dir, *newest).metadata()?.len() + 1)
    }

    /// Returns how many of the pending lines are written whole.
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
        // A full FIFO has been rung already. After a failure the daemon removes what is left of the segment.
        let _ = self.wakeup.as_ref().map(|mut bell| bell.write(&[0]));
        let before = *length + note.len() as u64;
        if written.is_ok() {
            *length = before + self.pending.len() as u64;
            return self.lines;
        }
        // An empty segment serves the next try. Otherwise a full disk would get a new file for each.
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

/// The first record and what follows it, if it is whole.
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
