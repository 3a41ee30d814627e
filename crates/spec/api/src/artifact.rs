//! `POST` and `GET /gantry/artifacts?name=NAME`: small documents that a registry keeps under a name, such as published
//! applications. Docker's clients talk to registries themselves, so Docker has no such endpoint.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The documents under a name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Artifact {
    /// What kind of artifact this is, as a media type.
    pub kind: String,
    /// Media type of the configuration, for registries that know no artifacts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<String>,
    /// The documents in their order.
    pub documents: Vec<Document>,
    /// Digest of the whole. Only answers have it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub digest: String,
}

/// A document of an artifact.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Document {
    /// Its media type.
    pub media_type: String,
    /// What is said about it.
    pub annotations: BTreeMap<String, String>,
    /// Its content in base64.
    pub data: String,
}
