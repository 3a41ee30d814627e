//! Build failures, encoded so that clients can show the relevant Dockerfile lines.

use crate::progress::CANCELED;
use crate::proto::gantry::buildkit::{Detail, Status as Wire};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_model::digest::Digest;
use prost::Message as _;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};
use std::error::Error;
use std::fmt;
use std::sync::Arc;
use tonic::{Code, Status};

/// Maximum size in bytes of the Dockerfile text attached to an error. A larger Dockerfile is not attached.
/// The limit is needed because error details are sent in gRPC headers, and clients limit the header size to
/// between 8 KiB and 1 MiB.
const MAX_EXCERPT_SIZE: usize = 128 << 10;

/// An error returned to a BuildKit client: a gRPC code, a message and structured details.
#[derive(Debug, Clone, PartialEq)]
pub struct Failure {
    code: Code,
    message: String,
    details: Vec<Detail>,
}

/// The source location of a failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Excerpt {
    /// File name as specified by the user.
    pub file: String,
    /// Full text of the file, from which the client extracts the lines.
    pub text: Arc<str>,
    /// Inclusive, 1-based line ranges.
    pub lines: Vec<(u32, u32)>,
}

impl Failure {
    /// Creates a failure. The client prints `message` after "failed to solve: ".
    pub fn new(message: impl Into<String>) -> Failure {
        Failure { code: Code::Unknown, message: message.into(), details: Vec::new() }
    }

    /// Creates a failure from an error and its sources, joined by colons.
    pub fn from_error(error: &dyn Error) -> Failure {
        Failure::new(gantry_model::error::chain(error))
    }

    /// Creates the failure for a canceled build.
    pub fn canceled() -> Failure {
        Failure { code: Code::Cancelled, ..Failure::new(CANCELED) }
    }

    /// Creates a failure with the gRPC code `NotFound`. Do not use this function for build errors, because
    /// clients print the gRPC code in front of the message.
    pub fn not_found(message: impl Into<String>) -> Failure {
        Failure { code: Code::NotFound, ..Failure::new(message) }
    }

    /// Creates a failure with the gRPC code `Unimplemented`. A client that receives this code uses a fallback
    /// if it has one.
    ///
    /// Do not use this function for build errors, because clients print the gRPC code in front of the
    /// message.
    pub fn unsupported(message: impl Into<String>) -> Failure {
        Failure { code: Code::Unimplemented, ..Failure::new(message) }
    }

    /// Attaches Dockerfile lines for the client to display.
    pub fn with_excerpt(self, excerpt: &Excerpt) -> Failure {
        let text = if excerpt.text.len() > MAX_EXCERPT_SIZE { "" } else { &excerpt.text };
        let line = |line: u32| json!({ "line": line });
        let ranges: Vec<Value> = excerpt
            .lines
            .iter()
            .map(|(first, last)| json!({ "start": line(*first), "end": line(*last) }))
            .collect();
        let info = json!({ "filename": excerpt.file, "data": STANDARD.encode(text) });
        self.with("errdefs.Source", &json!({ "info": info, "ranges": ranges }))
    }

    /// Attaches the digest of the failed step.
    pub fn with_step(self, step: &Digest) -> Failure {
        self.with("errdefs.Vertex", &json!({ "digest": step.to_string() }))
    }

    /// Attaches the exit code of the failed process.
    pub fn with_exit_code(self, code: u32) -> Failure {
        self.with("gatewayapi.ExitMessage", &json!({ "Code": code }))
    }

    /// Removes stack traces added by the client. They contain the client's full command line, which may
    /// include passwords.
    pub(crate) fn without_stacks(mut self) -> Failure {
        self.details.retain(|detail| !detail.type_url.contains("/stack.Stack"));
        self
    }

    /// Appends a gRPC error detail in BuildKit's encoding. The value is JSON, and the type URL does not refer
    /// to a protobuf type.
    pub(crate) fn with(mut self, name: &str, value: &Value) -> Failure {
        let type_url = format!("github.com/moby/buildkit/{name}+json");
        self.details.push(Detail { type_url, value: value.to_string().into_bytes() });
        self
    }

    /// Returns the message that the client prints.
    pub fn message(&self) -> &str {
        &self.message
    }

    pub(crate) fn to_wire(&self) -> Wire {
        Wire { code: i32::from(self.code), message: self.message.clone(), details: self.details.clone() }
    }

    /// Decodes a failure returned by a client.
    pub(crate) fn from_wire(wire: Wire) -> Failure {
        // Code 0 would be interpreted as success.
        let code = match Code::from_i32(wire.code) {
            Code::Ok => Code::Unknown,
            code => code,
        };
        Failure { code, message: wire.message, details: wire.details }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Error for Failure {}

/// Serializes the failure as its base64-encoded protobuf message.
impl Serialize for Failure {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(&STANDARD.encode(self.to_wire().encode_to_vec()))
    }
}

impl<'de> Deserialize<'de> for Failure {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Failure, D::Error> {
        let bytes = STANDARD.decode(String::deserialize(from)?).map_err(D::Error::custom)?;
        Wire::decode(bytes.as_slice()).map(Failure::from_wire).map_err(D::Error::custom)
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Status {
        let details = failure.to_wire().encode_to_vec();
        Status::with_details(failure.code, failure.message, details.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_comes_back_from_the_client_as_it_was() {
        let excerpt = Excerpt { file: "Dockerfile".to_owned(), text: "FROM a".into(), lines: vec![(1, 1)] };
        let failure = Failure::new("no").with_excerpt(&excerpt).with_step(&Digest::from_content(b"a"));
        assert_eq!(Failure::from_wire(failure.to_wire()), failure);
        let value: Value = serde_json::from_slice(&failure.details[0].value).unwrap();
        assert_eq!(value["ranges"][0]["start"]["line"], 1);
    }
}
