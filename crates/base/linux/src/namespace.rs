//! Linux namespaces: opening, joining and unsharing them, and writing user namespace ID maps.
//!
//! [`join`] and [`unshare`] affect only the calling thread, so moving a whole process requires it to be
//! single-threaded.

use std::{
    fs, io,
    ops::{BitOr, BitOrAssign},
    os::fd::{AsFd, AsRawFd, OwnedFd},
    path::Path,
};

/// A set of namespace types, stored as `CLONE_NEW*` flags.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Namespaces(u32);

impl Namespaces {
    /// The empty set.
    pub const EMPTY: Namespaces = Namespaces(0);
    /// The mount namespace.
    pub const MOUNT: Namespaces = Namespaces(libc::CLONE_NEWNS as u32);
    /// The cgroup namespace, which isolates the cgroup root.
    pub const CGROUP: Namespaces = Namespaces(libc::CLONE_NEWCGROUP as u32);
    /// The UTS namespace, which isolates the hostname and domain name.
    pub const UTS: Namespaces = Namespaces(libc::CLONE_NEWUTS as u32);
    /// The IPC namespace, which isolates System V IPC and POSIX message queues.
    pub const IPC: Namespaces = Namespaces(libc::CLONE_NEWIPC as u32);
    /// The user namespace, which isolates user and group IDs.
    pub const USER: Namespaces = Namespaces(libc::CLONE_NEWUSER as u32);
    /// The PID namespace.
    pub const PID: Namespaces = Namespaces(libc::CLONE_NEWPID as u32);
    /// The network namespace.
    pub const NETWORK: Namespaces = Namespaces(libc::CLONE_NEWNET as u32);
    /// The time namespace, which offsets the monotonic and boot clocks.
    pub const TIME: Namespaces = Namespaces(libc::CLONE_NEWTIME as u32);

    /// Returns whether the set contains all members of `other`.
    pub fn contains(self, other: Namespaces) -> bool {
        self.0 & other.0 == other.0
    }

    /// Returns whether the set is empty.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns the set without the members of `other`.
    #[must_use]
    pub fn without(self, other: Namespaces) -> Namespaces {
        Namespaces(self.0 & !other.0)
    }

    /// Returns the set as clone(2) flags.
    pub fn bits(self) -> u32 {
        self.0
    }

    /// If this set contains exactly one namespace type, returns that type's file name in `/proc/PID/ns`, such
    /// as `net`.
    pub fn file_name(self) -> Option<&'static str> {
        Some(match self {
            Namespaces::MOUNT => "mnt",
            Namespaces::CGROUP => "cgroup",
            Namespaces::UTS => "uts",
            Namespaces::IPC => "ipc",
            Namespaces::USER => "user",
            Namespaces::PID => "pid",
            Namespaces::NETWORK => "net",
            Namespaces::TIME => "time",
            _ => return None,
        })
    }
}

impl BitOr for Namespaces {
    type Output = Namespaces;

    fn bitor(self, other: Namespaces) -> Namespaces {
        Namespaces(self.0 | other.0)
    }
}

impl BitOrAssign for Namespaces {
    fn bitor_assign(&mut self, other: Namespaces) {
        self.0 |= other.0;
    }
}

/// Opens the namespace file at `path`. The file may be an entry such as `/proc/PID/ns/net`, or a bind mount
/// of such an entry. To check that the file really is a namespace, call [`kind_of`].
///
/// # Errors
///
/// Fails if `path` does not exist or is inaccessible.
pub fn open(path: &Path) -> io::Result<OwnedFd> {
    use rustix::fs::{Mode, OFlags};
    // The path could be a FIFO or a terminal, so avoid blocking or acquiring a controlling terminal.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?)
}

/// Opens a namespace of a process.
///
/// # Errors
///
/// Fails if `kind` is not a single namespace type, or the process does not exist or is inaccessible.
pub fn of_process(pid: i32, kind: Namespaces) -> io::Result<OwnedFd> {
    let name = kind.file_name().ok_or(io::ErrorKind::InvalidInput)?;
    open(Path::new(&format!("/proc/{pid}/ns/{name}")))
}

/// Returns the type of the namespace that `fd` refers to (`NS_GET_NSTYPE`, ioctl_nsfs(2)).
///
/// # Errors
///
/// Fails if `fd` is not a namespace.
pub fn kind_of(fd: impl AsFd) -> io::Result<Namespaces> {
    // SAFETY: the request takes no argument and only returns a number.
    let kind = unsafe { libc::ioctl(fd.as_fd().as_raw_fd(), libc::NS_GET_NSTYPE) };
    if kind < 0 { Err(io::Error::last_os_error()) } else { Ok(Namespaces(kind.cast_unsigned())) }
}

/// Returns whether two file descriptors refer to the same namespace.
///
/// # Errors
///
/// Fails if fstat(2) fails on either file descriptor.
pub fn are_same(a: impl AsFd, b: impl AsFd) -> io::Result<bool> {
    let identity =
        |fd: std::os::fd::BorrowedFd<'_>| rustix::fs::fstat(fd).map(|stat| (stat.st_dev, stat.st_ino));
    Ok(identity(a.as_fd())? == identity(b.as_fd())?)
}

/// Joins the namespace that `fd` refers to (setns(2)). If `fd` is a pidfd, joins the target process's
/// namespaces of the given `kinds`.
///
/// Joining a PID namespace affects only children created afterward.
///
/// # Errors
///
/// Fails if `fd` does not match `kinds`, the target process has exited, the caller lacks `CAP_SYS_ADMIN`, or
/// the namespace type requires a single-threaded caller.
pub fn join(fd: impl AsFd, kinds: Namespaces) -> io::Result<()> {
    // SAFETY: setns takes no pointers, and `fd` stays open for the duration of the borrow.
    let result = unsafe { libc::setns(fd.as_fd().as_raw_fd(), kinds.0.cast_signed()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Moves the caller into new namespaces (unshare(2)).
///
/// # Errors
///
/// Fails if the caller lacks privileges, a namespace limit is reached, or a multithreaded caller requests a
/// user namespace.
pub fn unshare(kinds: Namespaces) -> io::Result<()> {
    // SAFETY: with only CLONE_NEW* flags, unshare changes neither the descriptor table nor our memory.
    let result = unsafe { libc::unshare(kinds.0.cast_signed()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns the inode number of a process's namespace. Processes with the same number share the namespace.
///
/// # Errors
///
/// Fails if `kind` is not a single namespace type, or the process does not exist or is inaccessible.
pub fn inode(pid: i32, kind: Namespaces) -> io::Result<u64> {
    use std::os::unix::fs::MetadataExt;
    let name = kind.file_name().ok_or(io::ErrorKind::InvalidInput)?;
    Ok(fs::metadata(format!("/proc/{pid}/ns/{name}"))?.ino())
}

/// An ID mapping: the first ID inside the namespace, the first ID outside, and the length.
pub type IdRange = (u32, u32, u32);

/// Disables setgroups(2) in the user namespace of process `pid`. An unprivileged process must do this before
/// it can write the namespace's GID map (user_namespaces(7)).
///
/// # Errors
///
/// Fails if the process does not exist or its GID map has already been written.
pub fn deny_setgroups(pid: i32) -> io::Result<()> {
    fs::write(format!("/proc/{pid}/setgroups"), "deny")
}

/// Writes the UID and GID maps for the user namespace of process `pid`. Call this from the parent user
/// namespace.
///
/// # Errors
///
/// Fails if a map has already been written, is invalid, or contains IDs that the caller may not map.
pub fn write_id_maps(pid: i32, uids: &[IdRange], gids: &[IdRange]) -> io::Result<()> {
    let text = |ranges: &[IdRange]| -> String {
        ranges.iter().map(|(inside, outside, count)| format!("{inside} {outside} {count}\n")).collect()
    };
    fs::write(format!("/proc/{pid}/uid_map"), text(uids))?;
    fs::write(format!("/proc/{pid}/gid_map"), text(gids))
}
