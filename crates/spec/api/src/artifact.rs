//! Types for `POST` and `GET /gantry/artifacts?name=NAME`.
//!
//! Artifacts are small documents stored in a registry, such as published applications. Docker has no
//! equivalent endpoint, because its clients access registries directly.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A set of documents stored in a registry under one name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Artifact {
    /// Artifact type, as a media type.
    pub kind: String,
    /// Config media type, for registries that do not support artifacts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<String>,
    /// Ordered list of documents.
    pub documents: Vec<Document>,
    /// Digest of the artifact. Set only in responses.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub digest: String,
}

/// A document in an artifact.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Document {
    /// Media type of the content.
    pub media_type: String,
    /// OCI annotations.
    pub annotations: BTreeMap<String, String>,
    /// Base64-encoded content.
    pub data: String,
}
