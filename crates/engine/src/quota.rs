//! The limit of what a container writes above its image: a project quota of the file system.

use crate::error::{Result, io, parameter};
use crate::record::Rootfs;
use gantry_linux::{quota, userns};
use std::fs::File;
use std::os::fd::AsFd;
use std::sync::{Mutex, PoisonError};

/// The first project. Administrators give small numbers to theirs.
const FIRST: u32 = 1 << 24;
/// The lowest project that may be free. The file system knows which are in use, so nothing has to be saved.
static NEXT: Mutex<u32> = Mutex::new(FIRST);

/// Limits the new folders of a container. The project is free again when they are deleted. Blocks.
pub(crate) fn limit(rootfs: &Rootfs, bytes: u64) -> Result<()> {
    let upper = File::open(&rootfs.upper).map_err(io("open", &rootfs.upper))?;
    let work = File::open(&rootfs.work).map_err(io("open", &rootfs.work))?;
    if !userns::is_hosts() {
        return Err(parameter("set --storage-opt size: quotas need root, and this engine has none"));
    }
    if !quota::is_enforced(upper.as_fd()) {
        return Err(parameter(
            "set --storage-opt size: the file system of the data folder enforces no project quotas; it must be XFS or ext4, \
             mounted with prjquota",
        ));
    }
    let failed = || io("set the quota of", &rootfs.upper);
    let mut project = NEXT.lock().unwrap_or_else(PoisonError::into_inner);
    while quota::is_used(upper.as_fd(), *project).map_err(failed())? {
        *project += 1;
    }
    quota::limit(upper.as_fd(), *project, bytes).map_err(failed())?;
    // overlayfs moves files from one to the other, which is possible only within a project.
    [upper, work].iter().try_for_each(|folder| quota::assign(folder.as_fd(), *project)).map_err(failed())
}
