//! Network namespaces: creating them, pinning them with bind mounts, opening them and running code inside
//! them.

use crate::file_system::FileSystem;
use rustix::fd::{AsFd, BorrowedFd, OwnedFd};
use rustix::fs::{Mode, OFlags};
use rustix::mount::{MountFlags, UnmountFlags};
use std::io;
use std::path::{Path, PathBuf};

/// The ioctl that returns a socket's network namespace (linux/sockios.h).
const SIOCGSKNS: libc::Ioctl = 0x894c;

/// A failed network namespace operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An operation on a namespace file failed.
    #[error("failed to {operation} network namespace {path}")]
    Path {
        /// The failed action.
        operation: &'static str,
        /// Path of the namespace file.
        path: PathBuf,
        /// The underlying system call error.
        #[source]
        source: io::Error,
    },
    /// An operation on the namespace itself failed, such as entering it.
    #[error("failed to {operation} network namespace")]
    Step {
        /// The failed action.
        operation: &'static str,
        /// The underlying system call error.
        #[source]
        source: io::Error,
    },
    /// No namespace is mounted at the path, typically because the host was rebooted.
    #[error("{path} is not a network namespace")]
    NotNamespace {
        /// The path that was opened.
        path: PathBuf,
    },
}

/// A handle to a network namespace, which keeps the namespace alive.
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
    /// Opens the calling thread's network namespace.
    ///
    /// # Errors
    ///
    /// Fails if `/proc/thread-self/ns/net` cannot be opened.
    pub fn current() -> Result<Self, Error> {
        Self::open_file(Path::new("/proc/thread-self/ns/net"))
    }

    /// Opens the network namespace of process `pid`.
    ///
    /// # Errors
    ///
    /// Fails if the process does not exist or is inaccessible.
    pub fn of_process(pid: u32) -> Result<Self, Error> {
        Self::open_file(&PathBuf::from(format!("/proc/{pid}/ns/net")))
    }

    /// Opens the network namespace that `socket` belongs to.
    ///
    /// # Errors
    ///
    /// Fails if `socket` is not a socket, or the caller lacks `CAP_NET_ADMIN` over its namespace.
    pub fn of_socket(socket: impl AsFd) -> Result<Self, Error> {
        use rustix::fd::{AsRawFd, FromRawFd};
        // SAFETY: `SIOCGSKNS` takes no argument, and `socket` stays open during the call.
        match unsafe { libc::ioctl(socket.as_fd().as_raw_fd(), SIOCGSKNS) } {
            -1 => Err(step("open a socket's")(io::Error::last_os_error())),
            // SAFETY: `fd` is a new file descriptor with no other owner.
            fd => Ok(Self { fd: unsafe { OwnedFd::from_raw_fd(fd) } }),
        }
    }

    /// Opens the namespace mounted at `path`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Path`] if `path` cannot be opened, or [`Error::NotNamespace`] if it is an ordinary
    /// file.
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
        if FileSystem::from(rustix::fs::fstatfs(&fd).map_err(fail)?) != FileSystem::Nsfs {
            return Err(Error::NotNamespace { path: path.to_owned() });
        }
        Ok(Self { fd })
    }

    /// Creates a namespace that is not mounted anywhere.
    ///
    /// # Errors
    ///
    /// Fails without `CAP_SYS_ADMIN`, or if the namespace limit is reached.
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

    /// Creates a namespace, bind-mounts it at `path`, and runs `inside` in the new namespace.
    ///
    /// The file at `path` is created if it is missing, and must not already have a namespace mounted on it.
    /// Using `inside` is cheaper than entering the namespace later.
    ///
    /// # Errors
    ///
    /// Fails if the file, namespace or bind mount cannot be created, or if `inside` panics.
    pub fn create<T: Send>(path: &Path, inside: impl FnOnce() -> T + Send) -> Result<(Self, T), Error> {
        Self::create_for(None, path, inside)
    }

    /// Creates a network namespace like [`Self::create`]. If `owner` is given, it must be the path of a user
    /// namespace. That user namespace becomes the owner of the new network namespace.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::create`], or if the user namespace cannot be opened or entered.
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
        drop(rustix::fs::open(path, flags, Mode::RUSR).map_err(fail("create the mount point for"))?);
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
        made.map(|fd| Self { fd }).map_err(step("create a user namespace's"))
    }

    /// Runs `f` in this namespace on a temporary thread, so that the caller's threads never switch
    /// namespaces.
    ///
    /// # Errors
    ///
    /// Fails if the namespace cannot be entered or `f` panics.
    pub fn run<T: Send>(&self, f: impl FnOnce() -> T + Send) -> Result<T, Error> {
        std::thread::scope(|scope| {
            scope
                .spawn(|| {
                    self.enter()?;
                    Ok(f())
                })
                .join()
                .unwrap_or_else(|_| Err(step("run in")(io::Error::other("the helper thread panicked"))))
        })
    }

    /// Permanently moves the calling thread into this namespace. Use only on a dedicated thread.
    ///
    /// # Errors
    ///
    /// Fails without `CAP_SYS_ADMIN`.
    pub fn enter(&self) -> Result<(), Error> {
        use rustix::fd::AsRawFd;
        // SAFETY: setns(2) takes a descriptor, which `self` keeps open, and changes only the calling thread's
        // network namespace; no memory is involved.
        let result = unsafe { libc::setns(self.fd.as_raw_fd(), libc::CLONE_NEWNET) };
        if result == 0 { Ok(()) } else { Err(step("enter")(io::Error::last_os_error())) }
    }

    /// Returns the device and inode numbers that identify the namespace.
    ///
    /// # Errors
    ///
    /// Fails if fstat(2) fails.
    pub fn identity(&self) -> Result<(u64, u64), Error> {
        let stat = rustix::fs::fstat(&self.fd).map_err(|errno| step("stat")(errno.into()))?;
        Ok((stat.st_dev, stat.st_ino))
    }
}

/// Unmounts the namespace at `path` and removes the file. The kernel destroys the namespace once it has no
/// other references.
///
/// # Errors
///
/// Fails if the unmount or removal fails. A missing mount or file is not an error.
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
            // An interrupted and retried creation can leave stacked mounts.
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

/// Moves the calling thread into a new network namespace. Use only on a dedicated thread.
///
/// # Errors
///
/// Fails without `CAP_SYS_ADMIN`, or if the namespace limit is reached.
pub fn unshare_network() -> Result<(), Error> {
    // SAFETY: unshare(2) with CLONE_NEWNET changes only the calling thread's network namespace; no memory is
    // involved.
    let result = unsafe { libc::unshare(libc::CLONE_NEWNET) };
    if result == 0 { Ok(()) } else { Err(step("unshare")(io::Error::last_os_error())) }
}

fn step(operation: &'static str) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Step { operation, source }
}
