//! Wire format for volume transfers. Integers are 64-bit little-endian, and byte strings are length-prefixed.
//! All input is validated here.

use super::tree::{Attributes, FileId, Inode, Kind, MAX_LISTING_BYTES, Tree, split};
use super::{Result, TransferError};
use gantry_linux::root::FileTime;
use ring::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use rustix::fs::FileType;
use std::collections::{BTreeMap, HashMap};
use std::io::{BufReader, Read, Write};
use std::sync::Arc;

pub(super) const ENTRY: u64 = 1;
pub(super) const SAME: u64 = 2;
pub(super) const DATA: u64 = 3;
pub(super) const SKIPPED: u64 = 4;
pub(super) const END: u64 = 5;
/// Tag that reports a failure and is followed by an error message. The sender may send this tag in place of
/// any other.
pub(super) const ERROR: u64 = 6;

/// Block size for comparing files. The receiver stores 32 bytes per block.
pub(super) const BLOCK_SIZE: u64 = 128 << 10;
/// Segment alignment, which bounds the number of segments per file.
pub(super) const SECTOR_SIZE: u64 = 512;
/// `PATH_MAX`, without the terminating zero.
pub(super) const MAX_PATH_LEN: u64 = 4095;
/// Maximum size of an extended attribute value (`XATTR_SIZE_MAX`). Also limits the length of error messages.
const MAX_VALUE_LEN: u64 = 64 << 10;
const BUFFER_SIZE: usize = 64 << 10;

pub(super) type Key = [u8; 16];
type Checksum = [u8; 16];

/// Computes checksums as AES-GCM tags, which is several times faster than SHA-256.
///
/// With a fixed nonce, the tag is a universal hash. An attacker who controls the files sees neither the
/// random key nor any tag, and so cannot construct a collision. The ciphertext is never used.
pub(super) struct Hasher {
    key: LessSafeKey,
    scratch: Vec<u8>,
}

impl Hasher {
    pub fn new(key: &Key) -> Self {
        let key = UnboundKey::new(&AES_128_GCM, key).expect("the key has 16 bytes");
        Self { key: LessSafeKey::new(key), scratch: Vec::new() }
    }

    /// Checksums `data` and returns the segment that describes it at file offset `offset`.
    pub fn segment(&mut self, offset: u64, data: &[u8]) -> Segment {
        self.scratch.clear();
        self.scratch.extend_from_slice(data);
        let nonce = Nonce::assume_unique_for_key([0; 12]);
        let tag = self.key.seal_in_place_separate_tag(nonce, Aad::empty(), &mut self.scratch);
        let mut checksum = Checksum::default();
        checksum.copy_from_slice(tag.expect("a block is shorter than GCM's limit").as_ref());
        Segment { offset, len: data.len() as u64, checksum }
    }
}

/// A contiguous range of file data within a single block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Segment {
    pub offset: u64,
    pub len: u64,
    pub checksum: Checksum,
}

impl Segment {
    pub fn end(&self) -> u64 {
        self.offset + self.len
    }
}

/// Returns the segment at `offset`. `segments` must be sorted by offset.
pub(super) fn segment_at(segments: &[Segment], offset: u64) -> Option<Segment> {
    segments.binary_search_by_key(&offset, |segment| segment.offset).ok().map(|index| segments[index])
}

pub(super) fn require(holds: bool, otherwise: &'static str) -> Result<()> {
    if holds { Ok(()) } else { Err(TransferError::Protocol(otherwise)) }
}

/// One end of a transfer stream. Writes are buffered until the next flush.
pub(super) struct Wire<S> {
    stream: BufReader<S>,
    out: Vec<u8>,
    received: u64,
}

impl<S: Read + Write> Wire<S> {
    pub fn new(stream: S) -> Self {
        Self { stream: BufReader::with_capacity(BUFFER_SIZE, stream), out: Vec::new(), received: 0 }
    }

    pub fn put(&mut self, number: u64) {
        self.out.extend_from_slice(&number.to_le_bytes());
    }

    pub fn put_raw(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    pub fn put_bytes(&mut self, bytes: &[u8]) {
        self.put(bytes.len() as u64);
        self.put_raw(bytes);
    }

    pub fn put_segment(&mut self, segment: &Segment) {
        self.put(segment.offset);
        self.put(segment.len);
        self.put_raw(&segment.checksum);
    }

    pub fn put_tree(&mut self, tree: &Tree) -> Result<()> {
        for (path, inode) in tree {
            self.put(ENTRY);
            self.put_bytes(path);
            self.put_inode(inode);
            self.flush_if_full()?;
        }
        self.put(END);
        self.flush()
    }

    fn put_inode(&mut self, inode: &Inode) {
        let (file_type, device, target) = match &inode.kind {
            Kind::Directory => (FileType::Directory, 0, b"".as_slice()),
            Kind::File => (FileType::RegularFile, 0, b"".as_slice()),
            Kind::Symlink(target) => (FileType::Symlink, 0, target.as_slice()),
            Kind::Special(file_type, device) => (*file_type, *device, b"".as_slice()),
        };
        let Attributes { mode, uid, gid, modified, xattrs } = &inode.attributes;
        for number in [file_type.as_raw_mode() | *mode, *uid, *gid, u32::from(inode.is_settled)] {
            self.put(u64::from(number));
        }
        for number in [inode.id.0, inode.id.1, device, inode.size, inode.allocated] {
            self.put(number);
        }
        for time in [modified, &inode.changed] {
            self.put(time.seconds.cast_unsigned());
            self.put(u64::from(time.nanoseconds));
        }
        self.put_bytes(target);
        self.put(xattrs.len() as u64);
        for (name, value) in xattrs {
            self.put_bytes(name);
            self.put_bytes(value);
        }
    }

    pub fn flush(&mut self) -> Result<()> {
        let stream = self.stream.get_mut();
        let sent = stream.write_all(&self.out).and_then(|()| stream.flush());
        self.out.clear();
        sent.map_err(TransferError::Stream)
    }

    pub fn flush_if_full(&mut self) -> Result<()> {
        if self.out.len() >= BUFFER_SIZE { self.flush() } else { Ok(()) }
    }

    pub fn raw(&mut self, buffer: &mut [u8]) -> Result<()> {
        self.received += buffer.len() as u64;
        self.stream.read_exact(buffer).map_err(TransferError::Stream)
    }

    pub fn number(&mut self) -> Result<u64> {
        let mut bytes = [0; 8];
        self.raw(&mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }

    fn number_below(&mut self, limit: u32) -> Result<u32> {
        let number = u32::try_from(self.number()?).ok().filter(|number| *number < limit);
        number.ok_or(TransferError::Protocol("a number that is out of range"))
    }

    pub fn bytes(&mut self, max_len: u64) -> Result<Vec<u8>> {
        let len = self.number()?;
        require(len <= max_len, "a name or a value that is too long")?;
        let mut bytes = vec![0; len as usize];
        self.raw(&mut bytes)?;
        Ok(bytes)
    }

    /// Reads a tag, converting [`ERROR`] to [`TransferError::Peer`].
    pub fn tag(&mut self) -> Result<u64> {
        match self.number()? {
            ERROR => {
                Err(TransferError::Peer(String::from_utf8_lossy(&self.bytes(MAX_VALUE_LEN)?).into_owned()))
            }
            tag => Ok(tag),
        }
    }

    /// Reads the tag of the next list element. Returns `false` at the end of the list.
    pub fn has_entry(&mut self) -> Result<bool> {
        let tag = self.tag()?;
        require(tag == ENTRY || tag == END, "an unknown record").map(|()| tag == ENTRY)
    }

    /// Reads a segment belonging to a file of `size` bytes.
    pub fn segment(&mut self, size: u64) -> Result<Segment> {
        let mut segment =
            Segment { offset: self.number()?, len: self.number()?, checksum: Checksum::default() };
        self.raw(&mut segment.checksum)?;
        let Segment { offset, len, .. } = segment;
        let fits = (1..=BLOCK_SIZE).contains(&len) && offset.checked_add(len).is_some_and(|end| end <= size);
        require(fits && offset.is_multiple_of(SECTOR_SIZE), "an out-of-bounds or misaligned segment")
            .map(|()| segment)
    }

    /// Reads a listing and verifies that every entry's parent is a directory. Hard links share one [`Inode`].
    pub fn tree(&mut self) -> Result<Tree> {
        let (mut tree, mut inodes) = (Tree::new(), HashMap::<FileId, Arc<Inode>>::new());
        while self.has_entry()? {
            let (path, mut inode) = (self.bytes(MAX_PATH_LEN)?, Arc::new(self.inode()?));
            let is_valid = if tree.is_empty() {
                path.is_empty() && inode.kind == Kind::Directory
            } else {
                let (parent, name) = split(&path);
                !matches!(name, b"" | b"." | b"..")
                    && !name.contains(&0)
                    && !path.starts_with(b"/")
                    && tree.get(parent).is_some_and(|parent| parent.kind == Kind::Directory)
            };
            require(is_valid && !tree.contains_key(&path), "an invalid path")?;
            if inode.kind != Kind::Directory {
                // In a changing tree, hard links to one inode may have been listed with different metadata.
                inode = Arc::clone(inodes.entry(inode.id).or_insert(inode));
            }
            tree.insert(path, inode);
        }
        require(!tree.is_empty(), "an empty listing").map(|()| tree)
    }

    fn time(&mut self) -> Result<FileTime> {
        Ok(FileTime { seconds: self.number()?.cast_signed(), nanoseconds: self.number_below(1_000_000_000)? })
    }

    fn inode(&mut self) -> Result<Inode> {
        let mode = self.number_below(1 << 16)?;
        // chown(2) treats u32::MAX as "unchanged".
        let (uid, gid) = (self.number_below(u32::MAX)?, self.number_below(u32::MAX)?);
        let is_settled = self.number_below(2)? == 1;
        let (id, device) = ((self.number()?, self.number()?), self.number()?);
        let (size, allocated) = (self.number()?, self.number()?);
        let (modified, changed, target) = (self.time()?, self.time()?, self.bytes(MAX_PATH_LEN)?);
        let kind = match FileType::from_raw_mode(mode) {
            FileType::Directory => Kind::Directory,
            FileType::RegularFile => Kind::File,
            FileType::Symlink => Kind::Symlink(target),
            FileType::Unknown => return Err(TransferError::Protocol("an unknown file type")),
            other => Kind::Special(other, device),
        };
        let max_size = if kind == Kind::File { i64::MAX.cast_unsigned() } else { 0 };
        require(allocated <= size && size <= max_size, "an invalid size")?;
        let (count, mut xattrs) = (self.number()?, BTreeMap::new());
        for index in 0.. {
            require(self.received <= MAX_LISTING_BYTES, "too many files")?;
            if index == count {
                break;
            }
            xattrs.insert(self.bytes(MAX_PATH_LEN)?, self.bytes(MAX_VALUE_LEN)?);
        }
        let attributes = Attributes { mode: mode & 0o7777, uid, gid, modified, xattrs };
        Ok(Inode { id, kind, attributes, size, allocated, changed, is_settled })
    }
}
