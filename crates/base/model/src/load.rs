//! What people want from a service now, and what its tasks use, as one node sees it.

use crate::id::{ServiceId, TaskId};
use serde::{Deserialize, Serialize};

/// The requests for one service at one node, and the service's tasks there.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceLoad {
    /// The service.
    pub service: ServiceId,
    /// Requests that wait because there is no task.
    pub waiting: u64,
    /// Requests that are being answered.
    pub at_once: u64,
    /// Answers since the router began.
    pub answers: u64,
    /// How long these answers took together, in seconds.
    pub seconds: f64,
    /// The tasks that run on the node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<TaskUsage>,
}

/// What one task uses.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskUsage {
    /// The task.
    pub task: TaskId,
    /// Processor time since its start, in seconds.
    pub processor: f64,
    /// Memory in bytes.
    pub memory: u64,
    /// Open TCP connections that others have made to it.
    pub connections: u64,
    /// How many it has accepted and made since its start, and the packets on its own loopback link.
    pub traffic: Traffic,
}

/// Counts of a task's network since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Traffic {
    /// Accepted TCP connections, also those from the task itself.
    pub accepted: u64,
    /// TCP connections that it has made.
    pub made: u64,
    /// Packets that it has sent to itself.
    pub inner: u64,
}

impl Traffic {
    /// Whether somebody else has connected to the task since then. Health checks connect to it from inside.
    pub fn is_called_since(self, then: Self) -> bool {
        let (accepted, made) =
            (self.accepted.saturating_sub(then.accepted), self.made.saturating_sub(then.made));
        accepted > 0 && (self.inner == then.inner || accepted > made)
    }
}
