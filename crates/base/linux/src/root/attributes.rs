//! File metadata access through file descriptors: owner, mode, timestamps and extended attributes.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;

use rustix::fs::{AtFlags, Gid, Mode, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;

/// The ownership to set on a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Owner {
    /// The new user ID, or `None` to leave it unchanged.
    pub uid: Option<u32>,
    /// The new group ID, or `None` to leave it unchanged.
    pub gid: Option<u32>,
}

/// A file timestamp, which may precede the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileTime {
    /// Seconds since 1970-01-01T00:00:00Z.
    pub seconds: i64,
    /// Nanoseconds within the second, 0 to 999 999 999.
    pub nanoseconds: u32,
}

/// Returns the `/proc/self/fd` path of `fd`, for system calls that do not accept `O_PATH` file descriptors.
/// If `fd` refers to a symlink, the path resolves to the symlink itself.
pub(super) fn proc_path(fd: BorrowedFd<'_>) -> String {
    format!("/proc/self/fd/{}", fd.as_raw_fd())
}

/// Lists the extended attribute names of `fd`, which may be opened with `O_PATH`. Returns an empty list if
/// the filesystem does not support extended attributes.
///
/// # Errors
///
/// Fails if `/proc` is not mounted or listxattr(2) fails.
pub fn list_xattrs(fd: BorrowedFd<'_>) -> io::Result<Vec<OsString>> {
    let path = proc_path(fd);
    loop {
        let size = match rustix::fs::listxattr_query(&path) {
            Ok(0) | Err(Errno::OPNOTSUPP) => return Ok(Vec::new()),
            other => other?,
        };
        let mut list = vec![0u8; size];
        match rustix::fs::listxattr(&path, &mut list[..]) {
            // The list grew between the two calls.
            Err(Errno::RANGE) => {}
            Err(errno) => return Err(errno.into()),
            Ok(length) => {
                let names = list[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty());
                return Ok(names.map(|name| OsStr::from_bytes(name).to_os_string()).collect());
            }
        }
    }
}

/// Reads an extended attribute of `fd`, which may be opened with `O_PATH`. Returns `None` if the attribute is
/// unset or unsupported.
///
/// # Errors
///
/// Fails if `/proc` is not mounted or permission is denied.
pub fn get_xattr(fd: BorrowedFd<'_>, name: &OsStr) -> io::Result<Option<Vec<u8>>> {
    let path = proc_path(fd);
    loop {
        let size = match rustix::fs::getxattr_query(&path, name) {
            Err(Errno::NODATA | Errno::OPNOTSUPP) => return Ok(None),
            other => other?,
        };
        let mut value = vec![0u8; size];
        match rustix::fs::getxattr(&path, name, &mut value[..]) {
            Err(Errno::RANGE) => {}
            Err(Errno::NODATA) => return Ok(None),
            Err(errno) => return Err(errno.into()),
            Ok(length) => {
                value.truncate(length);
                return Ok(Some(value));
            }
        }
    }
}

/// Sets an extended attribute on `fd`, which may be opened with `O_PATH`.
///
/// # Errors
///
/// Fails if `/proc` is not mounted, permission is denied, or the attribute is unsupported or too large.
pub fn set_xattr(fd: BorrowedFd<'_>, name: &OsStr, value: &[u8]) -> io::Result<()> {
    Ok(rustix::fs::setxattr(proc_path(fd), name, value, XattrFlags::empty())?)
}

/// Removes an extended attribute from `fd`, which may be opened with `O_PATH`.
///
/// # Errors
///
/// Fails if `/proc` is not mounted, permission is denied, or the attribute is not set.
pub fn remove_xattr(fd: BorrowedFd<'_>, name: &OsStr) -> io::Result<()> {
    Ok(rustix::fs::removexattr(proc_path(fd), name)?)
}

/// Sets the owner and group of `fd`, which may be a symlink opened with `O_PATH`.
///
/// # Errors
///
/// Fails if permission is denied, an ID is not mapped in the user namespace, or the filesystem is read-only.
pub fn set_owner(fd: BorrowedFd<'_>, owner: Owner) -> io::Result<()> {
    let (uid, gid) = (owner.uid.map(Uid::from_raw), owner.gid.map(Gid::from_raw));
    Ok(rustix::fs::chownat(fd, "", uid, gid, AtFlags::EMPTY_PATH)?)
}

/// Sets the permission bits of `fd`, which may be opened with `O_PATH`.
///
/// # Errors
///
/// Fails if `/proc` is not mounted, permission is denied, or the filesystem is read-only.
pub fn set_mode(fd: BorrowedFd<'_>, mode: u32) -> io::Result<()> {
    Ok(rustix::fs::chmod(proc_path(fd), Mode::from_raw_mode(mode))?)
}

/// Sets the access and modification times of `fd`, which may be opened with `O_PATH`.
///
/// # Errors
///
/// Fails if a timestamp is invalid, permission is denied, or the filesystem is read-only.
pub fn set_times(fd: BorrowedFd<'_>, accessed: FileTime, modified: FileTime) -> io::Result<()> {
    let spec = |time: FileTime| Timespec { tv_sec: time.seconds, tv_nsec: i64::from(time.nanoseconds) };
    let times = Timestamps { last_access: spec(accessed), last_modification: spec(modified) };
    Ok(rustix::fs::utimensat(fd, "", &times, AtFlags::EMPTY_PATH)?)
}
