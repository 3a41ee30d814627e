//! Transfers of images between nodes.
//!
//! An image is identified by its *key*: `NAME@DIGEST` in Docker's short form if it comes from a registry, and
//! its ID (`sha256:…`) otherwise.

use crate::digest::Digest;
use crate::id::NodeId;
use crate::reference::Reference;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Returns the key of an image ID or of a reference with a digest. A tag has no key until it is resolved.
pub fn key(image: &str) -> Option<String> {
    if is_id(image) {
        return Some(image.to_owned());
    }
    let reference = Reference::parse(image).ok()?;
    Some(reference.with_digest(reference.digest()?).familiar())
}

/// Returns whether `image` is a full image ID.
pub fn is_id(image: &str) -> bool {
    Digest::parse(image).is_ok()
}

/// A node that has an image or is receiving it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The node's ID.
    pub id: NodeId,
    /// The address (`IP:PORT`) at which the node accepts streams. May be empty.
    pub addr: String,
}

/// An image that a node is receiving.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The image's key.
    pub image: String,
    /// The node that sends the image, or `None` for the registry.
    pub source: Option<NodeId>,
    /// How many of the `total` bytes the node has.
    pub received: u64,
    /// The size of the image's layers in bytes, or 0 until the manifest has arrived.
    pub total: u64,
}

/// The distribution of an image that a service needs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct DistributedImage {
    /// `NAME@DIGEST`, or the ID of an image that no registry has.
    pub image: String,
    /// The names of the services that run the image, or would after a rollback.
    pub services: Vec<String>,
    /// The hostnames of the available nodes that have the image.
    pub nodes: Vec<String>,
    /// Whether no registry has the image, and it is on fewer nodes than it should be.
    pub lacks_copies: bool,
    /// Why the last attempt to copy the image has failed. Empty if it has not.
    pub error: String,
    /// The transfers in progress.
    pub transfers: Vec<TransferStatus>,
}

/// The progress of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct TransferStatus {
    /// The hostname of the node that receives the image.
    pub node: String,
    /// The hostname of the node that sends it. Empty for the registry.
    pub source: String,
    /// How many of the `Total` bytes the node has.
    pub received: u64,
    /// The size of the image's layers in bytes, or 0 until the manifest has arrived.
    pub total: u64,
}
