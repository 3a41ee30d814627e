//! Exposes the host's `/dev/null` to containers through a read-only mount.
//!
//! If a container has no user namespace, the container's root user owns the host's device node. That user
//! could change the node's mode or owner for the whole host through a file descriptor or a writable bind
//! mount. A read-only mount prevents those changes but still allows reading from and writing to the device.

use std::{
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
    path::Path,
};

use gantry_linux::{
    mount::{Attributes, Depth, DetachedMount},
    process,
    root::{Links, Root},
};
use rustix::fs::{FileType, Mode, OFlags, Stat};

use crate::{
    error::{Context, Error, Result},
    privilege::Privilege,
};

/// Returns whether `stat` describes the null device.
pub fn is_null(stat: &Stat) -> bool {
    // Device numbers from Documentation/admin-guide/devices.txt.
    FileType::from_raw_mode(stat.st_mode).is_char_device() && stat.st_rdev == rustix::fs::makedev(1, 3)
}

/// Opens the host's /dev/null as the source for [`cloned`].
///
/// # Errors
///
/// Fails if the path cannot be opened or is not the null device (CVE-2025-31133).
pub fn of_host() -> Result<OwnedFd> {
    let words = || "open the host's /dev/null".to_owned();
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let null = rustix::fs::open("/dev/null", flags, Mode::empty()).context(words)?;
    if !is_null(&rustix::fs::fstat(&null).context(words)?) {
        return Err(Error::Config {
            field: "host".into(),
            problem: "/dev/null is not the null device".into(),
        });
    }
    Ok(null)
}

/// Creates a detached, read-only bind mount of `null`.
///
/// # Errors
///
/// Fails if the kernel rejects the mount, for example for lack of privileges.
pub fn cloned(null: impl AsFd) -> Result<DetachedMount> {
    let words = || "create a read-only mount of /dev/null".to_owned();
    let tree = DetachedMount::bind_fd(null.as_fd(), Depth::This, Path::new("/dev/null")).context(words)?;
    tree.set(Depth::This, Attributes::read_only()).context(words)?;
    Ok(tree)
}

/// Opens /dev/null through a read-only mount, for use as container stdio.
///
/// # Errors
///
/// Fails if the host's /dev/null is not the null device or cannot be mounted and reopened.
pub fn open(access: OFlags) -> Result<OwnedFd> {
    let tree = cloned(of_host()?)?;
    let path = format!("/proc/self/fd/{}", tree.as_fd().as_raw_fd());
    rustix::fs::open(path, access | OFlags::CLOEXEC, Mode::empty()).context(|| "open /dev/null".to_owned())
}

/// For each standard stream that refers to /dev/null, reopens the device through a read-only mount. Call this
/// before a container inherits the streams.
///
/// # Errors
///
/// Fails if [`open`] fails or a file descriptor cannot be replaced.
pub fn shield_stdio() -> Result<()> {
    if Privilege::current() == Privilege::User {
        // A rootless container has no permission to modify the device node.
        return Ok(());
    }
    let stdio = [rustix::stdio::stdin(), rustix::stdio::stdout(), rustix::stdio::stderr()];
    for (number, fd) in (0..).zip(stdio) {
        let words = || format!("replace file descriptor {number}");
        // Closed file descriptors stay closed.
        if !rustix::fs::fstat(fd).is_ok_and(|stat| is_null(&stat)) {
            continue;
        }
        let access = rustix::fs::fcntl_getfl(fd).context(words)? & OFlags::ACCMODE;
        process::place_fd(open(access)?.as_fd(), number).context(words)?;
    }
    Ok(())
}

/// Switches any standard stream that uses the host's /dev/null to the container's own /dev/null. Does nothing
/// if the container has no /dev/null. Call this function after entering the container's root, and pass the
/// host's /proc as `proc`.
///
/// Tools such as CRIU look up each open file in the container's mounts. That lookup would fail for the host's
/// /dev/null.
///
/// # Errors
///
/// Fails if a file descriptor cannot be inspected or replaced.
pub fn adopt(proc: BorrowedFd<'_>) -> Result<()> {
    let stdio = [rustix::stdio::stdin(), rustix::stdio::stdout(), rustix::stdio::stderr()];
    let mut own = None;
    for (number, fd) in (0..).zip(stdio) {
        if !rustix::fs::fstat(fd).is_ok_and(|stat| is_null(&stat)) {
            continue;
        }
        let words = || format!("replace file descriptor {number}");
        let Some(own) = own.get_or_insert_with(of_container) else { return Ok(()) };
        let access = rustix::fs::fcntl_getfl(fd).context(words)? & OFlags::ACCMODE;
        let path = format!("self/fd/{}", own.as_raw_fd());
        // Keep the host's device if mount flags or device rules deny the open.
        if let Ok(opened) = rustix::fs::openat(proc, path, access | OFlags::CLOEXEC, Mode::empty()) {
            process::place_fd(opened.as_fd(), number).context(words)?;
        }
    }
    Ok(())
}

/// Opens /dev/null in the current root without following a symlink. Returns `None` if the file cannot be
/// opened or is not the null device.
fn of_container() -> Option<OwnedFd> {
    let null = Root::open("/").ok()?.open_path("/dev/null", Links::Keep).ok()?;
    rustix::fs::fstat(&null).is_ok_and(|stat| is_null(&stat)).then_some(null)
}
