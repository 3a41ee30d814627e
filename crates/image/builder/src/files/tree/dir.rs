//! A folder of a tree is open in each layer that has a part of it.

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

/// Each level needs descriptors and a part of the stack.
pub(crate) const MAX_DEPTH: usize = 256;

/// A folder of a tree.
#[derive(Debug, Clone)]
pub struct TreeDir(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    parts: Vec<Part>,
    /// The path in the tree, from `/`.
    path: PathBuf,
    depth: usize,
    rules: Arc<Rules>,
    ignored: ignore::DirMatch,
}

/// What one layer has of a folder. The topmost comes first.
#[derive(Debug, Clone)]
struct Part {
    layer: usize,
    fd: Arc<OwnedFd>,
}

/// Something in a folder.
#[derive(Debug, Clone)]
pub struct Entry {
    /// Its name.
    pub name: OsString,
    /// What it is.
    pub kind: FileType,
    /// The number of its inode.
    pub inode: u64,
    /// Which part of the folder has it.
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

    /// The root of a tree with the same files and other rules.
    pub(super) fn with_rules(&self, rules: Arc<Rules>) -> TreeDir {
        let Inner { parts, path, depth, ignored, .. } = &*self.0;
        let (parts, path, ignored) = (parts.clone(), path.clone(), ignored.clone());
        TreeDir(Arc::new(Inner { parts, path, depth: *depth, rules, ignored }))
    }

    /// Its path in the tree, from `/`.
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

    /// What has this name; none if nothing has it.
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

    /// All that is in it, sorted by the bytes of the names.
    pub fn list(&self) -> Result<Vec<Entry>> {
        // A name that comes and goes shows only in the folder's own time.
        if self.0.rules.trail.is_some()
            && let Some(stat) = self.own_stat()?
        {
            self.record_stat(&stat);
        }
        let mut entries = Vec::new();
        for (part, Part { fd, .. }) in self.0.parts.iter().enumerate() {
            self.list_part(part, fd.as_fd(), &mut entries).map_err(self.refused("list", OsStr::new("")))?;
        }
        // The order of equal names stays, so the topmost layer wins.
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
                // Some file systems do not tell it here.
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

    /// How many folders are above it in its tree.
    pub(super) fn depth(&self) -> usize {
        self.0.depth
    }

    /// Opens a folder in it.
    pub fn enter(&self, entry: &Entry) -> Result<TreeDir> {
        let name = &entry.name;
        if self.0.depth == MAX_DEPTH {
            return Err(TreeError::TooDeep(self.path_of(name)));
        }
        let mut parts = Vec::new();
        for part in &self.0.parts[entry.part..] {
            let fd = match rustix::fs::openat(&part.fd, name, OPEN_DIR, Mode::empty()) {
                Err(Errno::NOENT) => continue,
                // Something else hides what is below it.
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

    /// A folder in this one, of which these parts are known.
    fn below(&self, name: &OsStr, parts: Vec<Part>) -> TreeDir {
        let path = self.path_of(name);
        let (rules, depth) = (Arc::clone(&self.0.rules), self.0.depth + 1);
        let ignored = self.ignored_in(&path);
        TreeDir(Arc::new(Inner { parts, path, depth, rules, ignored }))
    }

    /// A folder that does not exist yet.
    pub(crate) fn missing(&self, name: &OsStr) -> TreeDir {
        self.below(name, Vec::new())
    }

    /// The same folder with a part in the topmost layer, which was just made.
    pub(crate) fn with_top(&self, fd: OwnedFd) -> TreeDir {
        let mut parts = vec![Part { layer: 0, fd: Arc::new(fd) }];
        parts.extend(self.0.parts.iter().filter(|part| part.layer != 0).cloned());
        let Inner { path, depth, rules, ignored, .. } = &*self.0;
        let (path, rules, ignored) = (path.clone(), Arc::clone(rules), ignored.clone());
        TreeDir(Arc::new(Inner { parts, path, depth: *depth, rules, ignored }))
    }

    /// Its part in the topmost layer.
    pub(crate) fn top(&self) -> Option<BorrowedFd<'_>> {
        self.0.parts.first().filter(|part| part.layer == 0).map(|part| part.fd.as_fd())
    }

    /// Whether layers below the topmost have a part of it.
    pub(crate) fn has_lower(&self) -> bool {
        self.0.parts.last().is_some_and(|part| part.layer != 0)
    }

    /// Whether the topmost layer has this entry.
    pub(crate) fn is_on_top(&self, entry: &Entry) -> bool {
        self.layer_of(entry) == 0
    }

    /// The number of the layer that has this entry, the topmost being 0.
    pub(crate) fn layer_of(&self, entry: &Entry) -> usize {
        self.0.parts[entry.part].layer
    }

    /// Its parts, the topmost first.
    pub(crate) fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.0.parts.iter().map(|part| part.fd.as_fd())
    }

    /// Device and inode of each part.
    pub(crate) fn identities(&self) -> Result<Vec<(u64, u64)>> {
        let identity = |part: &Part| rustix::fs::fstat(&part.fd).map(|stat| (stat.st_dev, stat.st_ino));
        let identities = self.0.parts.iter().map(identity).collect::<rustix::io::Result<_>>();
        identities.map_err(self.refused("stat", OsStr::new("")))
    }

    /// Whether a part has this attribute.
    pub(crate) fn is_marked(&self, name: &str) -> bool {
        self.0.parts.iter().any(|part| rustix::fs::fgetxattr(&part.fd, name, &mut [0u8; 8][..]).is_ok())
    }

    /// Whether there is such a folder at all.
    pub(crate) fn exists(&self) -> bool {
        !self.0.parts.is_empty()
    }

    /// The layer's part that has an entry. Other processes may change it, unless the tree is kept.
    pub(crate) fn holder(&self, entry: &Entry) -> BorrowedFd<'_> {
        self.0.parts[entry.part].fd.as_fd()
    }

    /// The same, for another thread.
    pub(crate) fn shared_holder(&self, entry: &Entry) -> &Arc<OwnedFd> {
        &self.0.parts[entry.part].fd
    }

    /// Its only part, if it is in the topmost layer.
    pub(crate) fn only_top(&self) -> Option<&Arc<OwnedFd>> {
        match self.0.parts.as_slice() {
            [only] if only.layer == 0 => Some(&only.fd),
            _ => None,
        }
    }

    /// The descriptor that has the folder's attributes.
    pub(crate) fn attributes_fd(&self) -> Option<BorrowedFd<'_>> {
        self.0.parts.first().map(|part| part.fd.as_fd())
    }

    /// Attributes of the folder itself. A folder without any layer looks like an empty one of root.
    pub fn own_stat(&self) -> Result<Option<Stat>> {
        let Some(fd) = self.attributes_fd() else { return Ok(None) };
        let stat = rustix::fs::fstat(fd).map_err(self.refused("stat", OsStr::new("")))?;
        Ok(Some(self.owned(stat)))
    }

    /// Attributes of something in it.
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

    /// The digest of the folder without its content, if it is known.
    pub(crate) fn known(&self) -> Option<Digest> {
        self.record(self.path())
    }

    /// The digest of something in it that is no folder, if it is known.
    pub(crate) fn known_of(&self, entry: &Entry) -> Option<Digest> {
        self.0.rules.index.as_ref()?;
        self.record(&self.path_of(&entry.name))
    }

    /// The records of all that is in it, if the tree has an index and leaves nothing out.
    pub(crate) fn records(&self) -> Option<(&Index, Range<usize>)> {
        let index = self.0.rules.index.as_deref().filter(|_| self.0.rules.ignored.is_empty())?;
        Some((index, index.below(self.path().strip_prefix("/").ok()?)?))
    }

    fn record(&self, path: &Path) -> Option<Digest> {
        let index = self.0.rules.index.as_ref()?;
        index.find(path.strip_prefix("/").unwrap_or(path)).map(|record| record.digest)
    }

    /// Opens a regular file for reading.
    pub fn open(&self, entry: &Entry) -> Result<File> {
        // Contexts and layers may have nodes of the host's devices, and the daemon could read those.
        if entry.kind != FileType::RegularFile {
            return Err(self.refused("open", &entry.name)(io::Error::other("it is no regular file")));
        }
        // If somebody puts a fifo there meanwhile, the call must not wait for its writer.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let opened = rustix::fs::openat(self.holder(entry), &entry.name, flags, Mode::empty());
        Ok(File::from(opened.map_err(self.refused("open", &entry.name))?))
    }

    /// What a symbolic link says.
    pub fn read_link(&self, entry: &Entry) -> Result<OsString> {
        let target = rustix::fs::readlinkat(self.holder(entry), &entry.name, Vec::new());
        let target = target.map_err(self.refused("read link", &entry.name))?;
        Ok(OsString::from_vec(target.into_bytes()))
    }

    /// Extended attributes of something in it, sorted, as far as they go with a file.
    pub fn xattrs(&self, entry: &Entry) -> Result<Vec<(OsString, Vec<u8>)>> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = rustix::fs::openat(self.holder(entry), &entry.name, flags, Mode::empty());
        let fd = fd.map_err(self.refused("open", &entry.name))?;
        xattrs(fd.as_fd()).map_err(self.refused("read extended attributes of", &entry.name))
    }

    /// Extended attributes of the folder itself.
    pub fn own_xattrs(&self) -> Result<Vec<(OsString, Vec<u8>)>> {
        let Some(fd) = self.attributes_fd() else { return Ok(Vec::new()) };
        xattrs(fd).map_err(self.refused("read extended attributes of", OsStr::new("")))
    }
}

/// Extended attributes of an open object, sorted, as far as they go with a file.
pub(crate) fn xattrs(fd: BorrowedFd<'_>) -> io::Result<Vec<(OsString, Vec<u8>)>> {
    let mut found = Vec::new();
    // This one call is enough for most files. A descriptor that gives no access does not allow it.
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

/// Whether an extended attribute goes with a file into an image. Labels of the host's SELinux do not, and the marks of overlayfs
/// would hide or redirect other files. Marks of layers stay with the layers.
pub fn carries(name: &OsStr) -> bool {
    let name = name.as_bytes();
    let marks: [&[u8]; 3] = [b"trusted.overlay.", b"user.overlay.", b"trusted.gantry."];
    name != b"security.selinux" && !marks.iter().any(|mark| name.starts_with(mark))
}

fn is_opaque(fd: BorrowedFd<'_>) -> bool {
    let mut value = [0u8; 8];
    rustix::fs::fgetxattr(fd, opaque_mark(), &mut value[..]).is_ok_and(|length| &value[..length] == b"y")
}
