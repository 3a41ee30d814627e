//! An image's per-platform manifests, as shown by `docker image ls --tree`.

use gantry_api::image::{ImageData, ImageManifest, ManifestSize, UnpackedSize};
use gantry_engine::Engine;
use gantry_images::oci::{Descriptor, IndexPlatform};
use gantry_images::{Image, Store};
use gantry_model::digest::ImageId;

/// Returns the manifests of an image and its other platform variants, skipping any that were removed.
/// Performs blocking disk I/O.
pub(super) fn for_image(images: &Store, engine: &Engine, id: &ImageId) -> Vec<ImageManifest> {
    let family = images.family(id).into_iter().filter_map(|id| images.image(&id).ok());
    family.map(|image| describe(images, engine, &image)).collect()
}

fn describe(images: &Store, engine: &Engine, image: &Image) -> ImageManifest {
    let count = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let (record, platform) = (&image.record, image.config.platform());
    // A locally built layer has no compressed blob until it is pushed.
    let packed = record.layers.iter().filter_map(|layer| images.content().size(&layer.blob.digest).ok());
    let content = record.manifest.size + record.config_size + packed.sum::<u64>();
    let descriptor = Descriptor { platform: Some(IndexPlatform::from(&platform)), ..record.manifest.clone() };
    let users = engine.containers.users_of_image(&image.id);
    ImageManifest {
        id: record.manifest.digest.to_string(),
        descriptor: serde_json::to_value(descriptor).unwrap_or_default(),
        available: true,
        size: ManifestSize { total: count(content + image.size), content: count(content) },
        kind: "image".to_owned(),
        image_data: ImageData {
            platform,
            containers: users.iter().map(ToString::to_string).collect(),
            size: UnpackedSize { unpacked: count(image.size) },
        },
    }
}
