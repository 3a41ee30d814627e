//! The receiving side of a volume transfer.

use super::tree::{self, FileId, Inode, Kind, Tree};
use super::wire::{
    BLOCK_SIZE, DATA, END, ENTRY, Hasher, Key, SAME, SKIPPED, Segment, Wire, require, segment_at,
};
use super::{Result, TransferError, TransferProgress, failed, shown};
use gantry_linux::root::{FileTime, Root};
use rustix::fs::{AtFlags, FallocateFlags, FileType, Mode, OFlags};
use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// Maximum size of the transfer header in bytes. Large enough for any set of labels that the API accepts.
const MAX_HEADER_BYTES: u64 = 16 << 20;
/// Disk space kept free so that the node can still write its own records.
const RESERVED_BYTES: u64 = 64 << 20;
/// Bytes written between free space checks.
const SPACE_CHECK_BYTES: u64 = 16 << 20;
/// Number of bytes to write to a file before starting writeback. Early writeback leaves less data for the
/// final sync to flush.
const WRITEBACK_BYTES: u64 = 512 << 10;

/// The receiver's copy of the sender's directory tree, with a record of the data transferred so far. Nothing
/// else may write to the mirror's directories.
pub struct Mirror {
    data: Root,
    /// Temporary location for files that are being renamed.
    parked: Root,
    key: Key,
    /// The sender's last header.
    header: Vec<u8>,
    /// The most recent file listing from the sender. The local copy contains exactly these paths.
    tree: Tree,
    /// File state keyed by the sender's file ID, so that renamed files are not copied again.
    contents: HashMap<FileId, Content>,
}

/// A file's ctime, mtime and size, used to detect changes without reading the file. Two writes in quick
/// succession can produce the same ctime, so a version with a very recent ctime is not reliable.
type Version = (FileTime, FileTime, u64);

fn version(inode: &Inode) -> Version {
    (inode.changed, inode.attributes.modified, inode.size)
}

/// Sync state of a regular file in the copy.
#[derive(Default)]
struct Content {
    /// Version of the sender's file that was last copied. `None` if the file has to be read again.
    version: Option<Version>,
    /// The data ranges received so far, sorted by offset. A gap between two ranges is a hole in the file. The
    /// file's content after the last range is undefined.
    segments: Vec<Segment>,
}

fn sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}

impl Mirror {
    /// Creates a mirror from two empty directories on the same file system. `key` must be random.
    pub fn new(data: Root, parked: Root, key: [u8; 16]) -> Self {
        Self { data, parked, key, header: Vec::new(), tree: Tree::new(), contents: HashMap::new() }
    }

    /// Receives one pass without syncing to disk. Calls `on_header` before writing anything, which may return
    /// other directories for the mirror. If the header has changed since the last pass, timestamps are
    /// ignored and all files are compared again.
    pub fn receive(
        &mut self,
        stream: impl Read + Write,
        is_final: bool,
        progress: &TransferProgress,
        on_header: impl FnOnce(&[u8]) -> Result<Option<(Root, Root)>>,
    ) -> Result<()> {
        let mut wire = Wire::new(stream);
        require(wire.has_entry()?, "no header")?;
        let header = wire.bytes(MAX_HEADER_BYTES)?;
        if let Some(directories) = on_header(&header)? {
            (self.data, self.parked) = directories;
        }
        if header != self.header {
            self.contents.values_mut().for_each(|content| content.version = None);
            self.header = header;
        }
        let listed = wire.tree()?;
        let (needed, present) = (allocated(&listed), self.contents.values().flat_map(|it| &it.segments));
        check_space(&self.data, needed.saturating_sub(sum(present.map(|segment| segment.len))))?;
        self.restructure(listed)?;
        let stale = self.request(&mut wire)?;
        progress.begin(sum(stale.iter().map(|(_, inode)| inode.allocated)));
        let mut writer = Writer {
            data: &self.data,
            hasher: Hasher::new(&self.key),
            buffer: vec![0; BLOCK_SIZE as usize],
            unchecked: 0,
            progress,
        };
        for (path, inode) in &stale {
            writer.receive_file(path, inode, self.contents.entry(inode.id).or_default(), &mut wire)?;
        }
        self.verify(is_final)?;
        require(wire.tag()? == END, "more data than was requested")
    }

    /// Creates, renames and removes entries to match a new listing. New files are left empty.
    fn restructure(&mut self, new: Tree) -> Result<()> {
        let old = std::mem::take(&mut self.tree);
        let files: HashSet<FileId> =
            new.values().filter(|it| it.kind == Kind::File).map(|it| it.id).collect();
        // One existing path per inode, to use as a hard link source.
        let (mut names, mut parked) = (HashMap::<FileId, &[u8]>::new(), HashSet::new());
        for (path, inode) in old.iter().rev() {
            if !is_in(&new, path, inode) {
                let parks = inode.kind == Kind::File && files.contains(&inode.id) && parked.insert(inode.id);
                self.remove(path, inode, parks).map_err(failed("remove", path))?;
            } else if inode.kind != Kind::Directory {
                names.insert(inode.id, path.as_slice());
            }
        }
        for (path, inode) in new.iter().filter(|(path, inode)| !path.is_empty() && !is_in(&old, path, inode))
        {
            let origin = match names.get(&inode.id).copied() {
                _ if inode.kind == Kind::Directory => Origin::New,
                Some(other) => Origin::Link(other),
                None if parked.remove(&inode.id) => Origin::Parked,
                None => {
                    self.contents.remove(&inode.id);
                    Origin::New
                }
            };
            self.create(path, inode, &origin).map_err(failed("create", path))?;
            if inode.kind != Kind::Directory {
                names.insert(inode.id, path.as_slice());
            }
        }
        for id in parked {
            let removed = rustix::fs::unlinkat(&self.parked, parked_name(id), AtFlags::empty());
            removed.map_err(failed("remove a stale hard link under", b""))?;
        }
        self.contents.retain(|id, _| files.contains(id));
        self.tree = new;
        Ok(())
    }

    /// Opens the parent directory of `path` and returns it along with the final path component.
    fn parent<'p>(&self, path: &'p [u8]) -> io::Result<(File, &'p [u8])> {
        let (parent, name) = tree::split(path);
        Ok((tree::open(&self.data, parent, OFlags::PATH | OFlags::DIRECTORY)?, name))
    }

    fn remove(&self, path: &[u8], inode: &Inode, parks: bool) -> io::Result<()> {
        let (dir, name) = self.parent(path)?;
        if parks {
            return Ok(rustix::fs::renameat(&dir, name, &self.parked, parked_name(inode.id))?);
        }
        let flags = if inode.kind == Kind::Directory { AtFlags::REMOVEDIR } else { AtFlags::empty() };
        Ok(rustix::fs::unlinkat(&dir, name, flags)?)
    }

    fn create(&self, path: &[u8], inode: &Inode, origin: &Origin<'_>) -> io::Result<()> {
        let ((dir, name), private) = (self.parent(path)?, Mode::RUSR | Mode::WUSR);
        let created = match (origin, &inode.kind) {
            (Origin::Link(other), _) => {
                let (other_dir, other_name) = self.parent(other)?;
                rustix::fs::linkat(&other_dir, other_name, &dir, name, AtFlags::empty())
            }
            (Origin::Parked, _) => rustix::fs::renameat(&self.parked, parked_name(inode.id), &dir, name),
            (Origin::New, Kind::Directory) => rustix::fs::mkdirat(&dir, name, Mode::RWXU),
            (Origin::New, Kind::File) => rustix::fs::mknodat(&dir, name, FileType::RegularFile, private, 0),
            (Origin::New, Kind::Symlink(target)) => rustix::fs::symlinkat(target, &dir, name),
            (Origin::New, Kind::Special(kind, device)) => {
                rustix::fs::mknodat(&dir, name, *kind, private, *device)
            }
        };
        Ok(created?)
    }

    /// Requests the files that may have changed and returns them in transfer order.
    fn request<S: Read + Write>(&mut self, wire: &mut Wire<S>) -> Result<Vec<(Vec<u8>, Arc<Inode>)>> {
        let (mut stale, mut seen) = (Vec::new(), HashSet::new());
        wire.put_raw(&self.key);
        for (path, inode) in self.tree.iter().filter(|(_, inode)| inode.kind == Kind::File) {
            let content = self.contents.entry(inode.id).or_default();
            if content.version == Some(version(inode)) || !seen.insert(inode.id) {
                continue;
            }
            content.version = None;
            content.segments.retain(|segment| segment.end() <= inode.size);
            wire.put(ENTRY);
            wire.put_bytes(path);
            wire.put(content.segments.len() as u64);
            for segment in &content.segments {
                wire.put_segment(segment);
            }
            wire.flush_if_full()?;
            stale.push((path.clone(), Arc::clone(inode)));
        }
        wire.put(END);
        wire.flush().map(|()| stale)
    }

    /// Rescans the copy, compares it with the sender's listing and fixes any attributes that differ. Must run
    /// last, because writes and renames change attributes.
    fn verify(&self, is_final: bool) -> Result<()> {
        let found = tree::scan(&self.data, i64::MIN)?;
        let (mut copies, mut originals) = (HashMap::new(), HashMap::new());
        let difference = tree::first_difference(&self.tree, &found, |original, copy| {
            // Both trees must have the same hard link structure.
            let has_same_links = original.kind == Kind::Directory
                || *copies.entry(original.id).or_insert(copy.id) == copy.id
                    && *originals.entry(copy.id).or_insert(original.id) == original.id;
            has_same_links && original.kind == copy.kind && original.size == copy.size
        });
        if let Some(path) = difference {
            return Err(TransferError::Mismatch(shown(path)));
        }
        for ((path, original), copy) in self.tree.iter().zip(found.values()) {
            if original.attributes == copy.attributes {
                continue;
            }
            let updated = tree::open(&self.data, path, OFlags::PATH).and_then(|file| {
                tree::set_attributes(&file, original).and_then(|()| tree::inspect(&file, i64::MIN))
            });
            let mut attributes = updated.map_err(failed("set the attributes of", path))?.attributes;
            // Some file systems only have one-second timestamp resolution.
            attributes.modified.nanoseconds = original.attributes.modified.nanoseconds;
            // Before the final pass, the mode and ACL may have been read at different times and be
            // inconsistent.
            if is_final && attributes != original.attributes {
                return Err(TransferError::Mismatch(shown(path)));
            }
        }
        Ok(())
    }
}

/// Source of the inode for a new directory entry.
enum Origin<'p> {
    New,
    Parked,
    /// A hard link to this existing path.
    Link(&'p [u8]),
}

/// Returns whether `tree` contains `inode` at `path`. Directories are compared only by file type, while other
/// entries must also have the same file ID.
fn is_in(tree: &Tree, path: &[u8], inode: &Inode) -> bool {
    tree.get(path)
        .is_some_and(|it| it.kind == inode.kind && (it.kind == Kind::Directory || it.id == inode.id))
}

fn parked_name((device, inode): FileId) -> String {
    format!("{device}-{inode}")
}

/// Returns the allocated size of a tree's files in bytes.
fn allocated(tree: &Tree) -> u64 {
    let mut seen = HashSet::new();
    sum(tree.values().filter(|it| it.allocated > 0 && seen.insert(it.id)).map(|it| it.allocated))
}

/// Fails unless the disk has space for `bytes`. Queries the parent of `data`, because querying `data` itself
/// would return the volume's quota instead of the disk's free space.
fn check_space(data: &Root, bytes: u64) -> Result<()> {
    let fs = rustix::fs::openat(data, "..", OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
        .and_then(rustix::fs::fstatvfs);
    let fs = fs.map_err(failed("get the free space of", b""))?;
    let (needed, free) = (bytes.saturating_add(RESERVED_BYTES), fs.f_bavail.saturating_mul(fs.f_frsize));
    if needed > free { Err(TransferError::Full { needed, free }) } else { Ok(()) }
}

struct Writer<'w> {
    data: &'w Root,
    hasher: Hasher,
    buffer: Vec<u8>,
    /// Bytes written since free space was last checked. The check is repeated during the transfer because
    /// other processes also use the disk and the sender may have understated the file sizes.
    unchecked: u64,
    progress: &'w TransferProgress,
}

impl Writer<'_> {
    /// Receives the changes to one file. `content` is kept in step with the data on disk, so it remains
    /// accurate if the stream fails midway.
    fn receive_file<S: Read + Write>(
        &mut self,
        path: &[u8],
        inode: &Inode,
        content: &mut Content,
        wire: &mut Wire<S>,
    ) -> Result<()> {
        let mut tag = wire.tag()?;
        // Only this module creates files here, so the path is always a regular file, never a device.
        let file = tree::open(self.data, path, OFlags::WRONLY).map_err(failed("open", path))?;
        if tag == SKIPPED {
            return resize(&file, content, inode.size).map_err(failed("resize", path));
        }
        let old = std::mem::take(&mut content.segments);
        // Truncate stale data from an interrupted pass, which would otherwise appear where a hole should be.
        set_len(&file, old.last().map_or(0, Segment::end)).map_err(failed("resize", path))?;
        let (mut position, mut unsynced) = (0, 0);
        while tag != END {
            let segment = match tag {
                SAME => {
                    segment_at(&old, wire.number()?).ok_or(TransferError::Protocol("an unknown segment"))?
                }
                DATA => wire.segment(inode.size)?,
                _ => return Err(TransferError::Protocol("an unknown record")),
            };
            require(segment.offset >= position, "overlapping segments")?;
            punch_hole(&file, &old, position, segment.offset).map_err(failed("punch a hole in", path))?;
            if tag == DATA {
                self.write(&file, path, segment, wire)?;
                unsynced += segment.len;
            }
            if unsynced >= WRITEBACK_BYTES {
                gantry_linux::file::start_writeback(file.as_fd()).map_err(failed("write", path))?;
                unsynced = 0;
            }
            content.segments.push(segment);
            position = segment.end();
            self.progress.add(segment.len);
            tag = wire.tag()?;
        }
        resize(&file, content, inode.size).map_err(failed("resize", path))?;
        content.version = inode.is_settled.then(|| version(inode));
        Ok(())
    }

    fn write<S: Read + Write>(
        &mut self,
        file: &File,
        path: &[u8],
        segment: Segment,
        wire: &mut Wire<S>,
    ) -> Result<()> {
        let data = &mut self.buffer[..segment.len as usize];
        wire.raw(data)?;
        require(
            self.hasher.segment(segment.offset, data) == segment,
            "data that does not match its checksum",
        )?;
        // File systems allocate at least one page.
        self.unchecked += segment.len.next_multiple_of(4096);
        if self.unchecked >= SPACE_CHECK_BYTES {
            self.unchecked = 0;
            check_space(self.data, 0)?;
        }
        file.write_all_at(data, segment.offset).map_err(failed("write", path))
    }
}

fn set_len(file: &File, len: u64) -> io::Result<()> {
    // Avoid needless truncation: ext4 flushes a file on close if it was truncated to 0.
    if file.metadata()?.len() == len { Ok(()) } else { file.set_len(len) }
}

/// Sets a file's size, leaving a hole after the last segment.
fn resize(file: &File, content: &Content, size: u64) -> io::Result<()> {
    set_len(file, content.segments.last().map_or(0, Segment::end))?;
    set_len(file, size)
}

/// Removes the old data between two offsets, if there is any.
fn punch_hole(file: &File, old: &[Segment], start: u64, end: u64) -> io::Result<()> {
    let next = old.get(old.partition_point(|segment| segment.end() <= start));
    if start < end && next.is_some_and(|segment| segment.offset < end) {
        rustix::fs::fallocate(
            file,
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            start,
            end - start,
        )?;
    }
    Ok(())
}
