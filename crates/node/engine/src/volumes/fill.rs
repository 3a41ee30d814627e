//! Populates an empty volume with the image's files at the mount destination.
//!
//! A marker file exists during the copy. If a crash leaves the marker behind, the copy is repeated the next
//! time a container is created with the volume. Starting a container clears the marker, so that data written
//! by the container is never overwritten.

use super::local::sync_dir;
use super::{Volumes, copy};
use crate::context::blocking;
use crate::error::{Error, Result, io};
use crate::record::VolumeRecord;
use gantry_linux::root::Root;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Source and destination for populating a volume.
pub(super) struct Content<'a> {
    /// Layers of the image, topmost first.
    pub lower: &'a [PathBuf],
    /// Path in the image.
    pub path: &'a str,
    /// Destination directory in the volume. Empty for the volume root.
    pub subpath: &'a str,
}

impl Volumes {
    /// Populates an empty volume or subpath during container creation. The caller must hold the volume's
    /// lock.
    pub(super) async fn fill(&self, record: &VolumeRecord, content: Content<'_>) -> Result<()> {
        let Some(mark) = self.driver(&record.driver).filling_mark(&record.name, &record.options) else {
            return Ok(());
        };
        let (volumes, name, is_external) =
            (self.clone(), record.name.clone(), self.external(&record.driver).is_some());
        let (lower, inside) = (content.lower.to_vec(), content.path.to_owned());
        let subpath = content.subpath.to_owned();
        blocking("copying into a volume", move || {
            // Mounting a plugin volume may attach a disk, so skip it if there is nothing to copy.
            let source = || copy::source(&lower, &inside);
            if !is_external {
                return fill(&volumes.mount_temporarily(&name)?.0, &mark, &subpath, source);
            }
            let Some(source) = source()? else { return Ok(()) };
            fill(&volumes.mount_temporarily(&name)?.0, &mark, &subpath, || Ok(Some(source)))
        })
        .await
    }

    /// Removes the marker left by an interrupted attempt to populate the volume from an image. Called when a
    /// container starts, so that a later retry cannot overwrite the container's data.
    pub(super) fn take_over(&self, record: &VolumeRecord) {
        if let Some(mark) = self.driver(&record.driver).filling_mark(&record.name, &record.options) {
            // The marker usually does not exist. A failed removal only matters if the volume becomes empty
            // again.
            let _ = std::fs::remove_file(mark);
        }
    }
}

fn fill(
    root: &Root,
    mark: &Path,
    subpath: &str,
    source: impl FnOnce() -> Result<Option<Root>>,
) -> Result<()> {
    let target = match root.subroot(subpath) {
        Ok(target) => target,
        // A missing subpath is reported when the container starts, and a file needs no populating.
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(()),
        Err(error) => return Err(Error::Root(error)),
    };
    let half_filled = std::fs::read_to_string(mark).is_ok_and(|begun| begun == subpath);
    if !half_filled && !target.read_dir("")?.is_empty() {
        return Ok(());
    }
    let Some(source) = source()? else { return Ok(()) };
    std::fs::write(mark, subpath).map_err(io("write", mark))?;
    copy::copy_up(source, target.try_clone()?, root.host_path())?;
    // A power failure would leave truncated files, in a volume that no longer looks new.
    let dir = target.open_dir("")?;
    let sync = if target.read_dir("")?.is_empty() { rustix::fs::fsync } else { rustix::fs::syncfs };
    match sync(dir) {
        // Some network file systems cannot sync a directory.
        Ok(()) | Err(rustix::io::Errno::INVAL) => {}
        Err(errno) => return Err(io("sync", root.host_path())(errno.into())),
    }
    std::fs::remove_file(mark).map_err(io("remove", mark))?;
    mark.parent().map_or(Ok(()), sync_dir)
}
