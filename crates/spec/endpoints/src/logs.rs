//! Search in the logs of services.

pub use gantry_model::service_log::ServiceLog;

use crate::content::JsonLines;
use gantry_model::time::Time;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

endpoints! {
    /// Searches the logs of services on their nodes, and streams the lines in time order. Requires `service`
    /// or `application`. Logs that the client may not read are left out.
    SearchLogs: GET "/gantry/logs" {
        /// Selects services. A name also selects the removed services of that name, and an ID does not. With
        /// `application`, this is the name in the Compose file.
        service: Vec<String>,
        /// Selects the services of an application, which may have been removed.
        application: Option<String>,
        /// Includes removed containers. For an application, also includes those of earlier releases.
        all: bool,
        /// Selects the containers that ran the services as this release defines them. Implies `all`.
        release: Option<u64>,
        /// Selects one replica.
        slot: Option<u64>,
        /// The earliest time to include: Unix seconds, RFC 3339 or a duration.
        since: Option<String>,
        /// The latest time to include.
        until: Option<String>,
        /// Searches only this many lines from the end of each container's log.
        tail: Option<usize>,
        /// Selects the lines that match this regular expression, in the syntax of Rust's `regex` crate.
        pattern: Option<String>,
        /// Takes the pattern as plain text.
        fixed: bool,
        /// Ignores the case of letters in the pattern.
        ignore_case as "ignoreCase": bool,
        /// Adds this many lines of the same container before and after each match, up to 100.
        context: Option<usize>,
        /// Ends the result after this many lines, with a warning. 0 means no limit. The default is 10,000
        /// with a pattern, and otherwise 0.
        limit: Option<usize>,
    } -> 200 JsonLines<LogBatch>, requires Any(Logs, Service);
}

/// A part of the result of a search. An empty one shows that the search is still running.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct LogBatch {
    /// The logs that are searched. Only the first batch has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<LogSource>,
    /// The next lines.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<LogLine>,
    /// Reasons why the result is incomplete, such as a node that did not answer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Whether this is the last batch. A response that ends without it was interrupted.
    pub is_last: bool,
}

/// A log that is searched.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct LogSource {
    /// The container that wrote the log.
    pub log: ServiceLog,
    /// The hostname of its node.
    pub hostname: String,
}

/// A line of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct LogLine {
    /// The index of the line's log in `Sources`.
    pub source: usize,
    /// When the line was written, by the clock of its node.
    #[schemars(with = "Time")]
    pub time: Timestamp,
    /// The line with its line ending, if it has one.
    pub text: String,
    /// Whether the line was written to standard error.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_stderr: bool,
    /// Whether the line is only included because it is near a match.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_context: bool,
}
