//! Copies a directory from an image into a volume.

use crate::error::{Result, io};
use crate::rootfs::{mount_error, root_of};
use gantry_linux::mount::DetachedMount;
use gantry_linux::root::{Links, Root};
use std::path::{Path, PathBuf};

/// Populates an empty volume from a directory of the image, preserving ownership, modes, timestamps and
/// attributes.
pub(super) fn copy_up(source: Root, target: Root, volume: &Path) -> Result<()> {
    copy_attributes(&source, &target)?;
    copy_tree(source, target, volume)
}

/// Opens a directory in an image. Returns `None` if the path is missing or not a directory.
pub(super) fn source(lower: &[PathBuf], path: &str) -> Result<Option<Root>> {
    use std::io::ErrorKind::{NotADirectory, NotFound};
    match mount_layers(lower)?.subroot(path.trim_start_matches('/')) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(None),
        source => Ok(Some(source?)),
    }
}

fn copy_attributes(source: &Root, target: &Root) -> Result<()> {
    use gantry_linux::root::Owner;
    let stat = source.stat("", Links::Follow)?;
    target.chown("", Links::Follow, Owner { uid: Some(stat.st_uid), gid: Some(stat.st_gid) })?;
    target.chmod("", stat.st_mode & 0o7777)?;
    Ok(())
}

/// Copies a tree by streaming a tar archive between two threads.
fn copy_tree(source: Root, target: Root, name: &Path) -> Result<()> {
    let (from, to) = std::os::unix::net::UnixStream::pair().map_err(io("create a pipe for", name))?;
    let packer = std::thread::spawn(move || {
        let mut out = std::io::BufWriter::with_capacity(128 * 1024, to);
        gantry_images::pack::pack(&source, &mut out, gantry_images::unpack::Whiteouts::Literal)
            .map_err(std::io::Error::other)?;
        std::io::Write::flush(&mut out)
    });
    let reader = std::io::BufReader::with_capacity(128 * 1024, from);
    let mut archive = gantry_images::tarball::TarReader::new(reader);
    let unpacked = gantry_images::unpack::unpack(
        &mut archive,
        target,
        &gantry_images::unpack::Limits::default(),
        gantry_images::unpack::Whiteouts::Literal,
    );
    drop(archive);
    let packed =
        packer.join().unwrap_or_else(|_| Err(std::io::Error::other("the archiving thread panicked")));
    let copied = packed.and(unpacked.map(drop).map_err(std::io::Error::other));
    copied.map_err(io("copy the image's content into", name))
}

/// Opens a read-only view of the image layers.
fn mount_layers(lower: &[PathBuf]) -> Result<Root> {
    match lower {
        // Without an upper layer, overlayfs requires at least two lower layers.
        [only] => Ok(Root::open(only)?),
        more => root_of(&DetachedMount::overlay(more, None, false, false).map_err(mount_error)?),
    }
}
