//! Makes an exact copy of a writable layer. Copying through a tar archive is avoided because it would treat
//! `.wh.*` files as whiteouts, expand sparse files and omit sockets. The layer is untrusted, so every path is
//! resolved beneath its root.

use crate::error::{Result, io};
use gantry_images::pack::{TreeEntry, walk};
use gantry_linux::root::{FileTime, Links, Owner, Root};
use rustix::fs::{FileType, SeekFrom as Hole, Stat, seek};
use rustix::io::Errno;
use std::collections::HashMap;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Recursively copies `from` into the empty directory `to`. Neither may be modified concurrently. Blocking.
pub(super) fn copy(from: &Path, to: &Path) -> Result<()> {
    let (source, target) = (Root::open(from)?, Root::open(to)?);
    let all = walk(&source)
        .map_err(|error| io("list", from)(std::io::Error::other(crate::error::whole(&error))))?;
    let mut first_names: HashMap<u64, &Path> = HashMap::new();
    for found @ TreeEntry { path, stat } in &all {
        let is_shared = stat.st_nlink > 1 && found.kind() != FileType::Directory;
        match (is_shared.then(|| *first_names.entry(stat.st_ino).or_insert(path)), found.kind()) {
            (Some(first), _) if first != path => target.hardlink(first, path)?,
            (_, FileType::Directory) => target.mkdir(path, 0o700)?,
            (_, FileType::Symlink) => target.symlink(source.readlink(path)?, path)?,
            (_, FileType::RegularFile) => {
                let (old, new) = (source.open_regular(path, Links::Keep)?, target.create_new(path, 0o600)?);
                content(old, new).map_err(io("copy", from.join(path)))?;
            }
            (_, kind) => target.mknod(path, kind, 0o600, stat.st_rdev)?,
        }
    }
    // Set attributes last, because adding entries changes a directory's mtime.
    all.iter().try_for_each(|found| attributes(&source, &target, &found.path, &found.stat))?;
    attributes(&source, &target, Path::new(""), &source.stat("", Links::Keep)?)
}

/// Copies a file's data, preserving holes.
fn content(mut old: File, mut new: File) -> std::io::Result<()> {
    new.set_len(old.metadata()?.len())?;
    let mut end = 0;
    loop {
        let start = match seek(&old, Hole::Data(end)) {
            Err(Errno::NXIO) => return Ok(()),
            found => found?,
        };
        end = seek(&old, Hole::Hole(start))?;
        old.seek(SeekFrom::Start(start))?;
        new.seek(SeekFrom::Start(start))?;
        std::io::copy(&mut (&old).take(end - start), &mut new)?;
    }
}

/// Copies the owner, mode, xattrs and timestamps. The owner is set first because chown clears setuid bits and
/// capabilities.
fn attributes(source: &Root, target: &Root, path: &Path, stat: &Stat) -> Result<()> {
    target.chown(path, Links::Keep, Owner { uid: Some(stat.st_uid), gid: Some(stat.st_gid) })?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::Symlink {
        target.chmod(path, stat.st_mode & 0o7777)?;
    }
    for name in source.list_xattrs(path, Links::Keep)? {
        // Other overlayfs xattrs refer to the source engine's inodes, and SELinux labels are host-specific.
        let is_foreign =
            name.as_bytes().starts_with(b"trusted.overlay.") && name != gantry_images::unpack::opaque_mark();
        if let Some(value) =
            source.get_xattr(path, Links::Keep, &name)?.filter(|_| !is_foreign && name != "security.selinux")
        {
            target.set_xattr(path, Links::Keep, &name, &value)?;
        }
    }
    let time =
        |seconds, nanoseconds: u64| FileTime { seconds, nanoseconds: nanoseconds.try_into().unwrap_or(0) };
    Ok(target.set_times(
        path,
        Links::Keep,
        (time(stat.st_atime, stat.st_atime_nsec), time(stat.st_mtime, stat.st_mtime_nsec)),
    )?)
}
