//! One line of the audit log. It has no body, query or header of a request, so it has no secret.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How a request ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "AuditOutcome")]
pub enum Outcome {
    /// It has no answer: it still runs, its client went away, or the daemon died.
    #[default]
    Begun,
    /// It was allowed, and its answer began well.
    Done,
    /// It was allowed, and its answer is an error.
    Failed,
    /// The client is unknown, or lacks a right.
    Refused,
}

impl Outcome {
    /// Its word.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Begun => "begun",
            Self::Done => "done",
            Self::Failed => "failed",
            Self::Refused => "refused",
        }
    }
}

/// Who did what from where.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct AuditEntry {
    /// When the request came. No two requests of one node have the same time.
    #[schemars(with = "gantry_model::time::Time")]
    pub time: Timestamp,
    /// The node that took it.
    pub node: String,
    /// The user, `root`, or `socket:NAME`; empty if the client is unknown.
    pub user: String,
    /// How the client showed that: `account`, `certificate`, `token ID`, `password`, `socket`, …
    pub by: String,
    /// An address, or the user id and process id of a local client.
    pub from: String,
    /// A verb of grants, or `login`. For a refusal, the one that is missing.
    pub verb: String,
    /// The kind of thing.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// What a user, group, role, token or socket may do after the request.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// Method and path.
    pub request: String,
    /// How it ended.
    pub outcome: Outcome,
    /// The status of the answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
}

/// The answer of `GET /gantry/audit`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct AuditPage {
    /// The newest lines that fit, the oldest of them first.
    pub lines: Vec<AuditEntry>,
    /// A sentence for each node whose lines are missing.
    pub warnings: Vec<String>,
}
