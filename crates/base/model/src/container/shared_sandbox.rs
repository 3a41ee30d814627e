//! A berth: a network namespace and listening sockets that containers have one after the other, or side by side.

use super::Port;
use crate::id::SandboxId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A container's berth. The first container that starts makes it, from its own settings for networks and ports. It lasts
/// while one of its containers runs, or waits for its first start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedSandbox {
    /// Containers with the same id share it. It consists of letters, digits, `-` and `_`.
    pub id: SandboxId,
    /// The sockets that this container gets, from descriptor 3 on (sd_listen_fds(3)).
    pub sockets: Vec<ListeningSocket>,
}

/// A socket that listens on all addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ListeningSocket {
    /// Its name in `LISTEN_FDNAMES`.
    pub name: String,
    /// Its port, of TCP or UDP.
    pub port: Port,
}
