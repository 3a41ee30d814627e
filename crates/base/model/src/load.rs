//! Per-node metrics for a service's request load and resource usage.

use crate::id::{ServiceId, TaskId};
use serde::{Deserialize, Serialize};

/// Request and task metrics for one service on one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceLoad {
    /// Service ID.
    pub service: ServiceId,
    /// Number of requests queued because no task is available.
    pub waiting: u64,
    /// Number of requests in flight.
    pub at_once: u64,
    /// Number of responses since the reverse proxy started.
    pub answers: u64,
    /// Cumulative response time, in seconds.
    pub seconds: f64,
    /// Resource usage of the service's tasks on this node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<TaskUsage>,
}

/// Resource usage of one task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskUsage {
    /// Task ID.
    pub task: TaskId,
    /// Cumulative CPU time, in seconds.
    pub processor: f64,
    /// Memory in bytes.
    pub memory: u64,
    /// Number of open inbound TCP connections.
    pub connections: u64,
    /// Cumulative connection and loopback packet counters.
    pub traffic: Traffic,
}

/// A task's cumulative network counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Traffic {
    /// Accepted TCP connections, including those from the task itself.
    pub accepted: u64,
    /// TCP connections initiated by the task.
    pub made: u64,
    /// Packets sent over the task's loopback interface.
    pub inner: u64,
}

impl Traffic {
    /// Returns whether an external client has connected since the earlier sample (`then`) was taken.
    /// Connections from within the task, such as health checks, are ignored.
    pub fn is_called_since(self, then: Self) -> bool {
        let (accepted, made) =
            (self.accepted.saturating_sub(then.accepted), self.made.saturating_sub(then.made));
        accepted > 0 && (self.inner == then.inner || accepted > made)
    }
}
