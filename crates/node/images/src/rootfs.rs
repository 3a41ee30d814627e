//! A container's root file system: the image's layers below, and its own upper folder above.
//!
//! The container's record names the layers, so they survive the image if that is removed by force.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use gantry_model::digest::{Digest, ImageId};

use crate::catalog::{Change, ContainerRecord, FLUSH_DELAY, MountedImage};
use crate::error::{Error, Result};
use crate::store::{Store, set_plain_mode};

/// The folders that overlayfs joins into a root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rootfs {
    /// The image's layers, topmost first; never empty.
    pub lower: Vec<PathBuf>,
    /// Where the container writes.
    pub upper: PathBuf,
    /// overlayfs's own folder, on the same file system.
    pub work: PathBuf,
}

/// What a container takes on disk, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContainerSize {
    /// What it wrote itself.
    pub writable: u64,
    /// That and its image.
    pub total: u64,
}

impl Store {
    /// Makes the root file system of a new container, and protects its layers. Layers that were lost on disk
    /// are unpacked again. Blocks on the disk. `container` must be 64 hex digits.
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
            // The lease keeps the files. But if the image was removed meanwhile, that client was told that
            // nobody uses it.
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

    /// As [`Store::whole_chain`], for a record that must not survive a crash of the machine without the layers.
    fn durable_chain(&self, image: &ImageId) -> Result<Vec<Digest>> {
        let chain = self.whole_chain(image)?;
        if self.catalog.is_unsynced(image, &chain) {
            self.flush()?;
        }
        Ok(chain)
    }

    /// The chain ids of an image, lowest first. Layers that were lost on disk are unpacked again.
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

    /// Protects the layers of another image that a container mounts, until its root file system is removed.
    /// Blocks.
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

    /// The folders of an image that [`Store::hold_image`] protects for a container, topmost first. The first
    /// one is empty, so there are always two, and `/` looks like that of a container.
    pub fn held_image(&self, container: &str, image: &ImageId) -> Result<Vec<PathBuf>> {
        let record = self.container_record(container)?;
        let mounted = record.mounted.iter().find(|mounted| mounted.image == *image);
        let mounted = mounted.ok_or_else(|| Error::NoSuchImage(image.to_string()))?;
        let layers = mounted.chain.iter().rev().map(|chain| self.layer_diff(chain));
        Ok(std::iter::once(self.dir().join("empty")).chain(layers).collect())
    }

    fn make_dirs(&self, container: &str, chain: &[Digest]) -> Result<Rootfs> {
        let dir = self.container_dir(container);
        // Without a record it is a leftover.
        self.trash.discard(&dir)?;
        let rootfs = self.rootfs_of(container, chain);
        for path in [&dir, &rootfs.upper, &rootfs.work] {
            fs::create_dir(path).map_err(Error::io("create folder", path))?;
        }
        // The mount shows the attributes of the topmost folder as those of `/`. Layers from an older version
        // may have others.
        set_plain_mode(&rootfs.upper)?;
        Ok(rootfs)
    }

    fn rootfs_of(&self, container: &str, chain: &[Digest]) -> Rootfs {
        let dir = self.container_dir(container);
        Rootfs { lower: self.lowers(chain), upper: dir.join("upper"), work: dir.join("work") }
    }

    /// The folders of a chain, topmost first. An image without layers gets an empty folder, because overlayfs
    /// needs one.
    pub(crate) fn lowers(&self, chain: &[Digest]) -> Vec<PathBuf> {
        if chain.is_empty() {
            return vec![self.dir().join("empty")];
        }
        chain.iter().rev().map(|chain| self.layer_diff(chain)).collect()
    }

    /// The root file system of a container that has one.
    pub fn rootfs(&self, container: &str) -> Result<Rootfs> {
        let record = self.container_record(container)?;
        Ok(self.rootfs_of(container, &record.chain))
    }

    /// The folders of the layers below a container, topmost first.
    pub fn rootfs_lowers(&self, container: &str) -> Result<Vec<PathBuf>> {
        Ok(self.lowers(&self.container_record(container)?.chain))
    }

    /// The image that a container was made from. It may have been removed since.
    pub fn container_image(&self, container: &str) -> Result<ImageId> {
        Ok(self.container_record(container)?.image)
    }

    /// The containers that have a root file system here.
    pub fn rootfs_containers(&self) -> Vec<String> {
        self.catalog.read().containers.keys().cloned().collect()
    }

    pub(crate) fn container_record(&self, container: &str) -> Result<ContainerRecord> {
        let found = self.catalog.read().containers.get(container).cloned();
        found.ok_or_else(|| Error::NoRootfs(container.to_owned()))
    }

    /// Removes a container's root file system: it is renamed now, and deleted in the background. Does nothing
    /// if there is none. It must no longer be mounted.
    pub fn remove_rootfs(&self, container: &str) -> Result<()> {
        check_id(container)?;
        // An image that was just made of the container must not be lost together with it.
        if self.catalog.has_unsynced_child(container) {
            self.flush()?;
        }
        // If the machine crashes, the record is there again, and the engine removes it, because it has none.
        let removed = self.catalog.change_unsynced(FLUSH_DELAY, |state| {
            let found = state.containers.get(container).cloned();
            let changes = found.iter().map(|_| Change::RemoveContainer(container.to_owned())).collect();
            Ok::<_, Error>((changes, found))
        })?;
        // If the process ends now, the folder has no record, and the next open removes it.
        self.trash.discard(&self.container_dir(container))?;
        // Only the last user of layers without an image leaves something to collect.
        let gone = |image: &ImageId| !self.catalog.read().images.contains_key(&image.digest());
        let orphaned = removed
            .is_some_and(|record| gone(&record.image) || record.mounted.iter().any(|m| gone(&m.image)));
        if orphaned {
            self.gc()?;
        }
        Ok(())
    }

    /// A container's size on disk. Walks its upper folder. Blocks.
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

/// The id becomes a folder's name, so only an id is accepted.
fn check_id(container: &str) -> Result<()> {
    match gantry_model::id::ContainerId::parse(container) {
        Ok(_) => Ok(()),
        Err(_) => Err(Error::ContainerId(container.chars().take(100).collect())),
    }
}
