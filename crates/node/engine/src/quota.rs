//! Size limits for volumes and writable layers, enforced with file system project quotas.

use crate::error::{Result, io, parameter};
use gantry_linux::{quota, userns};
use parking_lot::Mutex;
use std::fs::File;
use std::os::fd::AsFd;
use std::path::Path;

/// First quota project ID that the engine allocates. It is high to avoid the small IDs that administrators
/// typically assign.
const FIRST_PROJECT_ID: u32 = 1 << 24;
/// The project ID at which the search for a free ID starts. The value does not need to be persisted, because
/// the file system tracks which IDs are in use.
static NEXT_PROJECT_ID: Mutex<u32> = Mutex::new(FIRST_PROJECT_ID);

/// Checks that the file system of `dir` enforces project quotas. `setting` names the option in error
/// messages.
pub(crate) fn check(setting: &str, dir: &Path) -> Result<()> {
    if !userns::is_initial() {
        return Err(parameter(format!("cannot set {setting}: quotas are not supported in rootless mode")));
    }
    if !quota::is_enforced(File::open(dir).map_err(io("open", dir))?.as_fd()) {
        return Err(parameter(format!(
            "cannot set {setting}: the data directory does not enforce project quotas. The directory must \
             be on an XFS or ext4 file system that is mounted with prjquota"
        )));
    }
    Ok(())
}

/// Limits the combined size of the newly created directories `first` and `more` to `bytes`. The quota's
/// project ID becomes free again when the directories are deleted. Performs blocking I/O.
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
