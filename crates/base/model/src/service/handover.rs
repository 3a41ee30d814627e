//! The handover settings of a task spec. [`crate::handover`] parses them from labels.

use crate::container::ListeningSocket;
use crate::url::http_call;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Signals that may trigger a handover. Only signals that applications conventionally use for their own
/// purposes are allowed.
const SIGNALS: [&str; 4] = ["SIGHUP", "SIGUSR1", "SIGUSR2", "SIGWINCH"];

/// The sockets and state that a task hands over to its successor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Handover {
    /// Listening sockets passed to the process, in file descriptor order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sockets: Vec<ListeningSocket>,
    /// State transfer settings, if enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<Transfer>,
}

impl Handover {
    /// Returns whether handover is disabled.
    pub fn is_empty(&self) -> bool {
        self.sockets.is_empty() && self.state.is_none()
    }
}

/// Settings for transferring a process's state to its successor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Transfer {
    /// Mechanism used to ask the old process to hand over its state.
    pub ask: HandoverTrigger,
    /// Maximum time for the new process to become ready, in nanoseconds. The old process keeps serving
    /// requests while the new process starts.
    pub start: i64,
    /// Maximum time for transferring state from the old process to the new process, in nanoseconds. The time
    /// starts when the new process is ready.
    pub timeout: i64,
}

/// The mechanism that asks a process to hand over its state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub enum HandoverTrigger {
    /// The named signal.
    Signal(String),
    /// An HTTP POST request.
    Http {
        /// Container port to which the handover request is sent.
        port: u16,
        /// Request path.
        path: String,
    },
}

/// The error returned when a [`HandoverTrigger`] cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid trigger {text:?}: expected either a signal ({}) or an HTTP port and path, such as http:8080/handover", SIGNALS.join(", "))]
pub struct InvalidTrigger {
    text: String,
}

impl FromStr for HandoverTrigger {
    type Err = InvalidTrigger;

    fn from_str(text: &str) -> Result<Self, InvalidTrigger> {
        let name = text.to_ascii_uppercase();
        let signal = SIGNALS.into_iter().find(|known| *known == name || known[3..] == name);
        let http = || http_call(text).map(|(port, path)| Self::Http { port, path });
        signal
            .map(|name| Self::Signal(name.to_owned()))
            .or_else(http)
            .ok_or_else(|| InvalidTrigger { text: text.to_owned() })
    }
}

impl fmt::Display for HandoverTrigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Signal(name) => f.write_str(name),
            Self::Http { port, path } => write!(f, "http:{port}{path}"),
        }
    }
}

impl TryFrom<String> for HandoverTrigger {
    type Error = InvalidTrigger;

    fn try_from(text: String) -> Result<Self, InvalidTrigger> {
        text.parse()
    }
}

impl From<HandoverTrigger> for String {
    fn from(ask: HandoverTrigger) -> Self {
        ask.to_string()
    }
}
