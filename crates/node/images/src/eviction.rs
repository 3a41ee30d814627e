//! Eviction removes images and steps that nobody has used for long, while other work goes on.
//!
//! The store only tells what it has ([`Store::inventory`]), and the caller chooses. Whatever was used or claimed since then
//! stays ([`crate::store::lease`]). Records go first and files after them, so a process that dies leaves only garbage.
//!
//! The last use of an image is the time of its configuration's file. A record would cost a write for each container.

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

/// How long an eviction waits for work that protects everything.
const LEASE_WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often it looks meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A compressed layer is guessed to grow so many times. Manifests do not tell, and usual images have 2.3 to 3.
const EXPANSION_FACTOR: u64 = 3;

/// Files that several images and steps may have in common: a digest, and a size in bytes.
pub type Part = (Digest, u64);

/// An image, with what decides about its eviction.
#[derive(Debug, Clone)]
pub struct ImageUsage {
    /// The image.
    pub image: Image,
    /// When it, or one of its siblings for other platforms, was last used.
    pub used: Timestamp,
    /// Its layers and blobs.
    pub parts: Vec<Part>,
    /// The containers that use it or a sibling.
    pub containers: Vec<String>,
    /// Whether a pull, a push or a build uses it now.
    pub is_busy: bool,
    /// Whether it is a sibling for another platform, which goes after the image that its names lead to.
    pub is_sibling: bool,
}

/// The result of a build's step, with what decides about its eviction.
#[derive(Debug, Clone)]
pub struct StepUsage {
    /// The step's key.
    pub key: Digest,
    /// Its layers and blobs, including those below it.
    pub parts: Vec<Part>,
    /// Whether a build uses it now.
    pub is_busy: bool,
}

/// What a store has.
#[derive(Debug, Clone, Default)]
pub struct StoreInventory {
    /// The images.
    pub images: Vec<ImageUsage>,
    /// The results of steps.
    pub steps: Vec<StepUsage>,
}

/// What to evict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Victim {
    /// The id of an image, or the key of a step.
    pub key: Digest,
    /// Its last use. If there is a later one, it stays.
    pub used: Timestamp,
}

/// Keeps everything from being evicted, until it is dropped.
#[derive(Debug)]
pub struct EvictionGuard {
    _lease: Lease,
}

impl Store {
    /// Names who makes room for pulls. Only the first call counts.
    pub fn set_reclaimer(&self, room: Arc<dyn SpaceReclaimer>) {
        self.reclaimer.get_or_init(|| room);
    }

    /// Bytes that the pulls in progress are expected to write.
    pub fn pending_bytes(&self) -> u64 {
        self.leases.lock().pending_bytes()
    }

    /// Protects everything, for work that has told somebody else what the store has.
    pub fn block_eviction(self: &Arc<Self>) -> EvictionGuard {
        EvictionGuard { _lease: self.lease() }
    }

    /// Claims the layers of a pull, and waits for room for those that are missing.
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

    /// Notes that an image was in use at a time. A failure only lets it look older.
    pub fn record_image_use(&self, image: &ImageId, time: Timestamp) {
        // An eviction either sees the new time, or is over.
        let _leases = self.leases.lock();
        let Ok(time) = SystemTime::try_from(time) else { return };
        if let Ok(file) = self.content.open_blob(&image.digest())
            && file.metadata().and_then(|data| data.modified()).is_ok_and(|before| before < time)
        {
            let _ = file.set_modified(time);
        }
    }

    /// The same for all images of a container.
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

    /// All images and steps. Blocks.
    pub fn inventory(&self) -> StoreInventory {
        // A copy, so that no change waits for the files that are read here.
        let state = self.catalog.read().clone();
        let is_busy = |key: &Digest| self.leases.lock().claim(key);
        let image = |key: &Digest| {
            let id = ImageId::new(*key);
            // It may have been removed meanwhile.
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
        // The blob of a plain lowest layer has the same digest as its chain.
        let digests: HashSet<Digest> = parts_of(layers).collect();
        let size = |digest: &Digest| {
            state.layers.get(digest).map_or(0, |layer| layer.size) + self.content.size(digest).unwrap_or(0)
        };
        digests.into_iter().map(|digest| (digest, size(&digest))).collect()
    }

    /// Removes those of the victims that are still unused, with the layers and blobs that only they had. Returns their keys.
    /// Blocks.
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
        // Files go only when the disk has what was decided before.
        self.flush()?;
        self.remove_orphans()?;
        Ok(evicted)
    }

    /// The leases, at a moment when none of them protects everything.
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

    /// What is claimed now remains for the next eviction, because the work may fail.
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

    /// Removes what pulls and builds that failed have left before a time, unless work is in progress. Blocks.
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

    /// Waits until the disk has the room of all that was removed. Blocks.
    pub fn await_trash(&self) {
        self.trash.await_empty();
    }
}

/// The containers that use an image, or one of its siblings.
fn containers_of(state: &State, image: &ImageId) -> Vec<String> {
    let family = state.family(image);
    let users = state.containers.iter().filter(|(_, root)| family.iter().any(|image| root.uses(image)));
    users.map(|(id, _)| id.clone()).collect()
}

/// The chain ids and blobs of an image.
fn files_of(state: &State, id: &ImageId, record: &ImageRecord) -> Vec<Digest> {
    let indexes = state.pins.iter().filter(|(_, pin)| pin.image == *id).filter_map(|(name, _)| name.digest());
    let statements = record.statements.iter().flat_map(|statements| statements.values().copied());
    let documents = [id.digest(), record.manifest.digest];
    parts_of(&record.layers).chain(indexes).chain(statements).chain(documents).collect()
}
