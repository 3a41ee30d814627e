//! The null device in the form that a container may have: the host's own, through a read-only mount.
//!
//! The host's node belongs to root, and so does a container without a user namespace. Through a descriptor or
//! a writable bind mount, it could change the mode or owner of `/dev/null` for the whole machine. A read-only
//! mount prevents that, and the device can still be read and written.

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

/// Whether it is the null device.
pub fn is_null(stat: &Stat) -> bool {
    // The numbers are those of Documentation/admin-guide/devices.txt.
    FileType::from_raw_mode(stat.st_mode).is_char_device() && stat.st_rdev == rustix::fs::makedev(1, 3)
}

/// The host's /dev/null, verified (CVE-2025-31133), as the source for [`cloned`].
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

/// A read-only mount of it.
pub fn cloned(null: impl AsFd) -> Result<DetachedMount> {
    let words = || "make a read-only mount of /dev/null".to_owned();
    let tree = DetachedMount::bind_fd(null.as_fd(), Depth::This, Path::new("/dev/null")).context(words)?;
    tree.set(Depth::This, Attributes::read_only()).context(words)?;
    Ok(tree)
}

/// Opens it for the standard streams of a container.
pub fn open(access: OFlags) -> Result<OwnedFd> {
    let tree = cloned(of_host()?)?;
    let path = format!("/proc/self/fd/{}", tree.as_fd().as_raw_fd());
    rustix::fs::open(path, access | OFlags::CLOEXEC, Mode::empty()).context(|| "open /dev/null".to_owned())
}

/// Replaces standard descriptors of this process that are the null device, before a container inherits them.
pub fn shield_stdio() -> Result<()> {
    if Privilege::current() == Privilege::User {
        // An ordinary user's container has no right over it that it could misuse.
        return Ok(());
    }
    let stdio = [rustix::stdio::stdin(), rustix::stdio::stdout(), rustix::stdio::stderr()];
    for (number, fd) in (0..).zip(stdio) {
        let words = || format!("replace descriptor {number}");
        // One that is closed stays so.
        if !rustix::fs::fstat(fd).is_ok_and(|stat| is_null(&stat)) {
            continue;
        }
        let access = rustix::fs::fcntl_getfl(fd).context(words)? & OFlags::ACCMODE;
        process::place_fd(open(access)?.as_fd(), number).context(words)?;
    }
    Ok(())
}

/// Replaces standard descriptors of this process that are the null device by the container's own device, if
/// it has one. Call this in the container's root, with the host's /proc.
///
/// A program may look for the mount of its descriptors, as criu does, but the host's device is on no mount of
/// the container.
pub fn adopt(proc: BorrowedFd<'_>) -> Result<()> {
    let stdio = [rustix::stdio::stdin(), rustix::stdio::stdout(), rustix::stdio::stderr()];
    let mut own = None;
    for (number, fd) in (0..).zip(stdio) {
        if !rustix::fs::fstat(fd).is_ok_and(|stat| is_null(&stat)) {
            continue;
        }
        let words = || format!("replace descriptor {number}");
        let Some(own) = own.get_or_insert_with(of_container) else { return Ok(()) };
        let access = rustix::fs::fcntl_getfl(fd).context(words)? & OFlags::ACCMODE;
        let path = format!("self/fd/{}", own.as_raw_fd());
        // If its mount or the container's device rules forbid this, the host's device stays.
        if let Ok(opened) = rustix::fs::openat(proc, path, access | OFlags::CLOEXEC, Mode::empty()) {
            process::place_fd(opened.as_fd(), number).context(words)?;
        }
    }
    Ok(())
}

/// The null device of this process's root. A link of that name is not followed.
fn of_container() -> Option<OwnedFd> {
    let null = Root::open("/").ok()?.open_path("/dev/null", Links::Keep).ok()?;
    rustix::fs::fstat(&null).is_ok_and(|stat| is_null(&stat)).then_some(null)
}
