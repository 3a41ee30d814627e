//! Images that a container mounts read-only (`--mount type=image`).
//!
//! The image store protects the layers from the container's creation to its removal. For each run, they are
//! mounted in the container's folder, and bound into the container from there. The mount is removed at the
//! end of the run.

use super::{Containers, image_error};
use crate::container::Container;
use crate::context::blocking;
use crate::error::{Result, io, parameter};
use crate::record::Record;
use gantry_images::ErrorKind;
use gantry_linux::mount::{Depth, DetachedMount};
use gantry_linux::root::{Links, Root};
use gantry_model::container::{ContainerMount, MountSource as Source};
use gantry_model::digest::ImageId;
use gantry_model::id::ContainerId;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Folder for these mounts in the container's folder.
const DIR: &str = "images";

impl Containers {
    /// Finds the images that the mounts name, and protects their layers for the container. Its root must
    /// already exist.
    pub(crate) async fn hold_images(
        &self,
        container: &ContainerId,
        mounts: &mut [ContainerMount],
    ) -> Result<()> {
        for mount in mounts {
            let Source::Image { name, id, .. } = &mut mount.source else { continue };
            let (images, container) = (Arc::clone(&self.context.images), container.clone());
            // A mount from another container (`--volumes-from`) already has its image id.
            let wanted = id.map_or_else(|| name.clone(), |id| id.to_string());
            let found = blocking("protecting an image", move || {
                let image = images.resolve(&wanted).map_err(|error| match error.kind() {
                    // After "not found", clients would pull the container's own image.
                    ErrorKind::NotFound => {
                        parameter(format!("no such image to mount: {wanted}; pull it first"))
                    }
                    _ => image_error(error),
                })?;
                images.hold_image(container.as_str(), &image).map_err(image_error)?;
                Ok(image)
            });
            *id = Some(found.await?);
        }
        Ok(())
    }

    /// Mounts the files of an image read-only, without attaching the mount.
    pub(crate) fn mount_image(&self, container: &ContainerId, id: &ImageId) -> Result<DetachedMount> {
        let failed =
            |whole: String| io("mount image", Path::new(&id.to_string()))(std::io::Error::other(whole));
        let dirs = &self.context.images.held_image(container.as_str(), id).map_err(image_error)?;
        let mount = match dirs.as_slice() {
            // An overlay without an upper layer needs at least two lower ones.
            [only] => DetachedMount::bind(only, Depth::This),
            more => DetachedMount::overlay(more, None, false, false),
        };
        mount.map_err(|error| failed(crate::error::whole(&error)))
    }

    /// Mounts an image for a run, as the source of mount `number`. For a part of the image, the path refers
    /// to a descriptor, because the part is resolved beneath the image.
    pub(crate) fn image_source(
        &self,
        record: &Record,
        number: usize,
        id: &ImageId,
        subpath: &str,
    ) -> Result<(PathBuf, Option<OwnedFd>)> {
        let path = self.context.container_dir(&record.id).join(DIR).join(number.to_string());
        std::fs::create_dir_all(&path).map_err(io("create folder", &path))?;
        // A mount may be left over from a run whose end nobody saw.
        unmount(&path);
        let place = std::fs::File::open(&path).map_err(io("open", &path))?;
        let mount = self.mount_image(&record.id, id)?.attach(place.as_fd());
        mount.map_err(|error| {
            io("mount image on", &path)(std::io::Error::other(crate::error::whole(&error)))
        })?;
        if subpath.is_empty() {
            return Ok((path, None));
        }
        let root = Root::open(&path)?;
        // Unlike a volume, an image is the root for its own links.
        let within = root.open_path(subpath, Links::Follow);
        let fd = within.or_else(|_| crate::rootfs::open_subpath(&root, subpath, format!("image {id}")))?;
        let named = format!("/proc/{}/fd/{}", std::process::id(), fd.as_raw_fd());
        Ok((named.into(), Some(fd)))
    }

    /// Removes the mounts of a run.
    pub(crate) fn release_images(&self, container: &Container) {
        let dir = self.context.container_dir(&container.id).join(DIR);
        for entry in std::fs::read_dir(&dir).into_iter().flatten().flatten() {
            unmount(&entry.path());
        }
    }
}

fn unmount(path: &Path) {
    while crate::dirs::is_mount_point(path) {
        if let Err(error) = gantry_linux::mount::unmount(path) {
            tracing::warn!(path = %path.display(), %error, "unmount an image");
            return;
        }
    }
}
