//! Merged directories, backed by one file descriptor per contributing layer.

use super::{Origin, Result, Rules, TreeError};
use crate::files::index::Index;
use gantry_dockerfile::ignore;
use gantry_images::unpack::{is_overlay_whiteout, opaque_mark};
use gantry_linux::root;
use gantry_model::digest::Digest;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum directory depth, which bounds file descriptor and stack usage.
pub(crate) const MAX_DEPTH: usize = 256;

/// An open directory in a tree.
#[derive(Debug, Clone)]
pub struct TreeDir(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    parts: Vec<Part>,
    /// Absolute path within the tree.
    path: PathBuf,
    depth: usize,
    rules: Arc<Rules>,
    ignored: ignore::DirMatch,
}

/// One layer's copy of a merged directory. A directory's parts are ordered from the top layer to the bottom
/// layer.
#[derive(Debug, Clone)]
struct Part {
    layer: usize,
    fd: Arc<OwnedFd>,
}

/// A directory entry.
#[derive(Debug, Clone)]
pub struct Entry {
    /// File name within the directory.
    pub name: OsString,
    /// File type, without following symlinks.
    pub kind: FileType,
    /// Inode number.
    pub inode: u64,
    /// Index of the [`Part`] (per-layer directory) that contains the entry.
    part: usize,
}

const OPEN_DIR: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

impl TreeDir {
    pub(super) fn root(dirs: Vec<OwnedFd>, rules: Arc<Rules>) -> TreeDir {
        let parts = (0..).zip(dirs).map(|(layer, fd)| Part { layer, fd: Arc::new(fd) }).collect();
        let path = PathBuf::from("/");
        TreeDir(Arc::new(Inner { parts, path, depth: 0, rules, ignored: ignore::DirMatch::default() }))
    }

    /// Returns the same root directory with different rules.
    pub(super) fn with_rules(&self, rules: Arc<Rules>) -> TreeDir {
        let Inner { parts, path, depth, ignored, .. } = &*self.0;
        let (parts, path, ignored) = (parts.clone(), path.clone(), ignored.clone());
        TreeDir(Arc::new(Inner { parts, path, depth: *depth, rules, ignored }))
    }

    /// Returns the absolute path within the tree.
    pub fn path(&self) -> &Path {
        &self.0.path
    }

    pub(crate) fn path_of(&self, name: &OsStr) -> PathBuf {
        self.0.path.join(name)
    }

    pub(crate) fn origin(&self) -> Origin {
        self.0.rules.origin
    }

    pub(super) fn rules(&self) -> &Rules {
        &self.0.rules
    }

    pub(super) fn ignored(&self) -> &ignore::DirMatch {
        &self.0.ignored
    }

    pub(crate) fn refused<E: Into<io::Error>>(
        &self,
        operation: &'static str,
        name: &OsStr,
    ) -> impl FnOnce(E) -> TreeError {
        move |source| TreeError::Refused { operation, path: self.path_of(name), source: source.into() }
    }

    /// Looks up an entry by name. Returns `None` if it is missing, whited out or ignored.
    ///
    /// # Errors
    ///
    /// Returns [`TreeError::Refused`] if the entry cannot be inspected.
    pub fn look(&self, name: &OsStr) -> Result<Option<Entry>> {
        for (part, Part { fd, .. }) in self.0.parts.iter().enumerate() {
            let stat = match rustix::fs::statat(fd, name, AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => continue,
                other => other.map_err(self.refused("stat", name))?,
            };
            if self.origin() == Origin::Layers && is_overlay_whiteout(&stat) {
                return Ok(None);
            }
            let kind = FileType::from_raw_mode(stat.st_mode);
            let entry = Entry { name: name.to_owned(), kind, inode: stat.st_ino, part };
            self.record_stat(&stat);
            return Ok(if self.shows(&entry)? { Some(entry) } else { None });
        }
        Ok(None)
    }

    /// Lists the visible entries, sorted bytewise by name.
    ///
    /// # Errors
    ///
    /// Returns [`TreeError::Refused`] if the directory cannot be read or an entry cannot be inspected.
    pub fn list(&self) -> Result<Vec<Entry>> {
        // An entry that is created and then removed is detectable only through the directory's ctime.
        if self.0.rules.trail.is_some()
            && let Some(stat) = self.own_stat()?
        {
            self.record_stat(&stat);
        }
        let mut entries = Vec::new();
        for (part, Part { fd, .. }) in self.0.parts.iter().enumerate() {
            self.list_part(part, fd.as_fd(), &mut entries).map_err(self.refused("list", OsStr::new("")))?;
        }
        // The sort is stable, so deduplication keeps the entry from the topmost layer.
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        if self.0.parts.len() > 1 {
            entries.dedup_by(|below, above| below.name == above.name);
        }
        let mut shown = Vec::with_capacity(entries.len());
        for entry in entries {
            if !self.is_whiteout(&entry)? && self.shows(&entry)? {
                shown.push(entry);
            }
        }
        Ok(shown)
    }

    fn list_part(&self, part: usize, fd: BorrowedFd<'_>, entries: &mut Vec<Entry>) -> io::Result<()> {
        for entry in Dir::read_from(fd)? {
            let entry = entry?;
            let name = entry.file_name().to_bytes();
            if matches!(name, b"." | b"..") {
                continue;
            }
            let mut kind = entry.file_type();
            if kind == FileType::Unknown {
                // Some file systems do not report `d_type`.
                let stat = rustix::fs::statat(fd, entry.file_name(), AtFlags::SYMLINK_NOFOLLOW)?;
                kind = FileType::from_raw_mode(stat.st_mode);
            }
            entries.push(Entry { name: OsStr::from_bytes(name).to_owned(), kind, inode: entry.ino(), part });
        }
        Ok(())
    }

    fn is_whiteout(&self, entry: &Entry) -> Result<bool> {
        Ok(entry.kind == FileType::CharacterDevice
            && self.origin() == Origin::Layers
            && is_overlay_whiteout(&self.stat(entry)?))
    }

    /// Returns the number of ancestors within the tree.
    pub(super) fn depth(&self) -> usize {
        self.0.depth
    }

    /// Opens a subdirectory.
    ///
    /// # Errors
    ///
    /// Returns [`TreeError::TooDeep`] at the depth limit, or [`TreeError::Refused`] if the entry cannot be
    /// opened as a directory.
    pub fn enter(&self, entry: &Entry) -> Result<TreeDir> {
        let name = &entry.name;
        if self.0.depth == MAX_DEPTH {
            return Err(TreeError::TooDeep(self.path_of(name)));
        }
        let mut parts = Vec::new();
        for part in &self.0.parts[entry.part..] {
            let fd = match rustix::fs::openat(&part.fd, name, OPEN_DIR, Mode::empty()) {
                Err(Errno::NOENT) => continue,
                // A non-directory hides all lower layers.
                Err(Errno::NOTDIR | Errno::LOOP) if !parts.is_empty() => break,
                other => other.map_err(self.refused("open", name))?,
            };
            let is_opaque = part.layer != self.0.parts[self.0.parts.len() - 1].layer && is_opaque(fd.as_fd());
            parts.push(Part { layer: part.layer, fd: Arc::new(fd) });
            if is_opaque {
                break;
            }
        }
        Ok(self.below(name, parts))
    }

    /// Constructs a subdirectory from its parts.
    fn below(&self, name: &OsStr, parts: Vec<Part>) -> TreeDir {
        let path = self.path_of(name);
        let (rules, depth) = (Arc::clone(&self.0.rules), self.0.depth + 1);
        let ignored = self.ignored_in(&path);
        TreeDir(Arc::new(Inner { parts, path, depth, rules, ignored }))
    }

    /// Returns a placeholder for a subdirectory that does not exist yet.
    pub(crate) fn missing(&self, name: &OsStr) -> TreeDir {
        self.below(name, Vec::new())
    }

    /// Returns a view of this directory with `fd` added as the top layer. `fd` is the copy of this directory
    /// that was just created in the top layer.
    pub(crate) fn with_top(&self, fd: OwnedFd) -> TreeDir {
        let mut parts = vec![Part { layer: 0, fd: Arc::new(fd) }];
        parts.extend(self.0.parts.iter().filter(|part| part.layer != 0).cloned());
        let Inner { path, depth, rules, ignored, .. } = &*self.0;
        let (path, rules, ignored) = (path.clone(), Arc::clone(rules), ignored.clone());
        TreeDir(Arc::new(Inner { parts, path, depth: *depth, rules, ignored }))
    }

    /// Returns the directory's file descriptor in the top layer, if it exists there.
    pub(crate) fn top(&self) -> Option<BorrowedFd<'_>> {
        self.0.parts.first().filter(|part| part.layer == 0).map(|part| part.fd.as_fd())
    }

    /// Returns whether the directory exists in a lower layer.
    pub(crate) fn has_lower(&self) -> bool {
        self.0.parts.last().is_some_and(|part| part.layer != 0)
    }

    /// Returns whether `entry` is in the top layer.
    pub(crate) fn is_on_top(&self, entry: &Entry) -> bool {
        self.layer_of(entry) == 0
    }

    /// Returns the index of the layer that contains `entry`, where 0 is the top layer.
    pub(crate) fn layer_of(&self, entry: &Entry) -> usize {
        self.0.parts[entry.part].layer
    }

    /// Returns the directory's file descriptors, from top to bottom layer.
    pub(crate) fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.0.parts.iter().map(|part| part.fd.as_fd())
    }

    /// Returns the directory's device and inode in each layer.
    pub(crate) fn identities(&self) -> Result<Vec<(u64, u64)>> {
        let identity = |part: &Part| rustix::fs::fstat(&part.fd).map(|stat| (stat.st_dev, stat.st_ino));
        let identities = self.0.parts.iter().map(identity).collect::<rustix::io::Result<_>>();
        identities.map_err(self.refused("stat", OsStr::new("")))
    }

    /// Returns whether the directory has the extended attribute `name` in any layer.
    pub(crate) fn is_marked(&self, name: &str) -> bool {
        self.0.parts.iter().any(|part| rustix::fs::fgetxattr(&part.fd, name, &mut [0u8; 8][..]).is_ok())
    }

    /// Returns whether the directory exists in any layer.
    pub(crate) fn exists(&self) -> bool {
        !self.0.parts.is_empty()
    }

    /// Returns the file descriptor of the on-disk directory that contains `entry`. If the tree is a host
    /// directory, other processes may modify the returned directory.
    pub(crate) fn holder(&self, entry: &Entry) -> BorrowedFd<'_> {
        self.0.parts[entry.part].fd.as_fd()
    }

    /// Returns the same file descriptor as `holder`, in a form that can be sent to another thread.
    pub(crate) fn shared_holder(&self, entry: &Entry) -> &Arc<OwnedFd> {
        &self.0.parts[entry.part].fd
    }

    /// Returns the directory's file descriptor if it exists only in the top layer.
    pub(crate) fn only_top(&self) -> Option<&Arc<OwnedFd>> {
        match self.0.parts.as_slice() {
            [only] if only.layer == 0 => Some(&only.fd),
            _ => None,
        }
    }

    /// Returns the topmost file descriptor, which determines the directory's metadata.
    pub(crate) fn attributes_fd(&self) -> Option<BorrowedFd<'_>> {
        self.0.parts.first().map(|part| part.fd.as_fd())
    }

    /// Returns the directory's own metadata, or `None` if it exists in no layer. Such a directory is treated
    /// as empty and owned by root.
    ///
    /// # Errors
    ///
    /// Returns [`TreeError::Refused`] if fstat(2) fails.
    pub fn own_stat(&self) -> Result<Option<Stat>> {
        let Some(fd) = self.attributes_fd() else { return Ok(None) };
        let stat = rustix::fs::fstat(fd).map_err(self.refused("stat", OsStr::new("")))?;
        Ok(Some(self.owned(stat)))
    }

    /// Returns an entry's metadata without following symlinks.
    ///
    /// # Errors
    ///
    /// Returns [`TreeError::Refused`] if the entry has been removed or is inaccessible.
    pub fn stat(&self, entry: &Entry) -> Result<Stat> {
        let stat = rustix::fs::statat(self.holder(entry), &entry.name, AtFlags::SYMLINK_NOFOLLOW);
        Ok(self
            .owned(stat.inspect(|stat| self.record_stat(stat)).map_err(self.refused("stat", &entry.name))?))
    }

    fn record_stat(&self, stat: &Stat) {
        if let Some(trail) = &self.0.rules.trail {
            trail.add(stat);
        }
    }

    fn owned(&self, mut stat: Stat) -> Stat {
        if self.origin() == Origin::Foreign {
            (stat.st_uid, stat.st_gid) = (0, 0);
        }
        stat
    }

    /// Returns the indexed digest of the directory's own metadata, if any.
    pub(crate) fn known(&self) -> Option<Digest> {
        self.record(self.path())
    }

    /// Returns the indexed digest of a non-directory entry, if any.
    pub(crate) fn known_of(&self, entry: &Entry) -> Option<Digest> {
        self.0.rules.index.as_ref()?;
        self.record(&self.path_of(&entry.name))
    }

    /// Returns the index records of all descendants, if the tree has an index and no ignore patterns.
    pub(crate) fn records(&self) -> Option<(&Index, Range<usize>)> {
        let index = self.0.rules.index.as_deref().filter(|_| self.0.rules.ignored.is_empty())?;
        Some((index, index.below(self.path().strip_prefix("/").ok()?)?))
    }

    fn record(&self, path: &Path) -> Option<Digest> {
        let index = self.0.rules.index.as_ref()?;
        index.find(path.strip_prefix("/").unwrap_or(path)).map(|record| record.digest)
    }

    /// Opens a regular file for reading.
    ///
    /// # Errors
    ///
    /// Returns [`TreeError::Refused`] if the entry is not a regular file or cannot be opened.
    pub fn open(&self, entry: &Entry) -> Result<File> {
        // A device node in a context or layer must not let the daemon read a host device.
        if entry.kind != FileType::RegularFile {
            return Err(self.refused("open", &entry.name)(io::Error::other("not a regular file")));
        }
        // O_NONBLOCK prevents a hang if the file is concurrently replaced with a FIFO.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let opened = rustix::fs::openat(self.holder(entry), &entry.name, flags, Mode::empty());
        Ok(File::from(opened.map_err(self.refused("open", &entry.name))?))
    }

    /// Returns the target of a symlink.
    ///
    /// # Errors
    ///
    /// Returns [`TreeError::Refused`] if the entry has been removed or is not a symlink.
    pub fn read_link(&self, entry: &Entry) -> Result<OsString> {
        let target = rustix::fs::readlinkat(self.holder(entry), &entry.name, Vec::new());
        let target = target.map_err(self.refused("read symlink", &entry.name))?;
        Ok(OsString::from_vec(target.into_bytes()))
    }

    /// Returns an entry's extended attributes, sorted and filtered by [`carries`].
    ///
    /// # Errors
    ///
    /// Returns [`TreeError::Refused`] if the entry cannot be opened or its attributes cannot be read.
    pub fn xattrs(&self, entry: &Entry) -> Result<Vec<(OsString, Vec<u8>)>> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = rustix::fs::openat(self.holder(entry), &entry.name, flags, Mode::empty());
        let fd = fd.map_err(self.refused("open", &entry.name))?;
        xattrs(fd.as_fd()).map_err(self.refused("read extended attributes of", &entry.name))
    }

    /// Returns the directory's own extended attributes, sorted and filtered by [`carries`].
    ///
    /// # Errors
    ///
    /// Returns [`TreeError::Refused`] if the attributes cannot be read.
    pub fn own_xattrs(&self) -> Result<Vec<(OsString, Vec<u8>)>> {
        let Some(fd) = self.attributes_fd() else { return Ok(Vec::new()) };
        xattrs(fd).map_err(self.refused("read extended attributes of", OsStr::new("")))
    }
}

/// Returns the extended attributes of `fd`, sorted and filtered by [`carries`].
pub(crate) fn xattrs(fd: BorrowedFd<'_>) -> io::Result<Vec<(OsString, Vec<u8>)>> {
    let mut found = Vec::new();
    // Fast path: most files have no attributes. The call fails for O_PATH file descriptors.
    if rustix::fs::flistxattr_query(fd) == Ok(0) {
        return Ok(found);
    }
    for name in root::list_xattrs(fd)?.into_iter().filter(|name| carries(name)) {
        if let Some(value) = root::get_xattr(fd, &name)? {
            found.push((name, value));
        }
    }
    found.sort();
    Ok(found)
}

/// Returns whether an extended attribute is preserved when a file is copied into an image.
///
/// Excludes the host's SELinux labels, Gantry's layer markers, and overlayfs attributes, which could hide or
/// redirect other files.
pub fn carries(name: &OsStr) -> bool {
    let name = name.as_bytes();
    let marks: [&[u8]; 3] = [b"trusted.overlay.", b"user.overlay.", b"trusted.gantry."];
    name != b"security.selinux" && !marks.iter().any(|mark| name.starts_with(mark))
}

fn is_opaque(fd: BorrowedFd<'_>) -> bool {
    let mut value = [0u8; 8];
    rustix::fs::fgetxattr(fd, opaque_mark(), &mut value[..]).is_ok_and(|length| &value[..length] == b"y")
}
