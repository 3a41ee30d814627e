//! Helpers to create, list and remove the engine's directories.

use crate::error::{Result, io};
use std::os::fd::AsFd;
use std::path::Path;

/// Creates a directory with mode 0700.
pub(crate) fn make_private(dir: &Path) -> Result<()> {
    use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .and_then(|()| std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o700)))
        .map_err(io("create directory", dir))
}

/// Lists the entry names in a directory.
pub(crate) fn names(dir: &Path) -> Result<Vec<String>> {
    let entries = std::fs::read_dir(dir).map_err(io("list", dir))?;
    Ok(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect())
}

/// Synchronously removes a small directory, if it exists. Never descends into mount points.
pub(crate) fn remove_small(dir: &Path) -> Result<()> {
    let (Some(parent), Some(name)) = (dir.parent(), dir.file_name()) else { return Ok(()) };
    let parent = match std::fs::File::open(parent) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        other => other.map_err(io("open", parent))?,
    };
    gantry_linux::root::remove_tree_at(parent.as_fd(), name).map_err(io("remove", dir))
}

/// Returns whether `path` is a mount point, including a bind mount within the same file system.
pub(crate) fn is_mount_point(path: &Path) -> bool {
    use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
    statx(CWD, path, AtFlags::NO_AUTOMOUNT, StatxFlags::TYPE)
        .is_ok_and(|stat| stat.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// Removes all mounts on a path.
pub(crate) fn unmount(path: &Path) -> std::io::Result<()> {
    while is_mount_point(path) {
        gantry_linux::mount::unmount(path)?;
    }
    Ok(())
}

/// Returns the disk usage of a directory tree in bytes. Blocking.
pub fn tree_size(path: &Path) -> u64 {
    let Ok(root) = gantry_linux::root::Root::open(path) else { return 0 };
    let found = gantry_images::pack::walk(&root).unwrap_or_default();
    found.iter().map(|f| u64::try_from(f.stat.st_blocks).unwrap_or(0) * 512).sum()
}
