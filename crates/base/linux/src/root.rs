//! Confined access to untrusted directory trees, such as a container's root filesystem or an extracted
//! archive.
//!
//! The kernel resolves each path as if the [`Root`] were `/`, using openat2(2) with
//! `RESOLVE_IN_ROOT | RESOLVE_NO_MAGICLINKS`, so neither `..` nor a symlink can escape. Check and use happen
//! in one system call, so this holds even if a directory is concurrently replaced with a symlink.
//!
//! Operations on directory entries (create, remove, link and so on) resolve the parent in this way, then act
//! on the final component relative to the parent's file descriptor without following it.

mod attributes;
mod create;
mod removal;

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;

use attributes::proc_path;
pub use attributes::{
    FileTime, Owner, get_xattr, list_xattrs, remove_xattr, set_mode, set_owner, set_times, set_xattr,
};
pub use create::CreateAs;
pub use removal::remove_tree_at;

/// A failed operation on a path inside a [`Root`].
#[derive(Debug, thiserror::Error)]
pub enum RootError {
    /// A system call failed.
    #[error("failed to {operation} {} beneath {}", path.display(), root.display())]
    Refused {
        /// The operation that failed, such as `open` or `create directory`.
        operation: &'static str,
        /// The requested path, relative to the root.
        path: PathBuf,
        /// The path of the root on the host.
        root: PathBuf,
        /// The underlying system call error.
        #[source]
        source: io::Error,
    },
    /// The path is empty or ends in `..`, so it has no final component to create or remove.
    #[error("cannot {operation} {} under the root directory {} because the path has no file name", path.display(), root.display())]
    NoName {
        /// The failed action.
        operation: &'static str,
        /// The requested path, relative to the root.
        path: PathBuf,
        /// The path of the root on the host.
        root: PathBuf,
    },
}

impl RootError {
    /// Returns the kind of the underlying I/O error. If the failure is that the path has no file name,
    /// returns [`io::ErrorKind::InvalidInput`].
    pub fn kind(&self) -> io::ErrorKind {
        match self {
            RootError::Refused { source, .. } => source.kind(),
            RootError::NoName { .. } => io::ErrorKind::InvalidInput,
        }
    }

    /// Returns the OS error number, if any.
    pub fn raw_os_error(&self) -> Option<i32> {
        match self {
            RootError::Refused { source, .. } => source.raw_os_error(),
            RootError::NoName { .. } => None,
        }
    }
}

impl From<RootError> for io::Error {
    fn from(error: RootError) -> io::Error {
        io::Error::new(error.kind(), error)
    }
}

/// The result of a [`Root`] operation.
pub type Result<T> = std::result::Result<T, RootError>;

/// Whether to follow a symlink in the final path component.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    /// Follow the symlink within the root, like open(2).
    Follow,
    /// Operate on the symlink itself, like lstat(2).
    Keep,
}

/// A directory handle that confines all path resolution to that directory.
#[derive(Debug)]
pub struct Root {
    fd: OwnedFd,
    path: PathBuf,
}

/// Maximum number of retries when openat2(2) fails with `EAGAIN`. That error means that the directory tree
/// changed while the kernel was resolving the path.
const RACE_RETRIES: usize = 128;

impl Root {
    /// Opens the trusted host path `path` as a root, following symlinks.
    ///
    /// # Errors
    ///
    /// Fails if `path` does not exist, is inaccessible or is not a directory.
    pub fn open(path: impl AsRef<Path>) -> Result<Root> {
        let path = path.as_ref();
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let fd = rustix::fs::openat(CWD, path, flags, Mode::empty()).map_err(|errno| RootError::Refused {
            operation: "open root",
            path: PathBuf::from("/"),
            root: path.to_path_buf(),
            source: errno.into(),
        })?;
        Ok(Root { fd, path: path.to_path_buf() })
    }

    /// Uses an open directory as a root. `path` is only for error messages.
    pub fn from_fd(fd: OwnedFd, path: impl Into<PathBuf>) -> Root {
        Root { fd, path: path.into() }
    }

    /// Duplicates the handle.
    ///
    /// # Errors
    ///
    /// Fails if the open file limit is reached.
    pub fn try_clone(&self) -> Result<Root> {
        let fd = self.fd.try_clone().map_err(|source| self.refused("duplicate", Path::new("/"), source))?;
        Ok(Root { fd, path: self.path.clone() })
    }

    /// Opens the directory at `path` as a new root, following symlinks within this root.
    ///
    /// # Errors
    ///
    /// Fails if `path` cannot be resolved or is not a directory.
    pub fn subroot(&self, path: impl AsRef<Path>) -> Result<Root> {
        let path = path.as_ref();
        let fd = self.resolve("open root", path, OFlags::PATH | OFlags::DIRECTORY, Mode::empty())?;
        Ok(Root { fd, path: self.path.join(strip_root(path)) })
    }

    /// Returns the host path that the root was opened with. Use this path only in messages. Accessing a file
    /// through the host path would let symlinks escape the root.
    pub fn host_path(&self) -> &Path {
        &self.path
    }

    fn refused(&self, operation: &'static str, path: &Path, source: impl Into<io::Error>) -> RootError {
        RootError::Refused {
            operation,
            path: path.to_path_buf(),
            root: self.path.clone(),
            source: source.into(),
        }
    }

    fn resolve(&self, operation: &'static str, path: &Path, flags: OFlags, mode: Mode) -> Result<OwnedFd> {
        self.resolve_by(ResolveFlags::IN_ROOT, operation, path, flags, mode)
    }

    fn resolve_by(
        &self,
        rule: ResolveFlags,
        operation: &'static str,
        path: &Path,
        flags: OFlags,
        mode: Mode,
    ) -> Result<OwnedFd> {
        let mut tries = 0;
        loop {
            match open_in_root(self.fd.as_fd(), path, flags, mode, rule) {
                // A concurrent rename anywhere on the system can interfere with resolving `..`. openat2(2)
                // advises retrying.
                Err(Errno::AGAIN) if tries < RACE_RETRIES => tries += 1,
                Err(Errno::INTR) => {}
                Err(errno) => return Err(self.refused(operation, path, errno)),
                Ok(fd) => return Ok(fd),
            }
        }
    }

    /// Opens `path` with `flags`, following symlinks within the root unless `OFlags::NOFOLLOW` is set. `mode`
    /// applies only if a file is created.
    ///
    /// # Errors
    ///
    /// Fails if `path` cannot be resolved, traverses a procfs magic link, or cannot be opened with `flags`.
    pub fn open_with(&self, path: impl AsRef<Path>, flags: OFlags, mode: u32) -> Result<OwnedFd> {
        self.resolve("open", path.as_ref(), flags, Mode::from_raw_mode(mode))
    }

    /// Opens a regular file for reading.
    ///
    /// # Errors
    ///
    /// Fails if `path` cannot be resolved or read. Other file types fail with `EINVAL` without being opened,
    /// because opening a device can have side effects such as arming a watchdog.
    pub fn open_file(&self, path: impl AsRef<Path>) -> Result<File> {
        self.open_regular(path.as_ref(), Links::Follow)
    }

    /// Opens a regular file for reading, following a final symlink only if `links` allows it.
    ///
    /// # Errors
    ///
    /// Fails like [`Root::open_file`], or with `EXDEV` if reopening through `/proc` yields a different file.
    pub fn open_regular(&self, path: &Path, links: Links) -> Result<File> {
        let place = self.open_path(path, links)?;
        let stat = rustix::fs::fstat(&place).map_err(|errno| self.refused("stat", path, errno))?;
        if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
            return Err(self.refused("open", path, Errno::INVAL));
        }
        // Reopen the checked inode through /proc, in case the path was replaced. If /proc is an ordinary
        // directory from the container's image, this could reach a FIFO or another file, so avoid blocking
        // and compare inodes.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        match rustix::fs::open(proc_path(place.as_fd()), flags, Mode::empty()) {
            Ok(file) => {
                let opened = rustix::fs::fstat(&file).map_err(|errno| self.refused("stat", path, errno))?;
                if (opened.st_dev, opened.st_ino) != (stat.st_dev, stat.st_ino) {
                    return Err(self.refused("open", path, Errno::XDEV));
                }
                Ok(File::from(file))
            }
            // Without /proc, fall back to opening by path. The container's device rules still apply.
            Err(Errno::NOENT) => {
                let last = if links == Links::Keep { OFlags::NOFOLLOW } else { OFlags::empty() };
                let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | last;
                self.resolve("open", path, flags, Mode::empty()).map(File::from)
            }
            Err(errno) => Err(self.refused("open", path, errno)),
        }
    }

    /// Opens a directory for listing and for operations relative to it.
    ///
    /// # Errors
    ///
    /// Fails if `path` cannot be resolved or is not a readable directory.
    pub fn open_dir(&self, path: impl AsRef<Path>) -> Result<OwnedFd> {
        self.resolve("open directory", path.as_ref(), OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())
    }

    /// Opens `path` with `O_PATH`, which gives no access to its contents.
    ///
    /// # Errors
    ///
    /// Fails if `path` cannot be resolved within the root.
    pub fn open_path(&self, path: impl AsRef<Path>, links: Links) -> Result<OwnedFd> {
        let flags = if links == Links::Keep { OFlags::PATH | OFlags::NOFOLLOW } else { OFlags::PATH };
        self.resolve("open", path.as_ref(), flags, Mode::empty())
    }

    /// Opens `path` with `O_PATH` and `RESOLVE_BENEATH`, which rejects absolute symlinks. Use this if the
    /// tree is not a root filesystem. In such a tree, an absolute symlink is not meant to be resolved from
    /// the top of the tree.
    ///
    /// # Errors
    ///
    /// Fails if `path` cannot be resolved. The kind is [`io::ErrorKind::CrossesDevices`] if the path or a
    /// symlink is absolute or escapes the root.
    pub fn open_beneath(&self, path: impl AsRef<Path>) -> Result<OwnedFd> {
        self.resolve_by(ResolveFlags::BENEATH, "open", path.as_ref(), OFlags::PATH, Mode::empty())
    }

    /// Creates a new file and opens it for reading and writing.
    ///
    /// # Errors
    ///
    /// Fails if `path` already exists or has no file name, or its parent is missing or not writable.
    pub fn create_new(&self, path: impl AsRef<Path>, mode: u32) -> Result<File> {
        let path = path.as_ref();
        let (dir, name) = self.parent("create", path)?;
        let flags = OFlags::RDWR
            | OFlags::CREATE
            | OFlags::EXCL
            | OFlags::NOFOLLOW
            | OFlags::NOCTTY
            | OFlags::CLOEXEC;
        rustix::fs::openat(&dir, &name, flags, Mode::from_raw_mode(mode))
            .map(File::from)
            .map_err(|errno| self.refused("create", path, errno))
    }

    /// Creates or truncates a regular file and opens it for reading and writing, following symlinks within
    /// the root.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be opened or truncated, or if `path` exists with another type, such as a FIFO
    /// or device.
    pub fn create(&self, path: impl AsRef<Path>, mode: u32) -> Result<File> {
        let path = path.as_ref();
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NONBLOCK | OFlags::NOCTTY;
        let fd = self.resolve("create", path, flags, Mode::from_raw_mode(mode))?;
        let stat = rustix::fs::fstat(&fd).map_err(|errno| self.refused("stat", path, errno))?;
        if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
            return Err(self.refused("create", path, Errno::EXIST));
        }
        rustix::fs::ftruncate(&fd, 0).map_err(|errno| self.refused("truncate", path, errno))?;
        Ok(File::from(fd))
    }

    /// Opens the parent directory of `path`. Returns that directory and the file name, which are safe to pass
    /// to `*at` system calls such as unlinkat(2).
    ///
    /// # Errors
    ///
    /// Fails if `path` has no file name or its parent cannot be opened.
    pub fn parent_of(&self, path: impl AsRef<Path>) -> Result<(OwnedFd, OsString)> {
        self.parent("open parent of", path.as_ref())
    }

    fn parent(&self, operation: &'static str, path: &Path) -> Result<(OwnedFd, OsString)> {
        let no_name = || RootError::NoName { operation, path: path.to_path_buf(), root: self.path.clone() };
        let Some(Component::Normal(name)) = path.components().next_back() else { return Err(no_name()) };
        let parent = path.parent().ok_or_else(no_name)?;
        let dir = self.resolve(operation, parent, OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())?;
        Ok((dir, name.to_os_string()))
    }

    /// Creates a directory.
    ///
    /// # Errors
    ///
    /// Fails if `path` already exists or has no file name, or its parent is missing or not writable.
    pub fn mkdir(&self, path: impl AsRef<Path>, mode: u32) -> Result<()> {
        let path = path.as_ref();
        let (dir, name) = self.parent("create directory", path)?;
        rustix::fs::mkdirat(&dir, &name, Mode::from_raw_mode(mode))
            .map_err(|errno| self.refused("create directory", path, errno))
    }

    /// Creates a directory and any missing parents with `mode` (subject to the umask), and opens it. Existing
    /// directories are left unchanged, and symlinks are followed within the root.
    ///
    /// # Errors
    ///
    /// Fails if a component is not a directory, is a dangling symlink or cannot be created.
    pub fn mkdir_all(&self, path: impl AsRef<Path>, mode: u32) -> Result<OwnedFd> {
        let path = path.as_ref();
        match self.open_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => return other,
        }
        if let Some(parent) = path.parent()
            && !parent.as_os_str().is_empty()
        {
            self.mkdir_all(parent, mode)?;
        }
        match self.mkdir(path, mode) {
            // Tolerate concurrent creation. `open_dir` fails below if the entry is not a directory.
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        self.open_dir(path)
    }

    /// Creates a symlink at `path` that points to `target`.
    ///
    /// # Errors
    ///
    /// Fails if `path` already exists or has no file name, or its parent is missing or not writable.
    pub fn symlink(&self, target: impl AsRef<OsStr>, path: impl AsRef<Path>) -> Result<()> {
        let path = path.as_ref();
        let (dir, name) = self.parent("create symbolic link", path)?;
        rustix::fs::symlinkat(target.as_ref(), &dir, &name)
            .map_err(|errno| self.refused("create symbolic link", path, errno))
    }

    /// Creates `path` as a hard link to the file `existing`. Both paths are resolved inside the root. If
    /// `existing` is a symlink, the hard link refers to the symlink itself.
    ///
    /// # Errors
    ///
    /// Fails if `existing` is missing or a directory, `path` cannot be created, or the two are on different
    /// mounts.
    pub fn hardlink(&self, existing: impl AsRef<Path>, path: impl AsRef<Path>) -> Result<()> {
        let path = path.as_ref();
        let (from_dir, from_name) = self.parent("link", existing.as_ref())?;
        let (to_dir, to_name) = self.parent("link", path)?;
        rustix::fs::linkat(&from_dir, &from_name, &to_dir, &to_name, AtFlags::empty())
            .map_err(|errno| self.refused("link", path, errno))
    }

    /// Renames `from` to `to`, both inside the root.
    ///
    /// # Errors
    ///
    /// Fails if `from` is missing, `to` cannot be created or replaced, or the two are on different mounts.
    pub fn rename(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()> {
        let to = to.as_ref();
        let (from_dir, from_name) = self.parent("rename", from.as_ref())?;
        let (to_dir, to_name) = self.parent("rename", to)?;
        rustix::fs::renameat(&from_dir, &from_name, &to_dir, &to_name)
            .map_err(|errno| self.refused("rename", to, errno))
    }

    /// Creates a device node, FIFO, socket or empty file. `device` is used only for device nodes.
    ///
    /// # Errors
    ///
    /// Fails if `path` exists or its parent is missing. Device nodes other than an overlay whiteout
    /// (character device 0:0) also require `CAP_MKNOD`.
    pub fn mknod(&self, path: impl AsRef<Path>, kind: FileType, mode: u32, device: u64) -> Result<()> {
        let path = path.as_ref();
        let (dir, name) = self.parent("create node", path)?;
        rustix::fs::mknodat(&dir, &name, kind, Mode::from_raw_mode(mode), device)
            .map_err(|errno| self.refused("create node", path, errno))
    }

    /// Removes a file or symlink.
    ///
    /// # Errors
    ///
    /// Fails if `path` is missing or a directory, or its parent is not writable.
    pub fn unlink(&self, path: impl AsRef<Path>) -> Result<()> {
        let path = path.as_ref();
        let (dir, name) = self.parent("remove", path)?;
        rustix::fs::unlinkat(&dir, &name, AtFlags::empty())
            .map_err(|errno| self.refused("remove", path, errno))
    }

    /// Removes an empty directory.
    ///
    /// # Errors
    ///
    /// Fails if `path` is missing, is not an empty directory, or is a mount point.
    pub fn rmdir(&self, path: impl AsRef<Path>) -> Result<()> {
        let path = path.as_ref();
        let (dir, name) = self.parent("remove directory", path)?;
        rustix::fs::unlinkat(&dir, &name, AtFlags::REMOVEDIR)
            .map_err(|errno| self.refused("remove directory", path, errno))
    }

    /// Recursively removes `path` without following symlinks. Succeeds if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails if `path` has no file name or an entry cannot be removed. A mount point in the tree causes
    /// `EBUSY`.
    pub fn remove_all(&self, path: impl AsRef<Path>) -> Result<()> {
        let path = path.as_ref();
        let (dir, name) = match self.parent("remove", path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            other => other?,
        };
        remove_tree_at(dir.as_fd(), &name).map_err(|source| self.refused("remove", path, source))
    }

    /// Returns the target of a symlink.
    ///
    /// # Errors
    ///
    /// Fails if `path` cannot be resolved or is not a symlink.
    pub fn readlink(&self, path: impl AsRef<Path>) -> Result<PathBuf> {
        let path = path.as_ref();
        let (dir, name) = self.parent("read link", path)?;
        let target = rustix::fs::readlinkat(&dir, &name, Vec::new())
            .map_err(|errno| self.refused("read link", path, errno))?;
        Ok(PathBuf::from(OsString::from_vec(target.into_bytes())))
    }

    /// Returns the metadata of the file at `path`.
    ///
    /// # Errors
    ///
    /// Fails if `path` cannot be resolved within the root.
    pub fn stat(&self, path: impl AsRef<Path>, links: Links) -> Result<Stat> {
        let path = path.as_ref();
        let fd = self.open_path(path, links)?;
        rustix::fs::fstat(&fd).map_err(|errno| self.refused("stat", path, errno))
    }

    /// Returns whether `path` exists, even as a dangling symlink.
    pub fn exists(&self, path: impl AsRef<Path>) -> bool {
        self.open_path(path, Links::Keep).is_ok()
    }

    /// Returns the names of a directory's entries, sorted bytewise, excluding `.` and `..`.
    ///
    /// # Errors
    ///
    /// Fails if `path` cannot be resolved or is not a readable directory.
    pub fn read_dir(&self, path: impl AsRef<Path>) -> Result<Vec<OsString>> {
        let path = path.as_ref();
        let fd = self.open_dir(path)?;
        list_dir(fd.as_fd()).map_err(|source| self.refused("list", path, source))
    }

    /// Lists the names of a file's extended attributes.
    ///
    /// # Errors
    ///
    /// Fails if `path` cannot be resolved or [`list_xattrs`] fails.
    pub fn list_xattrs(&self, path: impl AsRef<Path>, links: Links) -> Result<Vec<OsString>> {
        let path = path.as_ref();
        let fd = self.open_path(path, links)?;
        list_xattrs(fd.as_fd()).map_err(|source| self.refused("list extended attributes of", path, source))
    }

    /// Returns the value of an extended attribute, or `None` if it is not set.
    ///
    /// # Errors
    ///
    /// Fails if `path` cannot be resolved or [`get_xattr`] fails.
    pub fn get_xattr(&self, path: impl AsRef<Path>, links: Links, name: &OsStr) -> Result<Option<Vec<u8>>> {
        let path = path.as_ref();
        let fd = self.open_path(path, links)?;
        get_xattr(fd.as_fd(), name).map_err(|source| self.refused("read extended attribute of", path, source))
    }

    /// Sets an extended attribute.
    ///
    /// # Errors
    ///
    /// Fails if `path` cannot be resolved or [`set_xattr`] fails.
    pub fn set_xattr(&self, path: impl AsRef<Path>, links: Links, name: &OsStr, value: &[u8]) -> Result<()> {
        let path = path.as_ref();
        let fd = self.open_path(path, links)?;
        set_xattr(fd.as_fd(), name, value)
            .map_err(|source| self.refused("set extended attribute of", path, source))
    }

    /// Changes a file's owner and group. The kernel clears the set-user-ID bit when the owner changes, so set
    /// the file's mode after this call.
    ///
    /// # Errors
    ///
    /// Fails if `path` cannot be resolved or [`set_owner`] fails.
    pub fn chown(&self, path: impl AsRef<Path>, links: Links, owner: Owner) -> Result<()> {
        let path = path.as_ref();
        let fd = self.open_path(path, links)?;
        set_owner(fd.as_fd(), owner).map_err(|source| self.refused("change owner of", path, source))
    }

    /// Changes a file's permission bits. Always follows symlinks, which have no mode of their own.
    ///
    /// # Errors
    ///
    /// Fails if `path` cannot be resolved or [`set_mode`] fails.
    pub fn chmod(&self, path: impl AsRef<Path>, mode: u32) -> Result<()> {
        let path = path.as_ref();
        let fd = self.open_path(path, Links::Follow)?;
        set_mode(fd.as_fd(), mode).map_err(|source| self.refused("change mode of", path, source))
    }

    /// Sets a file's timestamps. `times` is `(access time, modification time)`.
    ///
    /// # Errors
    ///
    /// Fails if `path` cannot be resolved or [`set_times`] fails.
    pub fn set_times(&self, path: impl AsRef<Path>, links: Links, times: (FileTime, FileTime)) -> Result<()> {
        let path = path.as_ref();
        let fd = self.open_path(path, links)?;
        set_times(fd.as_fd(), times.0, times.1).map_err(|source| self.refused("set times of", path, source))
    }
}

impl AsFd for Root {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

fn strip_root(path: &Path) -> PathBuf {
    path.components().filter(|c| matches!(c, Component::Normal(_))).collect()
}

/// Opens `path` within `root` with a single openat2(2) call. If `path` is empty, opens `root` itself.
fn open_in_root(
    root: BorrowedFd<'_>,
    path: &Path,
    flags: OFlags,
    mode: Mode,
    rule: ResolveFlags,
) -> rustix::io::Result<OwnedFd> {
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    let resolve = rule | ResolveFlags::NO_MAGICLINKS;
    // Unlike openat, openat2 rejects a nonzero mode unless a file is being created.
    let mode = if flags.intersects(OFlags::CREATE | OFlags::TMPFILE) { mode } else { Mode::empty() };
    rustix::fs::openat2(root, path, flags | OFlags::CLOEXEC, mode, resolve)
}

/// Returns the names of an open directory's entries, sorted bytewise, excluding `.` and `..`.
///
/// # Errors
///
/// Fails if `dir` is not a readable directory.
pub fn list_dir(dir: BorrowedFd<'_>) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if name != b"." && name != b".." {
            names.push(OsStr::from_bytes(name).to_os_string());
        }
    }
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests;
