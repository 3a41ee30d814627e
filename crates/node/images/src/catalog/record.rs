//! The catalog's on-disk record types.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::digest::{Digest, ImageId};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::oci::{Descriptor, chain_ids};

/// A reference to one image layer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayerRef {
    /// Descriptor of the layer blob, which is usually compressed.
    pub blob: Descriptor,
    /// Digest of the uncompressed tar.
    pub diff_id: Digest,
}

/// The catalog record of an image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageRecord {
    /// Descriptor of the image manifest.
    pub manifest: Descriptor,
    /// Size of the config blob in bytes.
    pub config_size: u64,
    /// The layers, base layer first.
    pub layers: Vec<LayerRef>,
    /// When the image was added to this store.
    pub stored: Timestamp,
    /// When the image was last tagged.
    #[serde(default)]
    pub tagged: Option<Timestamp>,
    /// The parent of a committed image.
    #[serde(default)]
    pub parent: Option<ImageId>,
    /// Maps each predicate type to the digest of its attestation blob. If this field is `None` when the
    /// record is stored, the image keeps its existing attestations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statements: Option<BTreeMap<String, Digest>>,
    /// The names under which the image was pulled or pushed, in Docker's short form (without
    /// `docker.io/library/`).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub remote: BTreeSet<String>,
    /// Whether only a kubelet has pulled the image. Every other pull, build, load or tag clears this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_kubelets: bool,
    /// What other nodes need to pull the image from this one, for each `NAME@DIGEST` that a registry has.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub origins: BTreeMap<String, Origin>,
    /// If nothing but private pulls has stored the image, the users who have shown that they have access to
    /// it. See [`Store::is_private`](crate::Store::is_private).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub private_to: Option<BTreeSet<String>>,
    /// The repository in which a service names an image that came from another node by its ID. It only
    /// selects the base of a delta transfer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fetched_as: Option<String>,
}

/// How an image was pulled from, or pushed to, one repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    /// Fingerprints of the credentials that the registry has accepted, newest first.
    pub credentials: Vec<Digest>,
    /// A blob with the image's signatures and original manifest, if the store does not otherwise keep those.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub documents: Option<Digest>,
}

impl Origin {
    /// Adds fingerprints. Short-lived tokens would make the list grow without limit, so the oldest are
    /// dropped.
    pub(crate) fn accept(&mut self, credentials: &[Digest]) {
        self.credentials.retain(|known| !credentials.contains(known));
        self.credentials.splice(0..0, credentials.iter().copied());
        self.credentials.truncate(16);
    }
}

impl ImageRecord {
    /// Creates the record of an image that is stored now and has no names.
    pub(crate) fn new(manifest: Descriptor, config_size: u64, layers: Vec<LayerRef>) -> Self {
        Self {
            manifest,
            config_size,
            layers,
            stored: Timestamp::now(),
            tagged: None,
            parent: None,
            statements: None,
            remote: BTreeSet::new(),
            is_kubelets: false,
            origins: BTreeMap::new(),
            private_to: None,
            fetched_as: None,
        }
    }

    /// Returns the chain IDs of the layers, base layer first.
    pub fn chain(&self) -> Vec<Digest> {
        chain_of(&self.layers)
    }
}

/// Computes the chain IDs of a layer stack, base layer first.
pub(crate) fn chain_of(layers: &[LayerRef]) -> Vec<Digest> {
    let diff_ids: Vec<Digest> = layers.iter().map(|layer| layer.diff_id).collect();
    chain_ids(&diff_ids)
}

/// The catalog record of an unpacked layer, keyed by chain ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayerRecord {
    /// Digest of the uncompressed tar.
    pub diff_id: Digest,
    /// Bytes of file content.
    pub size: u64,
}

/// A container's root file system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerRecord {
    /// The image that the container was created from.
    pub image: ImageId,
    /// Chain IDs of the layers, base layer first.
    pub chain: Vec<Digest>,
    /// Other images that the container mounts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mounted: Vec<MountedImage>,
}

impl ContainerRecord {
    /// Returns whether the container is based on `image` or mounts it.
    pub fn uses(&self, image: &ImageId) -> bool {
        self.image == *image || self.mounted.iter().any(|mounted| mounted.image == *image)
    }
}

/// An image mounted into a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountedImage {
    /// ID of the mounted image.
    pub image: ImageId,
    /// Chain IDs of the layers, base layer first.
    pub chain: Vec<Digest>,
}

/// The cached result of a build step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRecord {
    /// All layers of the result, base layer first.
    pub layers: Vec<LayerRef>,
    /// The step's description in the build history.
    pub description: String,
    /// Bytes of file content in the step's own layer.
    pub size: u64,
    /// When the step ran.
    pub created: Timestamp,
    /// When a build last used the result.
    pub used: Timestamp,
    /// Number of builds that used the result.
    pub uses: u64,
}

impl StepRecord {
    /// Creates the record for a step that just ran.
    pub fn new(layers: Vec<LayerRef>, description: String, size: u64) -> Self {
        let now = Timestamp::now();
        Self { layers, description, size, created: now, used: now, uses: 1 }
    }

    /// Returns the chain IDs of the layers, base layer first.
    pub fn chain(&self) -> Vec<Digest> {
        chain_of(&self.layers)
    }
}

/// The target of a `name@digest` reference, where the digest identifies a manifest or index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinRecord {
    /// The image that the reference resolves to.
    pub image: ImageId,
}
