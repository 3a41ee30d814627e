//! API types for inspecting, migrating, repairing and restoring the cluster store.

use crate::id::NodeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Store URL that selects the managers' embedded Raft log.
pub const EMBEDDED: &str = "embedded";

/// Connection settings for a cluster store.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct StoreSpec {
    /// Store URL: `embedded` or `etcd://HOST[:PORT],…[/PREFIX]`. The `etcds://` scheme enables TLS even if no
    /// certificates are given.
    #[serde(rename = "URL")]
    pub url: String,
    /// PEM-encoded CA certificates for verifying etcd. If empty, the host's trust store is used.
    #[serde(rename = "CACert")]
    pub ca_cert: String,
    /// PEM-encoded client certificate for etcd.
    pub cert: String,
    /// PEM-encoded private key for the client certificate.
    pub key: String,
    /// Username for etcd authentication.
    pub user: String,
    /// Password for etcd authentication.
    pub password: String,
}

impl fmt::Debug for StoreSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreSpec").field("url", &self.url).finish_non_exhaustive()
    }
}

impl StoreSpec {
    /// Returns whether this selects the embedded Raft store.
    pub fn is_embedded(&self) -> bool {
        self.url.is_empty() || self.url == EMBEDDED
    }
}

/// The status of the cluster store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct StoreInfo {
    /// Store URL: `embedded` or the etcd address.
    #[serde(rename = "URL")]
    pub url: String,
    /// Key prefix in etcd; empty for the embedded store.
    pub prefix: String,
    /// Counter that increases with each migration, repair and restore.
    pub generation: u64,
    /// Status of each manager, sorted by name.
    pub managers: Vec<ManagerInfo>,
}

impl StoreInfo {
    /// Returns whether the cluster has a leader whose store accepts writes.
    pub fn works(&self) -> bool {
        self.managers.iter().any(|manager| manager.leader && manager.error.is_empty())
    }
}

/// The store status of one manager.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ManagerInfo {
    /// Node ID.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// Node hostname.
    pub hostname: String,
    /// Manager address as `host:port`.
    pub addr: String,
    /// Whether this manager is the leader.
    pub leader: bool,
    /// Index of the most recent store change that this manager has received. If the manager is unreachable,
    /// the value is 0.
    pub index: u64,
    /// Error message; empty if the manager is healthy.
    pub error: String,
}

/// The request to repair a cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RepairRequest {
    /// Store to use after the repair. Defaults to the current store.
    pub store: Option<StoreSpec>,
    /// Whether to report the outcome without making changes.
    pub dry_run: bool,
}

/// The request to restore a cluster.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RestoreRequest {
    /// The store's encryption key. May be omitted when restoring on a manager of the original cluster,
    /// because that manager already has the key.
    pub key: String,
    /// The etcd cluster to restore from. If unset, the state is read from the backup.
    pub from: Option<StoreSpec>,
    /// The store to use after the restore. If this field is unset, a manager keeps its current store. A node
    /// that is not a manager uses the store in `From`. If `From` is also unset, that node uses the embedded
    /// store.
    pub store: Option<StoreSpec>,
    /// Listen address, as in `POST /swarm/init`. Used if the node is not in a cluster.
    pub listen_addr: String,
    /// Advertised address, as in `POST /swarm/init`. Used if the node is not in a cluster.
    pub advertise_addr: String,
    /// Data path address, as in `POST /swarm/init`. Used if the node is not in a cluster.
    pub data_path_addr: String,
    /// Whether to report the outcome without making changes.
    pub dry_run: bool,
}

/// The planned or actual outcome of a repair or restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Recovery {
    /// URL of the store that holds the recovered state.
    #[serde(rename = "URL")]
    pub url: String,
    /// Whether acknowledged writes may be lost.
    pub may_lose: bool,
    /// Notes for the user. The notes describe what was recovered, what data may have been lost, and how other
    /// nodes are affected.
    pub notes: Vec<String>,
}
