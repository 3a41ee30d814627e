//! Network namespaces: creating one and keeping it with a bind mount, opening one by path or process, running
//! code inside one.

use rustix::fd::{AsFd, BorrowedFd, OwnedFd};
use rustix::fs::{Mode, OFlags};
use rustix::mount::{MountFlags, UnmountFlags};
use std::io;
use std::path::{Path, PathBuf};

/// `NSFS_MAGIC` of statfs(2).
const NSFS_MAGIC: i64 = 0x6e73_6673;
/// From linux/sockios.h.
const SIOCGSKNS: libc::Ioctl = 0x894c;

/// Why an operation on a network namespace failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A step on a path failed.
    #[error("{operation} network namespace {path}")]
    Path {
        /// The failed action.
        operation: &'static str,
        /// The path.
        path: PathBuf,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// A step without a path failed.
    #[error("{operation} network namespace")]
    Step {
        /// The failed action.
        operation: &'static str,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// The path is a plain file, so the namespace no longer exists (because the machine was restarted).
    #[error("{path} is no network namespace")]
    NotNamespace {
        /// The path.
        path: PathBuf,
    },
}

/// An open network namespace. It lives at least as long as this descriptor.
#[derive(Debug)]
pub struct NetNs {
    fd: OwnedFd,
}

impl AsFd for NetNs {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl NetNs {
    /// The calling thread's namespace.
    pub fn current() -> Result<Self, Error> {
        Self::open_file(Path::new("/proc/thread-self/ns/net"))
    }

    /// A process's namespace.
    pub fn of_process(pid: u32) -> Result<Self, Error> {
        Self::open_file(&PathBuf::from(format!("/proc/{pid}/ns/net")))
    }

    /// A socket's namespace.
    pub fn of_socket(socket: impl AsFd) -> Result<Self, Error> {
        use rustix::fd::{AsRawFd, FromRawFd};
        // SAFETY: SIOCGSKNS takes no argument and returns a new descriptor; `socket` keeps its own open.
        match unsafe { libc::ioctl(socket.as_fd().as_raw_fd(), SIOCGSKNS) } {
            -1 => Err(step("open a socket's")(io::Error::last_os_error())),
            // SAFETY: the descriptor is new, so nobody else owns it.
            fd => Ok(Self { fd: unsafe { OwnedFd::from_raw_fd(fd) } }),
        }
    }

    /// Opens the namespace that is mounted on a path.
    pub fn open(path: &Path) -> Result<Self, Error> {
        Self::open_file(path)
    }

    fn open_file(path: &Path) -> Result<Self, Error> {
        let fail = |source: rustix::io::Errno| Error::Path {
            operation: "open",
            path: path.to_owned(),
            source: source.into(),
        };
        let fd = rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).map_err(fail)?;
        let kind = rustix::fs::fstatfs(&fd).map_err(fail)?.f_type;
        if kind != NSFS_MAGIC {
            return Err(Error::NotNamespace { path: path.to_owned() });
        }
        Ok(Self { fd })
    }

    /// Creates a namespace without a name.
    pub fn anonymous() -> Result<Self, Error> {
        std::thread::scope(|scope| {
            scope
                .spawn(|| {
                    unshare_network()?;
                    Self::current()
                })
                .join()
                .unwrap_or_else(|_| Err(step("unshare")(io::Error::other("the helper thread panicked"))))
        })
    }

    /// Creates a namespace and mounts it on `path`. The file is created if necessary, and must not already be
    /// a namespace. `inside` runs in the namespace, in the thread that created it, so that the namespace need
    /// not be entered again.
    pub fn create<T: Send>(path: &Path, inside: impl FnOnce() -> T + Send) -> Result<(Self, T), Error> {
        Self::create_for(None, path, inside)
    }

    /// The same for a namespace that belongs to a user namespace, if the path of one is given.
    pub fn create_for<T: Send>(
        owner: Option<&Path>,
        path: &Path,
        inside: impl FnOnce() -> T + Send,
    ) -> Result<(Self, T), Error> {
        let fail = |operation| {
            move |source: rustix::io::Errno| Error::Path {
                operation,
                path: path.to_owned(),
                source: source.into(),
            }
        };
        let flags = OFlags::RDONLY | OFlags::CREATE | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        drop(rustix::fs::open(path, flags, Mode::RUSR).map_err(fail("make the mount point of"))?);
        std::thread::scope(|scope| {
            scope
                .spawn(|| {
                    match owner {
                        Some(owner) => Self::owned_by(owner)?.enter()?,
                        None => unshare_network()?,
                    }
                    let netns = Self::current()?;
                    rustix::mount::mount("/proc/thread-self/ns/net", path, "none", MountFlags::BIND, None)
                        .map_err(fail("bind"))?;
                    Ok((netns, inside()))
                })
                .join()
                .unwrap_or_else(|_| Err(step("create")(io::Error::other("the helper thread panicked"))))
        })
    }

    fn owned_by(owner: &Path) -> Result<Self, Error> {
        let made = crate::namespace::open(owner).and_then(|owner| crate::userns::new_network(owner.as_fd()));
        made.map(|fd| Self { fd }).map_err(step("give a user namespace its"))
    }

    /// Runs `f` in this namespace, in a new thread that ends afterwards. So the caller's threads never change
    /// their namespace.
    pub fn run<T: Send>(&self, f: impl FnOnce() -> T + Send) -> Result<T, Error> {
        std::thread::scope(|scope| {
            scope
                .spawn(|| {
                    self.enter()?;
                    Ok(f())
                })
                .join()
                .unwrap_or_else(|_| Err(step("run in")(io::Error::other("the thread inside panicked"))))
        })
    }

    /// Moves the calling thread into this namespace for good. This is for threads that the caller owns.
    pub fn enter(&self) -> Result<(), Error> {
        use rustix::fd::AsRawFd;
        // SAFETY: setns(2) takes a descriptor, which `self` keeps open, and changes only the calling thread's network
        // namespace; no memory is involved.
        let result = unsafe { libc::setns(self.fd.as_raw_fd(), libc::CLONE_NEWNET) };
        if result == 0 { Ok(()) } else { Err(step("enter")(io::Error::last_os_error())) }
    }

    /// Device and inode. They are equal if the namespaces are the same.
    pub fn identity(&self) -> Result<(u64, u64), Error> {
        let stat = rustix::fs::fstat(&self.fd).map_err(|errno| step("stat")(errno.into()))?;
        Ok((stat.st_dev, stat.st_ino))
    }
}

/// Removes the mount and the file. The namespace ends when nothing else uses it. It is not an error if they
/// no longer exist.
pub fn delete(path: &Path) -> Result<(), Error> {
    let fail = |operation| {
        move |source: rustix::io::Errno| Error::Path {
            operation,
            path: path.to_owned(),
            source: source.into(),
        }
    };
    loop {
        match rustix::mount::unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
            // There may be several mounts on top of each other, if a creation was interrupted and repeated.
            Ok(()) => {}
            Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOENT) => break,
            Err(errno) => return Err(fail("unmount")(errno)),
        }
    }
    match rustix::fs::unlink(path) {
        Ok(()) | Err(rustix::io::Errno::NOENT) => Ok(()),
        Err(errno) => Err(fail("remove the mount point of")(errno)),
    }
}

/// Moves the calling thread into a new network namespace. This is for threads that the caller owns.
pub fn unshare_network() -> Result<(), Error> {
    // SAFETY: unshare(2) with CLONE_NEWNET changes only the calling thread's network namespace; no memory is involved.
    let result = unsafe { libc::unshare(libc::CLONE_NEWNET) };
    if result == 0 { Ok(()) } else { Err(step("unshare")(io::Error::last_os_error())) }
}

fn step(operation: &'static str) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Step { operation, source }
}
