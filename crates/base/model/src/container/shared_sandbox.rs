//! Shared sandboxes. A sandbox consists of a network namespace and listening sockets. Several containers can
//! use the same sandbox, either at the same time or in succession.

use super::Port;
use crate::id::SandboxId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A sandbox shared between containers.
///
/// The first container to start creates the sandbox from its own network and port settings. The sandbox
/// exists as long as one of its containers is running or waiting for its first start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedSandbox {
    /// Sandbox ID, consisting of letters, digits, `-` and `_`. Containers with the same ID share the sandbox.
    pub id: SandboxId,
    /// Sockets passed to the container, starting at file descriptor 3 (sd_listen_fds(3)).
    pub sockets: Vec<ListeningSocket>,
}

/// A socket that listens on all addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ListeningSocket {
    /// Socket name in `LISTEN_FDNAMES`.
    pub name: String,
    /// TCP or UDP port to listen on.
    pub port: Port,
}
