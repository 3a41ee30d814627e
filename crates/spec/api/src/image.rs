//! Response types for the image endpoints.

use crate::container::GraphDriver;
use gantry_model::nullable;
use gantry_model::platform::Platform;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An entry in the response of `GET /images/json`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImageSummary {
    /// Number of containers that use the image; -1 if not computed.
    pub containers: i64,
    /// Creation time as a Unix timestamp in seconds.
    pub created: i64,
    /// Image ID as `sha256:…`.
    pub id: String,
    /// User-defined key-value metadata.
    pub labels: Option<BTreeMap<String, String>>,
    /// Parent image ID. Always empty.
    pub parent_id: String,
    /// Digest references as `name@sha256:…`.
    #[serde(deserialize_with = "nullable")]
    pub repo_digests: Vec<String>,
    /// Tag references as `name:tag`.
    #[serde(deserialize_with = "nullable")]
    pub repo_tags: Vec<String>,
    /// Bytes shared with other images; -1 if not computed.
    pub shared_size: i64,
    /// Total size in bytes.
    pub size: i64,
    /// Copy of `size` for API versions before 1.44.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub virtual_size: Option<i64>,
    /// Per-platform manifests, if requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manifests: Option<Vec<ImageManifest>>,
}

/// One platform-specific variant of an image (Docker API: `ImageManifestSummary`).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageManifest {
    /// ID of the image for this platform.
    #[serde(rename = "ID")]
    pub id: String,
    /// OCI descriptor of the manifest.
    pub descriptor: serde_json::Value,
    /// Whether all of the image's content is present on this node.
    pub available: bool,
    /// Disk usage on this node.
    pub size: ManifestSize,
    /// Manifest kind: `image`.
    pub kind: String,
    /// Image-specific details.
    pub image_data: ImageData,
}

/// The size of an image for one platform.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ManifestSize {
    /// Total bytes stored on this node.
    pub total: i64,
    /// Size of the metadata and layer archives in bytes.
    pub content: i64,
}

/// The image-specific details of a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageData {
    /// Platform that the image runs on.
    pub platform: Platform,
    /// IDs of the containers that use the image.
    pub containers: Vec<String>,
    /// Size of the unpacked layers.
    pub size: UnpackedSize,
    /// Origin of the image, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<ImageIdentity>,
}

/// The origin of an image as recorded by the daemon. Tagging the image does not change it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImageIdentity {
    /// The repositories that the image was pulled from or pushed to.
    pub pull: Vec<PullIdentity>,
}

/// A repository that an image was pulled from or pushed to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PullIdentity {
    /// Fully qualified repository name.
    pub repository: String,
}

/// The size of unpacked layers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UnpackedSize {
    /// Total size of the files in all layers, in bytes.
    pub unpacked: i64,
}

/// Response of `GET /images/{name}/json`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImageInspect<Config = serde_json::Value> {
    /// Image ID as `sha256:…`.
    pub id: String,
    /// Tag references as `name:tag`.
    #[serde(deserialize_with = "nullable")]
    pub repo_tags: Vec<String>,
    /// Digest references as `name@sha256:…`.
    #[serde(deserialize_with = "nullable")]
    pub repo_digests: Vec<String>,
    /// Parent image ID. Always empty.
    pub parent: String,
    /// Message set when the image was committed or imported.
    pub comment: String,
    /// Creation time (RFC 3339).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    /// Docker version that built the image. Always empty.
    pub docker_version: String,
    /// Image author.
    pub author: String,
    /// The image's container configuration.
    pub config: Config,
    /// CPU architecture, such as `amd64`.
    pub architecture: String,
    /// Variant of the architecture.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub variant: String,
    /// Operating system, such as `linux`.
    pub os: String,
    /// Total size in bytes.
    pub size: i64,
    /// Copy of `size` for API versions before 1.44.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub virtual_size: Option<i64>,
    /// Storage driver details for the layers.
    #[serde(deserialize_with = "nullable")]
    pub graph_driver: GraphDriver,
    /// Layers of the root file system.
    #[serde(rename = "RootFS", deserialize_with = "nullable")]
    pub root_fs: RootFs,
    /// Node-local metadata.
    #[serde(deserialize_with = "nullable")]
    pub metadata: ImageMetadata,
    /// Origin of the image, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<ImageIdentity>,
    /// Per-platform manifests, if requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manifests: Option<Vec<ImageManifest>>,
    /// The platforms of each index that lists the image, by digest. Only with `indexes=1`.
    #[serde(rename = "GantryIndexes", skip_serializing_if = "Option::is_none")]
    pub indexes: Option<BTreeMap<String, Vec<Platform>>>,
}

/// Layers of an image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RootFs {
    /// Root file system type: `layers`.
    pub r#type: String,
    /// Layer diff IDs, base layer first.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub layers: Vec<String>,
}

/// Node-local image metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImageMetadata {
    /// Time at which the image was last tagged (RFC 3339).
    pub last_tag_time: String,
}

/// One entry of `GET /images/{name}/history`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HistoryEntry {
    /// Comment recorded for the step.
    pub comment: String,
    /// Creation time as a Unix timestamp in seconds.
    pub created: i64,
    /// Command that created the layer.
    pub created_by: String,
    /// Image ID, or `<missing>`.
    pub id: String,
    /// Layer size in bytes.
    pub size: i64,
    /// Tags that refer to this entry's image.
    pub tags: Option<Vec<String>>,
}

/// One entry of `DELETE /images/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImageDeleted {
    /// Reference that was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub untagged: Option<String>,
    /// Image that was deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<String>,
}

/// Response of `POST /images/prune`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImagesPruned {
    /// Untagged and deleted images; null if there were none.
    pub images_deleted: Option<Vec<ImageDeleted>>,
    /// Disk space reclaimed, in bytes.
    pub space_reclaimed: u64,
}

/// Response of `GET /distribution/{name}/json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DistributionInspect {
    /// Descriptor of the manifest in the registry.
    pub descriptor: Descriptor,
    /// Platforms of the image.
    #[serde(deserialize_with = "nullable")]
    pub platforms: Vec<DistributionPlatform>,
}

/// An OCI content descriptor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Descriptor {
    /// Media type.
    #[serde(rename = "mediaType")]
    pub media_type: String,
    /// Content digest.
    pub digest: String,
    /// Content size in bytes.
    pub size: i64,
}

/// A platform in OCI format, with lowercase keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DistributionPlatform {
    /// CPU architecture, such as `amd64`.
    pub architecture: String,
    /// Operating system, such as `linux`.
    pub os: String,
    /// Variant of the architecture.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub variant: String,
}

/// The parts of an image's configuration that clients read.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RunConfig {
    /// The paths of anonymous volumes.
    #[serde(deserialize_with = "nullable")]
    pub volumes: BTreeMap<String, gantry_model::container::Empty>,
    /// Ports such as `80/tcp`.
    #[serde(deserialize_with = "nullable")]
    pub exposed_ports: BTreeMap<String, gantry_model::container::Empty>,
    /// The image's labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
}
