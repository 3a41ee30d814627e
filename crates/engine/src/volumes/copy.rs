//! Copies an image's files at a path into a volume.

use crate::error::{Result, io};
use crate::rootfs::{copy_tree, mount_error, root_of};
use gantry_images::unpack::Whiteouts;
use gantry_linux::mount::Detached;
use gantry_linux::root::Root;
use std::path::{Path, PathBuf};

/// Copies an image's files at a path into an empty volume, with owners, modes, times and attributes. If the
/// image has no such path, the volume stays empty.
pub(super) fn copy_up(lower: &[PathBuf], path: &str, target: Root, volume: &Path) -> Result<()> {
    let layers = mount_layers(lower)?;
    let source = match layers.subroot(path.trim_start_matches('/')) {
        Ok(source) => source,
        // The path does not exist, or is not a folder.
        Err(error)
            if matches!(error.kind(), std::io::ErrorKind::NotFound | std::io::ErrorKind::NotADirectory) =>
        {
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    };
    copy_tree(source, target, Whiteouts::Literal).map_err(io("copy the image's content into", volume))
}

/// A read-only mount of only the image's layers, for the first content of volumes.
fn mount_layers(lower: &[PathBuf]) -> Result<Root> {
    match lower {
        // An overlay without an upper layer needs at least two lower ones.
        [only] => Ok(Root::open(only)?),
        more => root_of(&Detached::overlay(more, None, false, false).map_err(mount_error)?),
    }
}
