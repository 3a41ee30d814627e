//! What managers and nodes tell each other about a volume that moves to another node.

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
    /// The tasks that use the volumes stop.
    Stopping = "stopping",
    /// The target copies the remaining changes, and verifies its copy.
    Syncing = "syncing",
    /// The volumes are bound to the target, which turns its copies into volumes.
    Publishing = "publishing",
    /// The services start on the target.
    Starting = "starting",
    /// The source removes its copies.
    Cleaning = "cleaning",
    /// The volumes and their services are on the target.
    Succeeded = "succeeded",
    /// The move has failed or was cancelled.
    Failed = "failed",
}

impl MovePhase {
    /// Whether the move is under way.
    pub fn is_active(self) -> bool {
        (Self::Copying..=Self::Cleaning).contains(&self)
    }

    /// Whether no task may get a node for the volumes.
    pub fn holds_tasks(self) -> bool {
        (Self::Stopping..=Self::Publishing).contains(&self)
    }
}

/// One of the volumes of a move.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct MovedVolume {
    /// Its name on both nodes.
    pub name: String,
    /// The id of the source's copy. It is empty if no task has used the volume.
    #[serde(rename = "SourceID")]
    pub source_id: String,
    /// The id of the target's copy. It is new, so that neither copy can pass for the other.
    #[serde(rename = "TargetID")]
    pub target_id: String,
}

/// A node's part in a move.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MoveAssignment {
    /// The id of the move.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its phase.
    pub phase: MovePhase,
    /// Whether this node is the source. Otherwise it is the target.
    pub is_source: bool,
    /// The other node.
    pub peer: NodeId,
    /// Where the other node accepts streams; empty if that is not known.
    pub peer_addr: String,
    /// The volumes.
    pub volumes: Vec<MovedVolume>,
    /// The images that the target pulls before the services stop. Only the fields for that are set.
    pub images: Vec<ContainerSpec>,
}

/// A report of a move's target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MoveReport {
    /// The id of the move.
    #[serde(rename = "ID")]
    pub id: String,
    /// What has happened.
    pub event: MoveEvent,
}

/// What has happened on the target of a move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveEvent {
    /// The current pass over a volume has advanced.
    Progress {
        /// The bytes that are done.
        copied: u64,
        /// The bytes of all files that the pass reads.
        total: u64,
    },
    /// The copy is close enough to the original that the services can stop.
    Copied,
    /// The copy was completed while nothing could write to the original. It is verified and on disk.
    Synced,
    /// The target has given up, for this reason.
    Failed(String),
}
