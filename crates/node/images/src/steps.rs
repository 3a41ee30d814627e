//! The local build cache, which holds the layers produced by build steps.
//!
//! Each step writes to an overlayfs upper directory, called a draft. When the step succeeds, the draft
//! becomes a layer without being copied. Drafts left by a crash are removed when the store is next opened.
//!
//! Syncing to disk takes longer than most steps do. Records are therefore flushed only once per second and at
//! the end of a build. A process crash loses nothing. A host crash loses the most recent steps and images.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use gantry_model::digest::{Digest, ImageId};
use gantry_model::reference::Reference;
use jiff::Timestamp;

use crate::attestation::Statements;
use crate::catalog::{Change, FLUSH_DELAY, ImageRecord, LayerRecord, LayerRef, StepRecord, chain_of};
use crate::error::{Error, Result};
use crate::oci::{Descriptor, ImageConfig, OCI_LAYER};
use crate::plain_layers;
use crate::store::lease::{Lease, LeaseScope};
use crate::store::{Store, set_plain_mode};

/// A guard that suspends garbage collection while a build uses layers that are not in the catalog yet.
/// Dropping the guard starts a background flush.
#[derive(Debug)]
pub struct BuildLease {
    store: Arc<Store>,
    _lease: Lease,
}

impl Drop for BuildLease {
    fn drop(&mut self) {
        self.store.catalog.flush_soon();
    }
}

/// The temporary directories of a running build step.
#[derive(Debug)]
pub struct Draft {
    store: Arc<Store>,
    dir: PathBuf,
}

impl Draft {
    /// Returns the overlayfs upper directory.
    pub fn upper(&self) -> PathBuf {
        self.dir.join("diff")
    }

    /// Returns the overlayfs work directory.
    pub fn work(&self) -> PathBuf {
        self.dir.join("work")
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if self.dir.exists()
            && let Err(error) = self.store.trash.discard(&self.dir)
        {
            let error = gantry_model::error::chain(&error);
            tracing::warn!(error, dir = %self.dir.display(), "failed to remove a build step's temporary files");
        }
    }
}

/// Minimum interval between updates of a step's usage record, to limit catalog writes.
const USAGE_PRECISION_SECS: i64 = 60;

impl Store {
    /// Suspends garbage collection for a build until the returned lease is dropped.
    pub fn hold(self: &Arc<Self>) -> BuildLease {
        BuildLease { store: Arc::clone(self), _lease: Lease::new(self, LeaseScope::Builds) }
    }

    /// Returns an image's layers, base layer first, unpacking them if necessary. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the image does not exist, its config is unreadable, or a layer is missing or cannot be
    /// unpacked.
    pub fn layers_of(self: &Arc<Self>, image: &ImageId) -> Result<Vec<LayerRef>> {
        self.leases.lock().claim_for_builds(image.digest(), &[]);
        self.whole_chain(image)?;
        self.record_image_use(image, Timestamp::now());
        let layers = self.image(image)?.record.layers;
        // The build needs the layers even if the user removes the image.
        self.leases.lock().claim_for_builds(image.digest(), &layers);
        Ok(layers)
    }

    /// Returns the directories of `layers`, topmost first. The result is never empty.
    pub fn dirs_of(&self, layers: &[LayerRef]) -> Vec<PathBuf> {
        self.lowers(&chain_of(layers))
    }

    /// Creates the writable directories for a build step.
    ///
    /// # Errors
    ///
    /// Fails if the temporary directories cannot be created.
    pub fn draft(self: &Arc<Self>) -> Result<Draft> {
        let draft = Draft { store: Arc::clone(self), dir: self.tmp_dir()? };
        for path in [draft.upper(), draft.work()] {
            fs::create_dir(&path).map_err(Error::io("create directory", &path))?;
            set_plain_mode(&path)?;
        }
        Ok(draft)
    }

    /// Commits a draft as a layer on top of `below` and caches it under `key`. The draft must be unmounted.
    /// Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the draft cannot be read or moved, or the catalog cannot be written.
    pub fn keep_draft(
        self: &Arc<Self>,
        draft: Draft,
        below: &[LayerRef],
        key: Digest,
        description: String,
    ) -> Result<StepRecord> {
        let _lease = Lease::new(self, LeaseScope::Builds);
        self.trash.discard(&draft.work())?;
        let plain_layers::PlainLayerInfo { diff_id, size, bytes } = plain_layers::describe(&draft.upper())?;
        let layer = LayerRef { blob: Descriptor::new(OCI_LAYER, diff_id, size), diff_id };
        let layers: Vec<LayerRef> = below.iter().chain([&layer]).cloned().collect();
        let chain = chain_of(&layers).pop().unwrap_or(diff_id);
        self.leases.lock().claim_for_builds(key, &layers);
        let record = StepRecord::new(layers, description, bytes);
        let mut changes = vec![Change::PutStep(key, record.clone())];
        let chain_lock = self.chain_lock(&chain);
        let _guard = chain_lock.lock();
        if !self.catalog.read().layers.contains_key(&chain) {
            self.place_layer(&draft.dir, &chain)?;
            changes.push(Change::PutLayer(chain, LayerRecord { diff_id, size: bytes }));
        }
        self.catalog.change_unsynced(FLUSH_DELAY, |_| Ok::<_, Error>((changes, ())))?;
        Ok(record)
    }

    /// Blocks until all images, layers and build steps are durable.
    ///
    /// # Errors
    ///
    /// Fails if the files cannot be synced or the catalog cannot be written.
    pub fn flush(&self) -> Result<()> {
        Ok(self.catalog.flush()?)
    }

    /// Returns the cached result for `key` if all its layers still exist.
    pub fn step(&self, key: &Digest) -> Option<StepRecord> {
        let mut leases = self.leases.lock();
        let state = self.catalog.read();
        let record = state.steps.get(key)?;
        leases.claim_for_builds(*key, &record.layers);
        record.chain().iter().all(|chain| state.layers.contains_key(chain)).then(|| record.clone())
    }

    /// Records that a build used these cached steps.
    ///
    /// # Errors
    ///
    /// Fails if the catalog cannot be written.
    pub fn record_use(&self, keys: &[Digest]) -> Result<()> {
        let now = Timestamp::now();
        self.catalog.change(|state| {
            let used = keys.iter().filter_map(|key| Some((*key, state.steps.get(key)?)));
            let stale =
                used.filter(|(_, record)| now.as_second() - record.used.as_second() >= USAGE_PRECISION_SECS);
            let note = |(key, record): (Digest, &StepRecord)| {
                Change::PutStep(key, StepRecord { used: now, uses: record.uses + 1, ..record.clone() })
            };
            Ok((stale.map(note).collect(), ()))
        })
    }

    /// Returns all build cache entries with their keys.
    pub fn steps(&self) -> Vec<(Digest, StepRecord)> {
        self.catalog.read().steps.iter().map(|(key, record)| (*key, record.clone())).collect()
    }

    /// Returns the chain IDs of all image layers.
    pub fn chains(&self) -> Vec<Digest> {
        self.catalog.read().images.values().flat_map(ImageRecord::chain).collect()
    }

    /// Removes build cache entries and garbage-collects their layers. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the catalog cannot be written or files cannot be removed.
    pub fn forget_steps(&self, keys: &[Digest]) -> Result<()> {
        self.catalog.change(|state| {
            let known = keys.iter().filter(|key| state.steps.contains_key(key));
            Ok::<_, Error>((known.map(|key| Change::RemoveStep(*key)).collect(), ()))
        })?;
        self.gc().map(drop)
    }

    /// Records a built image and tags it with `names`. `config` must list the diff IDs of `layers`. Performs
    /// blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if a layer has been removed, a tag cannot be assigned, or the blobs or catalog cannot be
    /// written.
    pub fn put_built(
        self: &Arc<Self>,
        config: &ImageConfig,
        layers: &[LayerRef],
        names: &[Reference],
        statements: &Statements,
    ) -> Result<ImageId> {
        let _lease = self.lease();
        let id = self.record_image(config, layers.to_vec(), None, names.first().cloned(), statements)?;
        for name in names.iter().skip(1) {
            self.tag(&id.to_string(), name)?;
        }
        Ok(id)
    }
}
