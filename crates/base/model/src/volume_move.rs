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
    /// The target node is copying the volumes while the services keep running.
    Copying = "copying",
    /// The tasks that use the volumes are stopping.
    Stopping = "stopping",
    /// The target node is copying the remaining changes and verifying the copied data.
    Syncing = "syncing",
    /// The volumes are now assigned to the target node. The target node is turning the copies that it
    /// received into regular volumes.
    Publishing = "publishing",
    /// The services are starting on the target node.
    Starting = "starting",
    /// The source node is deleting the original volumes.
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

    /// Returns whether this phase blocks the scheduling of tasks that use the volumes.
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
    /// ID of the volume on the source node. Empty if no task has used the volume.
    #[serde(rename = "SourceID")]
    pub source_id: String,
    /// ID of the volume's copy on the target node. The ID is newly generated, so that this copy cannot be
    /// confused with the source volume.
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
    /// Address on which the other node in the move accepts streams; empty if unknown.
    pub peer_addr: String,
    /// Volumes to move.
    pub volumes: Vec<MovedVolume>,
    /// Images that the target node should pull before the services are stopped. Each container spec has only
    /// the fields needed for the pull.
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
    /// The final copy pass has completed. No task wrote to the source volumes during that pass. The copied
    /// data has been verified and flushed to disk.
    Synced,
    /// The move failed on the target with this error.
    Failed(String),
}
