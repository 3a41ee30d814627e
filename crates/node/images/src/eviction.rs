//! Evicts unused images and build cache entries while the store is in use.
//!
//! The caller gets a list from [`Store::inventory`] and chooses the entries to evict. If an entry has been
//! used or leased since the list was created, the entry is kept (see [`crate::store::lease`]). Records are
//! removed before files, so a crash leaves only unreferenced files.
//!
//! An image's last-used time is stored as the modification time of its config blob. This avoids writing to
//! the catalog each time a container uses the image.

use parking_lot::MutexGuard;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use gantry_model::digest::{Digest, ImageId};
use jiff::Timestamp;

use crate::catalog::{Change, ImageRecord, LayerRef, State, chain_of};
use crate::error::{Error, Result};
use crate::images::Image;
use crate::oci::OCI_LAYER;
use crate::store::lease::{Lease, Leases, parts_of};
use crate::store::{LiveSet, Store, forget_image};

pub use crate::store::SpaceReclaimer;

/// How long eviction waits for store-wide leases to be released.
const LEASE_WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Polling interval while waiting for store-wide leases.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Estimated ratio of unpacked to compressed layer size. Manifests do not record the unpacked size. For
/// typical images, the ratio ranges from 2.3 to 3.
const EXPANSION_FACTOR: u64 = 3;

/// The digest and size in bytes of a layer or blob that images and build steps may share.
pub type Part = (Digest, u64);

/// An image with the usage data needed for eviction decisions.
#[derive(Debug, Clone)]
pub struct ImageUsage {
    /// The image's metadata.
    pub image: Image,
    /// When the image or one of its platform variants was last used.
    pub used: Timestamp,
    /// The image's layers and blobs.
    pub parts: Vec<Part>,
    /// IDs of the containers that use the image or one of its platform variants.
    pub containers: Vec<String>,
    /// Whether a pull, push or build is using the image.
    pub is_busy: bool,
    /// Whether the image is a non-default platform variant of a multi-platform image. Such a variant is
    /// evicted after the default platform's image.
    pub is_sibling: bool,
}

/// A build cache entry with the usage data needed for eviction decisions.
#[derive(Debug, Clone)]
pub struct StepUsage {
    /// The step's cache key.
    pub key: Digest,
    /// The step's layers and blobs, including all lower layers.
    pub parts: Vec<Part>,
    /// Whether a build is using the entry.
    pub is_busy: bool,
}

/// A snapshot of the store's eviction candidates.
#[derive(Debug, Clone, Default)]
pub struct StoreInventory {
    /// All images in the store.
    pub images: Vec<ImageUsage>,
    /// All build cache entries.
    pub steps: Vec<StepUsage>,
}

/// An image or build cache entry to evict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Victim {
    /// The image ID or cache key.
    pub key: Digest,
    /// The last-used time of the image or cache entry when the caller selected it for eviction. If a later
    /// use has been recorded, the eviction is skipped.
    pub used: Timestamp,
}

impl Store {
    /// Sets the callback that frees disk space for pulls. Later calls have no effect.
    pub fn set_reclaimer(&self, room: Arc<dyn SpaceReclaimer>) {
        self.reclaimer.get_or_init(|| room);
    }

    /// Returns the number of bytes that in-progress pulls are expected to write.
    pub fn pending_bytes(&self) -> u64 {
        self.leases.lock().pending_bytes()
    }

    /// Prepares the store to pull `layers`. Adds the layers to `lease`, then waits until disk space has been
    /// freed for the layers that are not stored yet.
    pub(crate) async fn reserve_space(&self, lease: &Lease, layers: &[LayerRef]) {
        lease.claim(parts_of(layers));
        let needed = |(chain, layer): (Digest, &LayerRef)| {
            let growth = if layer.blob.media_type == OCI_LAYER { 1 } else { EXPANSION_FACTOR };
            let unpacked = if self.catalog.read().layers.contains_key(&chain) { 0 } else { growth };
            layer.blob.size.saturating_mul(unpacked + u64::from(!self.content.has(&layer.blob.digest)))
        };
        let bytes = chain_of(layers).into_iter().zip(layers).map(needed).fold(0, u64::saturating_add);
        lease.expect(bytes);
        if let Some(room) = self.reclaimer.get().filter(|_| bytes > 0) {
            room.reclaim().await;
        }
    }

    /// Records that an image was in use at `time`. Errors are ignored, because the only consequence is an
    /// outdated last-used time.
    pub fn record_image_use(&self, image: &ImageId, time: Timestamp) {
        // Hold the lock so that a concurrent eviction either sees the new time or has already finished.
        let _leases = self.leases.lock();
        let Ok(time) = SystemTime::try_from(time) else { return };
        if let Ok(file) = self.content.open_blob(&image.digest())
            && file.metadata().and_then(|data| data.modified()).is_ok_and(|before| before < time)
        {
            let _ = file.set_modified(time);
        }
    }

    /// Records that a container's image and mounted images were in use at `time`.
    pub fn record_container_use(&self, container: &str, time: Timestamp) {
        let Ok(record) = self.container_record(container) else { return };
        for image in record.mounted.iter().map(|mounted| &mounted.image).chain([&record.image]) {
            self.record_image_use(image, time);
        }
    }

    fn last_use(&self, state: &State, image: &ImageId) -> Timestamp {
        let of = |image: ImageId| {
            let record = state.images.get(&image.digest())?;
            let file = self.content.stat(&image.digest()).ok().and_then(|(_, time)| time.try_into().ok());
            file.max(record.tagged).max(Some(record.stored))
        };
        state.family(image).into_iter().filter_map(of).max().unwrap_or(Timestamp::MAX)
    }

    /// Returns usage data for all images and build cache entries. Performs blocking I/O.
    pub fn inventory(&self) -> StoreInventory {
        // Clone the state so that the file I/O below does not block catalog changes.
        let state = self.catalog.read().clone();
        let is_busy = |key: &Digest| self.leases.lock().claim(key);
        let image = |key: &Digest| {
            let id = ImageId::new(*key);
            // The image may have been removed concurrently.
            let image = self.image(&id).ok()?;
            let documents = [(*key, image.record.config_size)];
            Some(ImageUsage {
                used: self.last_use(&state, &id),
                parts: [&self.parts(&state, &image.record.layers), documents.as_slice()].concat(),
                containers: containers_of(&state, &id),
                is_busy: is_busy(key),
                is_sibling: state.names_beside(&id).next().is_some(),
                image,
            })
        };
        let steps = state.steps.iter().map(|(key, step)| StepUsage {
            key: *key,
            parts: self.parts(&state, &step.layers),
            is_busy: is_busy(key),
        });
        StoreInventory { images: state.images.keys().filter_map(image).collect(), steps: steps.collect() }
    }

    fn parts(&self, state: &State, layers: &[LayerRef]) -> Vec<Part> {
        // Deduplicate: an uncompressed base layer's blob digest equals its chain ID.
        let digests: HashSet<Digest> = parts_of(layers).collect();
        let size = |digest: &Digest| {
            state.layers.get(digest).map_or(0, |layer| layer.size) + self.content.size(digest).unwrap_or(0)
        };
        digests.into_iter().map(|digest| (digest, size(&digest))).collect()
    }

    /// Evicts the given images and build cache entries if they are still unused, and deletes the layers and
    /// blobs that nothing else needs. Returns the evicted keys. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the catalog cannot be updated or flushed, or files cannot be moved to the trash.
    pub fn evict(&self, victims: &[Victim]) -> Result<Vec<Digest>> {
        if victims.is_empty() && self.leases.lock().orphans.is_empty() {
            return Ok(Vec::new());
        }
        let Some(mut leases) = self.when_only_claims_count() else { return Ok(Vec::new()) };
        let (evicted, orphans) = self.catalog.change(|state| {
            let (mut changes, mut evicted, mut orphans) = (Vec::new(), Vec::new(), Vec::new());
            for Victim { key, used } in victims.iter().filter(|victim| !leases.claim(&victim.key)) {
                let id = ImageId::new(*key);
                if let Some(step) = state.steps.get(key).filter(|step| step.used <= *used) {
                    changes.push(Change::RemoveStep(*key));
                    orphans.extend(parts_of(&step.layers));
                } else if let Some(record) = state.images.get(key)
                    && self.last_use(state, &id) <= *used
                    && containers_of(state, &id).is_empty()
                {
                    changes.extend(forget_image(state, id));
                    orphans.extend(files_of(state, &id, record));
                } else {
                    continue;
                }
                evicted.push(*key);
            }
            Ok::<_, Error>((changes, (evicted, orphans)))
        })?;
        leases.orphans.extend(orphans);
        drop(leases);
        // The record removals must be durable before any files are deleted.
        self.flush()?;
        self.remove_orphans()?;
        Ok(evicted)
    }

    /// Waits until no operation holds a store-wide lease, then locks the lease table. Returns `None` on
    /// timeout.
    fn when_only_claims_count(&self) -> Option<MutexGuard<'_, Leases>> {
        let start = Instant::now();
        while start.elapsed() < LEASE_WAIT_TIMEOUT {
            if let Some(leases) = Some(self.leases.lock()).filter(|leases| !leases.protect_all()) {
                return Some(leases);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        None
    }

    /// Deletes the layers and blobs that eviction has left unreferenced. If an operation holds a lease on a
    /// layer or blob, the deletion is skipped. That operation may still fail, so the next eviction checks the
    /// skipped content again.
    fn remove_orphans(&self) -> Result<()> {
        let Some(mut leases) = self.when_only_claims_count() else { return Ok(()) };
        let free: Vec<Digest> = leases.orphans.iter().filter(|part| !leases.claim(part)).copied().collect();
        let (chains, blobs) = self.catalog.change(|state| {
            let live = LiveSet::from_state(state);
            let is_dead = |chain: &&Digest| state.layers.contains_key(chain) && !live.chains.contains(chain);
            let chains: Vec<Digest> = free.iter().filter(is_dead).copied().collect();
            let blobs: Vec<Digest> = free.iter().filter(|blob| !live.blobs.contains(blob)).copied().collect();
            let sources = blobs.iter().filter(|blob| state.sources.contains_key(blob));
            let changes = chains.iter().copied().map(Change::RemoveLayer);
            Ok::<_, Error>((
                changes.chain(sources.copied().map(Change::RemoveSource)).collect(),
                (chains, blobs),
            ))
        })?;
        for chain in &chains {
            self.trash.discard(&self.layer_dir(chain))?;
        }
        for blob in &blobs {
            self.trash.discard(&self.content.path(blob))?;
        }
        for part in &free {
            leases.orphans.remove(part);
        }
        Ok(())
    }

    /// Removes the leftovers of failed pulls and builds if they are older than `before`. Does nothing while
    /// any lease is held. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the files cannot be listed or removed, or the catalog cannot be updated.
    pub fn remove_leftovers(&self, before: SystemTime) -> Result<()> {
        {
            let leases = self.leases.lock();
            if leases.are_held() {
                return Ok(());
            }
            self.content.expire_partials(before)?;
        }
        self.gc_older_than(Some(before)).map(drop)
    }

    /// Blocks until the trash is empty and its disk space has been freed.
    pub fn await_trash(&self) {
        self.trash.await_empty();
    }
}

/// Returns the containers that use an image or one of its platform variants.
fn containers_of(state: &State, image: &ImageId) -> Vec<String> {
    let family = state.family(image);
    let users = state.containers.iter().filter(|(_, root)| family.iter().any(|image| root.uses(image)));
    users.map(|(id, _)| id.clone()).collect()
}

/// Returns the chain IDs and blob digests of an image.
fn files_of(state: &State, id: &ImageId, record: &ImageRecord) -> Vec<Digest> {
    let indexes = state.pins.iter().filter(|(_, pin)| pin.image == *id).filter_map(|(name, _)| name.digest());
    let statements = record.statements.iter().flat_map(|statements| statements.values().copied());
    let documents = [id.digest(), record.manifest.digest];
    parts_of(&record.layers).chain(indexes).chain(statements).chain(documents).collect()
}
