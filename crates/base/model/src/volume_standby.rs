//! Messages that managers and nodes exchange about standby copies of volumes.

use crate::id::NodeId;
use crate::time::Time;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A node's instructions for one standby copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StandbyAssignment {
    /// The ID of the copy, which becomes the volume's ID if the copy is promoted. For
    /// [`StandbyRole::SetAside`], the ID of the outdated volume or copy.
    #[serde(rename = "ID")]
    pub id: String,
    /// The name of the volume.
    pub volume: String,
    /// What the node does.
    pub role: StandbyRole,
}

/// What a node does for a standby copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StandbyRole {
    /// Send snapshots on request.
    Send {
        /// The only node that may request them.
        peer: NodeId,
        /// The ID that the volume must have.
        source_id: String,
        /// The time between two copies.
        interval: Duration,
    },
    /// Keep the copy up to date.
    Receive {
        /// The node that has the volume.
        peer: NodeId,
        /// The address on which that node accepts streams; empty if unknown.
        peer_addr: String,
        /// The time between two copies.
        interval: Duration,
    },
    /// Turn the copy into the volume.
    Promote,
    /// Keep the data under another name.
    SetAside,
}

/// A node's report on a [`StandbyAssignment`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StandbyReport {
    /// The ID of the assignment.
    #[serde(rename = "ID")]
    pub id: String,
    /// What has happened.
    pub event: StandbyEvent,
}

/// The content of a [`StandbyReport`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StandbyEvent {
    /// The state of the copy.
    Status {
        /// The copy has all writes before this time. `None` if the node has no complete copy.
        copied_at: Option<Time>,
        /// Why the last attempt failed. Empty if it succeeded.
        error: String,
    },
    /// The outdated data has been set aside.
    SetAside,
}

/// The longest time for which a node delays the report of a successful copy. Each report is a write to the
/// replicated log.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Returns the age at which a copy that is made every `interval` is overdue.
pub fn overdue_after(interval: Duration) -> Duration {
    (interval + REPORT_INTERVAL) * 2
}
