//! File metadata: owner, mode, extended attributes and modification time.

use super::tree::carries;
use gantry_linux::root::FileTime;
use gantry_model::build::Entry;
use rustix::fs::{AtFlags, Gid, Mode, OFlags, Stat, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

/// Flags for creating a file that must not already exist.
pub(crate) const NEW_FILE: OFlags =
    OFlags::WRONLY.union(OFlags::CREATE).union(OFlags::EXCL).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Opens a directory without following a symlink.
pub(crate) fn open_dir(parent: impl AsFd, name: &OsStr) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(rustix::fs::openat(parent, name, flags, Mode::empty())?)
}

/// A UID and GID.
pub(crate) type Owner = (u32, u32);

/// Metadata to apply to a file or directory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Attributes {
    /// Owner, or `None` to leave it unchanged.
    pub owner: Option<Owner>,
    pub mode: u32,
    pub xattrs: Vec<(OsString, Vec<u8>)>,
    /// Modification time, or `None` to leave it unchanged.
    pub modified: Option<FileTime>,
}

impl Attributes {
    pub fn from_stat(stat: &Stat) -> Attributes {
        Attributes {
            owner: Some((stat.st_uid, stat.st_gid)),
            mode: stat.st_mode & 0o7777,
            xattrs: Vec::new(),
            modified: Some(modified(stat)),
        }
    }

    /// Builds the file attributes for an entry that the client sent. Extended attributes that belong to
    /// overlayfs are dropped, because those attributes could hide files in lower layers.
    pub fn sent(entry: &Entry) -> Attributes {
        let time = entry.modified.as_nanosecond();
        let second = 1_000_000_000;
        Attributes {
            owner: Some((entry.uid, entry.gid)),
            mode: entry.mode & 0o7777,
            xattrs: entry
                .xattrs
                .iter()
                .filter(|(name, _)| carries(OsStr::new(name)))
                .map(|(name, value)| (name.into(), value.clone()))
                .collect(),
            modified: Some(FileTime {
                seconds: i64::try_from(time.div_euclid(second)).unwrap_or_default(),
                nanoseconds: u32::try_from(time.rem_euclid(second)).unwrap_or_default(),
            }),
        }
    }

    /// Returns whether `stat` already has this owner and mode.
    pub fn has_same_owner_and_mode(&self, stat: &Stat) -> bool {
        let face = Attributes::from_stat(stat);
        (self.owner, self.mode) == (face.owner, face.mode)
    }

    /// Applies the metadata to an open file. Sets the owner first, because chown clears `security.capability`
    /// and the setuid bit.
    pub fn apply(&self, fd: impl AsFd) -> io::Result<()> {
        let fd = fd.as_fd();
        if let Some((uid, gid)) = self.owner {
            rustix::fs::fchown(fd, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))?;
        }
        for (name, value) in &self.xattrs {
            match rustix::fs::fsetxattr(fd, name, value, XattrFlags::empty()) {
                // Like BuildKit, ignore extended attributes that the file system does not support.
                Err(Errno::OPNOTSUPP | Errno::PERM) => {}
                other => other?,
            }
        }
        rustix::fs::fchmod(fd, Mode::from_raw_mode(self.mode))?;
        match self.modified {
            Some(time) => Ok(rustix::fs::futimens(fd, &times(time))?),
            None => Ok(()),
        }
    }

    /// Applies the owner, mode and mtime to the entry `name` in `dir` without opening it. Intended for
    /// symlinks and special files.
    ///
    /// The caller must have just created `name` in a directory that has no other writers.
    pub fn apply_at(&self, dir: BorrowedFd<'_>, name: &OsStr, is_link: bool) -> io::Result<()> {
        if let Some((uid, gid)) = self.owner {
            let (uid, gid) = (Uid::from_raw(uid), Gid::from_raw(gid));
            rustix::fs::chownat(dir, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?;
        }
        if !is_link {
            rustix::fs::chmodat(dir, name, Mode::from_raw_mode(self.mode), AtFlags::empty())?;
        }
        let modified = self.modified.unwrap_or_default();
        Ok(rustix::fs::utimensat(dir, name, &times(modified), AtFlags::SYMLINK_NOFOLLOW)?)
    }
}

pub(crate) fn modified(stat: &Stat) -> FileTime {
    FileTime { seconds: stat.st_mtime, nanoseconds: u32::try_from(stat.st_mtime_nsec).unwrap_or(0) }
}

pub(crate) fn times(time: FileTime) -> Timestamps {
    let spec = Timespec { tv_sec: time.seconds, tv_nsec: i64::from(time.nanoseconds) };
    Timestamps { last_access: spec, last_modification: spec }
}
