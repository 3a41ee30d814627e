//! Snapshots of an application's data, which `gantry rollback --with-data` returns to.

use gantry_model::id::{NodeId, ServiceId};
use gantry_model::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An application's data as it was before a release was deployed. The nodes keep the copies, and delete them
/// without telling the managers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DataSnapshot {
    /// The ID in the names of the copies.
    #[serde(rename = "ID")]
    pub id: String,
    /// When it was complete. If it is unset and the deployment has ended, nothing was deployed.
    pub taken_at: Option<Time>,
    /// Whether it is the data that a rollback has set aside, which never expires.
    pub is_set_aside: bool,
    /// The data on each node.
    pub nodes: BTreeMap<NodeId, NodeData>,
    /// The services of the bound add-ons that have an archive, each with its major version then.
    pub addons: BTreeMap<ServiceId, String>,
    /// The time to which a rollback restores them.
    pub point_in_time: Option<Time>,
}

/// The part of an application's data that is on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeData {
    /// The IDs of the volumes' data, by name.
    pub volumes: BTreeMap<String, String>,
    /// The sources of the bind mounts. None is inside another.
    pub host_paths: Vec<String>,
}

/// The data that a release had when the next one replaced it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ReleaseData {
    /// The number of the release.
    pub release: u64,
    /// The ID in the names of the copies.
    #[serde(rename = "SnapshotID")]
    pub snapshot_id: String,
    /// When the snapshot was complete.
    pub taken_at: Time,
    /// Why no rollback can return to it now. Empty if one can.
    pub error: String,
}
