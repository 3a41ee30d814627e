//! Audit log entries. They omit request bodies, queries and headers, so they never contain secrets.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The outcome of an audited request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "AuditOutcome")]
pub enum Outcome {
    /// No response was recorded: the request is in progress, the client disconnected, or the daemon crashed.
    #[default]
    Begun,
    /// The request was allowed and returned a success status.
    Done,
    /// The request was allowed but returned an error.
    Failed,
    /// The client was not authenticated or lacked a permission.
    Refused,
}

impl Outcome {
    /// Returns the outcome's name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Begun => "begun",
            Self::Done => "done",
            Self::Failed => "failed",
            Self::Refused => "refused",
        }
    }
}

/// The audit record of one request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct AuditEntry {
    /// Time at which the request arrived. Unique per node.
    #[schemars(with = "gantry_model::time::Time")]
    pub time: Timestamp,
    /// Node that received the request.
    pub node: String,
    /// Caller identity: a username, `root` or `socket:NAME`. Empty if unauthenticated.
    pub user: String,
    /// Authentication method, such as `account`, `certificate`, `token ID`, `password` or `socket`.
    pub by: String,
    /// Remote address, or the UID and PID of a local client.
    pub from: String,
    /// RBAC verb, or `login`. For a denied request, this is the verb that the caller lacked permission for.
    pub verb: String,
    /// Object kind.
    pub kind: String,
    /// Object name.
    pub name: String,
    /// If the request changed a user, group, role, token or socket, the permissions that the object has after
    /// the change.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// Method and path.
    pub request: String,
    /// Outcome of the request.
    pub outcome: Outcome,
    /// HTTP response status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
}

/// Response of `GET /gantry/audit`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct AuditPage {
    /// The most recent matching entries, in chronological order.
    pub lines: Vec<AuditEntry>,
    /// One message for each node whose entries are missing.
    pub warnings: Vec<String>,
}
