//! Extracts an untrusted tarball, confined to a root directory.
//!
//! The kernel resolves each entry's parent directory within the root ([`gantry_linux::root`]). If the last
//! path component is an existing symlink, the symlink is never followed. As a result, an archive cannot use
//! links to write outside the root. Callers unpack into a new directory and rename that directory when done.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

pub use gantry_linux::mount::opaque_mark;
use gantry_linux::root::{self, FileTime, Owner, Root, RootError};
use gantry_linux::userns::{self, IdMap};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat, Timespec, Timestamps};
use rustix::io::Errno;

use crate::tarball::{Entry, Kind, TarError, TarReader};

/// Name prefix of a whiteout, which hides a file in lower layers (OCI image layer specification).
pub const WHITEOUT: &[u8] = b".wh.";
/// Name of the opaque whiteout, which hides all lower-layer content of its directory.
pub const OPAQUE: &[u8] = b".wh..wh..opq";

/// Resource limits for extracting one archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of entries.
    pub entries: u64,
    /// Maximum total file content in bytes.
    pub bytes: u64,
    /// Maximum compression ratio, enforced once the output exceeds [`Limits::RATIO_FLOOR`].
    pub ratio: u64,
}

impl Limits {
    /// Uncompressed size in bytes up to which any compression ratio is allowed.
    pub const RATIO_FLOOR: u64 = 2 * 1024 * 1024 * 1024;

    /// Returns whether expanding `packed` bytes to `expanded` bytes indicates a decompression bomb.
    pub fn is_bomb(&self, expanded: u64, packed: u64) -> bool {
        expanded > Limits::RATIO_FLOOR && expanded / self.ratio.max(1) > packed
    }
}

impl Default for Limits {
    /// Returns the default limits, which are 5 million entries, 512 GiB and a compression ratio of 250. All
    /// known real-world images are within these limits.
    fn default() -> Limits {
        Limits { entries: 5_000_000, bytes: 512 << 30, ratio: 250 }
    }
}

/// How to treat entries with the whiteout prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whiteouts {
    /// Convert between `.wh.` entries and overlayfs whiteouts (character device 0:0 and the opaque xattr).
    Overlay,
    /// Treat `.wh.` entries as ordinary files.
    Literal,
}

/// How to handle an entry whose path already exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replace {
    /// Replace the existing file or tree. Two directories are merged.
    Any,
    /// Like `Any`, but fail instead of replacing a directory with a non-directory or vice versa.
    SameKind,
}

/// Options for [`unpack_with`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options<'a> {
    /// Resource limits for the archive.
    pub limits: Limits,
    /// How to treat whiteout entries.
    pub whiteouts: Whiteouts,
    /// How to handle existing paths.
    pub replace: Replace,
    /// UID and GID for all entries; `None` keeps those in the archive.
    pub owner: Option<(u32, u32)>,
    /// User namespace mapping that translates the owners to host IDs.
    pub shift: Option<&'a IdMap>,
}

/// Summary of an extracted archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unpacked {
    /// Number of entries.
    pub entries: u64,
    /// Bytes of file content.
    pub bytes: u64,
    /// Parent directories that have no entry of their own. They inherit their attributes from lower layers.
    pub implied: BTreeSet<PathBuf>,
    /// Whether other engines would reject the archive as a layer. Set if the archive contains a sparse file,
    /// a duplicate path, an obsolete entry type, or a hard link that precedes its target.
    pub peculiar: bool,
}

/// An error extracting an archive.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// The archive can't be read.
    #[error(transparent)]
    Archive(#[from] TarError),
    /// An entry's path escapes the root.
    #[error("archive entry {:?} escapes the root directory", String::from_utf8_lossy(.0))]
    Escapes(Vec<u8>),
    /// A whiteout's target is empty, `.` or `..`.
    #[error("archive entry {0:?} is an invalid whiteout")]
    Whiteout(PathBuf),
    /// A non-directory would replace a directory.
    #[error("cannot overwrite directory \"{}\" with non-directory \"{}\"", .0.display(), .0.display())]
    DirectoryInTheWay(PathBuf),
    /// A directory would replace a non-directory.
    #[error("cannot overwrite non-directory \"{}\" with directory \"{}\"", .0.display(), .0.display())]
    NoDirectoryInTheWay(PathBuf),
    /// The archive exceeds [`Limits::entries`].
    #[error("archive has more than {0} entries")]
    TooManyEntries(u64),
    /// The archive exceeds [`Limits::bytes`].
    #[error("archive expands to more than {0} bytes")]
    TooManyBytes(u64),
    /// A hard link's target is not in the archive. Lower layers are not searched, because each layer is
    /// unpacked separately.
    #[error("hard link {} points to {}, which is not in this archive", path.display(), target.display())]
    NoLinkTarget {
        /// Path of the hard link.
        path: PathBuf,
        /// Path of the missing target.
        target: PathBuf,
    },
    /// A system call failed.
    #[error("{operation} {}", path.display())]
    Refused {
        /// The operation that failed.
        operation: &'static str,
        /// Path of the affected entry.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A path could not be resolved or accessed within the root.
    #[error(transparent)]
    Root(#[from] RootError),
}

type Result<T> = std::result::Result<T, UnpackError>;

fn refused<E: Into<io::Error>>(operation: &'static str, path: &Path) -> impl FnOnce(E) -> UnpackError {
    move |source| UnpackError::Refused { operation, path: path.to_path_buf(), source: source.into() }
}

/// Extracts an archive into `root`. Setting owners, devices, overlay whiteouts and trusted xattrs requires
/// root privileges.
///
/// # Errors
///
/// Fails if the archive is malformed or exceeds `limits`, or an entry escapes the root or cannot be created.
/// Entries extracted so far are not removed.
pub fn unpack<R: BufRead>(
    archive: &mut TarReader<R>,
    root: Root,
    limits: &Limits,
    whiteouts: Whiteouts,
) -> Result<Unpacked> {
    unpack_with(
        archive,
        root,
        &Options { limits: *limits, whiteouts, replace: Replace::Any, owner: None, shift: None },
    )
}

/// Extracts an archive into `root`, which may already have content (`docker cp`).
///
/// # Errors
///
/// Fails like [`unpack`], or if [`Replace::SameKind`] forbids replacing an existing path.
pub fn unpack_with<R: BufRead>(
    archive: &mut TarReader<R>,
    root: Root,
    options: &Options<'_>,
) -> Result<Unpacked> {
    let limits = &options.limits;
    let mut unpacker = Unpacker {
        root,
        limits,
        whiteouts: options.whiteouts,
        replace: options.replace,
        dirs: HashMap::new(),
        times: BTreeMap::new(),
        early_links: HashMap::new(),
        done: Unpacked::default(),
    };
    while let Some(mut entry) = archive.next_entry()? {
        unpacker.done.entries += 1;
        if let Some((uid, gid)) = options.owner {
            (entry.uid, entry.gid) = (uid, gid);
        }
        if let Some(shift) = options.shift {
            // The client's UID or GID may be unmapped in the namespace; fall back to root.
            let owner = shift.outside((entry.uid, entry.gid)).or_else(|| shift.outside((0, 0)));
            (entry.uid, entry.gid) = owner.unwrap_or((entry.uid, entry.gid));
        }
        if unpacker.done.entries > limits.entries {
            return Err(UnpackError::TooManyEntries(limits.entries));
        }
        unpacker.place(&entry, archive)?;
    }
    unpacker.make_early_links()?;
    unpacker.set_dir_times()?;
    unpacker.done.peculiar |= archive.has_old_kinds();
    Ok(unpacker.done)
}

/// The size in bytes from which a layer's file is written to disk at once. For smaller files, that is slower
/// than leaving them to the kernel, which merges their writes.
const MIN_WRITEBACK_SIZE: u64 = 256 << 10;
/// Size of the directory file descriptor cache. Archives usually group entries by directory.
const MAX_OPEN_DIRS: usize = 128;
/// Maximum number of links to follow when a deferred hard link points to other deferred hard links. A longer
/// chain is treated as a cycle.
const MAX_LINK_CHAIN: usize = 16;

struct Unpacker<'a> {
    root: Root,
    limits: &'a Limits,
    whiteouts: Whiteouts,
    replace: Replace,
    dirs: HashMap<PathBuf, Rc<OwnedFd>>,
    /// Directory timestamps, applied last because creating entries modifies them.
    times: BTreeMap<PathBuf, FileTime>,
    /// Hard links that precede their targets in the archive and must be created later. Maps each link path to
    /// its target path.
    early_links: HashMap<PathBuf, PathBuf>,
    done: Unpacked,
}

/// The outcome of clearing an existing path for a new entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExistingEntry {
    Removed,
    Whiteout,
    Directory,
}

impl Unpacker<'_> {
    fn place<R: BufRead>(&mut self, entry: &Entry, archive: &mut TarReader<R>) -> Result<()> {
        let path = clean(&entry.path)?;
        let Some(name) = path.file_name() else {
            // "./": the root's own attributes.
            return if entry.kind == Kind::Directory { self.describe_root(entry) } else { Ok(()) };
        };
        self.early_links.remove(&path);
        let parent = self.dir(path.parent().unwrap_or(Path::new("")))?;
        if self.whiteouts == Whiteouts::Overlay && name.as_bytes().starts_with(WHITEOUT) {
            return self.whiteout(parent.as_fd(), name, &path);
        }
        let at = Destination { parent: parent.as_fd(), name, path: &path };
        match entry.kind {
            Kind::Directory => self.directory(at, entry),
            Kind::File => self.file(at, entry, archive),
            Kind::HardLink => self.hard_link(at, entry),
            Kind::Symlink => self.symlink(at, entry),
            // Creating devices requires root in the initial user namespace. The runtime provides a
            // container's devices.
            Kind::CharDevice | Kind::BlockDevice if !userns::is_initial() => Ok(()),
            Kind::CharDevice => self.node(at, entry, FileType::CharacterDevice),
            Kind::BlockDevice => self.node(at, entry, FileType::BlockDevice),
            Kind::Fifo => self.node(at, entry, FileType::Fifo),
        }
    }

    /// Opens the directory at `path`, creating it with mode 755 if necessary.
    fn dir(&mut self, path: &Path) -> Result<Rc<OwnedFd>> {
        if let Some(fd) = self.dirs.get(path) {
            return Ok(Rc::clone(fd));
        }
        let fd = match self.root.open_dir(path) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                let Some(name) = path.file_name() else { return Err(error.into()) };
                let parent = self.dir(path.parent().unwrap_or(Path::new("")))?;
                self.missing_dir(Destination { parent: parent.as_fd(), name, path })?;
                self.root.open_dir(path)?
            }
            other => other?,
        };
        Ok(self.keep_open(path, fd))
    }

    fn keep_open(&mut self, path: &Path, fd: OwnedFd) -> Rc<OwnedFd> {
        if self.dirs.len() >= MAX_OPEN_DIRS {
            self.dirs.clear();
        }
        let fd = Rc::new(fd);
        self.dirs.insert(path.to_path_buf(), Rc::clone(&fd));
        fd
    }

    fn missing_dir(&mut self, at: Destination<'_>) -> Result<()> {
        let hidden = match at.mkdir() {
            Err(Errno::EXIST) if self.is_whiteout(at) => {
                self.make_way(at, Kind::Directory)?;
                at.mkdir().map_err(refused("create directory", at.path))?;
                true
            }
            // A dangling symlink or a file; the caller's open reports the error.
            Err(Errno::EXIST) => return Ok(()),
            other => {
                other.map_err(refused("create directory", at.path))?;
                false
            }
        };
        let fd = at.open(OFlags::RDONLY | OFlags::DIRECTORY).map_err(refused("open directory", at.path))?;
        // Undo the effect of the umask.
        rustix::fs::fchmod(&fd, Mode::from_raw_mode(0o755)).map_err(refused("change mode of", at.path))?;
        if hidden {
            return set_opaque(fd.as_fd(), at.path);
        }
        self.done.implied.insert(at.path.to_path_buf());
        Ok(())
    }

    fn is_whiteout(&self, at: Destination<'_>) -> bool {
        self.whiteouts == Whiteouts::Overlay && at.stat().is_ok_and(|stat| is_overlay_whiteout(&stat))
    }

    /// Removes whatever exists at a new entry's path, so that the new entry replaces it. An existing
    /// directory is kept if the new entry is also a directory.
    fn make_way(&mut self, at: Destination<'_>, new: Kind) -> Result<ExistingEntry> {
        let stat = at.stat().map_err(refused("stat", at.path))?;
        let directory = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
        if directory && new == Kind::Directory {
            return Ok(ExistingEntry::Directory);
        }
        let whiteout = self.whiteouts == Whiteouts::Overlay && is_overlay_whiteout(&stat);
        self.done.peculiar |= !whiteout;
        match self.replace {
            Replace::SameKind if directory => {
                return Err(UnpackError::DirectoryInTheWay(at.path.to_path_buf()));
            }
            Replace::SameKind if new == Kind::Directory => {
                return Err(UnpackError::NoDirectoryInTheWay(at.path.to_path_buf()));
            }
            _ => {}
        }
        root::remove_tree_at(at.parent, at.name).map_err(refused("replace", at.path))?;
        // Cached directories may have been resolved through the removed object.
        self.dirs.clear();
        Ok(if whiteout { ExistingEntry::Whiteout } else { ExistingEntry::Removed })
    }

    /// Calls `create` to create a file system entry. If the path already exists, removes the existing entry
    /// and calls `create` again.
    fn create<T>(
        &mut self,
        at: Destination<'_>,
        kind: Kind,
        operation: &'static str,
        create: impl Fn() -> rustix::io::Result<T>,
    ) -> Result<T> {
        match create() {
            Err(Errno::EXIST) => {
                self.make_way(at, kind)?;
                create().map_err(refused(operation, at.path))
            }
            other => other.map_err(refused(operation, at.path)),
        }
    }

    fn directory(&mut self, at: Destination<'_>, entry: &Entry) -> Result<()> {
        let mut opaque = false;
        match at.mkdir() {
            Err(Errno::EXIST) => {
                let former = self.make_way(at, Kind::Directory)?;
                if former != ExistingEntry::Directory {
                    at.mkdir().map_err(refused("create directory", at.path))?;
                } else if !self.done.implied.remove(at.path) {
                    self.done.peculiar = true;
                }
                opaque = former == ExistingEntry::Whiteout;
            }
            other => other.map_err(refused("create directory", at.path))?,
        }
        let fd = at.open(OFlags::RDONLY | OFlags::DIRECTORY).map_err(refused("open directory", at.path))?;
        describe(fd.as_fd(), entry, at.path)?;
        if opaque {
            set_opaque(fd.as_fd(), at.path)?;
        }
        self.times.insert(at.path.to_path_buf(), entry.modified);
        self.keep_open(at.path, fd);
        Ok(())
    }

    /// Applies the attributes of a `./` entry to the root directory. If the archive is a layer, the entry's
    /// owner and mode are ignored. The image author may have packed a private directory, such as one created
    /// by `mktemp -d`, whose permissions are unsuitable for `/`.
    fn describe_root(&mut self, entry: &Entry) -> Result<()> {
        if self.whiteouts == Whiteouts::Literal {
            let fd = self.root.open_dir("")?;
            describe(fd.as_fd(), entry, Path::new("/"))?;
        }
        self.times.insert(PathBuf::new(), entry.modified);
        Ok(())
    }

    fn file<R: BufRead>(
        &mut self,
        at: Destination<'_>,
        entry: &Entry,
        archive: &mut TarReader<R>,
    ) -> Result<()> {
        let stored = entry.sparse.as_ref().map_or(entry.size, |map| map.iter().map(|s| s.length).sum());
        self.done.bytes = self.done.bytes.saturating_add(stored);
        if self.done.bytes > self.limits.bytes {
            return Err(UnpackError::TooManyBytes(self.limits.bytes));
        }
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        self.done.peculiar |= entry.sparse.is_some();
        let fd = self.create(at, Kind::File, "create", || at.open(flags))?;
        let mut file = File::from(fd);
        match &entry.sparse {
            None => {
                archive.goes_to(at.path);
                copy(archive, entry.size, |bytes, _| file.write_all(bytes), at.path)?;
            }
            Some(map) => {
                file.set_len(entry.size).map_err(refused("set length of", at.path))?;
                for segment in map {
                    let write = |bytes: &[u8], done: u64| file.write_all_at(bytes, segment.offset + done);
                    copy(archive, segment.length, write, at.path)?;
                }
            }
        }
        // A layer is synced before it is used, and that sync reports any error.
        if stored >= MIN_WRITEBACK_SIZE && self.whiteouts == Whiteouts::Overlay {
            drop(gantry_linux::file::start_writeback(file.as_fd()));
        }
        describe(file.as_fd(), entry, at.path)?;
        rustix::fs::futimens(&file, &timestamps(entry.modified)).map_err(refused("set times of", at.path))
    }

    fn hard_link(&mut self, at: Destination<'_>, entry: &Entry) -> Result<()> {
        let target = clean(&entry.link)?;
        if target == at.path {
            self.done.peculiar = true;
            return Ok(());
        }
        if target.file_name().is_none() {
            return Err(UnpackError::Escapes(entry.link.clone()));
        }
        if !self.link(at, &target)? {
            // Defer the link: tools that sort by name may write it before its target.
            self.done.peculiar = true;
            self.early_links.insert(at.path.to_path_buf(), target);
        }
        Ok(())
    }

    /// Creates a hard link to `target`. Returns `false` if the target does not exist.
    fn link(&mut self, at: Destination<'_>, target: &Path) -> Result<bool> {
        let from = match self.dir_of_link(target) {
            Err(UnpackError::Root(error)) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            other => other?,
        };
        let name = target.file_name().unwrap_or_default();
        // Check the target before removing anything at the link's path.
        if rustix::fs::statat(&*from, name, AtFlags::SYMLINK_NOFOLLOW)
            .is_err_and(|error| error == Errno::NOENT)
        {
            return Ok(false);
        }
        self.create(at, Kind::HardLink, "link", || {
            rustix::fs::linkat(&*from, name, at.parent, at.name, AtFlags::empty())
        })?;
        Ok(true)
    }

    /// Creates the deferred hard links.
    fn make_early_links(&mut self) -> Result<()> {
        let links = std::mem::take(&mut self.early_links);
        for (path, first) in &links {
            let hops = std::iter::successors(Some(first), |target| links.get(*target));
            let target = hops.take(MAX_LINK_CHAIN).last().unwrap_or(first);
            let parent = self.dir(path.parent().unwrap_or(Path::new("")))?;
            let at = Destination { parent: parent.as_fd(), name: path.file_name().unwrap_or_default(), path };
            if !self.link(at, target)? {
                return Err(UnpackError::NoLinkTarget { path: path.clone(), target: first.clone() });
            }
        }
        Ok(())
    }

    /// Opens the parent directory of a link target without creating it.
    fn dir_of_link(&mut self, target: &Path) -> Result<Rc<OwnedFd>> {
        let parent = target.parent().unwrap_or(Path::new(""));
        match self.dirs.get(parent) {
            Some(fd) => Ok(Rc::clone(fd)),
            None => Ok(Rc::new(self.root.open_dir(parent)?)),
        }
    }

    fn symlink(&mut self, at: Destination<'_>, entry: &Entry) -> Result<()> {
        let target = OsStr::from_bytes(&entry.link);
        self.create(at, Kind::Symlink, "create symbolic link", || {
            rustix::fs::symlinkat(target, at.parent, at.name)
        })?;
        self.describe_by_name(at, entry)
    }

    fn node(&mut self, at: Destination<'_>, entry: &Entry, kind: FileType) -> Result<()> {
        let device = rustix::fs::makedev(entry.device.0, entry.device.1);
        let mode = Mode::from_raw_mode(entry.mode);
        self.create(at, entry.kind, "create node", || {
            rustix::fs::mknodat(at.parent, at.name, kind, mode, device)
        })?;
        self.describe_by_name(at, entry)
    }

    /// Sets the attributes of a symlink or special file. Such a file must not be opened for I/O, so it is
    /// looked up by name. The lookup is safe because no other process writes to the tree.
    fn describe_by_name(&self, at: Destination<'_>, entry: &Entry) -> Result<()> {
        let fd = at.open(OFlags::PATH).map_err(refused("open", at.path))?;
        let owner = Owner { uid: Some(entry.uid), gid: Some(entry.gid) };
        root::set_owner(fd.as_fd(), owner).map_err(refused("change owner of", at.path))?;
        for (name, value) in entry.xattrs.iter().filter(|(name, _)| wanted(name)) {
            let result = root::set_xattr(fd.as_fd(), OsStr::from_bytes(name), value);
            tolerate(result, name, at.path)?;
        }
        if entry.kind != Kind::Symlink {
            root::set_mode(fd.as_fd(), entry.mode).map_err(refused("change mode of", at.path))?;
        }
        let times = timestamps(entry.modified);
        rustix::fs::utimensat(at.parent, at.name, &times, AtFlags::SYMLINK_NOFOLLOW)
            .map_err(refused("set times of", at.path))
    }

    fn whiteout(&mut self, parent: BorrowedFd<'_>, name: &OsStr, path: &Path) -> Result<()> {
        if name.as_bytes() == OPAQUE {
            return set_opaque(parent, path);
        }
        let hidden = OsStr::from_bytes(&name.as_bytes()[WHITEOUT.len()..]);
        // Other `.wh..wh.` names are AUFS metadata.
        if hidden.as_bytes().starts_with(WHITEOUT) {
            return Ok(());
        }
        if matches!(hidden.as_bytes(), b"" | b"." | b"..") {
            return Err(UnpackError::Whiteout(path.to_path_buf()));
        }
        let at = Destination { parent, name: hidden, path };
        match rustix::fs::mknodat(parent, hidden, FileType::CharacterDevice, Mode::empty(), 0) {
            // A whiteout affects only lower layers: keep this layer's entry, and make it opaque if it is a
            // directory.
            Err(Errno::EXIST) => match at.open(OFlags::RDONLY | OFlags::DIRECTORY) {
                Ok(fd) => set_opaque(fd.as_fd(), path),
                Err(_) => Ok(()),
            },
            other => other.map_err(refused("create whiteout for", path)),
        }
    }

    fn set_dir_times(&self) -> Result<()> {
        for (path, time) in &self.times {
            let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::DIRECTORY;
            // A later entry may have replaced the directory.
            let Ok(fd) = self.root.open_with(path, flags, 0) else { continue };
            root::set_times(fd.as_fd(), *time, *time).map_err(refused("set times of", path))?;
        }
        Ok(())
    }
}

/// An entry's destination: a file name in an open directory.
#[derive(Clone, Copy)]
struct Destination<'a> {
    parent: BorrowedFd<'a>,
    name: &'a OsStr,
    path: &'a Path,
}

impl Destination<'_> {
    fn mkdir(&self) -> rustix::io::Result<()> {
        rustix::fs::mkdirat(self.parent, self.name, Mode::from_raw_mode(0o755))
    }

    fn open(&self, flags: OFlags) -> rustix::io::Result<OwnedFd> {
        let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        rustix::fs::openat(self.parent, self.name, flags, Mode::from_raw_mode(0o600))
    }

    fn stat(&self) -> rustix::io::Result<Stat> {
        rustix::fs::statat(self.parent, self.name, AtFlags::SYMLINK_NOFOLLOW)
    }
}

/// Normalizes an entry path, rejecting NUL bytes and `..` components that escape the root.
fn clean(path: &[u8]) -> Result<PathBuf> {
    let escapes = || UnpackError::Escapes(path.to_vec());
    if path.contains(&0) {
        return Err(escapes());
    }
    let mut clean = PathBuf::new();
    for component in Path::new(OsStr::from_bytes(path)).components() {
        match component {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir if !clean.pop() => return Err(escapes()),
            _ => {}
        }
    }
    Ok(clean)
}

/// Returns whether `stat` describes an overlayfs whiteout (character device 0:0).
pub fn is_overlay_whiteout(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice && stat.st_rdev == 0
}

fn copy<R: BufRead>(
    archive: &mut TarReader<R>,
    length: u64,
    mut write: impl FnMut(&[u8], u64) -> io::Result<()>,
    path: &Path,
) -> Result<()> {
    let mut done = 0;
    while done < length {
        let data = archive.data()?;
        let count = data.len().min(usize::try_from(length - done).unwrap_or(usize::MAX));
        if count == 0 {
            return Err(TarError::Truncated.into());
        }
        write(&data[..count], done).map_err(refused("write", path))?;
        archive.consume(count);
        done += count as u64;
    }
    Ok(())
}

/// Applies an entry's owner, xattrs and mode to an open file. The owner is set first, because chown clears
/// `security.capability` and the setuid bit.
fn describe(fd: BorrowedFd<'_>, entry: &Entry, path: &Path) -> Result<()> {
    let (uid, gid) = (rustix::fs::Uid::from_raw(entry.uid), rustix::fs::Gid::from_raw(entry.gid));
    rustix::fs::fchown(fd, Some(uid), Some(gid)).map_err(|error| match error {
        Errno::INVAL => refused("find IDs in /etc/subuid and /etc/subgid for the owner of", path)(error),
        _ => refused("change owner of", path)(error),
    })?;
    for (name, value) in entry.xattrs.iter().filter(|(name, _)| wanted(name)) {
        let result =
            rustix::fs::fsetxattr(fd, OsStr::from_bytes(name), value, rustix::fs::XattrFlags::empty());
        tolerate(result.map_err(io::Error::from), name, path)?;
    }
    rustix::fs::fchmod(fd, Mode::from_raw_mode(entry.mode)).map_err(refused("change mode of", path))
}

/// Returns whether an xattr may be extracted. The xattrs of overlayfs are excluded, because they could
/// redirect or hide the content of other layers.
pub(crate) fn wanted(name: &[u8]) -> bool {
    !name.starts_with(b"trusted.overlay.") && !name.starts_with(b"user.overlay.")
}

/// Checks the result of setting an xattr. If the file system or file type does not support the xattr, logs a
/// warning and succeeds. Other tools also skip unsupported xattrs.
fn tolerate(result: io::Result<()>, name: &[u8], path: &Path) -> Result<()> {
    match result.map_err(|error| (error.raw_os_error(), error)) {
        Err((Some(code), _))
            if code == Errno::OPNOTSUPP.raw_os_error() || code == Errno::PERM.raw_os_error() =>
        {
            let name = String::from_utf8_lossy(name);
            tracing::warn!(%name, path = %path.display(), "skipping an unsupported extended attribute");
            Ok(())
        }
        Err((_, error)) => Err(refused("set extended attribute of", path)(error)),
        Ok(()) => Ok(()),
    }
}

fn set_opaque(fd: BorrowedFd<'_>, path: &Path) -> Result<()> {
    rustix::fs::fsetxattr(fd, opaque_mark(), b"y", rustix::fs::XattrFlags::empty())
        .map_err(refused("set the opaque attribute of", path))
}

fn timestamps(time: FileTime) -> Timestamps {
    let spec = Timespec { tv_sec: time.seconds, tv_nsec: i64::from(time.nanoseconds) };
    Timestamps { last_access: spec, last_modification: spec }
}
