//! A build as its clients see it: its steps, the transfers in them, and their output.
//!
//! BuildKit's status stream (`moby.buildkit.v1.StatusResponse`) has the same parts. A step is sent again
//! whenever it changes, and the last message is valid.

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
    /// Its identity within the build.
    pub digest: Digest,
    /// Its description for users: `[stage-1 2/5] RUN make`.
    pub name: String,
    /// Steps that it waits for.
    pub inputs: Vec<Digest>,
    /// Start time.
    #[schemars(with = "Option<crate::time::Time>")]
    pub started: Option<Timestamp>,
    /// End time.
    #[schemars(with = "Option<crate::time::Time>")]
    pub completed: Option<Timestamp>,
    /// Whether its result came from the cache.
    pub cached: bool,
    /// Why it failed.
    pub error: Option<String>,
}

/// A part of a step that takes time, such as a download or an extraction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "BuildTransfer")]
pub struct Transfer {
    /// The step.
    pub step: Digest,
    /// Its identity within the step, as shown to users: `sha256:…`, `transferring context:`.
    pub id: String,
    /// Bytes so far.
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
    /// The step.
    pub step: Digest,
    /// Whether it is from standard error.
    pub is_error: bool,
    /// The bytes.
    #[serde(with = "base64_text")]
    #[schemars(with = "String")]
    pub data: Vec<u8>,
    /// When it was written.
    #[schemars(with = "crate::time::Time")]
    pub time: Timestamp,
}

/// The result of a check of the Dockerfile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Warning {
    /// The step that made the check.
    pub step: Digest,
    /// The rule and the problem: `StageNameCasing: Stage name 'A' should be lowercase (line 3)`.
    pub short: String,
    /// What the rule requires.
    pub detail: String,
    /// Address of the rule's documentation.
    pub url: String,
    /// Name of the file.
    pub file: String,
    /// Content of the file. It is not sent as JSON, because whoever reads that has the file.
    #[serde(skip)]
    pub source: Arc<str>,
    /// First and last line, counted from 1.
    pub lines: Option<(u32, u32)>,
}

/// A message about a build.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "BuildEvent")]
pub enum Event {
    /// A step is new, has started or has ended.
    Step(Step),
    /// A transfer has made progress.
    Transfer(Transfer),
    /// A process wrote something.
    Output(Output),
    /// The Dockerfile has a problem.
    Warning(Warning),
}

/// The answer to a question about a Dockerfile, which there is in place of an image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "BuildReport")]
pub struct Report {
    /// The document that BuildKit's front end gives, in JSON. Clients print from it.
    pub json: String,
    /// The same for people.
    pub text: String,
    /// The exit status of a client that asked: 1 if something was found that is wrong.
    pub status: u8,
}

/// Bytes as text in JSON.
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
