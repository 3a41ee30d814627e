//! What the cluster tells an external scheduler: offers of resources, and the states of its tasks.

use crate::id::NodeId;
use crate::node::Maintenance;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// What a subscriber is told.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(tag = "Type", rename_all = "lowercase", rename_all_fields = "PascalCase")]
#[schemars(rename = "SchedulerEvent")]
pub enum Event {
    /// The first event.
    Subscribed {
        /// All tasks that the scheduler has not acknowledged.
        tasks: Vec<Report>,
    },
    /// There is room.
    Offer(Offer),
    /// An offer is no longer good.
    Rescind {
        /// Its id.
        #[serde(rename = "ID")]
        id: String,
        /// Why.
        reason: &'static str,
    },
    /// A task has a new state.
    Update(Report),
    /// The manager still reaches a leader.
    Heartbeat,
    /// The subscription ends. This is the last event.
    Error {
        /// Why.
        reason: String,
    },
}

/// Room on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Offer {
    /// Its id.
    #[serde(rename = "ID")]
    pub id: String,
    /// The id of the node.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// Its host name.
    pub hostname: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Billionths of a CPU.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    /// Bytes.
    pub memory_bytes: i64,
    /// Whether the node is reserved for the subscriber's owner.
    pub reserved: bool,
    /// The node's next maintenance.
    pub maintenance: Option<Maintenance>,
    /// When it is rescinded at the latest.
    #[schemars(with = "crate::time::Time")]
    pub expires: Timestamp,
}

/// The state of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "SchedulerTask")]
pub struct Report {
    /// The name that the scheduler has given it.
    pub name: String,
    /// The name of its job, which has its log.
    pub job: String,
    /// How far it is.
    pub state: Progress,
    /// Its node, once it has one.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The exit code of its program.
    pub exit_code: Option<i64>,
    /// What it waits for, or why it has not finished.
    pub reason: String,
}

/// How far a task is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "SchedulerTaskState")]
pub enum Progress {
    /// It waits for its room.
    Pending,
    /// Its node prepares it.
    Starting,
    /// Its program runs.
    Running,
    /// Its program has ended without an error.
    Finished,
    /// Its program has failed, has taken too long, or could not be started.
    Failed,
    /// Somebody has stopped it.
    Killed,
    /// It got no room, had to give it back, or its node is gone. Another try may succeed.
    Lost,
}

impl Progress {
    /// Whether nothing follows.
    pub fn has_ended(self) -> bool {
        self > Self::Running
    }
}
