//! Read-only image mounts (`--mount type=image`).
//!
//! The image store keeps the mounted image's layers for as long as the container exists. Each time the
//! container starts, the engine mounts the layers in the container's directory on the host. That mount is
//! then bind-mounted into the container. When the container exits, the engine unmounts the layers.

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

/// Subdirectory of the container directory that holds image mounts.
const DIR: &str = "images";

impl Containers {
    /// Resolves the mounted images and pins their layers. The container's rootfs must already exist.
    pub(crate) async fn hold_images(
        &self,
        container: &ContainerId,
        mounts: &mut [ContainerMount],
    ) -> Result<()> {
        for mount in mounts {
            let Source::Image { name, id, .. } = &mut mount.source else { continue };
            let (images, container) = (Arc::clone(&self.context.images), container.clone());
            // Mounts inherited through `--volumes-from` already have an image ID.
            let wanted = id.map_or_else(|| name.clone(), |id| id.to_string());
            let found = blocking("pinning an image", move || {
                let image = images.resolve(&wanted).map_err(|error| match error.kind() {
                    // Avoid "not found", which would make the client pull the container's own image.
                    ErrorKind::NotFound => {
                        parameter(format!("no such image to mount: {wanted}; pull the image first"))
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

    /// Creates a detached read-only mount of an image.
    pub(crate) fn mount_image(&self, container: &ContainerId, id: &ImageId) -> Result<DetachedMount> {
        let failed =
            |whole: String| io("mount image", Path::new(&id.to_string()))(std::io::Error::other(whole));
        let dirs = &self.context.images.held_image(container.as_str(), id).map_err(image_error)?;
        let mount = match dirs.as_slice() {
            // Without an upper layer, overlayfs requires at least two lower layers.
            [only] => DetachedMount::bind(only, Depth::This),
            more => DetachedMount::overlay(more, None, false, false),
        };
        mount.map_err(|error| failed(crate::error::whole(&error)))
    }

    /// Mounts an image to serve as the source of the container's mount at index `number`. If `subpath` is not
    /// empty, the subpath is resolved beneath the image's root and opened. The result then contains the open
    /// file descriptor and a /proc path that refers to the descriptor.
    pub(crate) fn image_source(
        &self,
        record: &Record,
        number: usize,
        id: &ImageId,
        subpath: &str,
    ) -> Result<(PathBuf, Option<OwnedFd>)> {
        let path = self.context.container_dir(&record.id).join(DIR).join(number.to_string());
        std::fs::create_dir_all(&path).map_err(io("create directory", &path))?;
        // A stale mount may remain if the previous exit was not observed.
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
        // Unlike in volumes, symlinks resolve relative to the image root.
        let within = root.open_path(subpath, Links::Follow);
        let fd = within.or_else(|_| crate::rootfs::open_subpath(&root, subpath, format!("image {id}")))?;
        let named = format!("/proc/{}/fd/{}", std::process::id(), fd.as_raw_fd());
        Ok((named.into(), Some(fd)))
    }

    /// Unmounts a container's image mounts.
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
            tracing::warn!(path = %path.display(), %error, "failed to unmount image");
            return;
        }
    }
}
