//! Imports a build's base image from an OCI layout outside this node.

use std::sync::Arc;

use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;

use super::cache::document;
use super::{blocking, check_is_image, check_layers, choose, parse};
use crate::cache::BlobDir;
use crate::catalog::{Change, FLUSH_DELAY, LayerRef, StepRecord, chain_of};
use crate::client::FetchedManifest;
use crate::error::{Error, Result};
use crate::oci::{ImageConfig, MAX_CONFIG, MAX_MANIFEST};
use crate::store::Store;

/// An image imported from an OCI layout. Only the image's layers are stored. The image has no name and does
/// not appear in the image list.
#[derive(Debug)]
pub struct LayoutImage {
    /// Digest of the image manifest.
    pub manifest: Digest,
    /// The parsed image config.
    pub config: ImageConfig,
    /// The unpacked layers, base layer first.
    pub layers: Vec<LayerRef>,
}

impl Store {
    /// Imports the image for `platform` from an OCI layout. `top` is the digest of the image's manifest or
    /// index. The image's layers are stored in the build cache. The callback `key` computes their cache key
    /// from the manifest digest.
    ///
    /// # Errors
    ///
    /// Fails if a blob is unreadable or invalid, no image matches `platform`, or a layer cannot be unpacked
    /// or recorded.
    pub async fn image_in_dir(
        self: &Arc<Self>,
        dir: &dyn BlobDir,
        (top, platform): (&Digest, &Platform),
        key: impl FnOnce(Digest) -> Digest,
    ) -> Result<LayoutImage> {
        let name = Reference::parse("oci-layout")?.with_digest(*top);
        let read = |digest: Digest| async move {
            let content = document(dir, &digest, MAX_MANIFEST).await?;
            Ok(FetchedManifest { media_type: String::new(), digest, content })
        };
        let (chosen, manifest) = choose(read, &name, &read(*top).await?, platform).await?;
        check_is_image(&name, &manifest)?;
        let config = document(dir, &manifest.config.digest, MAX_CONFIG).await?;
        let config: ImageConfig = parse(&config, "configuration", &name)?;
        check_layers(&name, &manifest, &config)?;
        let pairs = manifest.layers.into_iter().zip(config.rootfs.diff_ids.iter().copied());
        let layers: Vec<LayerRef> = pairs.map(|(blob, diff_id)| LayerRef { blob, diff_id }).collect();
        let key = key(chosen.digest);
        if self.step(&key).is_some() {
            let store = Arc::clone(self);
            blocking("recording the use of an image", move || store.record_use(&[key])).await?;
        } else if !layers.is_empty() {
            self.keep_layers(dir, key, layers.clone(), format!("FROM {}", name.familiar())).await?;
        }
        Ok(LayoutImage { manifest: chosen.digest, config, layers })
    }

    async fn keep_layers(
        self: &Arc<Self>,
        dir: &dyn BlobDir,
        key: Digest,
        layers: Vec<LayerRef>,
        description: String,
    ) -> Result<()> {
        let lease = self.narrow_lease();
        self.leases.lock().claim_for_builds(key, &layers);
        self.reserve_space(&lease, &layers).await;
        let chain = chain_of(&layers);
        for (layer, id) in layers.iter().zip(&chain) {
            // Always copy the blob: digests are not secret, so knowing one must not grant access to another
            // user's layer.
            self.copy_blob(dir, &layer.blob).await?;
            self.take_layer_from(dir, layer, *id).await?;
        }
        let store = Arc::clone(self);
        blocking("recording the layers of an image", move || {
            store.complete_layers(&chain)?;
            let size = |id| store.catalog.read().layers.get(id).map(|layer| layer.size);
            let record = StepRecord::new(layers, description, chain.iter().filter_map(size).sum());
            store
                .catalog
                .change_unsynced(FLUSH_DELAY, |_| Ok::<_, Error>((vec![Change::PutStep(key, record)], ())))
        })
        .await
    }
}
