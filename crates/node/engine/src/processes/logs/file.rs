//! An open log file, which may be gzip-compressed.
//!
//! While a file is being compressed, a reader may find both the original file and the compressed copy. The
//! copy's gzip header identifies the original file, so the reader can recognize the duplicate.

use super::MAX_LINE_BYTES;
use crate::request::LogOptions;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use flate2::{Compression, GzBuilder};
use gantry_runtime::monitor::rotation::Form;
use jiff::Timestamp;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};

/// Read size in bytes.
pub(super) const CHUNK_SIZE: usize = 64 * 1024;
/// The possible sizes of a record that holds part of a line. The monitor splits lines at 16 KiB.
const PARTIAL_RECORD_BYTES: std::ops::Range<usize> = 16 * 1024..MAX_LINE_BYTES;
/// A line counts once per MiB, so that the tail of output without newlines is not the entire log.
const MAX_RECORDS_PER_LINE: usize = 64;

/// Identifies an uncompressed log file by its inode number and mtime. The inode number alone is not enough,
/// because a later file could reuse the number.
type Stamp = [u8; 24];
/// ID and length of the gzip extra subfield that holds the stamp (RFC 1952, section 2.3.1.1).
const SUBFIELD: [u8; 4] = [b'G', b'y', 24, 0];
/// Byte offset of the first extra subfield in a gzip header.
const SUBFIELD_OFFSET: u64 = 12;
/// The gzip compression level. Level 1 is avoided because it uses only static Huffman tables, which makes
/// logs about 50% larger.
const LEVEL: Compression = Compression::new(2);

/// A log file that is transparently decompressed when read.
#[derive(Debug)]
pub(super) struct LogFile {
    pub file: File,
    /// Device and inode.
    pub id: (u64, u64),
    pub form: Form,
    /// Decoder for a compressed file, created on first read.
    unpacked: Option<Box<BufReader<MultiGzDecoder<File>>>>,
}

impl LogFile {
    pub fn new(file: File, form: Form) -> io::Result<LogFile> {
        let data = file.metadata()?;
        Ok(LogFile { file, id: (data.dev(), data.ino()), form, unpacked: None })
    }

    /// Returns the on-disk size in bytes.
    pub fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// Returns whether `self` and `other` are the same log file, even if only one of them is compressed.
    pub fn is(&self, other: &LogFile) -> bool {
        let is_packed = self.form == Form::Packed || other.form == Form::Packed;
        self.id == other.id || is_packed && self.stamp().is_some_and(|own| other.stamp() == Some(own))
    }

    /// Returns the inode number and mtime of the original, uncompressed file. Returns `None` for a file that
    /// another tool compressed.
    fn stamp(&self) -> Option<Stamp> {
        if self.form == Form::Plain {
            let data = self.file.metadata().ok()?;
            let parts =
                [data.ino().to_le_bytes(), data.mtime().to_le_bytes(), data.mtime_nsec().to_le_bytes()];
            return parts.as_flattened().try_into().ok();
        }
        let mut subfield = [0; SUBFIELD.len() + size_of::<Stamp>()];
        self.file.read_exact_at(&mut subfield, SUBFIELD_OFFSET).ok()?;
        subfield.strip_prefix(&SUBFIELD)?.try_into().ok()
    }

    /// Returns whether all records are known to be older than `time`.
    pub fn ends_before(&self, time: Timestamp) -> bool {
        let modified = self.stamp().and_then(|stamp| Some(i64::from_le_bytes(*stamp[8..].first_chunk()?)));
        // The modification time is rounded down, and comes from a clock that lags by a few milliseconds.
        modified.is_some_and(|second| second.saturating_add(2) < time.as_second())
    }

    /// Creates a gzip encoder whose header identifies this file.
    pub fn packer(&self, target: File) -> io::Result<GzEncoder<File>> {
        let stamp =
            self.stamp().ok_or_else(|| io::Error::other("failed to read the file's modification time"))?;
        Ok(GzBuilder::new().extra([SUBFIELD.as_slice(), &stamp].concat()).write(target, LEVEL))
    }

    fn unpacked(&mut self) -> io::Result<&mut BufReader<MultiGzDecoder<File>>> {
        let unpacked = match self.unpacked.take() {
            Some(unpacked) => unpacked,
            None => Box::new(BufReader::new(MultiGzDecoder::new(self.file.try_clone()?))),
        };
        Ok(self.unpacked.insert(unpacked))
    }

    /// Seeks to the first record that belongs to `tail`. Returns false if the tail may extend into an older
    /// file.
    pub fn seek_tail(&mut self, tail: &mut Tail) -> io::Result<bool> {
        if self.form == Form::Plain {
            let offset = backwards(&self.file, self.length()?, tail)?;
            self.file.seek(SeekFrom::Start(offset.unwrap_or(0)))?;
            return Ok(offset.is_some());
        }
        let (mut partial, mut record) = (Vec::new(), Vec::new());
        while end_at_damage(self.unpacked()?.read_until(b'\n', &mut record))? > 0 && record.ends_with(b"\n") {
            partial.extend((!tail.is_late(&record)).then(|| is_partial(&record)));
            record.clear();
        }
        self.unpacked = None;
        self.file.rewind()?;
        let skipped = partial.iter().rposition(|partial| !tail.includes(*partial)).map_or(0, |last| last + 1);
        for _ in 0..skipped {
            end_at_damage(self.unpacked()?.skip_until(b'\n'))?;
        }
        Ok(skipped > 0)
    }
}

/// Selects the last lines of a log, given its records from newest to oldest.
pub(super) struct Tail {
    missing_lines: usize,
    /// Number of records included for the current line.
    records: usize,
    /// The time at which the tail ends, if not with the log.
    until: Option<Timestamp>,
}

impl Tail {
    /// Returns `None` if `options` select the whole log.
    pub fn new(options: &LogOptions) -> Option<Tail> {
        Some(Tail { missing_lines: options.tail?, records: 0, until: options.until })
    }

    /// Returns whether a record was written after the end of the tail.
    fn is_late(&self, record: &[u8]) -> bool {
        let time = || super::record::parse_all(record).first().map(|line| line.time);
        self.until.is_some_and(|until| time().is_some_and(|time| time > until))
    }

    /// Returns whether the next older record belongs to the tail.
    fn includes(&mut self, is_partial: bool) -> bool {
        if is_partial && (1..MAX_RECORDS_PER_LINE).contains(&self.records) {
            self.records += 1;
        } else if self.missing_lines > 0 {
            (self.missing_lines, self.records) = (self.missing_lines - 1, 1);
        } else {
            return false;
        }
        true
    }
}

/// Returns whether a record holds part of a long line, which continues in a later record.
fn is_partial(record: &[u8]) -> bool {
    PARTIAL_RECORD_BYTES.contains(&record.len())
        && super::record::parse_all(record).first().is_some_and(|line| !line.bytes.ends_with(b"\n"))
}

impl Read for LogFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.form {
            Form::Plain => self.file.read(buffer),
            Form::Packed => end_at_damage(self.unpacked()?.read(buffer)),
        }
    }
}

/// Treats a decompression error as the end of the file, so that the reader continues with the newer log files
/// after a corrupt file.
fn end_at_damage(read: io::Result<usize>) -> io::Result<usize> {
    read.or_else(|error| if error.raw_os_error().is_none() { Ok(0) } else { Err(error) })
}

/// Returns the offset at which `tail` starts, or `None` if it includes the whole file.
fn backwards(file: &File, length: u64, tail: &mut Tail) -> io::Result<Option<u64>> {
    if (tail.missing_lines, tail.records) == (0, 0) {
        return Ok(Some(length));
    }
    let mut next_record: Option<u64> = None;
    // Returns the end of the record at `start` if that record precedes the tail.
    let mut visit = |start: u64| -> io::Result<Option<u64>> {
        let Some(end) = next_record.replace(start) else { return Ok(None) };
        // Most records need only be counted.
        let has_begun = tail.records > 0 || tail.until.is_none();
        let is_needed =
            |size: &usize| PARTIAL_RECORD_BYTES.contains(size) || !has_begun && *size < MAX_LINE_BYTES;
        let mut record = vec![0; usize::try_from(end - start).ok().filter(is_needed).unwrap_or(0)];
        file.read_exact_at(&mut record, start)?;
        Ok((!tail.is_late(&record) && !tail.includes(is_partial(&record))).then_some(end))
    };
    let (mut end, mut buffer) = (length, vec![0; CHUNK_SIZE]);
    while end > 0 {
        let start = end.saturating_sub(CHUNK_SIZE as u64);
        let part = &mut buffer[..usize::try_from(end - start).unwrap_or(CHUNK_SIZE)];
        file.read_exact_at(part, start)?;
        for at in memchr::memrchr_iter(b'\n', part) {
            if let Some(offset) = visit(start + at as u64 + 1)? {
                return Ok(Some(offset));
            }
        }
        end = start;
    }
    visit(0)
}
