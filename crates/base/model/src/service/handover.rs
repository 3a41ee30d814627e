//! The handover settings of a task specification. [`crate::handover`] parses them from labels.

use crate::container::ListeningSocket;
use crate::url::http_call;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Signals that programs use for matters of their own.
const SIGNALS: [&str; 4] = ["SIGHUP", "SIGUSR1", "SIGUSR2", "SIGWINCH"];

/// What the tasks of a service hand over.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Handover {
    /// The sockets that the program gets, in the order of their descriptors.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sockets: Vec<ListeningSocket>,
    /// How its state is handed over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<Transfer>,
}

impl Handover {
    /// Whether nothing is handed over.
    pub fn is_empty(&self) -> bool {
        self.sockets.is_empty() && self.state.is_none()
    }
}

/// How a program's state goes to its successor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Transfer {
    /// How the program is asked.
    pub ask: HandoverTrigger,
    /// Nanoseconds from the start of the new program until it is ready. The old one serves meanwhile.
    pub start: i64,
    /// Nanoseconds from then until the new one has the state.
    pub timeout: i64,
}

/// How a program is asked to hand over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub enum HandoverTrigger {
    /// By the signal of this name.
    Signal(String),
    /// By a POST request.
    Http {
        /// The port in the container.
        port: u16,
        /// The path.
        path: String,
    },
}

/// A string that is not a [`HandoverTrigger`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is neither one of {} nor a port with a path, such as http:8080/handover", SIGNALS.join(", "))]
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
