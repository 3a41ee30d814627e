//! Imports build step results from an external cache.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use tokio::io::AsyncReadExt;

use super::download::LayerTask;
use super::{blocking, choose_at, parse, with_sizes};
use crate::cache::BlobDir;
use crate::catalog::{Change, FLUSH_DELAY, LayerRef, StepRecord, chain_of};
use crate::client::{Access, Client, Registries, RegistryAuth};
use crate::error::{Error, Result};
use crate::oci::{CachedStep, Descriptor, ImageConfig, MAX_CONFIG, MAX_MANIFEST, Manifest, StageReads};
use crate::progress::ProgressSink;
use crate::store::Store;

/// Number of bytes per read from a cache directory.
const CHUNK_SIZE: usize = 256 * 1024;

/// The index of an external build cache. Layers are fetched on demand.
pub struct RemoteCache {
    steps: BTreeMap<Digest, (CachedStep, LayerRef)>,
    reads: StageReads,
    location: CacheLocation,
    /// Whether a layer that is already on this node need not be fetched.
    may_reuse: bool,
}

enum CacheLocation {
    Registry(Arc<Client>),
    Dir(Arc<dyn BlobDir>),
    /// The cache comes from a local image, whose layers are already unpacked.
    Image,
}

impl RemoteCache {
    fn new(manifest: &Manifest, config: &ImageConfig, place: CacheLocation) -> RemoteCache {
        let layers: Vec<LayerRef> = manifest
            .layers
            .iter()
            .zip(&config.rootfs.diff_ids)
            .map(|(blob, diff_id)| LayerRef { blob: blob.clone(), diff_id: *diff_id })
            .collect();
        RemoteCache::of_layers(&layers, config, place)
    }

    /// Reads the inline cache of a local image.
    pub fn in_image(layers: &[LayerRef], config: &ImageConfig) -> RemoteCache {
        RemoteCache::of_layers(layers, config, CacheLocation::Image)
    }

    fn of_layers(layers: &[LayerRef], config: &ImageConfig, location: CacheLocation) -> RemoteCache {
        let steps = config.cache.iter().flatten();
        let steps =
            steps.filter_map(|step| Some((step.key, (step.clone(), layers.get(step.layer)?.clone()))));
        RemoteCache { steps: steps.collect(), reads: config.reads.clone(), location, may_reuse: true }
    }

    /// Converts each exported cache key to its local form by calling `inside`.
    pub fn with_keys(self, inside: impl Fn(Digest) -> Digest) -> RemoteCache {
        let steps = self.steps.into_iter().map(|(key, step)| (inside(key), step)).collect();
        RemoteCache { steps, ..self }
    }

    /// Makes every import fetch its layer. A tenant's cache can name any digest, so naming one must not give
    /// access to another tenant's layer.
    #[must_use]
    pub fn untrusted(self) -> RemoteCache {
        RemoteCache { may_reuse: false, ..self }
    }

    /// Returns the cached layer for the step `key`, if any.
    pub fn layer(&self, key: &Digest) -> Option<&LayerRef> {
        self.steps.get(key).map(|(_, layer)| layer)
    }

    /// Returns the inputs that the cached steps read from other stages.
    pub fn reads(&self) -> &StageReads {
        &self.reads
    }

    /// Returns the number of build steps in the cache. Returns 0 if the cache image was created by a builder
    /// other than Gantry.
    pub fn len(&self) -> usize {
        self.steps.len()
    }

    /// Returns whether the cache contains no steps.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }
}

impl Store {
    /// Opens a standalone or inline build cache in a registry.
    ///
    /// # Errors
    ///
    /// Fails if the manifest or config cannot be fetched or parsed, no manifest matches `platform`, or the
    /// signature policy rejects the cache.
    pub async fn cache_in_registry(
        &self,
        reference: &Reference,
        platform: &Platform,
        auth: Option<RegistryAuth>,
        registries: &Arc<Registries>,
    ) -> Result<RemoteCache> {
        let reference = reference.clone().with_default_tag();
        let client = Client::open(&reference, Access::Pull, auth, registries).await?;
        let top = client.manifest(&reference.selector()).await?;
        let (chosen, manifest) = choose_at(&client, &reference, &top, platform).await?;
        super::verify::admit(&client, &reference, (&top, &chosen), registries).await?;
        let (config, _) = self.fetch_config(&client, &reference, &manifest).await?;
        let manifest = with_sizes(&client, manifest).await?;
        Ok(RemoteCache::new(&manifest, &config, CacheLocation::Registry(Arc::new(client))))
    }

    /// Opens the build cache in `dir` whose manifest has the digest `manifest`.
    ///
    /// # Errors
    ///
    /// Fails if the manifest or config is unreadable, malformed or does not match its digest.
    pub async fn cache_in_dir(&self, dir: Arc<dyn BlobDir>, manifest: &Digest) -> Result<RemoteCache> {
        let name = Reference::parse("cache")?;
        let manifest: Manifest = parse(&document(&*dir, manifest, MAX_MANIFEST).await?, "manifest", &name)?;
        let config = document(&*dir, &manifest.config.digest, MAX_CONFIG).await?;
        Ok(RemoteCache::new(&manifest, &parse(&config, "configuration", &name)?, CacheLocation::Dir(dir)))
    }

    /// Imports the cached result of the build step with the cache key `key`. Returns `None` on a cache miss.
    /// `below` lists the layers that the step builds on.
    ///
    /// # Errors
    ///
    /// Fails if the layer cannot be fetched, verified or unpacked, or the catalog cannot be written.
    pub async fn take_step(
        self: &Arc<Self>,
        cache: &RemoteCache,
        key: &Digest,
        below: &[LayerRef],
        description: &str,
        progress: &Arc<dyn ProgressSink>,
    ) -> Result<Option<StepRecord>> {
        let Some((step, layer)) = cache.steps.get(key) else { return Ok(None) };
        let lease = self.narrow_lease();
        let layers: Vec<LayerRef> = below.iter().chain([layer]).cloned().collect();
        self.leases.lock().claim_for_builds(*key, &layers);
        self.reserve_space(&lease, &layers).await;
        let chain = chain_of(&layers);
        let Some(last) = chain.last().copied() else { return Ok(None) };
        match &cache.location {
            CacheLocation::Registry(client) => {
                let task = LayerTask {
                    store: Arc::clone(self),
                    client: Arc::clone(client),
                    descriptor: layer.blob.clone(),
                    diff_id: layer.diff_id,
                    chain: last,
                    progress: Arc::clone(progress),
                    session: None,
                    may_reuse: cache.may_reuse,
                    older: Default::default(),
                };
                task.run().await?;
            }
            CacheLocation::Dir(dir) => {
                if !cache.may_reuse {
                    self.copy_blob(&**dir, &layer.blob).await?;
                }
                self.take_layer_from(&**dir, layer, last).await?;
            }
            CacheLocation::Image if self.catalog.read().layers.contains_key(&last) => {}
            // The image has been removed, or has this layer on top of different parents.
            CacheLocation::Image => return Ok(None),
        }
        let (store, key, created) = (Arc::clone(self), *key, step.created);
        let description = description.to_owned();
        blocking("recording the result of a step", move || {
            store.complete_layers(&chain)?;
            let size = store.catalog.read().layers.get(&last).map_or(0, |layer| layer.size);
            let record = StepRecord::new(layers, description, size);
            let record = StepRecord { created, ..record };
            let change = Change::PutStep(key, record.clone());
            store.catalog.change_unsynced(FLUSH_DELAY, |_| Ok::<_, Error>((vec![change], ())))?;
            Ok(Some(record))
        })
        .await
    }

    pub(super) async fn take_layer_from(
        self: &Arc<Self>,
        dir: &dyn BlobDir,
        layer: &LayerRef,
        chain: Digest,
    ) -> Result<()> {
        let LayerRef { blob, diff_id } = layer.clone();
        if !self.content.size(&blob.digest).is_ok_and(|size| size == blob.size) {
            self.copy_blob(dir, &blob).await?;
        }
        let store = Arc::clone(self);
        blocking("unpacking a layer", move || store.unpack_blob(&chain, &blob.digest, &diff_id)).await
    }

    pub(super) async fn copy_blob(&self, dir: &dyn BlobDir, blob: &Descriptor) -> Result<()> {
        let failed = || Error::io("read the client's blob", blob.digest.to_string());
        let mut content = dir.read(&blob.digest).await.map_err(failed())?.take(blob.size);
        let mut ingest = self.content.ingest()?;
        let mut piece = vec![0; CHUNK_SIZE];
        loop {
            let count = content.read(&mut piece).await.map_err(failed())?;
            if count == 0 {
                break;
            }
            ingest.append(&piece[..count])?;
        }
        ingest.commit(Some(&blob.digest), Some(blob.size))?;
        Ok(())
    }
}

/// Reads a blob of at most `most` bytes from `dir` and verifies its digest.
pub(super) async fn document(dir: &dyn BlobDir, digest: &Digest, most: u64) -> Result<Vec<u8>> {
    let failed = || Error::io("read the client's blob", digest.to_string());
    let mut text = Vec::new();
    dir.read(digest).await.map_err(failed())?.take(most).read_to_end(&mut text).await.map_err(failed())?;
    if Digest::from_content(&text) == *digest {
        return Ok(text);
    }
    Err(failed()(std::io::Error::other("content does not match its digest")))
}
