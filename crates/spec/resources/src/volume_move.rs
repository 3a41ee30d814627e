//! The request to move a volume to another node, and its progress.

use crate::volume::Volume;
use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::id::NodeId;
use gantry_model::volume_move::{MovePhase, MovedVolume};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A request to move a volume to another node. Any volumes and services that must share a node with that
/// volume are moved too.
///
/// The request has the same name as the `volume` resource to move. Removing the request cancels the move. If
/// the move has already finished, updating the request starts a new move.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct VolumeMove {
    /// Target node ID. If empty, the leader chooses a node that can run the services.
    #[serde(rename = "NodeID", default)]
    pub node_id: NodeId,
}

/// The progress of a move.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeMoveStatus {
    /// Unique ID, which distinguishes this move from earlier moves of the same volume.
    #[serde(rename = "ID")]
    pub id: String,
    /// Current phase.
    pub phase: MovePhase,
    /// Source node ID.
    pub source: NodeId,
    /// Target node ID.
    pub target: NodeId,
    /// The names of the `volume` resources that move.
    pub records: Vec<String>,
    /// The volumes that the entries of `Records` refer to.
    pub volumes: Vec<MovedVolume>,
    /// The names of the services and jobs that move with the volumes.
    pub services: Vec<String>,
    /// The applications whose snapshots are deleted after the move.
    pub snapshots: Vec<String>,
    /// Bytes processed in the current copy pass.
    pub copied_bytes: u64,
    /// Total bytes to process in the current copy pass.
    pub total_bytes: u64,
    /// What the move is waiting for, the failure reason, or any follow-up needed after a successful move.
    pub message: String,
}

impl VolumeMoveStatus {
    /// Returns whether the move is in progress and includes `record`.
    pub fn is_moving(&self, record: &str) -> bool {
        self.phase.is_active() && self.records.iter().any(|own| own == record)
    }

    /// Returns the names of the volumes currently being moved to or from `node`.
    pub fn volumes_on(&self, node: &NodeId) -> impl Iterator<Item = &String> + use<'_> {
        let is_involved = self.phase.is_active() && (self.source == *node || self.target == *node);
        self.volumes.iter().filter(move |_| is_involved).map(|volume| &volume.name)
    }
}

impl Resource for VolumeMove {
    const KIND: &'static str = "volume-move";
    const NOUN: &'static str = "volume move";
    const DESCRIPTION: &'static str = "Volume moves between nodes";
    const RBAC: gantry_rbac::Kind = Volume::RBAC;
    type Spec = Self;
    type Status = VolumeMoveStatus;

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        Volume::check_name(&metadata.name)?;
        from_value(spec)
    }
}
