//! Events for external schedulers: resource offers and task status updates.

use crate::id::NodeId;
use crate::node::Maintenance;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// An event sent to a subscribed scheduler.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(tag = "Type", rename_all = "lowercase", rename_all_fields = "PascalCase")]
#[schemars(rename = "SchedulerEvent")]
pub enum Event {
    /// The subscription was established. This is always the first event.
    Subscribed {
        /// Status reports for all tasks that the scheduler has not yet acknowledged.
        tasks: Vec<Report>,
    },
    /// Resources are available on a node.
    Offer(Offer),
    /// An offer was withdrawn.
    Rescind {
        /// Offer ID.
        #[serde(rename = "ID")]
        id: String,
        /// Reason the offer was withdrawn.
        reason: &'static str,
    },
    /// A task changed state.
    Update(Report),
    /// A keepalive, which confirms that the manager can still reach a leader.
    Heartbeat,
    /// The subscription was terminated. This is always the last event.
    Error {
        /// Reason for the termination.
        reason: String,
    },
}

/// An offer of free capacity on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Offer {
    /// Offer ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Node ID.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// Node hostname.
    pub hostname: String,
    /// Node labels.
    pub labels: BTreeMap<String, String>,
    /// Offered CPU capacity in billionths of a CPU.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    /// Offered memory in bytes.
    pub memory_bytes: i64,
    /// Whether the node is reserved for the subscriber's owner. The subscriber is a scheduler that acts on
    /// behalf of one owner (team).
    pub reserved: bool,
    /// The node's next maintenance window.
    pub maintenance: Option<Maintenance>,
    /// Expiration time. The offer may be rescinded earlier.
    #[schemars(with = "crate::time::Time")]
    pub expires: Timestamp,
}

/// A status update for an externally scheduled task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "SchedulerTask")]
pub struct Report {
    /// Task name assigned by the scheduler.
    pub name: String,
    /// Name of the job that runs the task and holds its logs.
    pub job: String,
    /// Current state.
    pub state: Progress,
    /// Node ID; empty until the task is assigned.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// Exit code of the process.
    pub exit_code: Option<i64>,
    /// Reason the task is waiting or did not complete.
    pub reason: String,
}

/// The state of an externally scheduled task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "SchedulerTaskState")]
pub enum Progress {
    /// The task is waiting for capacity.
    Pending,
    /// The node is preparing the task.
    Starting,
    /// The process is running.
    Running,
    /// The process exited successfully.
    Finished,
    /// The process failed, timed out or could not be started.
    Failed,
    /// The task was stopped on request.
    Killed,
    /// The task could not be placed, was preempted, or lost its node. A retry may succeed.
    Lost,
}

impl Progress {
    /// Returns whether the state is terminal.
    pub fn has_ended(self) -> bool {
        self > Self::Running
    }
}
