//! The `tmpcopyup` mount option. When a tmpfs is mounted over a directory, the directory's existing contents
//! are copied into the tmpfs.

use std::{
    ffi::OsStr,
    io,
    os::fd::AsFd,
    path::{Path, PathBuf},
};

use gantry_linux::{
    mount::DetachedMount,
    root::{FileTime, Links, Owner, Root, RootError},
};
use rustix::fs::{FileType, Stat};

use crate::error::{Context, Result};

/// Copies the contents of `dir` in the rootfs into a detached mount. Does nothing if `dir` does not exist.
pub fn fill(root: &Root, dir: &Path, tree: &DetachedMount) -> Result<()> {
    let words = || format!("copy {} into its tmpfs", dir.display());
    let source = match root.subroot(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other.context(words)?,
    };
    let target = Root::from_fd(tree.as_fd().try_clone_to_owned().context(words)?, "the new tmpfs");
    copy(&source, &target).context(words)
}

/// Copies a directory tree. Symlinks in the image cannot escape `source`.
fn copy(source: &Root, target: &Root) -> std::result::Result<(), RootError> {
    let top = PathBuf::from(".");
    let mut dirs = vec![top.clone()];
    let mut all = dirs.clone();
    while let Some(dir) = dirs.pop() {
        for name in source.read_dir(&dir)? {
            let path = dir.join(name);
            let stat = source.stat(&path, Links::Keep)?;
            copy_entry(source, target, &path, &stat)?;
            if FileType::from_raw_mode(stat.st_mode).is_dir() {
                dirs.push(path.clone());
                all.push(path);
            }
        }
    }
    // Set directory attributes last, because adding entries changes the timestamps and the mode may forbid
    // writing.
    for dir in all.iter().rev() {
        let stat = source.stat(dir, Links::Keep)?;
        if *dir != top {
            attributes(source, target, dir, &stat)?;
        }
    }
    Ok(())
}

fn copy_entry(source: &Root, target: &Root, path: &Path, stat: &Stat) -> std::result::Result<(), RootError> {
    match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => return target.mkdir(path, 0o700),
        FileType::Symlink => target.symlink(source.readlink(path)?, path)?,
        FileType::RegularFile => {
            let mut from = source.open_regular(path, Links::Keep)?;
            let mut to = target.create_new(path, 0o600)?;
            io::copy(&mut from, &mut to).map_err(|error| RootError::Refused {
                operation: "copy",
                path: path.to_owned(),
                root: target.host_path().to_owned(),
                source: error,
            })?;
        }
        kind => target.mknod(path, kind, stat.st_mode & 0o7777, stat.st_rdev)?,
    }
    attributes(source, target, path, stat)
}

fn attributes(source: &Root, target: &Root, path: &Path, stat: &Stat) -> std::result::Result<(), RootError> {
    let owner = Owner { uid: Some(stat.st_uid), gid: Some(stat.st_gid) };
    target.chown(path, Links::Keep, owner)?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::Symlink {
        target.chmod(path, stat.st_mode & 0o7777)?;
    }
    for name in source.list_xattrs(path, Links::Keep)? {
        // tmpfs supports the security-related xattrs but may reject others. Ignore that, as cp(1) does.
        if let Some(value) = source.get_xattr(path, Links::Keep, OsStr::new(&name))? {
            let _ = target.set_xattr(path, Links::Keep, &name, &value);
        }
    }
    let time = |seconds: i64, nanoseconds: u64| FileTime {
        seconds,
        nanoseconds: u32::try_from(nanoseconds).unwrap_or(0),
    };
    let times = (time(stat.st_atime, stat.st_atime_nsec), time(stat.st_mtime, stat.st_mtime_nsec));
    target.set_times(path, Links::Keep, times)
}
