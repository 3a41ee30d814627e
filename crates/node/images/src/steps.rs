//! Steps of builds: the layers that they made, kept for later builds.
//!
//! A step writes into a draft, a folder over the layers below. When the step has succeeded, that folder becomes a layer
//! without being copied. A draft whose process died is removed by the next open.
//!
//! To wait for the disk after each step would take longer than most steps. So steps, layers and new images become durable
//! together: at the end of a build, and every second of a long one. If this process dies, nothing is lost. If the machine
//! crashes, the steps and images of the last moment are missing.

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

/// Keeps everything in the store from being collected, as long as a build needs layers that no record names. When it is
/// dropped, the build's steps become durable in the background.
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

/// The folders into which one step writes.
#[derive(Debug)]
pub struct Draft {
    store: Arc<Store>,
    dir: PathBuf,
}

impl Draft {
    /// What is written: an upper folder of overlayfs.
    pub fn upper(&self) -> PathBuf {
        self.dir.join("diff")
    }

    /// The folder beside it that overlayfs needs.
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
            tracing::warn!(error, dir = %self.dir.display(), "remove the files of a step that has no result");
        }
    }
}

/// How often and when steps were used is recorded with this precision, because each record costs a write.
const USAGE_PRECISION_SECS: i64 = 60;

impl Store {
    /// Keeps the collector away until the hold is dropped.
    pub fn hold(self: &Arc<Self>) -> BuildLease {
        BuildLease { store: Arc::clone(self), _lease: Lease::new(self, LeaseScope::Builds) }
    }

    /// The layers of an image, lowest first, all of them unpacked. Blocks.
    pub fn layers_of(self: &Arc<Self>, image: &ImageId) -> Result<Vec<LayerRef>> {
        self.leases.lock().claim_for_builds(image.digest(), &[]);
        self.whole_chain(image)?;
        self.record_image_use(image, Timestamp::now());
        let layers = self.image(image)?.record.layers;
        // The user may remove the image, and then the layers are still needed.
        self.leases.lock().claim_for_builds(image.digest(), &layers);
        Ok(layers)
    }

    /// The folders of these layers, topmost first; never empty.
    pub fn dirs_of(&self, layers: &[LayerRef]) -> Vec<PathBuf> {
        self.lowers(&chain_of(layers))
    }

    /// New folders for a step to write into.
    pub fn draft(self: &Arc<Self>) -> Result<Draft> {
        let draft = Draft { store: Arc::clone(self), dir: self.tmp_dir()? };
        for path in [draft.upper(), draft.work()] {
            fs::create_dir(&path).map_err(Error::io("create folder", &path))?;
            set_plain_mode(&path)?;
        }
        Ok(draft)
    }

    /// Makes a draft the layer above `below`, and records the step that made it. Nothing may be mounted on it any more.
    /// Blocks.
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

    /// Makes everything durable. Blocks.
    pub fn flush(&self) -> Result<()> {
        Ok(self.catalog.flush()?)
    }

    /// The result of a step with this key, if all of its layers still exist.
    pub fn step(&self, key: &Digest) -> Option<StepRecord> {
        let mut leases = self.leases.lock();
        let state = self.catalog.read();
        let record = state.steps.get(key)?;
        leases.claim_for_builds(*key, &record.layers);
        record.chain().iter().all(|chain| state.layers.contains_key(chain)).then(|| record.clone())
    }

    /// Notes that a build used these steps.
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

    /// All recorded steps.
    pub fn steps(&self) -> Vec<(Digest, StepRecord)> {
        self.catalog.read().steps.iter().map(|(key, record)| (*key, record.clone())).collect()
    }

    /// The chain ids of all layers that images have.
    pub fn chains(&self) -> Vec<Digest> {
        self.catalog.read().images.values().flat_map(ImageRecord::chain).collect()
    }

    /// Forgets steps, and removes layers that nothing else needs. Blocks.
    pub fn forget_steps(&self, keys: &[Digest]) -> Result<()> {
        self.catalog.change(|state| {
            let known = keys.iter().filter(|key| state.steps.contains_key(key));
            Ok::<_, Error>((known.map(|key| Change::RemoveStep(*key)).collect(), ()))
        })?;
        self.gc().map(drop)
    }

    /// Records an image that a build made, and gives it these names. The configuration must name the layers. Blocks.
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
