//! The sending side of a volume transfer.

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

/// Number of seconds that must pass after a file changes before the file's ctime is used to detect later
/// writes. The delay is needed because timestamps are coarse and the kernel updates the ctime before writing
/// the data.
const SETTLE_SECS: i64 = 3;
/// Magic numbers of ext4, XFS and Btrfs (linux/magic.h). These file systems update a file's ctime even for
/// writes through mmap(2). On other file systems, such as tmpfs, every pass must read every file.
const RELIABLE_FILE_SYSTEMS: [FsWord; 3] = [0xEF53, 0x5846_5342, 0x9123_683E];
/// Number of unchanged segments after which the sender flushes the stream, so that the receiver can report
/// progress.
const SAME_PER_FLUSH: u64 = 256;

/// Options for one transfer pass.
#[derive(Debug, Clone, Copy)]
pub struct Pass {
    /// Whether this is the final pass, during which the tree must not change.
    pub is_final: bool,
    /// Cutoff time in Unix seconds. If a file's ctime is before the cutoff, later passes may skip the file
    /// until the file's metadata changes.
    pub settled_before: i64,
}

impl Pass {
    /// Creates the options for a pass over `root` that starts now.
    pub fn new(root: &Root, is_final: bool) -> Self {
        let is_reliable =
            rustix::fs::fstatfs(root).is_ok_and(|fs| RELIABLE_FILE_SYSTEMS.contains(&fs.f_type));
        let now = jiff::Timestamp::now().as_second();
        Self { is_final, settled_before: if is_reliable { now - SETTLE_SECS } else { i64::MIN } }
    }
}

/// Sends one pass, starting with `header`. Errors are also reported to the receiver.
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
        // Writing to an already dirty mapped page updates no timestamp. Syncing cleans all pages, so earlier
        // writes are read below and later ones change the ctime.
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
    // Rescan while the receiver verifies its copy. The move does not stop writes from host processes or
    // through bind mounts.
    wire.flush()?;
    let again = tree::scan(root, pass.settled_before)?;
    match tree::first_difference(&listed, &again, |a, b| {
        (a.id, a.changed, a.size) == (b.id, b.changed, b.size)
    }) {
        Some(path) => Err(TransferError::Changed(shown(path))),
        None => Ok(()),
    }
}

/// Reads the receiver's file requests. Each request contains a path and the segments of that file that the
/// receiver already has. The result is sorted by path, because files are sent in path order.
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

/// Opens a listed file. Returns `None` if the path no longer refers to the same inode.
fn open(root: &Root, path: &[u8], inode: &Inode) -> Result<Option<File>> {
    let file = match root.open_regular(Path::new(OsStr::from_bytes(path)), Links::Keep) {
        Ok(file) => file,
        // The path is no longer a regular file, or a process holds a lease on it.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::WouldBlock) => {
            return Ok(None);
        }
        Err(error) if tree::is_gone(error.kind(), error.raw_os_error()) => return Ok(None),
        Err(error) => return Err(failed("open", path)(error)),
    };
    let meta = file.metadata().map_err(failed("inspect", path))?;
    Ok(((meta.dev(), meta.ino()) == inode.id).then_some(file))
}

/// Returns the next data extent between `from` and `size`, rounded out to sector boundaries.
fn next_extent(file: &File, from: u64, size: u64) -> io::Result<Option<(u64, u64)>> {
    if from >= size {
        return Ok(None);
    }
    let extent = rustix::fs::seek(file, SeekFrom::Data(from))
        .and_then(|start| rustix::fs::seek(file, SeekFrom::Hole(start)).map(|end| (start, end)));
    match extent {
        Ok((start, _)) if start >= size => Ok(None),
        Ok((start, end)) => {
            // Keep the range non-empty even if a hole was punched between the two calls.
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
    /// Number of unchanged segments so far.
    unchanged: u64,
}

impl Reader {
    /// Sends the first `size` bytes of a file, skipping holes and segments that the receiver already has.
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
                    // The file was truncated. The next listing will reflect that.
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
