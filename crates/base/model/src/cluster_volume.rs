//! Cluster volumes: storage that a CSI driver provides to several nodes.
//!
//! The specs have the shapes of Docker's API. The leader decides which [`CsiOperation`] is due, and nodes
//! carry it out, because only they can reach the driver.

use crate::container::Mount;
use crate::id::{NodeId, ResourceId, TaskId};
use crate::string_enum::string_enum;
use crate::{is_zero, nullable};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The prefix of a mount source that stands for any volume of a group.
pub const GROUP_PREFIX: &str = "group:";

/// A volume that a CSI driver provides.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct ClusterVolume {
    /// Name of the CSI driver.
    pub driver: String,
    /// Parameters for the driver's `CreateVolume` call.
    pub driver_opts: BTreeMap<String, String>,
    /// How the volume is created and used.
    pub spec: ClusterVolumeSpec,
}

/// The settings of a cluster volume (Docker API: `ClusterVolumeSpec`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClusterVolumeSpec {
    /// A group of interchangeable volumes, which a mount can refer to as `group:NAME`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub group: String,
    /// Which tasks can use the volume at the same time.
    #[serde(deserialize_with = "nullable")]
    pub access_mode: VolumeAccessMode,
    /// Where the volume must be accessible.
    #[serde(deserialize_with = "nullable")]
    pub accessibility_requirements: TopologyRequirement,
    /// The size to ask for.
    #[serde(deserialize_with = "nullable")]
    pub capacity_range: CapacityRange,
    /// Secrets to pass to the driver.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<VolumeSecret>,
    /// Whether tasks can use the volume.
    pub availability: VolumeAvailability,
}

/// Which tasks can use a volume at the same time, and how they see it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeAccessMode {
    /// How many nodes can use the volume.
    pub scope: VolumeScope,
    /// How tasks share the volume.
    pub sharing: VolumeSharing,
    /// Options for the file system.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mount_volume: Option<MountVolume>,
    /// Asks for a block device. Unsupported, and rejected if set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub block_volume: Option<serde_json::Value>,
}

impl VolumeAccessMode {
    /// Returns whether a task that mounts the volume can keep another task from using it.
    pub fn is_exclusive(&self, read_only: bool) -> bool {
        self.scope == VolumeScope::Single
            || self.sharing == VolumeSharing::None
            || self.sharing == VolumeSharing::OneWriter && !read_only
    }
}

string_enum! {
    /// How many nodes can use a volume at the same time.
    #[derive(Default)]
    VolumeScope, "volume scope":
    /// One node.
    #[default]
    Single = "single",
    /// Any number of nodes.
    Multi = "multi",
}

string_enum! {
    /// How tasks share a volume.
    #[derive(Default)]
    VolumeSharing, "volume sharing mode":
    /// One task at a time.
    #[default]
    None = "none",
    /// Any number of readers.
    ReadOnly = "readonly",
    /// One writer and any number of readers.
    OneWriter = "onewriter",
    /// Any number of writers and readers.
    All = "all",
}

string_enum! {
    /// Whether tasks can use a volume.
    #[derive(Default)]
    VolumeAvailability, "volume availability":
    /// New tasks can use the volume.
    #[default]
    Active = "active",
    /// Only the tasks that already have the volume can use it.
    Pause = "pause",
    /// The tasks that use the volume are stopped.
    Drain = "drain",
}

/// Options for a volume's file system.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct MountVolume {
    /// File system type; empty lets the driver choose.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub fs_type: String,
    /// Mount options.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub mount_flags: Vec<String>,
}

/// Where a new volume must be accessible.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct TopologyRequirement {
    /// The volume must be accessible from at least one of these.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub requisite: Vec<Topology>,
    /// The driver tries these first, in order.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub preferred: Vec<Topology>,
}

/// A part of the cluster, such as a zone, in a driver's terms.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Topology {
    /// Values by domain, such as `zone: a`.
    #[serde(deserialize_with = "nullable")]
    pub segments: BTreeMap<String, String>,
}

impl Topology {
    /// Returns whether this lies within `area`.
    pub fn is_within(&self, area: &Self) -> bool {
        area.segments.iter().all(|(key, value)| self.segments.get(key) == Some(value))
    }

    /// Returns whether this lies within one of `areas`. An empty list stands for the whole cluster.
    pub fn is_within_any(&self, areas: &[Self]) -> bool {
        areas.is_empty() || areas.iter().any(|area| self.is_within(area))
    }
}

/// Bounds on a volume's size. Zero means no bound.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct CapacityRange {
    /// Minimum size in bytes.
    pub required_bytes: i64,
    /// Maximum size in bytes.
    pub limit_bytes: i64,
}

/// A secret that is passed to the driver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeSecret {
    /// The key under which the driver receives the secret.
    pub key: String,
    /// Name or ID of the secret.
    pub secret: String,
}

/// The observed state of a cluster volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClusterVolumeStatus {
    /// What the driver returned when it created the volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub info: Option<CsiVolume>,
    /// The nodes that have the volume.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub publications: Vec<VolumePublication>,
    /// Nodes that went down with the volume mounted. They unmount it when they return.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stale_mounts: Vec<NodeId>,
    /// The last operation that failed, until one of its kind succeeds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<CsiFailure>,
    /// Whether a user gave up on a failing removal, which leaves the storage as it is.
    #[serde(skip_serializing_if = "is_zero")]
    pub is_abandoned: bool,
}

/// A volume as its driver knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct CsiVolume {
    /// The driver's ID for the volume.
    #[serde(rename = "VolumeID")]
    pub volume_id: String,
    /// Size in bytes; zero if unknown.
    pub capacity_bytes: i64,
    /// Values that the driver expects back in later calls.
    #[serde(deserialize_with = "nullable")]
    pub volume_context: BTreeMap<String, String>,
    /// Where the volume is accessible; empty means everywhere.
    #[serde(deserialize_with = "nullable")]
    pub accessible_topology: Vec<Topology>,
    /// Whether the driver's controller must attach the volume to a node before the node mounts it.
    #[serde(rename = "GantryAttachRequired")]
    pub attach_required: bool,
}

/// A volume's presence on one node (Docker API: `PublishStatus`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumePublication {
    /// The node.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The driver's ID for the node, which is still needed after the node is removed.
    #[serde(rename = "GantryDriverNodeID")]
    pub driver_node_id: String,
    /// Progress.
    pub state: PublishState,
    /// Values that the driver's controller passes to the node.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub publish_context: BTreeMap<String, String>,
    /// The tasks that may mount the volume. A task stays listed until it has terminated.
    #[serde(rename = "GantryTasks", skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<TaskId>,
}

string_enum! {
    /// The state of a [`VolumePublication`]. It only moves forward.
    #[derive(Default)]
    PublishState, "publish state":
    /// The controller must attach the volume.
    #[default]
    PendingPublish = "pending-publish",
    /// Tasks can mount the volume.
    Published = "published",
    /// The node must unmount the volume.
    PendingNodeUnpublish = "pending-node-unpublish",
    /// The controller must detach the volume.
    PendingControllerUnpublish = "pending-controller-unpublish",
}

string_enum! {
    /// What an operation does.
    CsiAction, "volume operation":
    /// `CreateVolume`.
    Create = "create",
    /// `ControllerPublishVolume`.
    Attach = "attach",
    /// `NodeStageVolume` and `NodePublishVolume`.
    Mount = "mount",
    /// `NodeUnpublishVolume` and `NodeUnstageVolume`.
    Unmount = "unmount",
    /// `ControllerUnpublishVolume`.
    Detach = "detach",
    /// `DeleteVolume`.
    Delete = "delete",
}

/// An idempotent piece of work for a driver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct CsiOperation {
    /// ID of the volume.
    #[serde(rename = "ID")]
    pub id: ResourceId,
    /// Name of the volume.
    pub volume: String,
    /// What to do.
    pub action: CsiAction,
    /// The node that gets or loses the volume; empty for creation and deletion.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The task that a mount is for.
    #[serde(rename = "TaskID", default, skip_serializing_if = "Option::is_none")]
    pub task_id: Option<TaskId>,
}

/// A failed operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct CsiFailure {
    /// The operation.
    pub operation: CsiOperation,
    /// What went wrong.
    pub message: String,
}

/// What a node needs to carry out an operation. It has no `Debug`, because it contains secrets.
#[derive(Clone, Serialize, Deserialize)]
pub struct CsiArguments {
    /// The volume's settings.
    pub volume: ClusterVolume,
    /// The created volume; empty before its creation.
    pub info: CsiVolume,
    /// The publication on the operation's node; empty if there is none.
    pub publication: VolumePublication,
    /// The secrets, base64-encoded, by key.
    pub secrets: BTreeMap<String, String>,
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CsiOutcome {
    /// The volume was created.
    Created(CsiVolume),
    /// The volume was attached, with this publish context.
    Attached(BTreeMap<String, String>),
    /// Any other operation succeeded.
    Done,
    /// The operation failed or is overdue, for this reason.
    Failed(String),
}

/// A CSI driver on a node (Docker API: `NodeCSIInfo`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CsiDriverInfo {
    /// Name of the driver.
    pub plugin_name: String,
    /// The driver's ID for the node; empty if the driver cannot mount volumes here.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Where the node is.
    #[serde(deserialize_with = "nullable")]
    pub accessible_topology: Topology,
    /// Whether the driver's controller service runs on the node.
    #[serde(rename = "GantryController")]
    pub has_controller: bool,
}

/// The volume that the scheduler chose for one of a task's cluster mounts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeClaim {
    /// ID of the volume.
    #[serde(rename = "ID")]
    pub id: ResourceId,
    /// Name of the volume.
    pub name: String,
    /// Name of the driver.
    pub driver: String,
    /// Whether the task only reads.
    pub read_only: bool,
    /// See [`VolumeAccessMode::is_exclusive`].
    pub is_exclusive: bool,
}

impl Mount {
    /// Returns whether this mounts a cluster volume.
    pub fn is_cluster(&self) -> bool {
        self.r#type == "cluster"
    }
}
