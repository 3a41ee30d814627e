//! Reads and writes directory tree metadata without following symlinks or crossing mount points.

use super::{Result, failed};
use gantry_linux::root::{self, FileTime, Owner, Root};
use rustix::fs::{FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

/// Size limit of a listing, which both sides keep in memory. Enough for about five million files.
pub(super) const MAX_LISTING_BYTES: u64 = 1 << 30;
/// The extended attribute that holds the SELinux label. It is not copied, because each node relabels the
/// volume when a container starts.
const SELINUX_LABEL: &str = "security.selinux";

/// Inodes by relative path. The root has the empty path, and directories sort before their contents.
pub(super) type Tree = BTreeMap<Vec<u8>, Arc<Inode>>;

/// Device and inode numbers.
pub(super) type FileId = (u64, u64);

/// File type, along with the properties that never change for an inode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Kind {
    Directory,
    File,
    Symlink(Vec<u8>),
    /// A FIFO, socket or device, with its device number.
    Special(FileType, u64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Attributes {
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub modified: FileTime,
    /// Extended attributes, including ACLs and capabilities.
    pub xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Inode {
    pub id: FileId,
    pub kind: Kind,
    pub attributes: Attributes,
    /// Size in bytes for a regular file, otherwise 0.
    pub size: u64,
    /// Bytes allocated on disk, capped at `size`.
    pub allocated: u64,
    /// The ctime, which unlike the mtime cannot be set by applications.
    pub changed: FileTime,
    /// Whether the file last changed long enough ago that any further write is guaranteed to produce a
    /// different ctime.
    pub is_settled: bool,
}

/// Opens a path below a directory. The empty path is the directory itself.
pub(super) fn open(dir: impl AsFd, path: &[u8], flags: OFlags) -> io::Result<File> {
    let path = if path.is_empty() { b".".as_slice() } else { path };
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    match rustix::fs::openat2(dir, path, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty(), resolve) {
        Err(Errno::XDEV) => Err(io::Error::other("another file system is mounted there")),
        opened => Ok(File::from(opened?)),
    }
}

/// Returns the path of the parent, and the last component.
pub(super) fn split(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|byte| *byte == b'/') {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (&path[..0], path),
    }
}

/// Returns whether an error means that a path was removed or replaced after it was listed.
pub(super) fn is_gone(kind: io::ErrorKind, errno: Option<i32>) -> bool {
    matches!(kind, io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
        || errno == Some(Errno::LOOP.raw_os_error())
}

fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_gone(error.kind(), error.raw_os_error()) => Ok(None),
        other => other.map(Some),
    }
}

/// Lists a directory tree. Entries that change during the scan may be missed. If an inode's ctime is earlier
/// than `settled_before` (Unix seconds), the inode is marked as settled.
pub(super) fn scan(top: &Root, settled_before: i64) -> Result<Tree> {
    let own = open(top, b"", OFlags::PATH).and_then(|file| inspect(&file, settled_before));
    let mut tree = Tree::from([(Vec::new(), Arc::new(own.map_err(failed("inspect", b""))?))]);
    let (mut pending, mut bytes): (Vec<Vec<u8>>, usize) = (vec![Vec::new()], 0);
    while let Some(parent) = pending.pop() {
        let listed = open(top, &parent, OFlags::RDONLY | OFlags::DIRECTORY)
            .and_then(|dir| root::list_dir(dir.as_fd()).map(|names| (dir, names)));
        let Some((dir, names)) = unless_gone(listed).map_err(failed("list", &parent))? else { continue };
        for name in names {
            let name = name.into_vec();
            let path = if parent.is_empty() {
                name.clone()
            } else {
                [parent.as_slice(), name.as_slice()].join(&b'/')
            };
            let found = open(&dir, &name, OFlags::PATH).and_then(|file| inspect(&file, settled_before));
            let Some(inode) = unless_gone(found).map_err(failed("inspect", &path))? else { continue };
            // Count xattrs per path, since hard links let a container multiply them without using disk space.
            let xattrs = inode.attributes.xattrs.iter().map(|(name, value)| name.len() + value.len());
            bytes += size_of::<Inode>() + path.len() + xattrs.sum::<usize>();
            if bytes as u64 > MAX_LISTING_BYTES {
                return Err(failed("list", &path)(io::Error::other("the volume has too many files to move")));
            }
            if inode.kind == Kind::Directory {
                pending.push(path.clone());
            }
            tree.insert(path, Arc::new(inode));
        }
    }
    Ok(tree)
}

/// Reads a file's metadata. Works with `O_PATH` file descriptors.
pub(super) fn inspect(file: &File, settled_before: i64) -> io::Result<Inode> {
    let meta = file.metadata()?;
    let kind = match FileType::from_raw_mode(meta.mode()) {
        FileType::Directory => Kind::Directory,
        FileType::RegularFile => Kind::File,
        FileType::Symlink => Kind::Symlink(rustix::fs::readlinkat(file, "", Vec::new())?.into_bytes()),
        other => Kind::Special(other, meta.rdev()),
    };
    let mut xattrs = BTreeMap::new();
    for name in root::list_xattrs(file.as_fd())?.into_iter().filter(|name| name != SELINUX_LABEL) {
        if let Some(value) = root::get_xattr(file.as_fd(), &name)? {
            xattrs.insert(name.into_vec(), value);
        }
    }
    let time =
        |seconds: i64, nanos: i64| FileTime { seconds, nanoseconds: u32::try_from(nanos).unwrap_or(0) };
    let modified = time(meta.mtime(), meta.mtime_nsec());
    let size = if kind == Kind::File { meta.size() } else { 0 };
    Ok(Inode {
        id: (meta.dev(), meta.ino()),
        kind,
        attributes: Attributes {
            mode: meta.mode() & 0o7777,
            uid: meta.uid(),
            gid: meta.gid(),
            modified,
            xattrs,
        },
        size,
        allocated: meta.blocks().saturating_mul(512).min(size),
        changed: time(meta.ctime(), meta.ctime_nsec()),
        is_settled: meta.ctime() < settled_before,
    })
}

/// Applies the attributes of `inode` to `file`, which is an `O_PATH` file descriptor. `file` must have the
/// same file type as `inode`.
pub(super) fn set_attributes(file: &File, inode: &Inode) -> io::Result<()> {
    let (fd, Attributes { mode, uid, gid, modified, xattrs }) = (file.as_fd(), &inode.attributes);
    // Set the owner first, because chown clears capabilities and setuid bits.
    root::set_owner(fd, Owner { uid: Some(*uid), gid: Some(*gid) })?;
    // A new file inherits the default ACL of its directory.
    for name in root::list_xattrs(fd)? {
        if name != SELINUX_LABEL && !xattrs.contains_key(name.as_bytes()) {
            root::remove_xattr(fd, &name)?;
        }
    }
    for (name, value) in xattrs.iter().filter(|(name, _)| name.as_slice() != SELINUX_LABEL.as_bytes()) {
        root::set_xattr(fd, OsStr::from_bytes(name), value)?;
    }
    if !matches!(inode.kind, Kind::Symlink(_)) {
        root::set_mode(fd, *mode)?;
    }
    root::set_times(fd, *modified, *modified)
}

/// Returns the first path at which two trees differ. The trees differ at a path if only one tree contains the
/// path, or if `is_alike` returns `false` for the two inodes.
pub(super) fn first_difference<'t>(
    one: &'t Tree,
    other: &'t Tree,
    mut is_alike: impl FnMut(&Inode, &Inode) -> bool,
) -> Option<&'t [u8]> {
    let mut others = other.iter();
    for (path, inode) in one {
        match others.next() {
            Some((other_path, _)) if other_path != path => return Some(path.min(other_path).as_slice()),
            Some((_, other)) if is_alike(inode, other) => {}
            _ => return Some(path.as_slice()),
        }
    }
    others.next().map(|(path, _)| path.as_slice())
}
