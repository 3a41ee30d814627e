//! Builds, image distribution, signatures, OCI artifacts, and the node's registry.

use crate::content::{Bytes, Empty, Json, JsonLines};
use gantry_api::artifact::Artifact;
use gantry_api::build::{BuildBody, BuildMessage};
use gantry_api::signature::VerifiedImage;
use gantry_model::image_transfer::DistributedImage;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

endpoints! {
    /// Builds an image from local directories, which the daemon reads on the client's behalf.
    BuildLocal: POST "/gantry/build" {} body(BuildBody) -> 200 JsonLines<BuildMessage>, requires Nothing;

    /// Builds an image from uploaded archives. The request body starts with one line of JSON in the format of
    /// `POST /gantry/build`, followed by one archive per directory.
    BuildFromArchives: POST "/gantry/build/archive" {} upload(Bytes) -> 200 JsonLines<BuildMessage>, requires Nothing;

    /// Describes the node's builder.
    InspectBuilder: GET "/gantry/builder" {} -> 200 Json<BuilderInfo>, requires Nothing;

    /// Lists the images that services and rollbacks need, with the nodes that have them or are receiving
    /// them. An image that a service names by a tag alone is listed only during a transfer. Managers only.
    ListDistributedImages: GET "/gantry/images" {
        /// Lists only the images that this application runs now.
        application: Option<String>,
    } -> 200 Json<Vec<DistributedImage>>, requires Any(Read, Service);

    /// Gets a service's images onto this node in the same way as a task would, from other nodes if possible.
    /// Managers only.
    PullServiceImage: POST "/gantry/services/{id}/pull" {
        /// The name or ID of the service.
        id: String,
    } -> 204 Empty, requires On(Operate, Service);

    /// Verifies a registry image's signatures against this node's policy. Pass credentials in the
    /// `X-Registry-Auth` header.
    VerifyImage: GET "/gantry/signatures" {
        /// The image reference.
        name: String,
        /// The platform, such as `linux/arm64`. Defaults to the node's platform.
        platform: Option<String>,
    } -> 200 Json<VerifiedImage>, requires Any(Read, Image);

    /// Pulls an OCI artifact through this node's mirrors and proxies. Pass credentials in the
    /// `X-Registry-Auth` header.
    PullArtifact: GET "/gantry/artifacts" {
        /// The reference of the artifact.
        name: String,
    } -> 200 Json<Artifact>, requires Any(Read, Image);

    /// Pushes an OCI artifact and returns its digest. Pass credentials in the `X-Registry-Auth` header.
    PushArtifact: POST "/gantry/artifacts" {
        /// The reference of the artifact.
        name: String,
    } body(Artifact) -> 200 Json<Artifact>, requires Any(Use, Image);

    /// Returns the contents of the node's registry.
    InspectRegistry: GET "/gantry/registry" {} -> 200 Json<RegistryInfo>, requires All(Read, Repository);

    /// Removes unreferenced blobs from the node's registry.
    PruneRegistry: POST "/gantry/registry/prune" {} -> 200 Json<PrunedBlobs>, requires All(Delete, Repository);
}

/// A node's builder.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BuilderInfo {
    /// The Gantry version of the node.
    pub version: String,
    /// The platforms on which `RUN` works, natively or through an emulator. The native platform is first.
    pub platforms: Vec<String>,
}

/// The status of a node's built-in registry.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RegistryInfo {
    /// Listen address.
    pub address: Option<String>,
    /// Data directory.
    pub directory: String,
    /// Repositories and their tags.
    pub repositories: Vec<Repository>,
    /// Number and size of all blobs.
    #[serde(flatten)]
    pub usage: BlobUsage,
    /// The blobs that pruning would remove.
    pub reclaimable: BlobUsage,
}

/// A repository in the registry.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Repository {
    /// Repository name.
    pub name: String,
    /// Tags in the repository.
    pub tags: Vec<String>,
}

/// The number and total size of a set of blobs.
#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BlobUsage {
    /// Number of blobs.
    pub blobs: u64,
    /// Total size in bytes.
    pub size: u64,
}

/// The result of pruning the registry.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PrunedBlobs {
    /// Number of blobs removed.
    pub blobs: u64,
    /// Disk space reclaimed, in bytes.
    pub space_reclaimed: u64,
}
