//! Reservations: resources that an external scheduler keeps on a node (docs/guides/custom-schedulers.md).

use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::id::NodeId;
use gantry_model::offer::ReservedResources;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Resources on one node that only one scheduler's tasks can use. They stay reserved until the scheduler or
/// an operator releases them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Reservation {
    /// The name of the scheduler.
    pub scheduler: String,
    /// The owner whose quota the reservation counts against. Empty means none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub owner: String,
    /// The ID of the node.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// What is reserved.
    pub resources: ReservedResources,
}

impl Resource for Reservation {
    const KIND: &'static str = "reservation";
    const DESCRIPTION: &'static str = "Resources and volumes that external schedulers have reserved";
    const RBAC: gantry_rbac::Kind = crate::volume::Volume::RBAC;
    type Spec = Self;
    type Status = ();

    fn parse(_: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        from_value(spec)
    }
}
