//! The index of a cached context, with a metadata digest and a content digest for each path.
//!
//! Records are stored in transfer order and accessed without deserialization, because a context can have
//! millions of files. Each record holds the entry's kind, size, metadata digest (`stamp`), content digest,
//! path length and path. Integers are little-endian.

use gantry_images::hasher::Hasher;
use gantry_model::build::Entry;
use gantry_model::build::Kind as Sent;
use gantry_model::digest::Digest;
use std::cmp::Ordering;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// File signature. Must change whenever the record format does.
const MAGIC: &[u8; 8] = b"gtyctx01";
/// Length of the index header in bytes. The header contains the format signature and the total size of all
/// files.
pub(crate) const HEADER_LEN: usize = 16;
/// Byte offset of the size field within a record.
const SIZE_OFFSET: usize = 1;
const STAMP_OFFSET: usize = SIZE_OFFSET + 8;
const DIGEST_OFFSET: usize = STAMP_OFFSET + 32;
const PATH_OFFSET: usize = DIGEST_OFFSET + 32 + 2;

/// A sorted list of the entries in a context.
#[derive(Debug)]
pub(crate) struct Index {
    bytes: Vec<u8>,
    /// Byte offset of each record.
    starts: Vec<usize>,
}

/// The index record for one path.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Record<'a> {
    pub kind: Kind,
    /// File size in bytes.
    pub size: u64,
    /// Digest of the metadata sent by the client, including the mtime. Used to detect changes.
    pub stamp: Digest,
    /// Digest used in cache keys.
    pub digest: Digest,
    pub path: &'a [u8],
}

/// The entry type, which determines how it is carried over to a new context version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A directory, which is recreated.
    Dir = 0,
    /// A file, symlink or special file, which is hard linked.
    Other = 1,
    /// A hard link, whose content changes with its target.
    HardLink = 2,
    /// An entry that exists only in the index, such as a socket.
    Nothing = 3,
}

impl Kind {
    pub fn from_entry(entry: &Entry) -> Kind {
        match entry.kind {
            Sent::Directory => Kind::Dir,
            Sent::HardLink(_) => Kind::HardLink,
            Sent::Socket => Kind::Nothing,
            _ => Kind::Other,
        }
    }
}

impl Index {
    pub fn new() -> Index {
        let mut bytes = MAGIC.to_vec();
        bytes.resize(HEADER_LEN, 0);
        Index { bytes, starts: Vec::new() }
    }

    /// Parses the output of [`Index::bytes`].
    pub fn parse(bytes: Vec<u8>) -> io::Result<Index> {
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "the build context index is corrupt");
        size(&bytes).ok_or_else(damaged)?;
        let (mut starts, mut at) = (Vec::new(), HEADER_LEN);
        while at < bytes.len() {
            starts.push(at);
            let head = bytes.get(at..at + PATH_OFFSET).ok_or_else(damaged)?;
            at += PATH_OFFSET + length(head);
        }
        if at == bytes.len() { Ok(Index { bytes, starts }) } else { Err(damaged()) }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn len(&self) -> usize {
        self.starts.len()
    }

    /// Appends a record and returns its position.
    pub fn push(&mut self, record: &Record<'_>) -> io::Result<usize> {
        let length = u16::try_from(record.path.len()).map_err(|_| io::ErrorKind::InvalidFilename)?;
        self.starts.push(self.bytes.len());
        self.bytes.push(record.kind as u8);
        self.bytes.extend_from_slice(&record.size.to_le_bytes());
        self.bytes.extend_from_slice(record.stamp.as_bytes());
        self.bytes.extend_from_slice(record.digest.as_bytes());
        self.bytes.extend_from_slice(&length.to_le_bytes());
        self.bytes.extend_from_slice(record.path);
        self.add_size(record.size);
        Ok(self.starts.len() - 1)
    }

    pub fn get(&self, number: usize) -> Option<Record<'_>> {
        let record = &self.bytes[*self.starts.get(number)?..];
        let digest = |at: usize| {
            let mut digest = [0; 32];
            digest.copy_from_slice(&record[at..at + 32]);
            Digest::from_bytes(digest)
        };
        let kind = match record[0] {
            0 => Kind::Dir,
            1 => Kind::Other,
            2 => Kind::HardLink,
            _ => Kind::Nothing,
        };
        let path = &record[PATH_OFFSET..PATH_OFFSET + length(record)];
        let size = whole(&record[SIZE_OFFSET..STAMP_OFFSET]);
        Some(Record { kind, size, stamp: digest(STAMP_OFFSET), digest: digest(DIGEST_OFFSET), path })
    }

    /// Fills in a record's digest and size once the content has arrived.
    pub fn complete(&mut self, number: usize, digest: &Digest, size: u64) {
        if let Some(start) = self.starts.get(number).copied() {
            self.bytes[start + DIGEST_OFFSET..start + DIGEST_OFFSET + 32].copy_from_slice(digest.as_bytes());
            self.bytes[start + SIZE_OFFSET..start + STAMP_OFFSET].copy_from_slice(&size.to_le_bytes());
            self.add_size(size);
        }
    }

    fn add_size(&mut self, size: u64) {
        let sum = whole(&self.bytes[MAGIC.len()..HEADER_LEN]).saturating_add(size);
        self.bytes[MAGIC.len()..HEADER_LEN].copy_from_slice(&sum.to_le_bytes());
    }

    /// Returns the number of descendants of the directory at position `number`.
    pub fn count_below(&self, number: usize) -> usize {
        let Some(dir) = self.get(number) else { return 0 };
        self.starts[number + 1..].partition_point(|start| {
            let record = &self.bytes[*start..];
            let rest = record[PATH_OFFSET..PATH_OFFSET + length(record)].strip_prefix(dir.path);
            rest.is_some_and(|rest| rest.starts_with(b"/"))
        })
    }

    /// Returns the positions of all descendants of `dir`. An empty path denotes the context root.
    pub fn below(&self, dir: &Path) -> Option<Range<usize>> {
        if dir.as_os_str().is_empty() {
            return Some(0..self.len());
        }
        let number = self.number_of(dir)?;
        Some(number + 1..number + 1 + self.count_below(number))
    }

    /// Looks up a record by path.
    pub fn find(&self, path: &Path) -> Option<Record<'_>> {
        self.get(self.number_of(path)?)
    }

    fn number_of(&self, path: &Path) -> Option<usize> {
        let path = path.as_os_str().as_bytes();
        let (mut from, mut to) = (0, self.len());
        while from < to {
            let middle = from.midpoint(to);
            let record = self.get(middle)?;
            match order(record.path, path) {
                Ordering::Equal => return Some(middle),
                Ordering::Less => from = middle + 1,
                Ordering::Greater => to = middle,
            }
        }
        None
    }
}

/// Returns the length of a record's path.
fn length(record: &[u8]) -> usize {
    usize::from(u16::from_le_bytes([record[PATH_OFFSET - 2], record[PATH_OFFSET - 1]]))
}

/// Reads the total size in bytes of a context's files from the index header.
pub(crate) fn size(head: &[u8]) -> Option<u64> {
    (head.len() >= HEADER_LEN && head.starts_with(MAGIC)).then(|| whole(&head[MAGIC.len()..HEADER_LEN]))
}

fn whole(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

/// Compares paths in transfer order. `/` sorts before all other bytes, so a directory's contents directly
/// follow it.
pub(crate) fn order(one: &[u8], other: &[u8]) -> Ordering {
    let rank = |byte: &u8| if *byte == b'/' { 0 } else { *byte };
    one.iter().map(rank).cmp(other.iter().map(rank))
}

/// Hashes the metadata that a client sent for an entry.
pub(crate) fn stamp(entry: &Entry) -> Digest {
    let mut text = Vec::with_capacity(96);
    let (kind, numbers, target): (u8, [u64; 2], &[u8]) = match &entry.kind {
        Sent::File(size) => (0, [*size, 0], b""),
        Sent::Directory => (1, [0, 0], b""),
        Sent::Symlink(target) => (2, [0, 0], target.as_os_str().as_bytes()),
        Sent::HardLink(first) => (3, [0, 0], first.as_os_str().as_bytes()),
        Sent::BlockDevice(major, minor) => (4, [(*major).into(), (*minor).into()], b""),
        Sent::CharacterDevice(major, minor) => (5, [(*major).into(), (*minor).into()], b""),
        Sent::Fifo => (6, [0, 0], b""),
        Sent::Socket => (7, [0, 0], b""),
    };
    text.push(kind);
    numbers.iter().for_each(|number| text.extend_from_slice(&number.to_le_bytes()));
    for number in [entry.mode, entry.uid, entry.gid] {
        text.extend_from_slice(&number.to_le_bytes());
    }
    text.extend_from_slice(&entry.modified.as_nanosecond().to_le_bytes());
    text.extend_from_slice(target);
    let mut hasher = Hasher::default();
    hasher.update(&text);
    for (name, value) in &entry.xattrs {
        hasher.update([0]);
        hasher.update(name);
        hasher.update([0]);
        hasher.update((value.len() as u64).to_le_bytes());
        hasher.update(value);
    }
    hasher.finish()
}
