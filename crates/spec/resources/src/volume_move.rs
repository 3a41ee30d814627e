//! The request to move a volume to another node, and its progress.

use crate::volume::Volume;
use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::id::NodeId;
use gantry_model::volume_move::{MovePhase, MovedVolume};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Moves the volume whose record has this name to another node, with the volumes and services that must stay with it.
/// Writing it again after its end starts another move. Removing it cancels the move.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct VolumeMove {
    /// The id of the target. Without one, the leader chooses a node that can run the services.
    #[serde(rename = "NodeID", default)]
    pub node_id: NodeId,
}

/// The progress of a move.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeMoveStatus {
    /// Distinguishes the move from all others, including earlier ones of this resource.
    #[serde(rename = "ID")]
    pub id: String,
    /// The phase.
    pub phase: MovePhase,
    /// The id of the node that the volumes leave.
    pub source: NodeId,
    /// The id of the node that they move to.
    pub target: NodeId,
    /// The names of the `volume` resources that move.
    pub records: Vec<String>,
    /// The volumes that those are for.
    pub volumes: Vec<MovedVolume>,
    /// The names of the services and jobs that move with them.
    pub services: Vec<String>,
    /// The bytes that the current pass over a volume has done.
    pub copied_bytes: u64,
    /// The bytes that it has to do in all.
    pub total_bytes: u64,
    /// Why the move has failed, or what is left to do after its success.
    pub message: String,
}

impl VolumeMoveStatus {
    /// Whether the move is under way, and includes this record.
    pub fn is_moving(&self, record: &str) -> bool {
        self.phase.is_active() && self.records.iter().any(|own| own == record)
    }

    /// Returns the names of a node's volumes that the move is working on.
    pub fn volumes_on(&self, node: &NodeId) -> impl Iterator<Item = &String> + use<'_> {
        let is_involved = self.phase.is_active() && (self.source == *node || self.target == *node);
        self.volumes.iter().filter(move |_| is_involved).map(|volume| &volume.name)
    }
}

impl Resource for VolumeMove {
    const KIND: &'static str = "volume-move";
    const NOUN: &'static str = "move of volume";
    const DESCRIPTION: &'static str = "Moves of volumes to other nodes";
    const RBAC: gantry_rbac::Kind = Volume::RBAC;
    type Spec = Self;
    type Status = VolumeMoveStatus;

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        Volume::check_name(&metadata.name)?;
        from_value(spec)
    }
}
