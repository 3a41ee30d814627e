//! Maintenance of one node: garbage collection, volume backups, terminals, and the migration from Docker.

use crate::content::{Empty, Json, JsonLines, Zstd};
use gantry_api::migration::{Plan, Request, Status};
use gantry_api::progress::JsonMessage;
use gantry_api::volume::VolumeInfo;
use gantry_model::time::Time;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

endpoints! {
    /// Returns what garbage collection would remove and keep, and why.
    PreviewGc: GET "/gantry/gc" {
        /// Decides as if the disk were full.
        all: bool,
    } -> 200 Json<GcReport>;

    /// Runs garbage collection now.
    RunGc: POST "/gantry/gc" {
        /// Decides as if the disk were full.
        all: bool,
    } -> 200 Json<GcReport>;

    /// Returns a backup of a volume.
    BackUpVolume: GET "/gantry/volumes/backup" {
        /// The name of the volume.
        name: String,
    } -> 200 Zstd;

    /// Restores a backup into a volume, which is created if it is missing.
    RestoreVolume: POST "/gantry/volumes/restore" {
        /// The name of the volume.
        name: String,
        /// Replaces the files that the volume has.
        force: bool,
        /// Only checks that the volume can be restored, without a body. The status is 204.
        check: bool,
    } upload(Zstd) -> 200 Json<VolumeInfo>, or 204;

    /// Starts an exec with its stdio on a WebSocket. Its processes get SIGHUP when the WebSocket closes.
    OpenTerminal: GET "/gantry/exec/{id}/terminal" {
        /// The id of the exec.
        id: String,
        /// The height of the terminal in rows.
        h: Option<u16>,
        /// The width of the terminal in columns.
        w: Option<u16>,
    } -> 101 Empty;

    /// Returns the state of the migration from Docker, or `null` if none has begun.
    InspectMigration: GET "/gantry/migration" {} -> 200 Json<Option<Status>>;

    /// Returns what a migration from Docker would do.
    PlanMigration: POST "/gantry/migration/plan" {} body(Request) -> 200 Json<Plan>;

    /// Migrates from Docker.
    StartMigration: POST "/gantry/migration" {} body(Request) -> 200 JsonLines<JsonMessage>;

    /// Returns the containers and volumes to Docker.
    RevertMigration: POST "/gantry/migration/back" {
        /// Removes newer containers and services that use what is returned.
        force: bool,
    } -> 200 JsonLines<JsonMessage>;

    /// Removes Docker's data. The migration cannot be reverted afterwards.
    FinishMigration: POST "/gantry/migration/finish" {} -> 200 JsonLines<JsonMessage>;
}

/// The decisions of garbage collection.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct GcReport {
    /// Whether the daemon collects garbage by itself.
    pub enabled: bool,
    /// The size of the data directory's file system in bytes.
    pub disk_size: u64,
    /// How many of them are used.
    pub disk_used: u64,
    /// The usage in percent above which the daemon frees space.
    pub high: u64,
    /// The usage in percent at which it stops.
    pub low: u64,
    /// The decision for each object.
    pub things: Vec<GcEntry>,
}

/// The decision for one object.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct GcEntry {
    /// `container`, `volume`, `image` or `build-cache`.
    pub kind: String,
    /// Its id.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its name.
    pub name: String,
    /// How many bytes removing it frees.
    pub size: u64,
    /// When it was last used.
    #[schemars(with = "Time")]
    pub last_used: Timestamp,
    /// Whether it is removed.
    pub fate: GcDecision,
    /// Why.
    #[serde(rename = "Why")]
    pub reason: String,
}

/// Whether garbage collection removes an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum GcDecision {
    /// It is removed.
    #[serde(rename = "goes")]
    Remove,
    /// It would be removed if the disk were full.
    #[serde(rename = "could go")]
    Removable,
    /// It is kept.
    #[serde(rename = "stays")]
    Keep,
}

impl fmt::Display for GcDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
