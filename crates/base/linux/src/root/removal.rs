//! Recursively removes untrusted directory trees, however deeply they are nested. Removal never follows
//! symlinks or crosses mount points.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use super::list_dir;

/// Recursively removes the entry `name` from `dir` without following symlinks. Succeeds if it does not exist.
///
/// # Errors
///
/// Fails if an entry cannot be removed, such as one in an inaccessible directory without `CAP_DAC_OVERRIDE`.
/// A mount point in the tree causes `EBUSY`.
pub fn remove_tree_at(dir: BorrowedFd<'_>, name: &OsStr) -> io::Result<()> {
    match rustix::fs::unlinkat(dir, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => return Ok(()),
        // Linux returns EISDIR for a directory, while POSIX allows EPERM.
        Err(Errno::ISDIR | Errno::PERM) => {}
        Err(errno) => return Err(errno.into()),
    }
    empty_tree(dir, name)?;
    match rustix::fs::unlinkat(dir, name, AtFlags::REMOVEDIR) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

/// Maximum recursion depth, which bounds stack and file descriptor usage. A more deeply nested subtree is
/// moved to the top directory of the tree and removed in a later pass.
const REMOVE_DEPTH: usize = 128;

/// Empties the directory `name` in `dir`.
fn empty_tree(dir: BorrowedFd<'_>, name: &OsStr) -> io::Result<()> {
    let top = open_to_empty(dir, name)?;
    let mut moved = 0;
    // Repeat, because a pass may move deep subtrees into this directory.
    while !list_dir(top.as_fd())?.is_empty() {
        empty_directory(top.as_fd(), top.as_fd(), 0, &mut moved)?;
    }
    Ok(())
}

/// Opens a directory so that its contents can be removed. Fails if the directory is a mount point. The check
/// uses `RESOLVE_NO_XDEV`, because comparing device numbers would not detect a bind mount from the same
/// filesystem.
fn open_to_empty(dir: BorrowedFd<'_>, name: &OsStr) -> io::Result<OwnedFd> {
    let resolve = ResolveFlags::NO_XDEV | ResolveFlags::NO_SYMLINKS | ResolveFlags::BENEATH;
    loop {
        match rustix::fs::openat2(dir, name, DIRECTORY_ITSELF, Mode::empty(), resolve) {
            // Removing the mount point itself would give the same error.
            Err(Errno::XDEV) => return Err(Errno::BUSY.into()),
            Err(Errno::INTR | Errno::AGAIN) => {}
            other => return Ok(other?),
        }
    }
}

pub(super) const DIRECTORY_ITSELF: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

fn empty_directory(
    dir: BorrowedFd<'_>,
    top: BorrowedFd<'_>,
    depth: usize,
    moved: &mut u64,
) -> io::Result<()> {
    for name in list_dir(dir)? {
        match rustix::fs::unlinkat(dir, &name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => continue,
            Err(Errno::ISDIR | Errno::PERM) => {}
            Err(errno) => return Err(errno.into()),
        }
        if depth == REMOVE_DEPTH {
            move_up(dir, &name, top, moved)?;
            continue;
        }
        let child = open_to_empty(dir, &name)?;
        empty_directory(child.as_fd(), top, depth + 1, moved)?;
        drop(child);
        rustix::fs::unlinkat(dir, &name, AtFlags::REMOVEDIR)?;
    }
    Ok(())
}

/// Moves a deeply nested directory into `top`, to be removed by a later pass.
fn move_up(dir: BorrowedFd<'_>, name: &OsStr, top: BorrowedFd<'_>, moved: &mut u64) -> io::Result<()> {
    loop {
        *moved += 1;
        let target = format!(".deep-{moved}");
        match rustix::fs::renameat(dir, name, top, &target) {
            Ok(()) => return Ok(()),
            Err(Errno::EXIST | Errno::NOTEMPTY | Errno::NOTDIR) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
}
