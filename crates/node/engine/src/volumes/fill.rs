//! The first content of a volume: the image's files at the path where the volume is mounted.
//!
//! A mark says that a volume is being filled. If the process dies meanwhile, the mark stays, and the next
//! container that is created with the volume fills it again. Once a container has started with the volume,
//! its content belongs to the container.

use super::{Volumes, copy};
use crate::context::blocking;
use crate::error::{Error, Result, io};
use crate::record::VolumeRecord;
use gantry_linux::root::Root;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The files to copy, and their target.
pub(super) struct Content<'a> {
    /// Layers of the image, topmost first.
    pub lower: &'a [PathBuf],
    /// Path in the image.
    pub path: &'a str,
    /// Folder in the volume; empty for the whole volume.
    pub subpath: &'a str,
}

impl Volumes {
    /// Fills an empty volume, or an empty folder in it, for a container that is being created. The caller
    /// must hold the volume's lock.
    pub(super) async fn fill(&self, record: &VolumeRecord, content: Content<'_>) -> Result<()> {
        let Some(mark) = self.driver(&record.driver).filling_mark(&record.name, &record.options) else {
            return Ok(());
        };
        let (volumes, name, is_external) =
            (self.clone(), record.name.clone(), self.external(&record.driver).is_some());
        let (lower, inside) = (content.lower.to_vec(), content.path.to_owned());
        let subpath = content.subpath.to_owned();
        blocking("copying into a volume", move || {
            // The mount of a plug-in may attach a disk.
            if is_external && copy::source(&lower, &inside)?.is_none() {
                return Ok(());
            }
            let visited = volumes.mount_temporarily(&name)?;
            fill(&visited.0, &mark, &subpath, &lower, &inside)
        })
        .await
    }

    /// Removes the mark when a container starts with the volume. From now on the content belongs to the
    /// container.
    pub(super) fn take_over(&self, record: &VolumeRecord) {
        if let Some(mark) = self.driver(&record.driver).filling_mark(&record.name, &record.options) {
            // Usually there is no mark. If it cannot be removed, it matters only if the volume becomes empty
            // again.
            let _ = std::fs::remove_file(mark);
        }
    }
}

fn fill(root: &Root, mark: &Path, subpath: &str, lower: &[PathBuf], inside: &str) -> Result<()> {
    let target = match root.subroot(subpath) {
        Ok(target) => target,
        // If the folder is missing, the start reports it. If it is a file, it already has content.
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(()),
        Err(error) => return Err(Error::Root(error)),
    };
    let half_filled = std::fs::read_to_string(mark).is_ok_and(|begun| begun == subpath);
    if !half_filled && !target.read_dir("")?.is_empty() {
        return Ok(());
    }
    std::fs::write(mark, subpath).map_err(io("write", mark))?;
    copy::copy_up(lower, inside, target, root.host_path())?;
    std::fs::remove_file(mark).map_err(io("remove", mark))
}
