//! An image's per-platform manifests, as shown by `docker image ls --tree`.

use gantry_api::image::{ImageData, ImageIdentity, ImageManifest, ManifestSize, PullIdentity, UnpackedSize};
use gantry_engine::Engine;
use gantry_images::oci::{self, Descriptor, Index, IndexPlatform};
use gantry_images::{Image, Store};
use gantry_model::digest::ImageId;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the manifests of an image and its other platform variants, skipping any that were removed.
/// Performs blocking disk I/O.
pub(super) fn for_image(
    images: &Store,
    engine: &Engine,
    id: &ImageId,
    with_identity: bool,
) -> Vec<ImageManifest> {
    let family = images.family(id).into_iter().filter_map(|id| images.image(&id).ok());
    family.map(|image| describe(images, engine, &image, with_identity)).collect()
}

/// Returns the platforms of each index that the image was pulled from or pushed as, by the index's digest.
/// Performs blocking disk I/O.
pub(super) fn indexes(images: &Store, image: &Image) -> BTreeMap<String, Vec<Platform>> {
    let read = |name: &String| {
        let digest = Reference::parse(name).ok()?.digest()?;
        let index: Index = oci::read(&images.content().read(&digest, oci::MAX_MANIFEST).ok()?).ok()?;
        let all = index.manifests.iter().filter_map(|entry| entry.platform.as_ref());
        // Attestations have the platform `unknown/unknown`.
        let platforms: Vec<_> = all.filter(|it| it.os != "unknown").map(IndexPlatform::normal).collect();
        (!platforms.is_empty()).then(|| (digest.to_string(), platforms))
    };
    image.repo_digests.iter().filter_map(read).collect()
}

fn describe(images: &Store, engine: &Engine, image: &Image, with_identity: bool) -> ImageManifest {
    let count = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let (record, platform) = (&image.record, image.config.platform());
    let documents = record.manifest.size + record.config_size;
    let content = documents + record.layers.iter().map(|layer| layer.blob.size).sum::<u64>();
    // A locally built layer has no blob on disk until it is pushed.
    let blobs = record.layers.iter().filter_map(|layer| images.content().size(&layer.blob.digest).ok());
    let total = documents + blobs.sum::<u64>() + image.size;
    let descriptor = Descriptor { platform: Some(IndexPlatform::from(&platform)), ..record.manifest.clone() };
    let users = engine.containers.users_of_image(&image.id);
    ImageManifest {
        // Not the manifest's digest, which changes when a push compresses the layers. Compose recreates
        // containers whenever this ID changes.
        id: image.id.to_string(),
        descriptor: serde_json::to_value(descriptor).unwrap_or_default(),
        available: true,
        size: ManifestSize { total: count(total), content: count(content) },
        kind: "image".to_owned(),
        image_data: ImageData {
            platform,
            identity: identity(image).filter(|_| with_identity),
            containers: users.iter().map(ToString::to_string).collect(),
            size: UnpackedSize { unpacked: count(image.size) },
        },
    }
}

/// Returns the repositories that an image was pulled from or pushed to, or `None` if there are none.
pub(super) fn identity(image: &Image) -> Option<ImageIdentity> {
    let names = image.record.remote.iter().filter_map(|name| Reference::parse(name).ok());
    let repositories: BTreeSet<String> = names.map(|name| name.name()).collect();
    let pull: Vec<_> = repositories.into_iter().map(|repository| PullIdentity { repository }).collect();
    (!pull.is_empty()).then_some(ImageIdentity { pull })
}
