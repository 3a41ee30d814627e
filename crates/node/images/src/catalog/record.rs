//! The records of the catalog, as they are written into it.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::digest::{Digest, ImageId};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::oci::{Descriptor, chain_ids};

/// One layer of an image: the packed blob, and the digest of the plain tar.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayerRef {
    /// The packed blob.
    pub blob: Descriptor,
    /// Digest of the plain tar.
    pub diff_id: Digest,
}

/// An image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageRecord {
    /// The manifest: media type, digest, size.
    pub manifest: Descriptor,
    /// The configuration's size.
    pub config_size: u64,
    /// The layers, lowest first.
    pub layers: Vec<LayerRef>,
    /// When it came here.
    pub stored: Timestamp,
    /// When a name was last put on it.
    #[serde(default)]
    pub tagged: Option<Timestamp>,
    /// The image that it was committed from.
    #[serde(default)]
    pub parent: Option<ImageId>,
    /// What is stated about it: blobs, by their kind. `None` in a new record leaves what is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statements: Option<BTreeMap<String, Digest>>,
    /// The familiar names by which it was pulled or pushed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub remote: BTreeSet<String>,
}

impl ImageRecord {
    /// The chain ids of its layers, lowest first.
    pub fn chain(&self) -> Vec<Digest> {
        chain_of(&self.layers)
    }
}

/// The chain ids of layers that lie on each other, lowest first.
pub(crate) fn chain_of(layers: &[LayerRef]) -> Vec<Digest> {
    let diff_ids: Vec<Digest> = layers.iter().map(|layer| layer.diff_id).collect();
    chain_ids(&diff_ids)
}

/// An unpacked layer at its place in a chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayerRecord {
    /// Digest of the plain tar.
    pub diff_id: Digest,
    /// Bytes of file content.
    pub size: u64,
}

/// A container's root file system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerRecord {
    /// The image.
    pub image: ImageId,
    /// Chain ids of the layers, lowest first.
    pub chain: Vec<Digest>,
    /// Other images that it mounts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mounted: Vec<MountedImage>,
}

impl ContainerRecord {
    /// Whether it is based on this image or mounts it.
    pub fn uses(&self, image: &ImageId) -> bool {
        self.image == *image || self.mounted.iter().any(|mounted| mounted.image == *image)
    }
}

/// An image that a container shows in one of its folders.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountedImage {
    /// The image.
    pub image: ImageId,
    /// Chain ids of its layers, lowest first.
    pub chain: Vec<Digest>,
}

/// The result of a build's step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRecord {
    /// All layers of the result, lowest first.
    pub layers: Vec<LayerRef>,
    /// The step, as the build's history names it.
    pub description: String,
    /// Bytes of file content in the step's own layer.
    pub size: u64,
    /// When it ran.
    pub created: Timestamp,
    /// When a build last used the result.
    pub used: Timestamp,
    /// How many builds did.
    pub uses: u64,
}

impl StepRecord {
    /// A step that has just run.
    pub fn new(layers: Vec<LayerRef>, description: String, size: u64) -> Self {
        let now = Timestamp::now();
        Self { layers, description, size, created: now, used: now, uses: 1 }
    }

    /// The chain ids of its layers, lowest first.
    pub fn chain(&self) -> Vec<Digest> {
        chain_of(&self.layers)
    }
}

/// A name that leads to an image through the digest of a manifest or index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinRecord {
    /// The image.
    pub image: ImageId,
}
