//! Finds the mount that contains a path, and reports that mount's propagation type.

use std::{
    io,
    os::fd::BorrowedFd,
    path::{Path, PathBuf},
};

use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

use crate::pseudo_file;

/// The mount that contains a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountPoint {
    /// The mount point.
    pub path: PathBuf,
    /// Whether mount events propagate to and from peer mounts.
    pub is_shared: bool,
    /// Whether the mount receives mount events from a master.
    pub is_slave: bool,
}

impl MountPoint {
    /// Finds the mount that contains `path`, following symlinks.
    ///
    /// # Errors
    ///
    /// Fails if `path` is inaccessible, or `/proc/self/mountinfo` is unreadable or does not list the mount.
    pub fn for_path(path: &Path) -> io::Result<MountPoint> {
        let found = statx(CWD, path, AtFlags::NO_AUTOMOUNT, StatxFlags::MNT_ID)?;
        let table = pseudo_file::read_to_string("/proc/self/mountinfo")?;
        let missing = || io::Error::new(io::ErrorKind::NotFound, "mount not found in /proc/self/mountinfo");
        find(&table, found.stx_mnt_id).ok_or_else(missing)
    }
}

/// Returns whether both descriptors refer to the same file through the same mount. Returns `false` if either
/// cannot be examined.
pub fn is_same_place(a: BorrowedFd<'_>, b: BorrowedFd<'_>) -> bool {
    let identity = |file| {
        let stat = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::INO | StatxFlags::MNT_ID).ok()?;
        Some((stat.stx_mnt_id, stat.stx_ino))
    };
    identity(a).is_some_and(|it| Some(it) == identity(b))
}

fn find(mountinfo: &str, id: u64) -> Option<MountPoint> {
    // proc_pid_mountinfo(5): (1) id ... (5) mount point (6) options (7) optional fields ... -
    let line = mountinfo.lines().find(|line| line.split(' ').next() == Some(id.to_string().as_str()))?;
    let (own, _) = line.split_once(" - ")?;
    let fields: Vec<&str> = own.split(' ').collect();
    let has = |word: &str| fields.iter().skip(6).any(|field| field.starts_with(word));
    Some(MountPoint {
        path: PathBuf::from(fields.get(4)?),
        is_shared: has("shared:"),
        is_slave: has("master:"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_optional_fields_say_how_mounts_spread() {
        let table = "\
22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
23 22 0:5 / /shared:x rw - tmpfs tmpfs rw
24 22 0:6 / /both rw shared:7 master:1 - tmpfs tmpfs rw
";
        let found = |id| find(table, id).map(|mount| (mount.is_shared, mount.is_slave));
        assert_eq!(found(22), Some((true, false)));
        assert_eq!(found(23), Some((false, false)));
        assert_eq!(found(24), Some((true, true)));
        assert_eq!(found(2), None);
    }

    #[test]
    fn a_path_lies_on_one_mount() {
        assert_eq!(MountPoint::for_path(Path::new("/proc/self/stat")).unwrap().path, Path::new("/proc"));
    }
}
