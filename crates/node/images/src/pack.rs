//! Writes a file tree as a sorted POSIX tarball, using PAX records where ustar fields are too small.
//!
//! The tree may belong to a running container, so every access is confined to its root. A file that changes
//! size while it is read is padded or truncated to the size in its header.

mod parallel;
mod reassemble;

pub(crate) use reassemble::write_tar;

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use gantry_linux::root::{self, FileTime, Links, Root, RootError, list_dir};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat};

use self::parallel::in_order;
use crate::unpack::{OPAQUE, WHITEOUT, Whiteouts, is_overlay_whiteout, opaque_mark};

/// An error writing a tree as a tarball.
#[derive(Debug, thiserror::Error)]
pub enum PackError {
    /// The tree can't be read.
    #[error(transparent)]
    Root(#[from] RootError),
    /// A file can't be read.
    #[error("failed to read {}", path.display())]
    Read {
        /// Path of the file, relative to the root.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The archive can't be written.
    #[error("failed to write archive")]
    Write(#[source] io::Error),
}

type Result<T> = std::result::Result<T, PackError>;

/// Read buffer size in bytes.
const CHUNK_SIZE: usize = 128 * 1024;
/// Number of directories that a thread lists per batch.
const DIR_BATCH_SIZE: usize = 16;

/// A file, directory or other entry in a tree.
#[derive(Clone, Debug)]
pub struct TreeEntry {
    /// Path relative to the root.
    pub path: PathBuf,
    /// Metadata of the entry itself, without following symlinks.
    pub stat: Stat,
}

impl TreeEntry {
    /// Returns the entry's file type.
    pub fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.stat.st_mode)
    }
}

/// Lists everything under `root`, sorted by path, without following symlinks. Entries that disappear during
/// the walk are skipped.
///
/// # Errors
///
/// Fails if a directory cannot be opened or read.
pub fn walk(root: &Root) -> Result<Vec<TreeEntry>> {
    let mut listed = HashMap::new();
    let mut level = vec![PathBuf::new()];
    while !level.is_empty() {
        let groups: Vec<_> = level.chunks(DIR_BATCH_SIZE).collect();
        let mut next = Vec::new();
        let work = |group: &&[PathBuf]| group.iter().map(|dir| list(root, dir)).collect::<Result<Vec<_>>>();
        in_order(&groups, work, |group, lists| {
            for (dir, list) in group.iter().zip(lists?) {
                let dirs = list.iter().filter(|found| found.kind() == FileType::Directory);
                next.extend(dirs.map(|found| found.path.clone()));
                listed.insert(dir.clone(), list);
            }
            Ok::<_, PackError>(())
        })?;
        level = next;
    }
    let mut all = Vec::with_capacity(listed.values().map(Vec::len).sum());
    // Emit depth-first, so that a directory's contents follow it.
    let mut ahead = listed.remove(Path::new("")).unwrap_or_default();
    while let Some(found) = ahead.pop() {
        if found.kind() == FileType::Directory {
            ahead.extend(listed.remove(&found.path).unwrap_or_default());
        }
        all.push(found);
    }
    Ok(all)
}

/// Lists a directory in reverse name order.
fn list(root: &Root, dir: &Path) -> Result<Vec<TreeEntry>> {
    let fd = match root.open_dir(dir) {
        // The directory was removed or replaced after its parent was listed.
        Err(error) if vanished(error.kind()) => return Ok(Vec::new()),
        other => other?,
    };
    let names = list_dir(fd.as_fd()).map_err(|source| PackError::Read { path: dir.to_owned(), source })?;
    let look = |name: OsString| {
        let stat = rustix::fs::statat(&fd, &name, AtFlags::SYMLINK_NOFOLLOW).ok()?;
        Some(TreeEntry { path: dir.join(name), stat })
    };
    Ok(names.into_iter().rev().filter_map(look).collect())
}

fn vanished(kind: io::ErrorKind) -> bool {
    matches!(kind, io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// Writes everything under `root`, except sockets, as a tarball.
///
/// With [`Whiteouts::Overlay`], overlayfs whiteouts are converted to OCI `.wh.` entries; otherwise they are
/// omitted.
///
/// # Errors
///
/// Fails if the tree cannot be read or `out` cannot be written.
pub fn pack(root: &Root, out: &mut dyn Write, whiteouts: Whiteouts) -> Result<()> {
    let all = walk(root)?;
    let links = first_names(&all);
    Packer::new(root, out, whiteouts, &links).add_all(&all)?;
    out.write_all(&END_OF_ARCHIVE).map_err(PackError::Write)
}

/// One of several trees to write to an archive.
#[derive(Debug)]
pub struct Branch<'a> {
    /// Root of the tree.
    pub root: &'a Root,
    /// Destination directory in the archive; empty for the top level.
    pub dir: PathBuf,
    /// Modification time to set on all entries, in Unix seconds. `None` preserves the original times.
    pub time: Option<i64>,
}

/// Writes several trees as one tarball.
///
/// # Errors
///
/// Fails if a tree cannot be read or `out` cannot be written.
pub fn pack_branches(branches: &[Branch<'_>], out: &mut dyn Write) -> Result<()> {
    for Branch { root, dir, time } in branches {
        let all = walk(root)?;
        let links = first_names(&all);
        if !dir.as_os_str().is_empty() {
            write_dir(out, &dir.display().to_string(), time.unwrap_or(0))?;
        }
        let packer = Packer::new(root, out, Whiteouts::Literal, &links);
        Packer { dir, time: *time, ..packer }.add_all(&all)?;
    }
    out.write_all(&END_OF_ARCHIVE).map_err(PackError::Write)
}

/// End-of-archive marker: two 512-byte blocks of zeros.
const END_OF_ARCHIVE: [u8; 1024] = [0; 1024];
/// Maximum number of files per batch. A batch is packed in parallel with other batches only if its size is at
/// most [`MAX_BATCH_BYTES`].
const MAX_BATCH_FILES: usize = 256;
const MAX_BATCH_BYTES: i64 = 4 << 20;

/// Packs an immutable layer and returns the total size of its files. Small files are read in parallel,
/// because opening them dominates the time.
pub(crate) fn pack_layer(root: &Root, out: &mut dyn Write) -> Result<u64> {
    pack_found(root, &walk(root)?, out)
}

/// Normalizes a new layer's directory, then packs the directory into a tar.
///
/// Layers with identical tars share one directory, so the directory must match its tar exactly. Normalization
/// therefore removes sockets. It also sets a nonzero modification time on regular files named `.wh.*`, so
/// that these files are not mistaken for whiteouts.
pub(crate) fn pack_new_layer(root: &Root, out: &mut dyn Write) -> Result<u64> {
    let mut all = walk(root)?;
    let set_time = |path: &Path, seconds| {
        let time = FileTime { seconds, nanoseconds: 0 };
        root.set_times(path, Links::Keep, (time, time))
    };
    for TreeEntry { path, stat } in &mut all {
        let is_like_a_mark = || path.file_name().is_some_and(|name| name.as_bytes().starts_with(WHITEOUT));
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Socket => {
                let dir = path.parent().unwrap_or(Path::new(""));
                let before = root.stat(dir, Links::Keep)?;
                root.unlink(&*path)?;
                set_time(dir, before.st_mtime)?;
            }
            FileType::RegularFile if stat.st_mtime <= 0 && is_like_a_mark() => {
                stat.st_mtime = 1;
                set_time(path, stat.st_mtime)?;
            }
            _ => {}
        }
    }
    pack_found(root, &all, out)
}

fn pack_found(root: &Root, all: &[TreeEntry], out: &mut dyn Write) -> Result<u64> {
    let links = first_names(all);
    let parts: Vec<_> = all.chunks(MAX_BATCH_FILES).collect();
    let work = |part: &&[TreeEntry]| {
        let size = part.iter().fold(0, |sum: i64, found| sum.saturating_add(found.stat.st_size));
        (size <= MAX_BATCH_BYTES).then(|| {
            let mut packed = Vec::with_capacity(usize::try_from(size).unwrap_or(0) + part.len() * 1024);
            Packer::of_layer(root, &mut packed, &links).add_all(part).map(|bytes| (bytes, packed))
        })
    };
    let mut bytes = 0;
    in_order(&parts, work, |part, packed| {
        bytes += match packed.transpose()? {
            Some((bytes, packed)) => out.write_all(&packed).map(|()| bytes).map_err(PackError::Write)?,
            None => Packer::of_layer(root, out, &links).add_all(part)?,
        };
        Ok::<_, PackError>(())
    })?;
    out.write_all(&END_OF_ARCHIVE).map_err(PackError::Write)?;
    Ok(bytes)
}

/// Maps each hard-linked inode to its first path.
fn first_names(all: &[TreeEntry]) -> Names<'_> {
    let mut names = Names::new();
    let other = |found: &&TreeEntry| {
        found.stat.st_nlink > 1
            && !matches!(found.kind(), FileType::Directory | FileType::Socket)
            && !is_overlay_whiteout(&found.stat)
    };
    for found in all.iter().filter(other) {
        names.entry((found.stat.st_dev, found.stat.st_ino)).or_insert(&found.path);
    }
    names
}

type Names<'a> = HashMap<(u64, u64), &'a Path>;

/// Writes a file entry with a zero timestamp, so that archives are reproducible.
pub(crate) fn write_file(out: &mut dyn Write, path: &str, size: u64, content: &mut dyn Read) -> Result<()> {
    write_head(out, path, size)?;
    let copied = io::copy(&mut content.take(size), out).map_err(PackError::Write)?;
    if copied != size {
        let source = io::ErrorKind::UnexpectedEof.into();
        return Err(PackError::Read { path: PathBuf::from(path), source });
    }
    write_padding(out, size)
}

/// Pads a file of `size` bytes to the next 512-byte block.
pub(crate) fn write_padding(out: &mut dyn Write, size: u64) -> Result<()> {
    let padding = usize::try_from(size.wrapping_neg() % 512).unwrap_or(0);
    out.write_all(&[0; 512][..padding]).map_err(PackError::Write)
}

/// Writes a file header. The caller must then write the content and padding.
pub(crate) fn write_head(out: &mut dyn Write, path: &str, size: u64) -> Result<()> {
    let header = Header { path: path.into(), flag: b'0', mode: 0o644, size, ..Header::default() };
    out.write_all(&header.block()).map_err(PackError::Write)
}

/// Writes a directory entry.
pub(crate) fn write_dir(out: &mut dyn Write, path: &str, modified: i64) -> Result<()> {
    let path = format!("{path}/").into();
    let header = Header { path, flag: b'5', mode: 0o755, modified, ..Header::default() };
    out.write_all(&header.block()).map_err(PackError::Write)
}

struct Packer<'a, 'o> {
    root: &'a Root,
    out: &'o mut dyn Write,
    whiteouts: Whiteouts,
    /// Destination directory in the archive.
    dir: &'a Path,
    /// Modification time override for all entries.
    time: Option<i64>,
    links: &'a Names<'a>,
    /// Total size of the files written so far.
    bytes: u64,
    buffer: Vec<u8>,
    /// Whether the tree is immutable.
    is_still: bool,
    /// Cached parent directory of the last file; used only for immutable trees.
    parent: Option<(PathBuf, OwnedFd)>,
}

impl<'a, 'o> Packer<'a, 'o> {
    fn new(
        root: &'a Root,
        out: &'o mut dyn Write,
        whiteouts: Whiteouts,
        links: &'a Names<'a>,
    ) -> Packer<'a, 'o> {
        let (bytes, buffer, parent, time) = Default::default();
        let dir = Path::new("");
        Packer { root, out, whiteouts, dir, time, links, bytes, buffer, is_still: false, parent }
    }

    fn of_layer(root: &'a Root, out: &'o mut dyn Write, links: &'a Names<'a>) -> Packer<'a, 'o> {
        Packer { is_still: true, ..Packer::new(root, out, Whiteouts::Overlay, links) }
    }

    /// Writes all entries and returns the total size of their files.
    fn add_all(mut self, all: &[TreeEntry]) -> Result<u64> {
        for found in all {
            self.add(found)?;
        }
        Ok(self.bytes)
    }

    fn add(&mut self, found: &TreeEntry) -> Result<()> {
        if is_overlay_whiteout(&found.stat) {
            return match self.whiteouts {
                Whiteouts::Overlay => self.mark(&found.path, WHITEOUT, found.path.file_name()),
                Whiteouts::Literal => Ok(()),
            };
        }
        let mut header = Header::from_stat(&self.dir.join(&found.path), &found.stat);
        header.modified = self.time.unwrap_or(header.modified);
        match found.kind() {
            FileType::Directory => return self.dir(found, header),
            FileType::Socket => return Ok(()),
            _ => {}
        }
        if found.stat.st_nlink > 1 {
            let first = self.links.get(&(found.stat.st_dev, found.stat.st_ino));
            if let Some(first) = first.filter(|first| first.as_os_str() != found.path.as_os_str()) {
                header.flag = b'1';
                header.link = self.dir.join(first).into_os_string().into_vec();
                return self.emit(&header);
            }
        }
        if found.kind() == FileType::RegularFile {
            return self.file(found, header);
        }
        header.xattrs = self.xattrs(&found.path);
        match found.kind() {
            FileType::Symlink => {
                header.flag = b'2';
                header.link = match self.root.readlink(&found.path) {
                    Ok(target) => target.into_os_string().as_bytes().to_vec(),
                    Err(error) if vanished(error.kind()) => return Ok(()),
                    Err(error) => return Err(error.into()),
                };
                self.emit(&header)
            }
            kind => {
                header.flag = match kind {
                    FileType::CharacterDevice => b'3',
                    FileType::BlockDevice => b'4',
                    _ => b'6',
                };
                header.device =
                    (rustix::fs::major(found.stat.st_rdev), rustix::fs::minor(found.stat.st_rdev));
                self.emit(&header)
            }
        }
    }

    fn dir(&mut self, found: &TreeEntry, mut header: Header) -> Result<()> {
        header.flag = b'5';
        header.path.push(b'/');
        header.xattrs = self.xattrs(&found.path);
        self.emit(&header)?;
        let opaque = || self.root.get_xattr(&found.path, Links::Keep, OsStr::new(opaque_mark()));
        if self.whiteouts == Whiteouts::Overlay && opaque()?.as_deref() == Some(b"y") {
            self.mark(&found.path.join("x"), OPAQUE, None)?;
        }
        Ok(())
    }

    fn file(&mut self, found: &TreeEntry, mut header: Header) -> Result<()> {
        let mut file = match self.open(&found.path) {
            Ok(file) => file,
            Err(error) if vanished(error.kind()) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        // Fast path: most files have no xattrs.
        if rustix::fs::flistxattr_query(&file) != Ok(0) {
            header.xattrs = xattrs(file.as_fd());
        }
        header.size = u64::try_from(found.stat.st_size).unwrap_or(0);
        self.bytes += header.size;
        self.emit(&header)?;
        let mut left = header.size;
        let buffer = &mut self.buffer;
        let piece = usize::try_from(left).unwrap_or(CHUNK_SIZE).min(CHUNK_SIZE);
        buffer.resize(buffer.len().max(piece), 0);
        while left > 0 {
            let want = buffer.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            let read = file.read(&mut buffer[..want]);
            let count = read.map_err(|source| PackError::Read { path: found.path.clone(), source })?;
            // The file shrank, so pad it with zeros to the size in the header.
            let count = if count == 0 {
                buffer[..want].fill(0);
                want
            } else {
                count
            };
            self.out.write_all(&buffer[..count]).map_err(PackError::Write)?;
            left -= count as u64;
        }
        self.pad(header.size)
    }

    fn open(&mut self, path: &Path) -> std::result::Result<File, RootError> {
        let (Some(name), true) = (path.file_name(), self.is_still) else {
            // A running container may have replaced the path, so verify that it is still a regular file.
            return self.root.open_regular(path, Links::Keep);
        };
        let dir = path.parent().unwrap_or(Path::new(""));
        let parent = match self.parent.take() {
            Some((last, fd)) if last.as_os_str() == dir.as_os_str() => (last, fd),
            _ => (dir.to_owned(), self.root.open_dir(dir)?),
        };
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        // `O_NOATIME` avoids a metadata write per file.
        let opened = rustix::fs::openat(&parent.1, name, flags | OFlags::NOATIME, Mode::empty());
        self.parent = Some(parent);
        match opened {
            Ok(file) => Ok(file.into()),
            // Retry on the slow path, which produces a descriptive error.
            Err(_) => self.root.open_regular(path, Links::Keep),
        }
    }

    /// Writes a whiteout entry named `mark` + `name` in the parent directory of `path`.
    fn mark(&mut self, path: &Path, mark: &[u8], name: Option<&OsStr>) -> Result<()> {
        let name = [mark, name.unwrap_or_default().as_bytes()].concat();
        let path = path.with_file_name(OsStr::from_bytes(&name));
        // Whiteout attributes are meaningless; constant values keep the archive identical after a round trip.
        let header = Header {
            path: path.as_os_str().as_bytes().to_vec(),
            flag: b'0',
            mode: 0o600,
            ..Header::default()
        };
        self.emit(&header)
    }

    fn xattrs(&self, path: &Path) -> Vec<(Vec<u8>, Vec<u8>)> {
        self.root.open_path(path, Links::Keep).map_or_else(|_| Vec::new(), |fd| xattrs(fd.as_fd()))
    }

    fn emit(&mut self, header: &Header) -> Result<()> {
        let records = header.pax();
        if !records.is_empty() {
            let side = Header {
                path: b"PaxHeaders/entry".to_vec(),
                flag: b'x',
                mode: 0o644,
                size: records.len() as u64,
                ..Header::default()
            };
            self.out.write_all(&side.block()).map_err(PackError::Write)?;
            self.out.write_all(&records).map_err(PackError::Write)?;
            self.pad(records.len() as u64)?;
        }
        self.out.write_all(&header.block()).map_err(PackError::Write)
    }

    fn pad(&mut self, size: u64) -> Result<()> {
        let count = usize::try_from(size.wrapping_neg() % 512).unwrap_or(0);
        self.out.write_all(&[0; 512][..count]).map_err(PackError::Write)
    }
}

/// Returns the extended attributes to archive, sorted by name.
fn xattrs(fd: BorrowedFd<'_>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut names = root::list_xattrs(fd).unwrap_or_default();
    names.sort();
    let kept = names.into_iter().filter(|name| {
        let name = name.as_bytes();
        // SELinux labels are host-specific, and overlayfs markers are written as whiteout entries.
        !name.starts_with(b"trusted.overlay.")
            && !name.starts_with(b"user.overlay.")
            && name != b"security.selinux"
    });
    let value = |name: OsString| {
        let value = root::get_xattr(fd, &name).ok().flatten()?;
        Some((name.as_bytes().to_vec(), value))
    };
    kept.filter_map(value).collect()
}

#[derive(Clone, Debug, Default)]
struct Header {
    path: Vec<u8>,
    link: Vec<u8>,
    flag: u8,
    mode: u32,
    uid: u32,
    gid: u32,
    size: u64,
    modified: i64,
    device: (u32, u32),
    xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

/// Returns the largest value that fits in `digits` octal digits.
const fn octal_max(digits: u32) -> u64 {
    (1 << (3 * digits)) - 1
}

/// Encodes an octal field, or zeros if the value does not fit.
fn octal<const DIGITS: usize>(value: u64) -> [u8; DIGITS] {
    let value = if value >> (3 * DIGITS) == 0 { value } else { 0 };
    std::array::from_fn(|place| b'0' + (value >> (3 * (DIGITS - 1 - place)) & 7) as u8)
}

impl Header {
    fn from_stat(path: &Path, stat: &Stat) -> Header {
        Header {
            path: path.as_os_str().as_bytes().to_vec(),
            flag: b'0',
            mode: stat.st_mode & 0o7777,
            uid: stat.st_uid,
            gid: stat.st_gid,
            modified: stat.st_mtime,
            ..Header::default()
        }
    }

    /// Returns the PAX records for values that do not fit in a ustar header.
    fn pax(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if self.path.len() > 100 {
            record(&mut out, b"path", &self.path);
        }
        if self.link.len() > 100 {
            record(&mut out, b"linkpath", &self.link);
        }
        let large = |value: u64, digits| value > octal_max(digits);
        for (key, value, digits) in
            [("size", self.size, 11), ("uid", self.uid.into(), 7), ("gid", self.gid.into(), 7)]
        {
            if large(value, digits) {
                record(&mut out, key.as_bytes(), value.to_string().as_bytes());
            }
        }
        if u64::try_from(self.modified).map_or(true, |time| large(time, 11)) {
            record(&mut out, b"mtime", self.modified.to_string().as_bytes());
        }
        for (name, value) in &self.xattrs {
            record(&mut out, &[b"SCHILY.xattr.", name.as_slice()].concat(), value);
        }
        out
    }

    fn block(&self) -> [u8; 512] {
        let mut block = [0u8; 512];
        let mut put = |at: usize, length: usize, text: &[u8]| {
            let count = text.len().min(length);
            block[at..at + count].copy_from_slice(&text[..count]);
        };
        put(0, 100, &self.path);
        put(100, 8, &octal::<7>(self.mode.into()));
        put(108, 8, &octal::<7>(self.uid.into()));
        put(116, 8, &octal::<7>(self.gid.into()));
        put(124, 12, &octal::<11>(self.size));
        put(136, 12, &octal::<11>(u64::try_from(self.modified).unwrap_or(0)));
        put(148, 8, b"        ");
        put(156, 1, &[self.flag]);
        put(157, 100, &self.link);
        put(257, 8, b"ustar\x0000");
        if matches!(self.flag, b'3' | b'4') {
            put(329, 8, &octal::<7>(self.device.0.into()));
            put(337, 8, &octal::<7>(self.device.1.into()));
        }
        let sum: u32 = block.iter().map(|byte| u32::from(*byte)).sum();
        block[148..154].copy_from_slice(&octal::<6>(sum.into()));
        block[154] = 0;
        block
    }
}

/// Appends `LENGTH KEY=VALUE\n`, where LENGTH includes its own digits.
fn record(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    let rest = key.len() + value.len() + 3;
    let mut length = rest + rest.to_string().len();
    if rest + length.to_string().len() != length {
        length = rest + length.to_string().len();
    }
    out.extend_from_slice(format!("{length} ").as_bytes());
    out.extend_from_slice(key);
    out.push(b'=');
    out.extend_from_slice(value);
    out.push(b'\n');
}
