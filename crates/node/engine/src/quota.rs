//! The limit of a volume, or of what a container writes above its image: a project quota of the file system.

use crate::error::{Result, io, parameter};
use gantry_linux::{quota, userns};
use parking_lot::Mutex;
use std::fs::File;
use std::os::fd::AsFd;
use std::path::Path;

/// The first project. Administrators give small numbers to theirs.
const FIRST_PROJECT_ID: u32 = 1 << 24;
/// The lowest project that may be free. The file system knows which are in use, so nothing has to be saved.
static NEXT_PROJECT_ID: Mutex<u32> = Mutex::new(FIRST_PROJECT_ID);

/// Refuses a limit where the file system of a folder can't keep one. `setting` is the user's word for it.
pub(crate) fn check(setting: &str, dir: &Path) -> Result<()> {
    if !userns::is_initial() {
        return Err(parameter(format!("set {setting}: quotas need root, and this engine has none")));
    }
    if !quota::is_enforced(File::open(dir).map_err(io("open", dir))?.as_fd()) {
        return Err(parameter(format!(
            "set {setting}: the file system of the data folder enforces no project quotas; it must be XFS or ext4, mounted with prjquota"
        )));
    }
    Ok(())
}

/// Gives new folders one limit. Their project is free again when they are deleted. Blocks.
pub(crate) fn limit(setting: &str, first: &Path, more: &[&Path], bytes: u64) -> Result<()> {
    check(setting, first)?;
    let failed = || io("set the quota of", first);
    let dir = File::open(first).map_err(failed())?;
    let mut project = NEXT_PROJECT_ID.lock();
    while quota::is_used(dir.as_fd(), *project).map_err(failed())? {
        *project += 1;
    }
    quota::limit(dir.as_fd(), *project, bytes).map_err(failed())?;
    [&[first], more]
        .concat()
        .iter()
        .try_for_each(|path| quota::assign(File::open(path)?.as_fd(), *project))
        .map_err(failed())
}
