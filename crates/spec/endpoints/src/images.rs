//! Builds, signatures, OCI artifacts, and the node's registry.

use crate::content::{Bytes, Json, JsonLines};
use gantry_api::artifact::Artifact;
use gantry_api::build::{BuildBody, BuildMessage};
use gantry_api::signature::VerifiedImage;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

endpoints! {
    /// Builds an image from directories that the daemon can read as the client.
    BuildLocal: POST "/gantry/build" {} body(BuildBody) -> 200 JsonLines<BuildMessage>;

    /// Builds an image from archives. The body is a line with the JSON of `POST /gantry/build`, followed by the
    /// archives of its directories.
    BuildFromArchives: POST "/gantry/build/archive" {} upload(Bytes) -> 200 JsonLines<BuildMessage>;

    /// Verifies the signatures of an image in its registry against this node's policy. Credentials go in the header
    /// `X-Registry-Auth`.
    VerifyImage: GET "/gantry/signatures" {
        /// The image reference.
        name: String,
        /// The platform, such as `linux/arm64`. The default is that of the node.
        platform: Option<String>,
    } -> 200 Json<VerifiedImage>;

    /// Pulls an OCI artifact through this node's mirrors and proxies. Credentials go in the header `X-Registry-Auth`.
    PullArtifact: GET "/gantry/artifacts" {
        /// The reference of the artifact.
        name: String,
    } -> 200 Json<Artifact>;

    /// Pushes an OCI artifact, and returns its digest. Credentials go in the header `X-Registry-Auth`.
    PushArtifact: POST "/gantry/artifacts" {
        /// The reference of the artifact.
        name: String,
    } body(Artifact) -> 200 Json<Artifact>;

    /// Returns the contents of the node's registry.
    InspectRegistry: GET "/gantry/registry" {} -> 200 Json<RegistryInfo>;

    /// Removes unreferenced blobs from the node's registry.
    PruneRegistry: POST "/gantry/registry/prune" {} -> 200 Json<PrunedBlobs>;
}

/// The registry of a node.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RegistryInfo {
    /// The address that it listens on.
    pub address: Option<String>,
    /// Its data directory.
    pub directory: String,
    /// Its repositories.
    pub repositories: Vec<Repository>,
    /// All of its blobs.
    #[serde(flatten)]
    pub usage: BlobUsage,
    /// The blobs that pruning would remove.
    #[serde(rename = "Waste")]
    pub reclaimable: BlobUsage,
}

/// A repository of a registry.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Repository {
    /// Its name.
    pub name: String,
    /// Its tags.
    pub tags: Vec<String>,
}

/// An amount of blobs.
#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BlobUsage {
    /// Their number.
    pub blobs: u64,
    /// Their size in bytes.
    pub size: u64,
}

/// What pruning a registry has removed.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PrunedBlobs {
    /// The number of blobs.
    pub blobs: u64,
    /// Their size in bytes.
    pub space_reclaimed: u64,
}
