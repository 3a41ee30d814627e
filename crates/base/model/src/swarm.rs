//! Cluster-wide settings and join tokens.

use crate::id::ClusterId;
use crate::node::TlsInfo;
use crate::service::Version;
use crate::time::Time;
use crate::{empty_as_none, is_zero, nullable};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The highest cluster feature version supported by this release. New clusters start at this version.
///
/// An upgraded cluster keeps its feature version until an operator raises it, and managers reject nodes that
/// do not support it. Increment this version in a release that stores or sends data that the release before
/// it cannot read (docs/internals/formats.md).
pub const FEATURE_VERSION: u32 = 2;

/// The cluster (Docker API: `ClusterInfo`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Cluster {
    /// Cluster ID.
    #[serde(rename = "ID")]
    pub id: ClusterId,
    /// Object version for optimistic concurrency control.
    pub version: Version,
    /// Creation time.
    #[serde(with = "empty_as_none")]
    pub created_at: Option<Time>,
    /// Time of the last update.
    #[serde(with = "empty_as_none")]
    pub updated_at: Option<Time>,
    /// Operator-defined settings.
    pub spec: SwarmSpec,
    /// Root certificate and issuer.
    #[serde(rename = "TLSInfo")]
    pub tls_info: TlsInfo,
    /// Whether a root CA rotation is in progress.
    pub root_rotation_in_progress: bool,
    /// Address pools from which overlay subnets are allocated.
    pub default_addr_pool: Vec<String>,
    /// Prefix length of the subnets allocated from the default pools.
    pub subnet_size: u32,
    /// VXLAN port.
    pub data_path_port: u32,
    /// Whether all traffic between nodes is encrypted (`swarm init --encrypt`). This is not in the spec,
    /// because Docker's clients drop unknown fields when they update the spec.
    #[serde(rename = "GantryEncrypted", skip_serializing_if = "is_zero")]
    pub encrypted: bool,
    /// The cluster's active feature version, which determines the data formats allowed in the store. Every
    /// node must support these formats. See [`FEATURE_VERSION`].
    #[serde(rename = "GantryFeatureVersion", skip_serializing_if = "is_zero")]
    pub feature_version: u32,
}

/// Operator-defined cluster settings.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SwarmSpec {
    /// Cluster name, which is `default`.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// User-defined key-value metadata.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Task history settings.
    #[serde(deserialize_with = "nullable")]
    pub orchestration: OrchestrationConfig,
    /// Raft snapshot and timing settings.
    #[serde(deserialize_with = "nullable")]
    pub raft: RaftConfig,
    /// Agent heartbeat settings.
    #[serde(deserialize_with = "nullable")]
    pub dispatcher: DispatcherConfig,
    /// Certificate authority settings.
    #[serde(rename = "CAConfig", deserialize_with = "nullable")]
    pub ca_config: CaConfig,
    /// Defaults for new tasks.
    #[serde(deserialize_with = "nullable")]
    pub task_defaults: TaskDefaults,
    /// Settings for encrypting manager data at rest.
    #[serde(deserialize_with = "nullable")]
    pub encryption_config: EncryptionConfig,
}

impl SwarmSpec {
    /// Fills in Docker's defaults.
    #[must_use]
    pub fn with_defaults(mut self) -> Self {
        fn set<T: PartialEq + Default>(field: &mut T, value: T) {
            if *field == T::default() {
                *field = value;
            }
        }
        set(&mut self.name, "default".to_owned());
        self.orchestration.task_history_retention_limit.get_or_insert(5);
        set(&mut self.raft.snapshot_interval, 10_000);
        self.raft.keep_old_snapshots.get_or_insert(0);
        set(&mut self.raft.log_entries_for_slow_followers, 500);
        set(&mut self.raft.election_tick, 10);
        set(&mut self.raft.heartbeat_tick, 1);
        set(&mut self.dispatcher.heartbeat_period, 5_000_000_000);
        // 90 days.
        set(&mut self.ca_config.node_cert_expiry, 90 * 24 * 3_600_000_000_000);
        self
    }
}

/// Orchestrator settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct OrchestrationConfig {
    /// Number of old tasks to retain per slot. Defaults to 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_history_retention_limit: Option<i64>,
}

/// Raft snapshot and timing settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RaftConfig {
    /// Number of log entries between snapshots.
    #[serde(deserialize_with = "nullable")]
    pub snapshot_interval: u64,
    /// Number of old snapshots to retain.
    pub keep_old_snapshots: Option<u64>,
    /// Number of log entries to retain for slow followers.
    #[serde(deserialize_with = "nullable")]
    pub log_entries_for_slow_followers: u64,
    /// Number of ticks without leader contact before a follower starts an election.
    #[serde(deserialize_with = "nullable")]
    pub election_tick: i64,
    /// Number of ticks between heartbeats.
    #[serde(deserialize_with = "nullable")]
    pub heartbeat_tick: i64,
}

/// Dispatcher settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DispatcherConfig {
    /// Agent heartbeat interval in nanoseconds; 0 means 5 s.
    #[serde(deserialize_with = "nullable")]
    pub heartbeat_period: i64,
}

/// Certificate authority settings.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CaConfig {
    /// Lifetime of a node's certificate in nanoseconds; 0 means 90 days.
    #[serde(deserialize_with = "nullable")]
    pub node_cert_expiry: i64,
    /// External certificate authorities. Unsupported, and rejected if set.
    #[serde(rename = "ExternalCAs", deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub external_cas: Vec<ExternalCa>,
    /// PEM-encoded replacement CA certificate. Unsupported, and rejected if set.
    #[serde(rename = "SigningCACert", skip_serializing_if = "String::is_empty")]
    pub signing_ca_cert: String,
    /// Replacement CA key. Unsupported, and rejected if set.
    #[serde(rename = "SigningCAKey", skip_serializing_if = "String::is_empty")]
    pub signing_ca_key: String,
    /// Counter that forces a CA rotation when it changes.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub force_rotate: u64,
}

// Omit the signing key, which is sensitive even though it is rejected.
impl std::fmt::Debug for CaConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CaConfig")
            .field("node_cert_expiry", &self.node_cert_expiry)
            .field("force_rotate", &self.force_rotate)
            .finish_non_exhaustive()
    }
}

/// An external authority that signs the cluster's certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExternalCa {
    /// Signing protocol: `cfssl`.
    pub protocol: String,
    /// URL of the CA.
    #[serde(rename = "URL")]
    pub url: String,
    /// Protocol-specific options.
    #[serde(deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
    /// PEM-encoded CA certificate.
    #[serde(rename = "CACert")]
    pub ca_cert: String,
}

/// Cluster-wide defaults for tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskDefaults {
    /// Log driver for services that do not specify one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_driver: Option<crate::service::LogDriver>,
}

/// Settings for encrypting manager data at rest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EncryptionConfig {
    /// Whether a manager needs the unlock key to start.
    #[serde(deserialize_with = "nullable")]
    pub auto_lock_managers: bool,
}

/// The secret tokens that nodes use to join the cluster.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JoinTokens {
    /// Token for joining as a worker.
    pub worker: String,
    /// Token for joining as a manager.
    pub manager: String,
}

impl std::fmt::Debug for JoinTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("JoinTokens(…)")
    }
}
