//! The request to keep a copy of a btrfs volume on another node, and the state of that copy.

use crate::volume::Volume;
use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::id::NodeId;
use gantry_model::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::time::Duration;

const MAX_INTERVAL_SECONDS: u64 = 7 * 24 * 60 * 60;

/// A request to copy a btrfs volume to another node at an interval. It has the name of the `volume` resource,
/// and is removed with it. Removing the request deletes the copy.
///
/// To promote the copy, write the `NodeID` and `ID` of the status to the `volume` resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct VolumeStandby {
    /// The time between two copies, from a second to a week.
    pub interval_seconds: u64,
    /// The node for the copy. If it is empty, or the volume is on that node, the leader chooses a node.
    #[serde(rename = "NodeID", default, skip_serializing_if = "NodeId::is_empty")]
    pub node_id: NodeId,
}

impl VolumeStandby {
    /// Returns the time between two copies.
    pub fn interval(&self) -> Duration {
        Duration::from_secs(self.interval_seconds)
    }
}

/// The state of a standby copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeStandbyStatus {
    /// The node that keeps the copy. Empty if no node is suitable.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The ID that the volume gets if this copy is promoted.
    #[serde(rename = "ID")]
    pub id: String,
    /// The volume that is copied.
    pub source: VolumeInstance,
    /// The copy has all writes before this time. It can be up to 30 seconds newer than this field says.
    /// Absent until the first copy is complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copied_at: Option<Time>,
    /// Whether the node is turning the copy into the volume.
    pub promoting: bool,
    /// Why the copy is not being updated or promoted.
    pub message: String,
    /// Data that has been superseded, and that its node has yet to set aside.
    pub outdated: Vec<VolumeInstance>,
}

/// The data of a volume, or of a copy, on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeInstance {
    /// The node.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The ID of the data.
    #[serde(rename = "ID")]
    pub id: String,
}

impl From<&Volume> for VolumeInstance {
    fn from(volume: &Volume) -> Self {
        Self { node_id: volume.node_id.clone(), id: volume.id.clone() }
    }
}

impl VolumeStandbyStatus {
    /// Returns the copy, if it has a node.
    pub fn copy(&self) -> Option<VolumeInstance> {
        (!self.id.is_empty()).then(|| VolumeInstance { node_id: self.node_id.clone(), id: self.id.clone() })
    }
}

impl Resource for VolumeStandby {
    const KIND: &'static str = "volume-standby";
    const NOUN: &'static str = "standby copy";
    const DESCRIPTION: &'static str = "Standby copies of btrfs volumes";
    const RBAC: gantry_rbac::Kind = Volume::RBAC;
    type Spec = Self;
    type Status = VolumeStandbyStatus;

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        Volume::check_name(&metadata.name)?;
        let standby: Self = from_value(spec)?;
        if !(1..=MAX_INTERVAL_SECONDS).contains(&standby.interval_seconds) {
            return Err(FieldError::new("IntervalSeconds", "must be from a second to a week"));
        }
        Ok(standby)
    }
}
