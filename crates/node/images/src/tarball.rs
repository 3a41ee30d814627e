//! A streaming tar reader that supports ustar, GNU and PAX headers and GNU sparse files.
//!
//! Input is untrusted: numbers are validated, extended headers are bounded, and no allocation is sized by a
//! value from the archive. [`crate::unpack`] extracts the entries.

use std::io::{self, BufRead};
use std::path::Path;

use gantry_linux::root::FileTime;

use crate::tar_split::Recorder;

mod header_error;
mod pax;
mod sparse;

pub use header_error::HeaderError;
pub use sparse::Segment;

const BLOCK_SIZE: usize = 512;
/// Maximum size of a long name or PAX header. Legitimate ones hold at most a few 64 KiB xattrs.
const MAX_EXTENDED_HEADER_SIZE: u64 = 1024 * 1024;

/// An error reading a tar archive.
#[derive(Debug, thiserror::Error)]
pub enum TarError {
    /// The underlying reader failed, for example during decompression or verification.
    #[error("failed to read archive")]
    Read(#[source] io::Error),
    /// The stream ended within an entry.
    #[error("archive is truncated")]
    Truncated,
    /// A header is malformed.
    #[error("archive entry {entry}: {what}")]
    Header {
        /// Zero-based index of the entry.
        entry: u64,
        /// The defect in the header.
        what: HeaderError,
    },
    /// The tar-split metadata could not be written.
    #[error("failed to write the archive's tar-split metadata")]
    TarSplit(#[source] io::Error),
    /// A long name or PAX header exceeds the size limit.
    #[error(
        "archive entry {entry}: extended header of {size} bytes exceeds the limit of \
         {MAX_EXTENDED_HEADER_SIZE}"
    )]
    SideRecord {
        /// Zero-based index of the entry.
        entry: u64,
        /// Declared size of the header in bytes.
        size: u64,
    },
}

/// Result of reading an archive.
pub type Result<T> = std::result::Result<T, TarError>;

/// The file type of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A regular file.
    File,
    /// A hard link to another entry.
    HardLink,
    /// A symbolic link.
    Symlink,
    /// A character device.
    CharDevice,
    /// A block device.
    BlockDevice,
    /// A directory.
    Directory,
    /// A named pipe.
    Fifo,
}

/// One entry's header, with its PAX and GNU records applied.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The raw, unsanitized path.
    pub path: Vec<u8>,
    /// Target of a symlink or hard link.
    pub link: Vec<u8>,
    /// The file type.
    pub kind: Kind,
    /// Permission bits, including setuid, setgid and sticky.
    pub mode: u32,
    /// Numeric user ID of the owner.
    pub uid: u32,
    /// Numeric group ID.
    pub gid: u32,
    /// Modification time.
    pub modified: FileTime,
    /// File size in bytes, including the holes of a sparse file.
    pub size: u64,
    /// Major and minor device numbers.
    pub device: (u32, u32),
    /// Extended attributes.
    pub xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    /// Data segments of a sparse file in ascending order; `None` for other files.
    pub sparse: Option<Vec<Segment>>,
}

/// A sequential reader of tar entries.
#[derive(Debug)]
pub struct TarReader<R> {
    source: R,
    /// Number of unread data bytes in the current entry.
    remaining: u64,
    padding: u64,
    count: u64,
    old_kinds: bool,
    tar_split: Option<Recorder>,
    /// Whether the current entry's data is being extracted to a file. If so, the tar-split metadata stores
    /// the file's path instead of the data.
    is_in_file: bool,
}

impl<R: BufRead> TarReader<R> {
    /// Creates a reader for an uncompressed tar stream.
    pub fn new(source: R) -> TarReader<R> {
        TarReader {
            source,
            remaining: 0,
            padding: 0,
            count: 0,
            old_kinds: false,
            tar_split: None,
            is_in_file: false,
        }
    }

    /// Sets the recorder for tar-split metadata.
    pub(crate) fn record(&mut self, tar_split: Option<Recorder>) {
        self.tar_split = tar_split;
    }

    /// Records that the current entry's data is extracted to `file`.
    pub(crate) fn goes_to(&mut self, file: &Path) {
        if let Some(tar_split) = self.tar_split.as_mut().filter(|_| self.remaining > 0) {
            tar_split.file(file, self.remaining);
            self.is_in_file = true;
        }
    }

    /// Returns the next entry, or `None` at the end of the archive. Unread data of the previous entry is
    /// skipped.
    ///
    /// # Errors
    ///
    /// Fails if the stream is unreadable or truncated, or a header is malformed or too large.
    pub fn next_entry(&mut self) -> Result<Option<Entry>> {
        let mut side = pax::ExtendedHeader::default();
        loop {
            self.skip(self.remaining)?;
            // Some writers omit the padding after the last file, and every reader accepts that.
            let whole = self.skip(self.padding).map(|()| true).or_else(|error| match error {
                TarError::Truncated => Ok(false),
                other => Err(other),
            })?;
            (self.remaining, self.padding) = (0, 0);
            if !whole {
                return Ok(None);
            }
            let Some(block) = self.header_block()? else { return Ok(None) };
            let header = Header { block: &block, entry: self.count };
            let size = header.number(124, 12)?;
            match header.block[156] {
                b'x' => side.read_pax(&self.extended_header(size)?, self.count)?,
                b'L' => side.path = Some(trim_nul(self.extended_header(size)?)),
                b'K' => side.link = Some(trim_nul(self.extended_header(size)?)),
                // Global PAX headers affect no fields that we use, and volume labels only name a tape.
                b'g' => drop(self.extended_header(size)?),
                b'V' => {
                    self.old_kinds = true;
                    self.set_data(size);
                }
                flag => {
                    let entry = self.entry(&header, flag, size, side)?;
                    self.count += 1;
                    return Ok(Some(entry));
                }
            }
        }
    }

    fn entry(
        &mut self,
        header: &Header<'_>,
        flag: u8,
        size: u64,
        side: pax::ExtendedHeader,
    ) -> Result<Entry> {
        let stored = side.size.unwrap_or(size);
        let mut path = side.path.clone().unwrap_or_else(|| header.path());
        let kind = match flag {
            b'1' => Kind::HardLink,
            b'2' => Kind::Symlink,
            b'3' => Kind::CharDevice,
            b'4' => Kind::BlockDevice,
            b'5' => Kind::Directory,
            b'6' => Kind::Fifo,
            // Pre-ustar archives store a directory as a file with a trailing slash.
            0 if path.ends_with(b"/") => Kind::Directory,
            0 | b'0' | b'7' | b'S' => Kind::File,
            _ => return Err(header.wrong(HeaderError::UnknownType)),
        };
        self.old_kinds |= flag == b'7';
        // As in Go's archive/tar, only regular files have data. The size field of other entries is ignored.
        self.set_data(if kind == Kind::File { stored } else { 0 });
        let mut size = if kind == Kind::File { stored } else { 0 };
        let mut segments = None;
        if flag == b'S' {
            let (map, real) = self.gnu_sparse(header)?;
            (segments, size) = (Some(map), real);
        } else if kind == Kind::File
            && let Some(sparse) = &side.sparse
        {
            let (map, real) = self.pax_sparse(sparse)?;
            (segments, size) = (Some(map), real);
            path = sparse.name.clone().unwrap_or(path);
        }
        if let Some(map) = &segments {
            sparse::check(map, size, self.remaining).map_err(|what| header.wrong(what))?;
        }
        let id = |value: u64| u32::try_from(value).map_err(|_| header.wrong(HeaderError::OwnerOutOfRange));
        let modified = match side.modified {
            Some(time) => time,
            None => FileTime { seconds: header.signed(136, 12)?, nanoseconds: 0 },
        };
        let device = match kind {
            Kind::CharDevice | Kind::BlockDevice => {
                (id(header.number(329, 8)?)?, id(header.number(337, 8)?)?)
            }
            _ => (0, 0),
        };
        let number = |value: Option<u64>, at: usize| value.map_or_else(|| header.number(at, 8), Ok);
        Ok(Entry {
            path,
            link: side.link.unwrap_or_else(|| until_nul(&header.block[157..257]).to_vec()),
            kind,
            mode: u32::try_from(header.number(100, 8)? & 0o7777).unwrap_or(0),
            uid: id(number(side.uid, 108)?)?,
            gid: id(number(side.gid, 116)?)?,
            modified,
            size,
            device,
            xattrs: side.xattrs,
            sparse: segments,
        })
    }

    /// Returns the next chunk of the current entry's data. Returns an empty slice at the end of the entry.
    /// Afterward, call [`TarReader::consume`] with the number of bytes used.
    ///
    /// # Errors
    ///
    /// Fails if the stream is unreadable or ends within the entry.
    pub fn data(&mut self) -> Result<&[u8]> {
        if self.remaining == 0 {
            return Ok(&[]);
        }
        let remaining = usize::try_from(self.remaining).unwrap_or(usize::MAX);
        let buffer = self.source.fill_buf().map_err(TarError::Read)?;
        if buffer.is_empty() {
            return Err(TarError::Truncated);
        }
        let count = buffer.len().min(remaining);
        Ok(&buffer[..count])
    }

    /// Marks bytes of [`TarReader::data`] as used.
    pub fn consume(&mut self, count: usize) {
        self.pass(count);
        self.remaining = self.remaining.saturating_sub(count as u64);
        self.is_in_file &= self.remaining > 0;
    }

    /// Advances the source by `count` bytes, recording them in the tar-split metadata if necessary.
    fn pass(&mut self, count: usize) {
        if let Some(tar_split) = &mut self.tar_split
            && !self.is_in_file
            && let Ok(buffer) = self.source.fill_buf()
        {
            tar_split.bytes(&buffer[..count]);
        }
        self.source.consume(count);
    }

    /// Reads the source to its end and returns the source. Any bytes after the last entry must be read
    /// because the archive's digest includes them.
    ///
    /// # Errors
    ///
    /// Fails if the stream cannot be read or the tar-split metadata cannot be written.
    pub fn drain(mut self) -> Result<R> {
        loop {
            let count = self.source.fill_buf().map_err(TarError::Read)?.len();
            if count == 0 {
                break;
            }
            self.pass(count);
        }
        self.tar_split.map_or(Ok(()), Recorder::finish).map_err(TarError::TarSplit)?;
        Ok(self.source)
    }

    /// Returns whether the archive contained obsolete entry types (volume labels or contiguous files).
    pub fn has_old_kinds(&self) -> bool {
        self.old_kinds
    }

    /// Returns the number of entries read so far.
    pub fn count(&self) -> u64 {
        self.count
    }

    fn set_data(&mut self, size: u64) {
        self.remaining = size;
        self.padding = size.wrapping_neg() % BLOCK_SIZE as u64;
    }

    fn skip(&mut self, mut count: u64) -> Result<()> {
        while count > 0 {
            let available = self.source.fill_buf().map_err(TarError::Read)?.len() as u64;
            if available == 0 {
                return Err(TarError::Truncated);
            }
            let step = available.min(count);
            self.pass(usize::try_from(step).unwrap_or(usize::MAX));
            count -= step;
        }
        Ok(())
    }

    fn block(&mut self) -> Result<Option<[u8; BLOCK_SIZE]>> {
        let mut block = [0u8; BLOCK_SIZE];
        let mut filled = 0;
        while filled < BLOCK_SIZE {
            let buffer = self.source.fill_buf().map_err(TarError::Read)?;
            if buffer.is_empty() {
                return if filled == 0 { Ok(None) } else { Err(TarError::Truncated) };
            }
            let count = buffer.len().min(BLOCK_SIZE - filled);
            block[filled..filled + count].copy_from_slice(&buffer[..count]);
            self.pass(count);
            filled += count;
        }
        Ok(Some(block))
    }

    /// Reads the next header block. Returns `None` for a zero block or EOF between entries.
    fn header_block(&mut self) -> Result<Option<[u8; BLOCK_SIZE]>> {
        let Some(block) = self.block()? else { return Ok(None) };
        if block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        let header = Header { block: &block, entry: self.count };
        if !header.checksum_holds()? {
            return Err(header.wrong(HeaderError::Checksum));
        }
        Ok(Some(block))
    }

    fn extended_header(&mut self, size: u64) -> Result<Vec<u8>> {
        if size > MAX_EXTENDED_HEADER_SIZE {
            return Err(TarError::SideRecord { entry: self.count, size });
        }
        self.set_data(size);
        let mut record = Vec::new();
        while self.remaining > 0 {
            let piece = self.data()?;
            record.extend_from_slice(piece);
            let count = piece.len();
            self.consume(count);
        }
        Ok(record)
    }

    /// Reads a sparse map in the old GNU format, which stores four segments in the header and 21 in each
    /// extension block.
    fn gnu_sparse(&mut self, header: &Header<'_>) -> Result<(Vec<Segment>, u64)> {
        let real = header.number(483, 12)?;
        let mut map = Vec::new();
        header.segments(386, 4, &mut map)?;
        let mut more = header.block[482] != 0;
        while more {
            let block = self.block()?.ok_or(TarError::Truncated)?;
            let extension = Header { block: &block, entry: self.count };
            extension.segments(0, 21, &mut map)?;
            if map.len() > sparse::MAX_SEGMENTS {
                return Err(header.wrong(HeaderError::MapTooLong));
            }
            more = block[504] != 0;
        }
        Ok((map, real))
    }

    fn pax_sparse(&mut self, found: &sparse::PaxSparse) -> Result<(Vec<Segment>, u64)> {
        let entry = self.count;
        let wrong = |what| TarError::Header { entry, what };
        let real = found.real_size.ok_or_else(|| wrong(HeaderError::SparseWithoutSize))?;
        if !found.map_in_data {
            return Ok((found.map.clone(), real));
        }
        // Version 1.0: decimal numbers, one on each line, at the start of the data, padded to a block.
        let mut text = Vec::new();
        let mut map = sparse::MapText::default();
        loop {
            if self.remaining < BLOCK_SIZE as u64 {
                return Err(wrong(HeaderError::MapBeyondEntry));
            }
            let block = self.block()?.ok_or(TarError::Truncated)?;
            self.remaining -= BLOCK_SIZE as u64;
            text.extend_from_slice(&block);
            if let Some(map) = map.feed(&mut text).map_err(wrong)? {
                return Ok((map, real));
            }
        }
    }
}

struct Header<'a> {
    block: &'a [u8; BLOCK_SIZE],
    entry: u64,
}

impl Header<'_> {
    fn wrong(&self, what: HeaderError) -> TarError {
        TarError::Header { entry: self.entry, what }
    }

    fn number(&self, at: usize, length: usize) -> Result<u64> {
        u64::try_from(self.signed(at, length)?).map_err(|_| self.wrong(HeaderError::NegativeNumber))
    }

    /// Parses a numeric header field. If the top bit of the first byte is set, the field uses GNU base-256
    /// encoding (big-endian two's complement). If the bit is clear, the field contains padded octal digits.
    fn signed(&self, at: usize, length: usize) -> Result<i64> {
        let field = &self.block[at..at + length];
        if field[0] & 0x80 != 0 {
            let negative = field[0] & 0x40 != 0;
            let mut value: i128 = if negative { -1 } else { 0 };
            for (index, byte) in field.iter().enumerate() {
                let byte = if index == 0 && !negative { byte & 0x7f } else { *byte };
                value = (value << 8) | i128::from(byte);
            }
            return i64::try_from(value).map_err(|_| self.wrong(HeaderError::NumberOutOfRange));
        }
        let text = field.iter().copied().skip_while(|b| *b == b' ' || *b == 0);
        let mut value: i64 = 0;
        for byte in text.take_while(|b| *b != b' ' && *b != 0) {
            if !(b'0'..=b'7').contains(&byte) {
                return Err(self.wrong(HeaderError::NotOctal));
            }
            value = value
                .checked_mul(8)
                .map(|v| v + i64::from(byte - b'0'))
                .ok_or_else(|| self.wrong(HeaderError::NumberOutOfRange))?;
        }
        Ok(value)
    }

    /// Verifies the header checksum, also accepting the signed sum that some old writers used.
    fn checksum_holds(&self) -> Result<bool> {
        let stored = self.signed(148, 8)?;
        let bytes = || {
            let spaces = |(index, byte): (usize, &u8)| if (148..156).contains(&index) { b' ' } else { *byte };
            self.block.iter().enumerate().map(spaces)
        };
        let signed = || bytes().map(|byte| i64::from(byte.cast_signed())).sum::<i64>();
        Ok(stored == bytes().map(i64::from).sum::<i64>() || stored == signed())
    }

    fn path(&self) -> Vec<u8> {
        let name = until_nul(&self.block[0..100]);
        let prefix = until_nul(&self.block[345..500]);
        // The GNU format ("ustar  ") stores other fields in place of the POSIX prefix.
        if &self.block[257..263] != b"ustar\0" || prefix.is_empty() {
            return name.to_vec();
        }
        [prefix, b"/", name].concat()
    }

    fn segments(&self, at: usize, count: usize, map: &mut Vec<Segment>) -> Result<()> {
        for index in 0..count {
            let start = at + index * 24;
            if self.block[start] == 0 {
                break;
            }
            map.push(Segment { offset: self.number(start, 12)?, length: self.number(start + 12, 12)? });
        }
        Ok(())
    }
}

fn until_nul(field: &[u8]) -> &[u8] {
    &field[..field.iter().position(|byte| *byte == 0).unwrap_or(field.len())]
}

fn trim_nul(mut text: Vec<u8>) -> Vec<u8> {
    text.truncate(until_nul(&text).len());
    text
}
