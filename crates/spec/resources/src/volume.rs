//! The record of the node that has a service's volume.

use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::container::check_volume_name;
use gantry_model::id::NodeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Binds a local volume to a node. Tasks that mount the volume run only there. The record outlives tasks and services,
/// and is removed with the volume.
///
/// Its name is that of the volume. If no two replicas of a service can share a node, each slot after the first has a
/// volume of this name on its own node, with a record named `VOLUME@SLOT`. A replica that ran on a volume of its own before
/// the cluster was upgraded has one named `VOLUME@SERVICE.SLOT`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Volume {
    /// The id of the node.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The id that the node stores beside the data. No task starts on a volume with another id. Without one, the next
    /// task uses whatever the node has under the volume's name, or an empty volume.
    #[serde(rename = "ID", default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// Whether the scheduler has chosen the node, and may still choose another because no task has created the volume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub provisional: bool,
}

impl Volume {
    /// Returns the name of the record of one replica's own volume.
    pub fn replica_record(volume: &str, service: &str, slot: u64) -> String {
        format!("{volume}@{service}.{slot}")
    }

    /// Returns the name of the record of one slot's own volume.
    pub fn slot_record(volume: &str, slot: u64) -> String {
        format!("{volume}@{slot}")
    }

    /// Returns the slot of a [`Self::replica_record`] or a [`Self::slot_record`].
    pub fn slot_of(record: &str) -> Option<u64> {
        record.split_once('@')?.1.rsplit('.').next()?.parse().ok()
    }

    /// Returns the name of the volume that a record is for.
    pub fn name_of(record: &str) -> &str {
        record.split_once('@').map_or(record, |(volume, _)| volume)
    }
}

impl Resource for Volume {
    const KIND: &'static str = "volume";
    const DESCRIPTION: &'static str = "The nodes that have the volumes of services";
    // The names are those of all teams' volumes.
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::System;
    type Spec = Self;
    type Status = ();

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        check_volume_name(Self::name_of(&metadata.name)).map_err(|error| FieldError::new("name", error))?;
        from_value(spec)
    }
}
