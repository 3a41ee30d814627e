//! Container root file systems: the image's layers plus a writable upper directory.
//!
//! The container's record references the layers, so they survive a forced removal of the image.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use gantry_model::digest::{Digest, ImageId};

use crate::catalog::{Change, ContainerRecord, FLUSH_DELAY, MountedImage};
use crate::error::{Error, Result};
use crate::store::{Store, set_plain_mode};

/// The overlayfs directories of a root file system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rootfs {
    /// The image's layers, topmost first; never empty.
    pub lower: Vec<PathBuf>,
    /// The container's writable layer.
    pub upper: PathBuf,
    /// The overlayfs work directory, on the same file system as `upper`.
    pub work: PathBuf,
}

/// A container's disk usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContainerSize {
    /// Size of the writable layer in bytes.
    pub writable: u64,
    /// Size of the writable layer plus the image, in bytes.
    pub total: u64,
}

impl Store {
    /// Creates a container's root file system and protects its layers from garbage collection. Missing layer
    /// directories are unpacked again. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if `container` is not 64 hex digits or already has a root file system, the image or a layer is
    /// missing, or the store cannot be written.
    pub fn prepare_rootfs(self: &Arc<Self>, container: &str, image: &ImageId) -> Result<Rootfs> {
        check_id(container)?;
        let lease = self.narrow_lease();
        lease.claim([image.digest()]);
        let chain = self.durable_chain(image)?;
        if self.catalog.read().containers.contains_key(container) {
            return Err(Error::RootfsExists(container.to_owned()));
        }
        let rootfs = self.make_dirs(container, &chain)?;
        let put = Change::PutContainer(
            container.to_owned(),
            ContainerRecord { image: *image, chain, mounted: Vec::new() },
        );
        let kept = self.catalog.change(|state| {
            if state.containers.contains_key(container) {
                return Err(Error::RootfsExists(container.to_owned()));
            }
            // The lease preserves the files, but a concurrent removal already succeeded because the image was
            // unused.
            if !state.images.contains_key(&image.digest()) {
                return Err(Error::NoSuchImage(image.to_string()));
            }
            Ok((vec![put], ()))
        });
        if let Err(Error::NoSuchImage(_)) = &kept {
            self.trash.discard(&self.container_dir(container))?;
        }
        kept.map(|()| rootfs)
    }

    /// Returns an image's chain IDs like [`Store::whole_chain`], and also flushes the layers to disk. The
    /// caller can then reference the layers from a record that survives a host crash.
    fn durable_chain(&self, image: &ImageId) -> Result<Vec<Digest>> {
        let chain = self.whole_chain(image)?;
        if self.catalog.is_unsynced(image, &chain) {
            self.flush()?;
        }
        Ok(chain)
    }

    /// Returns an image's chain IDs, base layer first, unpacking any layers whose directory is missing.
    pub(crate) fn whole_chain(&self, image: &ImageId) -> Result<Vec<Digest>> {
        let record = self.catalog.read().images.get(&image.digest()).cloned();
        let record = record.ok_or_else(|| Error::NoSuchImage(image.to_string()))?;
        let chain = record.chain();
        for (chain, layer) in chain.iter().zip(&record.layers) {
            if self.catalog.read().layers.contains_key(chain) {
                continue;
            }
            if !self.content.has(&layer.blob.digest) {
                return Err(Error::LayerMissing(layer.diff_id, *image));
            }
            self.layer_from_blob(chain, &layer.blob.digest, &layer.diff_id)?;
        }
        self.complete_layers(&chain)?;
        Ok(chain)
    }

    /// Protects the layers of `image` from deletion because `container` mounts that image. The protection
    /// ends when the container's root file system is removed. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the container has no root file system, the image or a layer is missing, or the catalog cannot
    /// be written.
    pub fn hold_image(self: &Arc<Self>, container: &str, image: &ImageId) -> Result<()> {
        let lease = self.narrow_lease();
        lease.claim([image.digest()]);
        let chain = self.durable_chain(image)?;
        self.catalog.change(|state| {
            let known = state.containers.get(container).cloned();
            let mut record = known.ok_or_else(|| Error::NoRootfs(container.to_owned()))?;
            if !state.images.contains_key(&image.digest()) {
                return Err(Error::NoSuchImage(image.to_string()));
            }
            record.mounted.push(MountedImage { image: *image, chain });
            Ok((vec![Change::PutContainer(container.to_owned(), record)], ()))
        })
    }

    /// Returns the layer directories of an image held by [`Store::hold_image`], topmost first.
    ///
    /// The list starts with an empty directory. This satisfies overlayfs, which requires at least two lower
    /// directories, and gives `/` the same attributes as in a container.
    ///
    /// # Errors
    ///
    /// Fails if the container has no root file system or does not hold `image`.
    pub fn held_image(&self, container: &str, image: &ImageId) -> Result<Vec<PathBuf>> {
        let record = self.container_record(container)?;
        let mounted = record.mounted.iter().find(|mounted| mounted.image == *image);
        let mounted = mounted.ok_or_else(|| Error::NoSuchImage(image.to_string()))?;
        let layers = mounted.chain.iter().rev().map(|chain| self.layer_diff(chain));
        Ok(std::iter::once(self.dir().join("empty")).chain(layers).collect())
    }

    fn make_dirs(&self, container: &str, chain: &[Digest]) -> Result<Rootfs> {
        let dir = self.container_dir(container);
        // An existing directory has no record, so it is stale.
        self.trash.discard(&dir)?;
        let rootfs = self.rootfs_of(container, chain);
        for path in [&dir, &rootfs.upper, &rootfs.work] {
            fs::create_dir(path).map_err(Error::io("create directory", path))?;
        }
        // overlayfs takes the attributes of `/` from the topmost directory.
        set_plain_mode(&rootfs.upper)?;
        Ok(rootfs)
    }

    fn rootfs_of(&self, container: &str, chain: &[Digest]) -> Rootfs {
        let dir = self.container_dir(container);
        Rootfs { lower: self.lowers(chain), upper: dir.join("upper"), work: dir.join("work") }
    }

    /// Returns the directories of the layers in `chain`, topmost first. If `chain` is empty, returns one
    /// empty directory, because overlayfs requires a lower layer.
    pub(crate) fn lowers(&self, chain: &[Digest]) -> Vec<PathBuf> {
        if chain.is_empty() {
            return vec![self.dir().join("empty")];
        }
        chain.iter().rev().map(|chain| self.layer_diff(chain)).collect()
    }

    /// Returns a container's overlayfs directories.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NoRootfs`] if the container has no root file system.
    pub fn rootfs(&self, container: &str) -> Result<Rootfs> {
        let record = self.container_record(container)?;
        Ok(self.rootfs_of(container, &record.chain))
    }

    /// Returns the IDs of all containers that have a root file system.
    pub fn rootfs_containers(&self) -> Vec<String> {
        self.catalog.read().containers.keys().cloned().collect()
    }

    pub(crate) fn container_record(&self, container: &str) -> Result<ContainerRecord> {
        let found = self.catalog.read().containers.get(container).cloned();
        found.ok_or_else(|| Error::NoRootfs(container.to_owned()))
    }

    /// Moves a container's root file system, if any, to the trash for background deletion. The file system
    /// must already be unmounted.
    ///
    /// # Errors
    ///
    /// Fails if `container` is not a valid ID, the catalog cannot be written, or files cannot be removed.
    pub fn remove_rootfs(&self, container: &str) -> Result<()> {
        check_id(container)?;
        // Flush a freshly committed image first, so that a crash cannot lose both it and the container.
        if self.catalog.has_unsynced_child(container) {
            self.flush()?;
        }
        // If a host crash restores the record, the engine removes it again because the container no longer
        // exists.
        let removed = self.catalog.change_unsynced(FLUSH_DELAY, |state| {
            let found = state.containers.get(container).cloned();
            let changes = found.iter().map(|_| Change::RemoveContainer(container.to_owned())).collect();
            Ok::<_, Error>((changes, found))
        })?;
        // After a crash here, the unrecorded directory is removed when the store is next opened.
        self.trash.discard(&self.container_dir(container))?;
        // Garbage collection is needed only if the container used an image that has been deleted.
        let gone = |image: &ImageId| !self.catalog.read().images.contains_key(&image.digest());
        let orphaned = removed
            .is_some_and(|record| gone(&record.image) || record.mounted.iter().any(|m| gone(&m.image)));
        if orphaned {
            self.gc()?;
        }
        Ok(())
    }

    /// Computes a container's disk usage by walking its upper directory. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the container has no root file system or the directory cannot be traversed.
    pub fn container_size(&self, container: &str) -> Result<ContainerSize> {
        let record = self.container_record(container)?;
        let upper = self.container_dir(container).join("upper");
        let writable = crate::changes::tree_size(&upper)?;
        let state = self.catalog.read();
        let image: u64 =
            record.chain.iter().filter_map(|chain| state.layers.get(chain)).map(|l| l.size).sum();
        Ok(ContainerSize { writable, total: writable + image })
    }
}

/// Validates a container ID before it is used as a directory name.
fn check_id(container: &str) -> Result<()> {
    match gantry_model::id::ContainerId::parse(container) {
        Ok(_) => Ok(()),
        Err(_) => Err(Error::ContainerId(container.chars().take(100).collect())),
    }
}
