//! Exports the build cache to a registry or directory for use by other nodes.
//!
//! An exported cache is a non-runnable image: its layers are build step results, and its config maps steps to
//! layers. Any registry therefore accepts it, and an inline cache uses the same format.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use tokio::io::AsyncRead;

use crate::catalog::{Change, ImageRecord, LayerRef, StepRecord};
use crate::client::{Access, Client, Registries, RegistryAuth};
use crate::error::{Error, Result};
use crate::oci::{
    CachedStep, Descriptor, ImageConfig, MAX_MANIFEST, OCI_CONFIG, RootFs, RunConfig, StageReads, chain_ids,
};
use crate::progress::ProgressSink;
use crate::store::Store;
use crate::store::lease::Lease;

/// A directory of blobs outside this node, used to export and import the build cache.
pub trait BlobDir: Send + Sync {
    /// Opens a blob for reading. The content is untrusted; the caller verifies its digest.
    fn read<'a>(&'a self, blob: &'a Digest) -> BoxFuture<'a, io::Result<Box<dyn AsyncRead + Send + Unpin>>>;

    /// Writes a blob of `size` bytes unless it already exists.
    fn write<'a>(&'a self, blob: &'a Digest, size: u64, content: File) -> BoxFuture<'a, io::Result<()>>;
}

/// A build cache that is ready for export.
#[derive(Debug)]
pub struct PackedCache {
    store: Arc<Store>,
    config: Digest,
    record: ImageRecord,
    _lease: Lease,
}

impl PackedCache {
    /// Returns the descriptor of the cache manifest.
    pub fn manifest(&self) -> &Descriptor {
        &self.record.manifest
    }

    /// Pushes the cache to `reference`.
    ///
    /// # Errors
    ///
    /// Fails if a local blob is unreadable, or the registry is unreachable, denies access or rejects an
    /// upload.
    pub async fn push(
        &self,
        reference: &Reference,
        auth: Option<RegistryAuth>,
        registries: &Arc<Registries>,
        progress: &Arc<dyn ProgressSink>,
    ) -> Result<()> {
        let reference = reference.clone().with_default_tag();
        let client = Arc::new(Client::open(&reference, Access::Push, auth, registries).await?);
        self.store.push_blobs(&client, &reference, &self.record, self.config, progress).await?;
        let manifest = self.store.content.read(&self.manifest().digest, MAX_MANIFEST)?;
        Ok(client.put_manifest(&reference.selector(), &self.manifest().media_type, &manifest).await?)
    }

    /// Writes the cache's layers, config and manifest to `dir`.
    ///
    /// # Errors
    ///
    /// Fails if a local blob cannot be opened or cannot be written to `dir`.
    pub async fn write(&self, dir: &dyn BlobDir) -> Result<()> {
        let layers = self.record.layers.iter().map(|layer| &layer.blob);
        let config = Descriptor::new(OCI_CONFIG, self.config, self.record.config_size);
        for blob in layers.chain([&config, self.manifest()]) {
            let content = self.store.content.open_blob(&blob.digest)?;
            let written = dir.write(&blob.digest, blob.size, content).await;
            written.map_err(Error::io("write cache blob", blob.digest.to_string()))?;
        }
        Ok(())
    }
}

impl Store {
    /// Returns the cached build steps that produced the layers in `layers`, in layer order. Only steps whose
    /// cache key is in `keys` are considered.
    pub fn steps_in(&self, layers: &[LayerRef], keys: &[Digest]) -> Vec<CachedStep> {
        let diff_ids: Vec<Digest> = layers.iter().map(|layer| layer.diff_id).collect();
        let places: BTreeMap<Digest, usize> =
            (0..).zip(chain_ids(&diff_ids)).map(|(at, id)| (id, at)).collect();
        let cached = |key: &Digest| {
            let record = self.step(key)?;
            let layer = *places.get(record.chain().last()?)?;
            Some(CachedStep::new(*key, layer, &record))
        };
        let steps: BTreeMap<usize, CachedStep> =
            keys.iter().filter_map(cached).map(|step| (step.layer, step)).collect();
        steps.into_values().collect()
    }

    /// Packs cached build results for export. `keys` lists the build steps to include. Steps that have been
    /// pruned are skipped. `outside` converts a local cache key to the key used in the exported cache.
    /// Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if a layer cannot be compressed, or the config, manifest or catalog cannot be written.
    pub fn pack_cache(
        self: &Arc<Self>,
        keys: &[Digest],
        reads: StageReads,
        outside: impl Fn(Digest) -> Digest,
    ) -> Result<PackedCache> {
        let lease = self.narrow_lease();
        lease.claim(keys.iter().copied());
        // The config and manifest are not needed locally after the export.
        lease.collect_after();
        let (mut layers, mut steps, mut changes) = (Vec::new(), Vec::new(), Vec::new());
        let known = keys.iter().filter_map(|key| Some((*key, self.step(key)?)));
        for (key, mut record) in known {
            let Some((chain, layer)) = record.chain().pop().zip(record.layers.last_mut()) else { continue };
            if self.is_plain(layer) {
                layer.blob = self.gzip_blob(&chain, layer)?;
                changes.push((key, layer.clone()));
            }
            let layer = layer.clone();
            let place = layers.iter().position(|known| *known == layer).unwrap_or(layers.len());
            if place == layers.len() {
                layers.push(layer);
            }
            steps.push(CachedStep::new(outside(key), place, &record));
        }
        // Record the compressed blobs so that the next export can reuse them.
        self.catalog.change(|state| {
            let packed = changes.into_iter().filter_map(|(key, layer)| {
                let mut record = state.steps.get(&key)?.clone();
                *record.layers.last_mut()? = layer;
                Some(Change::PutStep(key, record))
            });
            Ok::<_, Error>((packed.collect(), ()))
        })?;
        let Platform { os, architecture, variant, .. } = Platform::host();
        let diff_ids = layers.iter().map(|layer| layer.diff_id).collect();
        let config = ImageConfig {
            os,
            architecture,
            variant,
            config: Some(RunConfig::default()),
            rootfs: RootFs { diff_ids, ..RootFs::default() },
            cache: Some(steps),
            reads,
            ..ImageConfig::default()
        };
        let (config, config_size) = self.put_config(&config)?;
        let record = ImageRecord::new(self.make_manifest(config, config_size, &layers)?, config_size, layers);
        Ok(PackedCache { store: Arc::clone(self), config, record, _lease: lease })
    }
}

impl CachedStep {
    fn new(key: Digest, layer: usize, record: &StepRecord) -> CachedStep {
        // The description is not exported because it may contain build argument values.
        CachedStep { key, layer, created: record.created }
    }
}
