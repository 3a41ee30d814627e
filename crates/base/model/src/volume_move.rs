//! Messages that managers and nodes exchange while moving volumes between nodes.

use crate::id::NodeId;
use crate::service::ContainerSpec;
use crate::string_enum::string_enum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

string_enum! {
    /// The phase of a move. Phases only advance, in this order.
    #[derive(Default)]
    MovePhase, "phase":
    /// The leader has not accepted the move yet.
    #[default]
    New = "new",
    /// The target copies the volumes while the services run.
    Copying = "copying",
    /// The tasks that use the volumes are stopping.
    Stopping = "stopping",
    /// The target copies the remaining changes, and verifies its copy.
    Syncing = "syncing",
    /// The volumes are now bound to the target node, which promotes its copies to regular volumes.
    Publishing = "publishing",
    /// The services start on the target.
    Starting = "starting",
    /// The source removes its copies.
    Cleaning = "cleaning",
    /// The volumes and their services are on the target.
    Succeeded = "succeeded",
    /// The move failed or was canceled.
    Failed = "failed",
}

impl MovePhase {
    /// Returns whether the move is in progress.
    pub fn is_active(self) -> bool {
        (Self::Copying..=Self::Cleaning).contains(&self)
    }

    /// Returns whether tasks that use the volumes must not be scheduled in this phase.
    pub fn holds_tasks(self) -> bool {
        (Self::Stopping..=Self::Publishing).contains(&self)
    }
}

/// A volume that is being moved.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct MovedVolume {
    /// Volume name on both nodes.
    pub name: String,
    /// ID of the source copy. Empty if no task has used the volume.
    #[serde(rename = "SourceID")]
    pub source_id: String,
    /// ID of the target copy. It is newly generated so that the two copies cannot be confused.
    #[serde(rename = "TargetID")]
    pub target_id: String,
}

/// A node's instructions for a volume move.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MoveAssignment {
    /// Move ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Current phase.
    pub phase: MovePhase,
    /// True if this node is the source, false if it is the target.
    pub is_source: bool,
    /// The other node.
    pub peer: NodeId,
    /// Address on which the peer accepts streams; empty if unknown.
    pub peer_addr: String,
    /// Volumes to move.
    pub volumes: Vec<MovedVolume>,
    /// Images for the target to pull before the services stop. Only the pull-related fields are set.
    pub images: Vec<ContainerSpec>,
}

/// A status report from the target node of a move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MoveReport {
    /// Move ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The reported event.
    pub event: MoveEvent,
}

/// An event on the target node of a move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveEvent {
    /// Progress update for the current copy pass.
    Progress {
        /// Bytes processed so far.
        copied: u64,
        /// Total size in bytes of the files that this pass reads.
        total: u64,
    },
    /// The copy has nearly caught up with the source, so the services can be stopped.
    Copied,
    /// The final pass completed with no writers on the source. The copy is verified and flushed to disk.
    Synced,
    /// The move failed on the target with this error.
    Failed(String),
}
