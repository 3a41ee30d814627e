//! The cluster as a whole: its specification and its join tokens.

use crate::id::ClusterId;
use crate::node::TlsInfo;
use crate::service::Version;
use crate::time::Time;
use crate::{empty_as_none, is_zero, nullable};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The highest cluster feature version that this release supports, and the version of new clusters.
///
/// An upgraded cluster keeps its version, and writes only what the previous release can read, until an operator
/// raises it.
///
/// | version | adds |
/// |---|---|
/// | 0 | the formats of commit 1108bca9 |
/// | 1 | resources as objects of the store |
pub const FEATURE_VERSION: u32 = 1;

/// The cluster (Docker API: `ClusterInfo`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Cluster {
    /// Id.
    #[serde(rename = "ID")]
    pub id: ClusterId,
    /// Version.
    pub version: Version,
    /// When it was created in the store.
    #[serde(with = "empty_as_none")]
    pub created_at: Option<Time>,
    /// When it last changed in the store.
    #[serde(with = "empty_as_none")]
    pub updated_at: Option<Time>,
    /// The operator's specification.
    pub spec: SwarmSpec,
    /// Root certificate and issuer.
    #[serde(rename = "TLSInfo")]
    pub tls_info: TlsInfo,
    /// Whether the CA is being replaced.
    pub root_rotation_in_progress: bool,
    /// Pools for overlay subnets.
    pub default_addr_pool: Vec<String>,
    /// Prefix length of those subnets.
    pub subnet_size: u32,
    /// VXLAN port.
    pub data_path_port: u32,
    /// The formats that the store may contain, and that every node must support. See [`FEATURE_VERSION`].
    #[serde(rename = "GantryFeatureVersion", skip_serializing_if = "is_zero")]
    pub feature_version: u32,
}

/// The operator's specification of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SwarmSpec {
    /// Name: `default`.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Orchestration.
    #[serde(deserialize_with = "nullable")]
    pub orchestration: OrchestrationConfig,
    /// Raft.
    #[serde(deserialize_with = "nullable")]
    pub raft: RaftConfig,
    /// Dispatcher.
    #[serde(deserialize_with = "nullable")]
    pub dispatcher: DispatcherConfig,
    /// CA.
    #[serde(rename = "CAConfig", deserialize_with = "nullable")]
    pub ca_config: CaConfig,
    /// Defaults of tasks.
    #[serde(deserialize_with = "nullable")]
    pub task_defaults: TaskDefaults,
    /// Encryption of managers' disks.
    #[serde(deserialize_with = "nullable")]
    pub encryption_config: EncryptionConfig,
}

/// Orchestration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct OrchestrationConfig {
    /// Number of old tasks that are kept for each slot; `None` means 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_history_retention_limit: Option<i64>,
}

/// Raft.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RaftConfig {
    /// Entries between snapshots.
    #[serde(deserialize_with = "nullable")]
    pub snapshot_interval: u64,
    /// Number of old snapshots that are kept.
    pub keep_old_snapshots: Option<u64>,
    /// Number of entries that are kept for slow followers.
    #[serde(deserialize_with = "nullable")]
    pub log_entries_for_slow_followers: u64,
    /// Number of ticks without a leader until an election.
    #[serde(deserialize_with = "nullable")]
    pub election_tick: i64,
    /// Number of ticks between heartbeats.
    #[serde(deserialize_with = "nullable")]
    pub heartbeat_tick: i64,
}

/// Dispatcher.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DispatcherConfig {
    /// Interval of the agents' heartbeats in nanoseconds; 0 means 5 s.
    #[serde(deserialize_with = "nullable")]
    pub heartbeat_period: i64,
}

/// CA.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CaConfig {
    /// Lifetime of a node's certificate in nanoseconds; 0 means 90 days.
    #[serde(deserialize_with = "nullable")]
    pub node_cert_expiry: i64,
    /// External certificate authorities. They are refused.
    #[serde(rename = "ExternalCAs", deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub external_cas: Vec<ExternalCa>,
    /// Certificate (PEM) for replacing the CA. It is refused.
    #[serde(rename = "SigningCACert", skip_serializing_if = "String::is_empty")]
    pub signing_ca_cert: String,
    /// Key for replacing the CA. It is refused.
    #[serde(rename = "SigningCAKey", skip_serializing_if = "String::is_empty")]
    pub signing_ca_key: String,
    /// A counter. Changing it replaces the CA.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub force_rotate: u64,
}

// The key is secret even though it is refused.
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
    /// `cfssl`.
    pub protocol: String,
    /// Its address.
    #[serde(rename = "URL")]
    pub url: String,
    /// Options of the protocol.
    #[serde(deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
    /// Its certificate, as PEM.
    #[serde(rename = "CACert")]
    pub ca_cert: String,
}

/// Defaults of tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskDefaults {
    /// Log driver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_driver: Option<crate::service::LogDriver>,
}

/// Encryption of managers' disks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EncryptionConfig {
    /// Whether a manager needs the unlock key to start.
    #[serde(deserialize_with = "nullable")]
    pub auto_lock_managers: bool,
}

/// The two join tokens. They are secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JoinTokens {
    /// For workers.
    pub worker: String,
    /// For managers.
    pub manager: String,
}

impl std::fmt::Debug for JoinTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("JoinTokens(…)")
    }
}
