//! Import and export of remote build caches (`--cache-from` and `--cache-to`).
//!
//! Imports are best effort: if a cache is unreadable, the error is reported to the client and the steps run
//! normally.

use crate::base_images::TransferSink;
use crate::build_state::BuildState;
use crate::config::BuiltImage;
use crate::error::{Result, blocking};
use crate::inputs::Inputs;
use crate::progress::{ProgressWriter, StepProgress};
use crate::request::CacheSource;
use crate::{Builder, Error};
use futures_util::future::join_all;
use gantry_images::catalog::{LayerRef, StepRecord};
use gantry_images::oci::Descriptor;
use gantry_images::{Image, ProgressSink, RemoteCache};
use gantry_model::digest::Digest;
use gantry_model::reference::Reference;
use jiff::Timestamp;
use std::sync::Arc;

/// A cache export destination (`--cache-to`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CacheTarget {
    /// Registry reference or directory to export to.
    pub location: CacheLocation,
    /// Whether to export the layers of all stages (`mode=max`) instead of only the final image's layers.
    pub has_all_stages: bool,
    /// Whether the build succeeds even if the export fails.
    pub may_fail: bool,
}

/// The location of an exported cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CacheLocation {
    /// A reference in a registry.
    Registry(Reference),
    /// A directory on the client.
    Dir(String),
}

impl BuildState {
    /// Imports a step's result from the first remote cache that can provide it.
    pub(crate) async fn remote_step(
        &self,
        key: &Digest,
        below: &[LayerRef],
        title: &str,
        entry: &StepProgress,
    ) -> Option<StepRecord> {
        if self.request.cache_from.is_empty() {
            return None;
        }
        let progress: Arc<dyn ProgressSink> = Arc::new(TransferSink::new(entry.reporter()));
        for cache in self.caches().await {
            match self.builder.inner.images.take_step(cache, key, below, title, &progress).await {
                Ok(None) => {}
                Ok(Some(record)) => return Some(record),
                Err(error) => {
                    let error = gantry_model::error::chain(&error);
                    entry.output(true, format!("failed to import the cached result: {error}\n").into_bytes());
                }
            }
        }
        None
    }

    /// Returns the readable remote caches, opening them on first use.
    pub(crate) async fn caches(&self) -> &[RemoteCache] {
        self.caches.get_or_init(|| self.open_caches()).await
    }

    async fn open_caches(&self) -> Vec<RemoteCache> {
        let open = |source| async move {
            match self.cache_here(source).await {
                // The image was built or loaded locally, so its name may not exist in any registry.
                Some((cache, image)) if image.repo_digests.is_empty() && !self.request.pull => {
                    [Some(cache), None]
                }
                here => [here.map(|(cache, _)| cache), self.open_cache(source).await],
            }
        };
        let opened = join_all(self.request.cache_from.iter().map(open)).await;
        opened
            .into_iter()
            .flatten()
            .flatten()
            .map(|cache| cache.with_keys(|key| self.tenant().mask_key(key)))
            .map(|cache| if self.tenant().is_owner() { cache } else { cache.untrusted() })
            .collect()
    }

    /// Returns the inline cache of the local image named by `source`, if the policy allows using that image.
    async fn cache_here(&self, source: &CacheSource) -> Option<(RemoteCache, Image)> {
        let CacheSource::Registry(name) = source else { return None };
        let (image, layers) = self
            .builder
            .local_image(name, &self.request.options.target_platform, &*self.inputs)
            .await
            .ok()??;
        let cache = RemoteCache::in_image(&layers, &image.config);
        (!cache.is_empty() && self.inputs.policy().use_image(name, &image).is_ok()).then_some((cache, image))
    }

    async fn open_cache(&self, source: &CacheSource) -> Option<RemoteCache> {
        let images = &self.builder.inner.images;
        let place = match source {
            CacheSource::Registry(name) => name.to_string(),
            CacheSource::Dir { manifest, .. } => format!("local:{manifest}"),
        };
        let platform = &self.request.options.target_platform;
        let entry =
            self.progress.begin(&format!("importing cache manifest from {place}"), &platform.to_string());
        let opened = match source {
            CacheSource::Registry(name) => {
                let login = self.inputs.credentials(name.domain()).await;
                let registries = &self.builder.inner.config.registries;
                match self.inputs.policy().pull(name) {
                    Ok(()) => {
                        images.cache_in_registry(name, platform, login, registries).await.map_err(Error::from)
                    }
                    Err(refusal) => Err(refusal),
                }
            }
            CacheSource::Dir { path, manifest } => match self.inputs.cache_dir(path).await {
                Ok(dir) => images.cache_in_dir(dir, manifest).await.map_err(Error::from),
                Err(error) => Err(error),
            },
        };
        if opened.as_ref().is_ok_and(RemoteCache::is_empty) {
            entry.output(true, b"the cache contains no steps built by Gantry\n".to_vec());
        }
        if opened.is_err() {
            // Classic builder clients show only the step's output, not its error.
            entry.output(
                true,
                format!("failed to read the cache {place}; continuing without it\n").into_bytes(),
            );
        }
        entry.done(opened).ok()
    }
}

impl Builder {
    /// Exports build results to a cache and returns its manifest descriptor.
    ///
    /// # Errors
    ///
    /// Fails if the cache cannot be packed, pushed or written to the client. If `target.may_fail` is set,
    /// returns `Ok(None)` instead.
    pub async fn export_cache(
        &self,
        built: &[Arc<BuiltImage>],
        target: &CacheTarget,
        inputs: &dyn Inputs,
        progress: &ProgressWriter,
    ) -> Result<Option<Descriptor>> {
        let title = match &target.location {
            CacheLocation::Registry(_) => "exporting cache to registry",
            CacheLocation::Dir(_) => "exporting cache to client directory",
        };
        let entry = progress.begin(title, &format!("{:?}", target.location));
        let exported = self.write_cache(built, target, inputs, &entry).await;
        match entry.done(exported) {
            Err(_) if target.may_fail => Ok(None),
            exported => exported.map(Some),
        }
    }

    async fn write_cache(
        &self,
        built: &[Arc<BuiltImage>],
        target: &CacheTarget,
        inputs: &dyn Inputs,
        entry: &StepProgress,
    ) -> Result<Descriptor> {
        let images = Arc::clone(&self.inner.images);
        let (built, tenant) = (built.to_vec(), inputs.policy().tenant().clone());
        let (begun, has_all_stages) = (Timestamp::now(), target.has_all_stages);
        let packed = blocking("packing the cache", move || {
            let steps = built.iter().flat_map(|one| if has_all_stages { &one.steps } else { &one.own_steps });
            let mut keys: Vec<Digest> = steps.copied().collect();
            keys.sort();
            keys.dedup();
            let reads = built.iter().flat_map(|image| image.reads.clone()).collect();
            Ok(images.pack_cache(&keys, reads, |key| tenant.mask_key(key))?)
        })
        .await?;
        entry.transfer("preparing build cache for export", 0, 0, begun, true);
        match &target.location {
            CacheLocation::Registry(name) => {
                let login = inputs.credentials(name.domain()).await;
                let progress: Arc<dyn ProgressSink> = Arc::new(TransferSink::new(entry.reporter()));
                packed.push(name, login, &self.inner.config.registries, &progress).await?;
            }
            CacheLocation::Dir(path) => packed.write(&*inputs.cache_dir(path).await?).await?,
        }
        let manifest = packed.manifest().clone();
        entry.transfer(&format!("writing cache manifest {}", manifest.digest), 0, 0, begun, true);
        Ok(manifest)
    }
}
