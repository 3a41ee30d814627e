//! The part of Docker's data directory that cAdvisor reads.
//!
//! cAdvisor ignores a container unless it can read `image/DRIVER/layerdb/mounts/ID/mount-id`. Here, `mounts`
//! is a symlink to the container directories, so the file is removed with its container.

use gantry_model::id::ContainerId;
use std::path::Path;
use std::{fs, io};

/// Writes a container's `mount-id` file. This must happen before its cgroup appears, which cAdvisor watches.
pub(crate) fn write_mount_id(data_dir: &Path, id: &ContainerId) -> io::Result<()> {
    let layers = data_dir.join("image/overlayfs/layerdb");
    let mounts = layers.join("mounts");
    let file = mounts.join(id.as_str()).join("mount-id");
    if file.exists() {
        return Ok(());
    }
    fs::create_dir_all(&layers)?;
    match std::os::unix::fs::symlink("../../../containers", &mounts) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => fs::write(file, id.as_str()),
    }
}
