//! The side of a pass that has the original.

use super::tree::{self, Inode, Kind, Tree};
use super::wire::{
    BLOCK_SIZE, DATA, END, ENTRY, ERROR, Hasher, Key, MAX_PATH_LEN, SAME, SECTOR_SIZE, SKIPPED, Segment,
    Wire, require, segment_at,
};
use super::{Result, TransferError, failed, shown};
use gantry_linux::root::{Links, Root};
use gantry_model::error::chain;
use rustix::fs::{FsWord, SeekFrom};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

/// A write within this many seconds of the last one may leave a file's ctime as it is, because timestamps are coarse
/// and are set before the data is written.
const SETTLE_SECS: i64 = 3;
/// ext4, XFS and btrfs (linux/magic.h). They change the ctime when a clean page of a shared mapping is written to. On
/// others, such as tmpfs, every pass has to read every file.
const RELIABLE_FILE_SYSTEMS: [FsWord; 3] = [0xEF53, 0x5846_5342, 0x9123_683E];
/// After so many unchanged segments, the receiver learns of the progress.
const SAME_PER_FLUSH: u64 = 256;

/// How one pass is sent.
#[derive(Debug, Clone, Copy)]
pub struct Pass {
    /// Whether nothing may change during the pass.
    pub is_final: bool,
    /// The receiver may skip a file in later passes if its ctime, in seconds since 1970, precedes this.
    pub settled_before: i64,
}

impl Pass {
    /// Returns a pass over a tree that begins now.
    pub fn new(root: &Root, is_final: bool) -> Self {
        let is_reliable =
            rustix::fs::fstatfs(root).is_ok_and(|fs| RELIABLE_FILE_SYSTEMS.contains(&fs.f_type));
        let now = jiff::Timestamp::now().as_second();
        Self { is_final, settled_before: if is_reliable { now - SETTLE_SECS } else { i64::MIN } }
    }
}

/// Sends one pass. The receiver gets `header` first, and also learns of an error.
pub fn send(root: &Root, header: &[u8], pass: Pass, stream: impl Read + Write) -> Result<()> {
    let mut wire = Wire::new(stream);
    let sent = send_tree(root, header, pass, &mut wire);
    match &sent {
        Ok(()) => wire.put(END),
        Err(error) => {
            wire.put(ERROR);
            wire.put_bytes(chain(error).as_bytes());
        }
    }
    let flushed = wire.flush();
    sent.and(flushed)
}

fn send_tree<S: Read + Write>(root: &Root, header: &[u8], pass: Pass, wire: &mut Wire<S>) -> Result<()> {
    let listed = tree::scan(root, pass.settled_before)?;
    wire.put(ENTRY);
    wire.put_bytes(header);
    wire.put_tree(&listed)?;
    let mut key = Key::default();
    wire.raw(&mut key)?;
    let requests = read_requests(&listed, wire)?;
    if !pass.is_final && requests.keys().any(|path| listed[path].is_settled) {
        // A write to a mapped page that is already dirty changes no timestamp. After this, all pages are clean: what was
        // written before is read below, and what is written later changes the ctime that was listed.
        let dir = root.open_dir("").map_err(failed("open", b""))?;
        rustix::fs::syncfs(dir).map_err(failed("sync", b""))?;
    }
    let mut reader = Reader { hasher: Hasher::new(&key), buffer: vec![0; BLOCK_SIZE as usize], unchanged: 0 };
    for (path, known) in &requests {
        let inode = &listed[path];
        match open(root, path, inode)? {
            Some(file) => reader.send_file(&file, path, inode.size, known, wire)?,
            None if pass.is_final => return Err(TransferError::Changed(shown(path))),
            None => wire.put(SKIPPED),
        }
    }
    if !pass.is_final {
        return Ok(());
    }
    // The receiver verifies its copy meanwhile. A process of the host, or a bind mount, is not stopped by the move.
    wire.flush()?;
    let again = tree::scan(root, pass.settled_before)?;
    match tree::first_difference(&listed, &again, |a, b| {
        (a.id, a.changed, a.size) == (b.id, b.changed, b.size)
    }) {
        Some(path) => Err(TransferError::Changed(shown(path))),
        None => Ok(()),
    }
}

/// Reads which files the receiver wants, each with the segments that it has. They are sent in the order of their paths.
fn read_requests<S: Read + Write>(
    listed: &Tree,
    wire: &mut Wire<S>,
) -> Result<BTreeMap<Vec<u8>, Vec<Segment>>> {
    let mut requests = BTreeMap::new();
    while wire.has_entry()? {
        let (path, count) = (wire.bytes(MAX_PATH_LEN)?, wire.number()?);
        let Some(inode) = listed.get(&path).filter(|inode| inode.kind == Kind::File) else {
            return Err(TransferError::Protocol("a request for a file that was not listed"));
        };
        require(count <= inode.size.div_ceil(SECTOR_SIZE), "too many checksums")?;
        let known = (0..count).map(|_| wire.segment(inode.size)).collect::<Result<Vec<_>>>()?;
        requests.insert(path, known);
    }
    Ok(requests)
}

/// Opens the very inode that was listed. Returns `None` if the path no longer leads to it.
fn open(root: &Root, path: &[u8], inode: &Inode) -> Result<Option<File>> {
    let file = match root.open_regular(Path::new(OsStr::from_bytes(path)), Links::Keep) {
        Ok(file) => file,
        // It is no regular file any more, or a process has a lease on it.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::WouldBlock) => {
            return Ok(None);
        }
        Err(error) if tree::is_gone(error.kind(), error.raw_os_error()) => return Ok(None),
        Err(error) => return Err(failed("open", path)(error)),
    };
    let meta = file.metadata().map_err(failed("inspect", path))?;
    Ok(((meta.dev(), meta.ino()) == inode.id).then_some(file))
}

/// Returns the next range with data between `from` and `size`, extended to whole sectors.
fn next_extent(file: &File, from: u64, size: u64) -> io::Result<Option<(u64, u64)>> {
    if from >= size {
        return Ok(None);
    }
    let extent = rustix::fs::seek(file, SeekFrom::Data(from))
        .and_then(|start| rustix::fs::seek(file, SeekFrom::Hole(start)).map(|end| (start, end)));
    match extent {
        Ok((start, _)) if start >= size => Ok(None),
        Ok((start, end)) => {
            // The range is not empty even if a hole was punched between the two calls.
            let end = end.max(start + 1).next_multiple_of(SECTOR_SIZE).min(size);
            Ok(Some((start - start % SECTOR_SIZE, end)))
        }
        Err(Errno::NXIO) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

struct Reader {
    hasher: Hasher,
    buffer: Vec<u8>,
    /// How many segments were unchanged.
    unchanged: u64,
}

impl Reader {
    /// Sends the first `size` bytes of a file, except its holes and the segments that the receiver has.
    fn send_file<S: Read + Write>(
        &mut self,
        file: &File,
        path: &[u8],
        size: u64,
        known: &[Segment],
        wire: &mut Wire<S>,
    ) -> Result<()> {
        let mut offset = 0;
        'file: while let Some((start, end)) = next_extent(file, offset, size).map_err(failed("read", path))? {
            offset = start;
            while offset < end {
                let len = (BLOCK_SIZE - offset % BLOCK_SIZE).min(end - offset);
                let data = &mut self.buffer[..len as usize];
                match file.read_exact_at(data, offset) {
                    // It was truncated, which the next listing shows.
                    Err(error) if error.kind() == ErrorKind::UnexpectedEof => break 'file,
                    read => read.map_err(failed("read", path))?,
                }
                let segment = self.hasher.segment(offset, data);
                if segment_at(known, offset) == Some(segment) {
                    wire.put(SAME);
                    wire.put(offset);
                    self.unchanged += 1;
                    if self.unchanged.is_multiple_of(SAME_PER_FLUSH) {
                        wire.flush()?;
                    }
                } else {
                    wire.put(DATA);
                    wire.put_segment(&segment);
                    wire.put_raw(data);
                    wire.flush_if_full()?;
                }
                offset += len;
            }
        }
        wire.put(END);
        Ok(())
    }
}
