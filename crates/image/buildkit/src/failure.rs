//! A failure is why a build ended without a result, told so that the client can show it beside the lines of the Dockerfile.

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

/// Headers carry the details, and clients take 8 KiB to 1 MiB of them. A larger file is told without its text.
const MAX_EXCERPT_SIZE: usize = 128 << 10;

/// Why a build, or a question about builds, failed.
#[derive(Debug, Clone, PartialEq)]
pub struct Failure {
    code: Code,
    message: String,
    details: Vec<Detail>,
}

/// Where in a file the cause is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Excerpt {
    /// The file's name as the user gave it.
    pub file: String,
    /// All of its text; the client picks the lines.
    pub text: Arc<str>,
    /// First and last line, from 1, of each place.
    pub lines: Vec<(u32, u32)>,
}

impl Failure {
    /// A failure with the text that the client prints after "failed to solve: ".
    pub fn new(message: impl Into<String>) -> Failure {
        Failure { code: Code::Unknown, message: message.into(), details: Vec::new() }
    }

    /// A failure from an error and its causes, joined by colons.
    pub fn from_error(error: &dyn Error) -> Failure {
        Failure::new(gantry_model::error::chain(error))
    }

    /// The client has stopped this build.
    pub fn canceled() -> Failure {
        Failure { code: Code::Cancelled, ..Failure::new(CANCELED) }
    }

    /// What was asked for does not exist. Not for builds: clients would print the word NotFound in front.
    pub fn not_found(message: impl Into<String>) -> Failure {
        Failure { code: Code::NotFound, ..Failure::new(message) }
    }

    /// This builder never does what was asked. Clients do without it, where they can. Not for builds: clients would print the word
    /// Unimplemented in front.
    pub fn unsupported(message: impl Into<String>) -> Failure {
        Failure { code: Code::Unimplemented, ..Failure::new(message) }
    }

    /// Shows these lines of the Dockerfile below the message.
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

    /// Names the step that failed.
    pub fn with_step(self, step: &Digest) -> Failure {
        self.with("errdefs.Vertex", &json!({ "digest": step.to_string() }))
    }

    /// Tells the exit code of the process that failed.
    pub fn with_exit_code(self, code: u32) -> Failure {
        self.with("gatewayapi.ExitMessage", &json!({ "Code": code }))
    }

    /// The same without the stacks that a client has added. They have its whole command line, with any passwords.
    pub(crate) fn without_stacks(mut self) -> Failure {
        self.details.retain(|detail| !detail.type_url.contains("/stack.Stack"));
        self
    }

    /// BuildKit's details are JSON under a name that is no protobuf type.
    fn with(mut self, name: &str, value: &Value) -> Failure {
        let type_url = format!("github.com/moby/buildkit/{name}+json");
        self.details.push(Detail { type_url, value: value.to_string().into_bytes() });
        self
    }

    /// Whether the client stopped the build.
    pub fn is_canceled(&self) -> bool {
        self.code == Code::Cancelled
    }

    /// The text that the client prints.
    pub fn message(&self) -> &str {
        &self.message
    }

    pub(crate) fn to_wire(&self) -> Wire {
        Wire { code: i32::from(self.code), message: self.message.clone(), details: self.details.clone() }
    }

    /// Reads a failure that a client hands back.
    pub(crate) fn from_wire(wire: Wire) -> Failure {
        // A failure without a code would count as success.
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

/// In a file, a failure is the message that clients get, in base64.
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
