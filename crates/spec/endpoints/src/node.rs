//! Maintenance of one node: garbage collection, volume snapshots and backups, terminals, OCI bundles, and the
//! migration from Docker.

use crate::content::{Empty, Json, JsonLines};
use gantry_api::migration::{Plan, Request, Status};
use gantry_api::progress::JsonMessage;
use gantry_api::volume::VolumeInfo;
use gantry_model::time::Time;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

endpoints! {
    /// Performs a dry run of garbage collection. The response explains why each object would be removed or
    /// kept.
    PreviewGc: GET "/gantry/gc" {
        /// Selects every object that would be removed if the disk were full.
        all: bool,
    } -> 200 Json<GcReport>, requires All(Read, System);

    /// Runs garbage collection now.
    RunGc: POST "/gantry/gc" {
        /// Selects every object that would be removed if the disk were full.
        all: bool,
    } -> 200 Json<GcReport>, requires All(Delete, System);

    /// Returns the configuration of an OCI bundle for a container. `GET /containers/{id}/export` returns the
    /// bundle's root file system.
    InspectBundle: GET "/gantry/containers/{id}/bundle" {
        /// The ID or name of the container.
        id: String,
    } -> 200 Json<OciBundle>, requires On(Exec, Container);

    /// Lists the containers of the node's Kubernetes pods, newest first. The list is empty unless the caller
    /// has full access.
    ListPodContainers: GET "/gantry/pods/containers" {} -> 200 Json<Vec<PodContainer>>, requires Any(Read, Container);

    /// Lists the snapshots of a btrfs volume, oldest first.
    ListSnapshots: GET "/gantry/volumes/{name}/snapshots" {
        /// The name of the volume.
        name: String,
    } -> 200 Json<Vec<VolumeSnapshot>>, requires On(Read, Volume);

    /// Takes a snapshot of a btrfs volume.
    CreateSnapshot: POST "/gantry/volumes/{name}/snapshots" {
        /// The name of the volume.
        name: String,
        /// The name of the snapshot. Defaults to the current time.
        snapshot: Option<String>,
    } -> 201 Json<VolumeSnapshot>, requires On(Use, Volume);

    /// Removes a snapshot.
    RemoveSnapshot: DELETE "/gantry/volumes/{name}/snapshots/{snapshot}" {
        /// The name of the volume.
        name: String,
        /// The name of the snapshot.
        snapshot: String,
    } -> 204 Empty, requires On(Delete, Volume);

    /// Reverts a volume that no running container uses to a snapshot. Returns a new snapshot with the
    /// replaced files.
    RestoreSnapshot: POST "/gantry/volumes/{name}/snapshots/{snapshot}/restore" {
        /// The name of the volume.
        name: String,
        /// The name of the snapshot.
        snapshot: String,
    } -> 200 Json<VolumeSnapshot>, requires On(Delete, Volume);

    /// Creates a copy-on-write clone of a btrfs volume on the same node.
    CloneVolume: POST "/gantry/volumes/{name}/clone" {
        /// The name of the volume.
        name: String,
        /// The name of the new volume.
        to: String,
        /// The snapshot to clone. Defaults to the volume's current files.
        snapshot: Option<String>,
    } -> 201 Json<VolumeInfo>, requires On(Use, Volume);

    // A quota counts the size in a service's mount, not that of the volume.
    /// Grows a btrfs volume, which may be in use.
    ResizeVolume: POST "/gantry/volumes/{name}/resize" {
        /// The name of the volume.
        name: String,
        /// The new size, such as `20g`.
        size: String,
    } -> 204 Empty, requires Everything;

    /// Starts an exec instance and connects its stdio to a WebSocket. When the WebSocket closes, the exec
    /// instance's processes receive SIGHUP.
    OpenTerminal: GET "/gantry/exec/{id}/terminal" {
        /// The ID of the exec.
        id: String,
        /// The height of the terminal in rows.
        h: Option<u16>,
        /// The width of the terminal in columns.
        w: Option<u16>,
    } -> 101 Empty, requires On(Exec, Exec);

    /// Returns the state of the migration from Docker, or `null` if none has begun.
    InspectMigration: GET "/gantry/migration" {} -> 200 Json<Option<Status>>, requires All(Read, Swarm);

    /// Previews a migration from Docker.
    PlanMigration: POST "/gantry/migration/plan" {} body(Request) -> 200 Json<Plan>, requires All(Update, Swarm);

    /// Migrates from Docker.
    StartMigration: POST "/gantry/migration" {} body(Request) -> 200 JsonLines<JsonMessage>, requires All(Update, Swarm);

    /// Rolls back the migration, handing containers and volumes back to Docker.
    RevertMigration: POST "/gantry/migration/back" {
        /// Also removes containers and services that were created after the migration and depend on migrated
        /// objects.
        force: bool,
    } -> 200 JsonLines<JsonMessage>, requires All(Update, Swarm);

    /// Removes Docker's data. The migration cannot be reverted afterwards.
    FinishMigration: POST "/gantry/migration/finish" {} -> 200 JsonLines<JsonMessage>, requires All(Update, Swarm);
}

/// A container of a Kubernetes pod.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PodContainer {
    /// The ID of the container.
    pub id: String,
    /// The Kubernetes namespace of the pod.
    pub namespace: String,
    /// The name of the pod.
    pub pod: String,
    /// The name of the container in its pod.
    pub name: String,
    /// The image, as the pod names it.
    pub image: String,
    /// The state, such as `running` or `exited`.
    pub state: String,
}

/// The configuration of an OCI bundle.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct OciBundle {
    /// The ID of the container.
    pub id: String,
    /// The content of `config.json`, as defined by the OCI runtime specification.
    #[schemars(with = "serde_json::Map<String, serde_json::Value>")]
    pub config: serde_json::Value,
    /// The container's settings that the bundle does not include.
    pub warnings: Vec<String>,
}

/// A snapshot of a btrfs volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeSnapshot {
    /// The snapshot's name.
    pub name: String,
    /// When the snapshot was taken.
    pub created_at: Time,
    /// The read-only directory with the snapshot's files on the node.
    pub path: String,
}

/// The result of a garbage collection run or dry run.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct GcReport {
    /// Whether automatic garbage collection is enabled.
    pub enabled: bool,
    /// The size of the data directory's file system in bytes.
    pub disk_size: u64,
    /// Used space on the file system, in bytes.
    pub disk_used: u64,
    /// Disk usage percentage above which the daemon starts freeing space.
    pub high: u64,
    /// Disk usage percentage at which the daemon stops freeing space.
    pub low: u64,
    /// The decision for each object.
    pub entries: Vec<GcEntry>,
}

/// The garbage collection decision for one object.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct GcEntry {
    /// Object type: `container`, `volume`, `image` or `build-cache`.
    pub kind: String,
    /// Object ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Object name.
    pub name: String,
    /// Bytes freed by removing the object.
    pub size: u64,
    /// Time of last use.
    #[schemars(with = "Time")]
    pub last_used: Timestamp,
    /// Whether the object is removed or kept.
    pub decision: GcDecision,
    /// Reason for the decision.
    pub reason: String,
}

/// Whether garbage collection removes an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum GcDecision {
    /// The object is removed.
    #[serde(rename = "remove")]
    Remove,
    /// The object would be removed if the disk were full.
    #[serde(rename = "reclaimable")]
    Removable,
    /// The object is kept.
    #[serde(rename = "keep")]
    Keep,
}

impl fmt::Display for GcDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Remove => "remove",
            Self::Removable => "reclaimable",
            Self::Keep => "keep",
        })
    }
}
