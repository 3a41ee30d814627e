//! Resolves and pulls the images named by `FROM` and `--from`.

use crate::Builder;
use crate::config::BuiltImage;
use crate::error::{Error, Result, blocking};
use crate::inputs::Inputs;
use crate::progress::{ProgressWriter, Reporter};
use gantry_dockerfile::Base;
use gantry_images::catalog::LayerRef;
use gantry_images::oci::ImageConfig;
use gantry_images::{Image, LayerStatus, Progress, ProgressSink, PullOptions, Store};
use gantry_model::digest::{Digest, ImageId};
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use jiff::Timestamp;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// A base image that is available locally.
#[derive(Debug)]
pub(crate) struct BaseImage {
    /// Layers, from bottom to top.
    pub layers: Vec<LayerRef>,
    /// Image configuration.
    pub config: ImageConfig,
    /// Manifest digest, or `None` if the image is the result of another build.
    pub manifest: Option<Digest>,
}

impl BaseImage {
    /// Uses the result of another build as a base image.
    pub fn from_built(built: &BuiltImage) -> BaseImage {
        BaseImage { layers: built.layers.clone(), config: built.config.clone(), manifest: None }
    }

    /// Returns the settings that a stage inherits from this image.
    pub fn base(&self) -> Base {
        let config = self.config.config.as_ref();
        let mut program = gantry_engine::program(config);
        program.on_build = config.and_then(|config| config.on_build.clone());
        Base { program, author: self.config.author.clone(), platform: Some(self.config.platform()) }
    }
}

impl Builder {
    /// Looks up an image for `platform`, pulling it if it is missing or `pull` is set.
    pub(crate) async fn base_image(
        &self,
        name: &Reference,
        platform: &Platform,
        pull: bool,
        inputs: &dyn Inputs,
        progress: &ProgressWriter,
    ) -> Result<BaseImage> {
        let title = format!("[internal] load metadata for {}", name.clone().with_default_tag());
        let entry = progress.begin(&title, &platform.to_string());
        let find = async {
            let (image, layers) = match self.local_image(name, platform, inputs).await? {
                Some(found) if !pull => found,
                _ => self.pull_image(name, platform, inputs, entry.reporter()).await?,
            };
            inputs.policy().use_image(name, &image)?;
            Ok(BaseImage { layers, config: image.config, manifest: Some(image.record.manifest.digest) })
        };
        let found = find.await;
        entry.done(found)
    }

    /// Loads an image from an OCI layout directory on the client.
    pub(crate) async fn layout_image(
        &self,
        dir: &str,
        digest: &Digest,
        platform: &Platform,
        inputs: &dyn Inputs,
        progress: &ProgressWriter,
    ) -> Result<BaseImage> {
        let entry = progress.begin(&format!("[internal] load OCI layout {digest}"), &platform.to_string());
        let read = async {
            let dir = inputs.layout_dir(dir).await?;
            let key = |manifest| {
                inputs
                    .policy()
                    .tenant()
                    .mask_key(Digest::from_content(format!("layout {manifest}").as_bytes()))
            };
            let image = self.inner.images.image_in_dir(&*dir, (digest, platform), key).await?;
            Ok(BaseImage { layers: image.layers, config: image.config, manifest: Some(image.manifest) })
        };
        let found = read.await;
        entry.done(found)
    }

    async fn pull_image(
        &self,
        name: &Reference,
        platform: &Platform,
        inputs: &dyn Inputs,
        reporter: Reporter,
    ) -> Result<UnpackedImage> {
        inputs.policy().pull(&name.clone().with_default_tag())?;
        let (images, registries) = (&self.inner.images, &self.inner.config.registries);
        let auth = inputs.credentials(name.domain()).await;
        let mut name = name.clone();
        if !is_alike(platform, &Platform::host()) && name.digest().is_none() {
            // Pull by digest so that the tag keeps pointing to the image for the host platform.
            let remote = images.remote(&name, auth.clone(), registries).await?;
            name = name.with_digest(remote.digest);
            if let Some(found) = self.local_image(&name, platform, inputs).await? {
                return Ok(found);
            }
        }
        let options = PullOptions { platform: Some(platform.clone()), auth, ..self.pull_options(inputs) };
        let pulled = images.pull(&name, &options, Arc::new(TransferSink::new(reporter))).await?;
        let images = Arc::clone(images);
        blocking("reading a base image", move || read(&images, &pulled.image)).await
    }

    fn pull_options(&self, inputs: &dyn Inputs) -> PullOptions {
        let (registries, user) = (Arc::clone(&self.inner.config.registries), inputs.policy().tenant().id());
        PullOptions { registries, is_private: user.is_some(), user, ..PullOptions::default() }
    }

    /// Looks up a local image. Another tenant's private image counts as missing.
    pub(crate) async fn local_image(
        &self,
        name: &Reference,
        platform: &Platform,
        inputs: &dyn Inputs,
    ) -> Result<Option<UnpackedImage>> {
        let (found, options) = (self.any_local_image(name, platform).await?, self.pull_options(inputs));
        let is_hidden = |id| options.user.is_some() && self.inner.images.is_private(id, &options);
        Ok(match &found {
            Some((image, _)) if is_hidden(&image.id) => None,
            _ => found,
        })
    }

    async fn any_local_image(&self, name: &Reference, platform: &Platform) -> Result<Option<UnpackedImage>> {
        let (images, name, platform) = (Arc::clone(&self.inner.images), name.to_string(), platform.clone());
        blocking("reading a base image", move || {
            let found = images
                .resolve(&name)
                .or_else(|error| image_id(&name).map_or(Err(error), |id| images.resolve(id)));
            let Ok(main) = found else { return Ok(None) };
            let is_alike =
                |id: &ImageId| Ok::<_, Error>(is_alike(&images.image(id)?.config.platform(), &platform));
            let id = match is_alike(&main)? {
                true => main,
                false => match images.for_platform(&name, &platform) {
                    Ok(other) => other,
                    Err(_) => return Ok(None),
                },
            };
            read(&images, &id).map(Some)
        })
        .await
    }
}

/// An image and its unpacked layers.
type UnpackedImage = (Image, Vec<LayerRef>);

fn read(images: &Arc<Store>, id: &ImageId) -> Result<UnpackedImage> {
    let layers = images.layers_of(id)?;
    Ok((images.image(id)?, layers))
}

/// Interprets `name` as an image ID or ID prefix if possible, as in `FROM 1f93999d943b`.
fn image_id(name: &str) -> Option<&str> {
    let id = name.strip_prefix("docker.io/library/")?;
    let id = id.strip_suffix(":latest").unwrap_or(id).trim_start_matches("sha256:");
    ((12..=64).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(id)
}

/// Returns whether two platforms have the same OS and architecture. Variants are ignored.
fn is_alike(one: &Platform, other: &Platform) -> bool {
    (&one.os, &one.architecture) == (&other.os, &other.architecture)
}

/// Reports the progress of layer pulls and pushes to the client as part of a build step.
pub(crate) struct TransferSink {
    reporter: Reporter,
    begun: Mutex<HashMap<String, Timestamp>>,
}

impl TransferSink {
    pub fn new(reporter: Reporter) -> TransferSink {
        TransferSink { reporter, begun: Mutex::default() }
    }
}

impl ProgressSink for TransferSink {
    fn report(&self, progress: Progress) {
        let Progress::Layer { id, status, current, total } = progress else { return };
        let is_complete = match status {
            LayerStatus::PullComplete | LayerStatus::AlreadyExists | LayerStatus::Pushed => true,
            LayerStatus::Downloading | LayerStatus::Extracting | LayerStatus::Pushing => false,
            _ => return,
        };
        let begun = {
            let mut begun = self.begun.lock();
            *begun.entry(id.clone()).or_insert_with(Timestamp::now)
        };
        self.reporter.transfer(&id, current, total, begun, is_complete);
    }
}
