//! The recovery of a lost cluster from its backups (docs/guides/disaster-recovery.md).

use crate::backup_config::BackupConfig;
use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::backup::BackupRef;
use gantry_model::id::NodeId;
use gantry_model::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The name of the only resource of this kind.
pub const NAME: &str = gantry_model::operation_status::DEFAULT_NAME;

/// Exists from `gantry backup recover` until a user confirms that the old cluster is gone. Meanwhile the
/// cluster changes nothing that the old one may still use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct DisasterRecovery {}

/// The plan of a recovery, and its progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RecoveryStatus {
    /// The host of the state backup in restic: the cluster's ID, and the time of an earlier recovery.
    pub source: String,
    /// When the state was backed up.
    pub backed_up_at: Option<Time>,
    /// The old nodes that had data or labels, by ID. All old nodes are removed from the cluster.
    pub nodes: BTreeMap<NodeId, LostNode>,
    /// The images without a registry that have yet to be loaded, by ID.
    pub images: BTreeMap<String, RecoveredImage>,
    /// The services, by name.
    pub services: BTreeMap<String, RecoveredService>,
    /// The files of Compose projects that are written to the first node.
    pub files: Vec<String>,
    /// What may keep a service from running, or from having its latest data.
    pub warnings: Vec<String>,
    /// Whether nothing more happens until a user assigns a node, retries or confirms.
    pub is_idle: bool,
    /// Whether a user has confirmed that the old cluster is gone.
    pub is_confirmed: bool,
}

/// A node of the old cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct LostNode {
    /// Its hostname.
    pub hostname: String,
    /// Its labels, which its replacement gets.
    pub labels: BTreeMap<String, String>,
    /// The node that gets its data. Empty until a user has chosen one.
    pub replacement: NodeId,
}

/// An image that has yet to be loaded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RecoveredImage {
    /// Its name, which may be empty.
    pub name: String,
    /// Why it could not be loaded. Empty before the attempt.
    pub error: String,
}

/// A service of the old cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RecoveredService {
    /// Its application, or else its own name. The services of one application start together.
    pub application: String,
    /// Whether it was running.
    pub was_running: bool,
    /// The backup that it gets, if it has one.
    pub backup: Option<BackupRef>,
    /// When that backup was taken.
    pub backed_up_at: Option<Time>,
    /// The size of that backup in bytes, or 0 if it is unknown.
    pub bytes: u64,
    /// Its data that was added after that backup, named as in `Missing`.
    pub added: Vec<String>,
    /// Its data that is in no backup, as `volume NAME` or `host path PATH`.
    pub missing: Vec<String>,
    /// How far it has come.
    pub phase: RecoveryPhase,
    /// When the phase began.
    pub since: Option<Time>,
    /// What it is waiting for, why it has failed, or why it stays stopped.
    pub message: String,
    /// The number of restores that have failed.
    pub failures: u32,
    /// Whether its backup has been restored.
    pub is_restored: bool,
}

/// How far the recovery of a service has come, in order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RecoveryPhase {
    /// It waits for its nodes, its images or its turn.
    #[default]
    Waiting,
    /// Its volumes and host paths are being restored, while its containers are held.
    Restoring,
    /// It starts on empty volumes, to be given a dump.
    Initializing,
    /// Its dump is being loaded.
    Loading,
    /// It has its data, and waits for that of other services.
    Restored,
    /// It is starting.
    Starting,
    /// It has started.
    Running,
    /// It stays stopped.
    Stopped,
    /// Its restore or its start has failed.
    Failed,
}

impl RecoveryPhase {
    /// Returns the name that the API uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Restoring => "restoring",
            Self::Initializing => "initializing",
            Self::Loading => "loading",
            Self::Restored => "restored",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Stopped => "stopped",
            Self::Failed => "failed",
        }
    }

    /// Returns whether the recovery does nothing more for the service by itself.
    pub fn is_final(self) -> bool {
        self >= Self::Running
    }

    /// Returns whether the service is being given its data.
    pub fn is_restoring(self) -> bool {
        matches!(self, Self::Restoring | Self::Initializing | Self::Loading)
    }
}

impl Resource for DisasterRecovery {
    const KIND: &'static str = "recovery";
    const DESCRIPTION: &'static str = "The recovery of a lost cluster, until it is confirmed";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Swarm;
    type Spec = Self;
    type Status = RecoveryStatus;

    fn parse(_: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        from_value(spec)
    }
}

/// The body of `POST /gantry/backups/recover`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RecoverRequest {
    /// The destination, with its password and credentials. They replace those in the backup.
    pub destination: BackupConfig,
    /// The ID of the cluster, or a prefix. Needed if several clusters have used the destination.
    pub cluster: String,
    /// The IDs of the backups to restore, by service name. Other services get their latest one.
    pub backups: BTreeMap<String, String>,
    /// Listen address, as in `POST /swarm/init`.
    pub listen_addr: String,
    /// Advertised address, as in `POST /swarm/init`. Without one, a single server opens no cluster port.
    pub advertise_addr: String,
    /// Data path address, as in `POST /swarm/init`.
    pub data_path_addr: String,
    /// Whether to only return the plan.
    pub dry_run: bool,
}

/// The body of `POST /gantry/backups/recovery`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RecoveryUpdate {
    /// The name or ID of the node that replaces each old node, by the hostname or ID of the old node.
    pub nodes: BTreeMap<String, String>,
    /// The IDs of the backups to restore, by the names of services that do not have their data yet.
    pub backups: BTreeMap<String, String>,
    /// Whether to try again what has failed.
    pub retry: bool,
    /// Whether the old cluster is gone. This ends the recovery, and services that still wait stay stopped.
    pub confirm: bool,
}
