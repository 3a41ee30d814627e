//! Build progress as reported to clients: steps, transfers and process output.
//!
//! These types mirror BuildKit's status stream (`moby.buildkit.v1.StatusResponse`). A step is resent whenever
//! it changes, and the latest message supersedes earlier ones.

mod entry;

pub use entry::{Entry, Kind};

use crate::digest::Digest;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// One step of a build. BuildKit calls it a vertex.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Step {
    /// Digest that identifies the step within the build.
    pub digest: Digest,
    /// Display name, such as `[stage-1 2/5] RUN make`.
    pub name: String,
    /// Digests of the steps that this step depends on.
    pub inputs: Vec<Digest>,
    /// Start time.
    #[schemars(with = "Option<crate::time::Time>")]
    pub started: Option<Timestamp>,
    /// End time.
    #[schemars(with = "Option<crate::time::Time>")]
    pub completed: Option<Timestamp>,
    /// Whether the result came from the build cache.
    pub cached: bool,
    /// Error message, if the step failed.
    pub error: Option<String>,
}

/// Progress of a long-running operation within a step, such as a download or an extraction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "BuildTransfer")]
pub struct Transfer {
    /// Digest of the step that performs the transfer.
    pub step: Digest,
    /// A label such as `sha256:…` or `transferring context:`. The label identifies the transfer within its
    /// build step and is also shown to the user.
    pub id: String,
    /// Number of bytes transferred so far.
    pub current: u64,
    /// Total number of bytes; 0 if unknown.
    pub total: u64,
    /// Start time.
    #[schemars(with = "crate::time::Time")]
    pub started: Timestamp,
    /// End time.
    #[schemars(with = "Option<crate::time::Time>")]
    pub completed: Option<Timestamp>,
}

/// Output of a step's process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Output {
    /// Digest of the step that produced the output.
    pub step: Digest,
    /// Whether the output was written to stderr.
    pub is_error: bool,
    /// Raw output, base64-encoded in JSON.
    #[serde(with = "base64_text")]
    #[schemars(with = "String")]
    pub data: Vec<u8>,
    /// Time at which the output was written.
    #[schemars(with = "crate::time::Time")]
    pub time: Timestamp,
}

/// A Dockerfile lint warning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Warning {
    /// Digest of the build step whose Dockerfile check produced this warning.
    pub step: Digest,
    /// Rule name and summary, such as `StageNameCasing: Stage name 'A' should be lowercase (line 3)`.
    pub short: String,
    /// Description of the rule.
    pub detail: String,
    /// URL of the rule's documentation.
    pub url: String,
    /// File name of the Dockerfile.
    pub file: String,
    /// Contents of the Dockerfile. Omitted from JSON because the client already has the file.
    #[serde(skip)]
    pub source: Arc<str>,
    /// First and last affected line (1-based).
    pub lines: Option<(u32, u32)>,
}

/// A build progress event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "BuildEvent")]
pub enum Event {
    /// A step was added, started or completed.
    Step(Step),
    /// A transfer has made progress.
    Transfer(Transfer),
    /// A step's process produced output.
    Output(Output),
    /// A Dockerfile check produced a warning.
    Warning(Warning),
}

/// The result of a build request that analyzes the Dockerfile instead of producing an image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "BuildReport")]
pub struct Report {
    /// The result as a JSON document that the client renders. The document has the same format as the output
    /// of BuildKit's Dockerfile frontend.
    pub json: String,
    /// The result in human-readable form.
    pub text: String,
    /// Exit status for the client: 1 if problems were found.
    pub status: u8,
}

/// Serializes bytes as a base64 string.
mod base64_text {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&STANDARD.encode(bytes))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(from)?;
        STANDARD.decode(text).map_err(serde::de::Error::custom)
    }
}
