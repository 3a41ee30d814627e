//! The bodies of the swarm endpoints, apart from the objects of `gantry_model`.

use gantry_model::id::TaskId;
use gantry_model::node::{Node, Reserved};
use gantry_model::nullable;
use gantry_model::secret::DataSpec;
use gantry_model::store::StoreSpec;
use gantry_model::swarm::{Cluster, JoinTokens, SwarmSpec};
use serde::{Deserialize, Serialize};

/// The body of `POST /swarm/init`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct InitBody {
    /// The address or interface to listen on.
    #[serde(deserialize_with = "nullable")]
    pub listen_addr: String,
    /// The address or interface at which other nodes reach this one.
    #[serde(deserialize_with = "nullable")]
    pub advertise_addr: String,
    /// The address or interface for overlay networks.
    #[serde(deserialize_with = "nullable")]
    pub data_path_addr: String,
    /// `active`, `pause` or `drain`. Empty means `active`.
    #[serde(deserialize_with = "nullable")]
    pub availability: String,
    /// The UDP port of overlay networks, or 0 for the default.
    #[serde(deserialize_with = "nullable")]
    pub data_path_port: u32,
    /// Whether to continue from this manager's state alone.
    #[serde(deserialize_with = "nullable")]
    pub force_new_cluster: bool,
    /// The cluster's settings.
    #[serde(deserialize_with = "nullable")]
    pub spec: SwarmSpec,
    /// Whether managers need a key after a restart.
    #[serde(deserialize_with = "nullable")]
    pub auto_lock_managers: bool,
    /// The ranges from which overlay networks get subnets.
    #[serde(deserialize_with = "nullable")]
    pub default_addr_pool: Vec<String>,
    /// The prefix length of those subnets, or 0 for the default.
    #[serde(deserialize_with = "nullable")]
    pub subnet_size: u32,
    /// Whether to create a single-node cluster that does not listen on a port.
    #[serde(rename = "GantryAlone", deserialize_with = "nullable")]
    pub alone: bool,
    /// Whether to encrypt all traffic between nodes.
    #[serde(rename = "GantryEncrypt", deserialize_with = "nullable")]
    pub encrypt: bool,
    /// The storage backend for the cluster state.
    #[serde(rename = "GantryStore", deserialize_with = "nullable")]
    pub store: StoreSpec,
}

/// The body of `POST /swarm/join`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JoinBody {
    /// The address or interface to listen on.
    #[serde(deserialize_with = "nullable")]
    pub listen_addr: String,
    /// The address or interface at which other nodes reach this one.
    #[serde(deserialize_with = "nullable")]
    pub advertise_addr: String,
    /// The address or interface for overlay networks.
    #[serde(deserialize_with = "nullable")]
    pub data_path_addr: String,
    /// `active`, `pause` or `drain`. Empty means `active`.
    #[serde(deserialize_with = "nullable")]
    pub availability: String,
    /// The addresses of managers.
    #[serde(deserialize_with = "nullable")]
    pub remote_addrs: Vec<String>,
    /// The token, which also decides the role.
    #[serde(deserialize_with = "nullable")]
    pub join_token: String,
}

/// The body of `POST /swarm/unlock`, and the response of `GET /swarm/unlockkey`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UnlockBody {
    /// Empty if managers are not locked.
    #[serde(deserialize_with = "nullable")]
    pub unlock_key: String,
}

/// The response of `GET /swarm`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SwarmView {
    /// The cluster object.
    #[serde(flatten)]
    pub cluster: Cluster,
    /// The tokens with which nodes join.
    pub join_tokens: JoinTokens,
}

/// The `Swarm` section of `GET /info`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SwarmInfo {
    /// Empty outside a cluster.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The advertised address.
    pub node_addr: String,
    /// `inactive`, `pending`, `active`, `error` or `locked`.
    pub local_node_state: String,
    /// Whether this node is a manager.
    pub control_available: bool,
    /// Why the node is not active.
    pub error: String,
    /// The managers that this node knows.
    pub remote_managers: Option<Vec<RemoteManager>>,
    /// On a manager, the number of nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<u64>,
    /// On a manager, the number of managers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub managers: Option<u64>,
    /// On a manager, the cluster object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Cluster>,
    /// Whether the node runs services on its own, though it reports `inactive`.
    #[serde(rename = "GantryAlone", skip_serializing_if = "std::ops::Not::not")]
    pub alone: bool,
    /// On a manager, the cluster's feature version.
    #[serde(rename = "GantryFeatureVersion", skip_serializing_if = "Option::is_none")]
    pub feature_version: Option<u32>,
}

impl SwarmInfo {
    /// Returns whether the node is in no cluster, as far as Docker clients can tell.
    pub fn is_inactive(&self) -> bool {
        self.local_node_state == "inactive"
    }
}

/// A manager in [`SwarmInfo`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RemoteManager {
    /// Its ID.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Its address and port.
    pub addr: String,
}

/// The response of `GET /nodes/{id}`.
#[derive(Debug, Clone, Serialize)]
pub struct NodeDetails {
    /// The node object.
    #[serde(flatten)]
    pub node: Node,
    /// The fields that Gantry adds.
    #[serde(flatten)]
    pub usage: NodeUsage,
}

/// The use of a node's resources. Clients decode it apart from the node, because the errors in a flattened
/// field have no path.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeUsage {
    /// What its tasks and volumes have reserved.
    #[serde(rename = "GantryReserved")]
    pub reserved: Reserved,
    /// The disk space that can be reserved, in bytes.
    #[serde(rename = "GantryDiskCapacity")]
    pub disk_capacity: i64,
    /// Who has its generic resources, if it has any.
    #[serde(rename = "GantryHolders", skip_serializing_if = "Option::is_none")]
    pub holders: Option<Vec<ResourceHolder>>,
}

/// A task that has a generic resource.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ResourceHolder {
    /// The kind of resource.
    pub kind: String,
    /// Its name or amount.
    pub value: String,
    /// The task's ID.
    #[serde(rename = "TaskID")]
    pub task_id: TaskId,
    /// The name of the task's container.
    pub task: String,
}

/// A secret or config, as far as clients read it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DataObject {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// In RFC 3339 format.
    pub created_at: String,
    /// In RFC 3339 format.
    pub updated_at: String,
    /// Without the data of a secret.
    pub spec: DataSpec,
}

/// The response to the creation of a service, secret or config.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CreatedObject {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Problems that did not prevent it.
    #[serde(deserialize_with = "nullable")]
    pub warnings: Vec<String>,
}
