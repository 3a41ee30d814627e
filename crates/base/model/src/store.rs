//! The store of a cluster as the API shows it, and the requests that move, repair and restore it.

use crate::id::NodeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The name of the managers' own Raft log.
pub const EMBEDDED: &str = "embedded";

/// A store that a cluster is to use.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct StoreSpec {
    /// `embedded`, or `etcd://HOST[:PORT],…[/PREFIX]`. `etcds://` asks for TLS even without certificates.
    #[serde(rename = "URL")]
    pub url: String,
    /// The authorities that sign etcd's certificates, as PEM. If it is empty, the host's are used.
    #[serde(rename = "CACert")]
    pub ca_cert: String,
    /// The managers' certificate for etcd, as PEM.
    pub cert: String,
    /// The key of that certificate, as PEM.
    pub key: String,
    /// The managers' user in etcd.
    pub user: String,
    /// The password of that user.
    pub password: String,
}

impl fmt::Debug for StoreSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreSpec").field("url", &self.url).finish_non_exhaustive()
    }
}

impl StoreSpec {
    /// Whether it names the managers' own Raft log.
    pub fn is_embedded(&self) -> bool {
        self.url.is_empty() || self.url == EMBEDDED
    }
}

/// A cluster's store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct StoreInfo {
    /// `embedded`, or the address of the etcd.
    #[serde(rename = "URL")]
    pub url: String,
    /// What the keys in etcd begin with; empty for the embedded store.
    pub prefix: String,
    /// Grows with each move, repair and restore.
    pub generation: u64,
    /// The managers, by their names.
    pub managers: Vec<ManagerInfo>,
}

impl StoreInfo {
    /// Whether a manager leads whose store takes writes.
    pub fn works(&self) -> bool {
        self.managers.iter().any(|manager| manager.leader && manager.error.is_empty())
    }
}

/// What one manager has of the store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ManagerInfo {
    /// Its id.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The name of its host.
    pub hostname: String,
    /// `host:port`.
    pub addr: String,
    /// Whether it leads.
    pub leader: bool,
    /// The index of the newest change that it has; 0 if it does not answer.
    pub index: u64,
    /// What is wrong with it; empty if nothing is.
    pub error: String,
}

/// The request to repair a cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RepairRequest {
    /// The store in which the cluster goes on; `None`: the present one.
    pub store: Option<StoreSpec>,
    /// Only say what would happen.
    pub dry_run: bool,
}

/// The request to restore a cluster.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RestoreRequest {
    /// The store key. A manager of the same cluster knows it.
    pub key: String,
    /// The etcd that has the state; `None`: the backup has it.
    pub from: Option<StoreSpec>,
    /// The store in which the cluster goes on; `None`: this manager's, else `from`, else the embedded one.
    pub store: Option<StoreSpec>,
    /// As in `POST /swarm/init`, for a node outside a cluster.
    pub listen_addr: String,
    /// The same.
    pub advertise_addr: String,
    /// The same.
    pub data_path_addr: String,
    /// Only say what would happen.
    pub dry_run: bool,
}

/// What a repair or a restore does, or has done.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Recovery {
    /// The store in which the state goes on.
    #[serde(rename = "URL")]
    pub url: String,
    /// Whether changes that were acknowledged may be lost.
    pub may_lose: bool,
    /// Sentences for people: what the state is, what may be lost, and what becomes of the other nodes.
    pub notes: Vec<String>,
}
