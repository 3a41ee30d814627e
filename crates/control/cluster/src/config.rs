//! The daemon's settings for the cluster, and the cluster's information about this node for the daemon.

pub(crate) mod store_spec;

use gantry_model::id::NodeId;
use gantry_model::node::Availability;
use gantry_model::store::StoreSpec;
use gantry_model::swarm::{Cluster as ClusterObject, JoinTokens, SwarmSpec};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Managers also keep the log in memory. This much is acceptable on a small machine.
const SNAPSHOT_BYTES: usize = 16 << 20;

/// Timeouts and intervals. The default is for real networks; tests use [`Timing::fast`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timing {
    /// Interval of the Raft leader's heartbeats.
    pub raft_heartbeat: Duration,
    /// A follower stands for election when it has heard nothing for two to three times this long.
    pub election: Duration,
    /// Interval of the agents' heartbeats; `None`: the cluster's specification decides (5 s).
    pub agent_heartbeat: Option<Duration>,
    /// How long a write waits for a leader and a majority.
    pub write_timeout: Duration,
    /// Changes within this time are sent to a node together.
    pub debounce: Duration,
    /// Lifetime of a certificate; `None`: the cluster's specification decides (90 days).
    pub certificate_validity: Option<Duration>,
    /// Log entries between snapshots.
    pub snapshot_every: u64,
    /// A snapshot is made earlier if the log entries since the last one have this many bytes. An entry is as
    /// large as its specifications.
    pub snapshot_bytes: usize,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            raft_heartbeat: Duration::from_millis(250),
            election: Duration::from_millis(1000),
            agent_heartbeat: None,
            write_timeout: Duration::from_millis(2000),
            debounce: Duration::from_millis(50),
            certificate_validity: None,
            snapshot_every: 5000,
            snapshot_bytes: SNAPSHOT_BYTES,
        }
    }
}

impl Timing {
    /// Short times, for tests on one machine.
    pub fn fast() -> Self {
        Self {
            raft_heartbeat: Duration::from_millis(100),
            election: Duration::from_millis(700),
            agent_heartbeat: Some(Duration::from_secs(1)),
            write_timeout: Duration::from_millis(1500),
            debounce: Duration::from_millis(10),
            certificate_validity: None,
            snapshot_every: 5000,
            snapshot_bytes: SNAPSHOT_BYTES,
        }
    }
}

/// The default port for connections between nodes.
pub const DEFAULT_PORT: u16 = 2377;

/// The request to make a new cluster with this node as its only manager.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct InitRequest {
    /// `ip`, `ip:port` or empty (all addresses, port 2377). The daemon resolves interface names.
    pub listen_addr: String,
    /// `ip`, `ip:port` or empty (the listening address, or the one from which this host reaches others).
    pub advertise_addr: String,
    /// `ip` or empty (the one of `advertise_addr`).
    pub data_path_addr: String,
    /// Pools for overlay subnets; 10.0.0.0/8 if it is empty.
    pub default_addr_pool: Vec<String>,
    /// Prefix length of those subnets; 0 means 24.
    pub subnet_size: u32,
    /// VXLAN port; 0 means 4789.
    pub data_path_port: u32,
    /// Whether to keep the state of a cluster that has lost its majority, with this node as its only manager.
    pub force_new_cluster: bool,
    /// Whether managers need an unlock key when they start.
    pub auto_lock_managers: bool,
    /// The cluster's specification.
    pub spec: SwarmSpec,
    /// Whether this node accepts tasks.
    pub availability: Availability,
    /// Who can join.
    pub reach: ClusterMode,
    /// Where the state is kept.
    pub store: StoreSpec,
}

/// Who can join a new cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClusterMode {
    /// Other nodes, by a port of this one.
    #[default]
    MultiNode,
    /// Nobody. The cluster has no port, and needs no address. It lets a single machine run services.
    SingleNode,
}

/// The request to join an existing cluster.
#[derive(Clone, Default, PartialEq)]
pub struct JoinRequest {
    /// Addresses of managers, each `host[:port]`. It is enough if one of them answers.
    pub remote_addrs: Vec<String>,
    /// The join token, which identifies the cluster and the role.
    pub token: String,
    /// As in [`InitRequest`].
    pub listen_addr: String,
    /// As in [`InitRequest`].
    pub advertise_addr: String,
    /// As in [`InitRequest`].
    pub data_path_addr: String,
    /// Whether this node accepts tasks.
    pub availability: Availability,
}

impl std::fmt::Debug for JoinRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinRequest")
            .field("remote_addrs", &self.remote_addrs)
            .field("listen_addr", &self.listen_addr)
            .field("advertise_addr", &self.advertise_addr)
            .finish_non_exhaustive()
    }
}

/// Whether this node is part of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LocalNodeState {
    /// It is not.
    #[default]
    Inactive,
    /// It is joining, or has not found a manager since it started.
    Pending,
    /// It is.
    Active,
    /// It is, but there is a problem; see the error.
    Error,
    /// It is, but it needs the unlock key.
    Locked,
}

impl LocalNodeState {
    /// The word in Docker's API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Inactive => "inactive",
            Self::Pending => "pending",
            Self::Active => "active",
            Self::Error => "error",
            Self::Locked => "locked",
        }
    }
}

/// A manager that this node knows of.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RemoteManager {
    /// Its id.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// `host:port`.
    pub addr: String,
}

/// This node's data for the `Swarm` section of `docker info`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LocalInfo {
    /// Its id; empty outside a cluster.
    pub node_id: NodeId,
    /// Its advertised address without the port; empty outside a cluster.
    pub node_addr: String,
    /// Whether it is part of a cluster.
    pub local_node_state: LocalNodeState,
    /// Whether it is a manager.
    pub control_available: bool,
    /// Whether this node is a cluster of its own, which no other node can join. For Docker's clients it is in no
    /// swarm.
    pub alone: bool,
    /// The problem, if there is one.
    pub error: String,
    /// Managers.
    pub remote_managers: Vec<RemoteManager>,
    /// Number of nodes. Only managers know it.
    pub nodes: u64,
    /// Number of managers. Only managers know it.
    pub managers: u64,
    /// The cluster. Only managers know it.
    pub cluster: Option<ClusterObject>,
}

impl LocalInfo {
    /// Returns the value of the `Swarm` header of `/_ping`.
    pub fn swarm_header(&self) -> &'static str {
        match (self.local_node_state, self.control_available) {
            _ if self.alone => LocalNodeState::Inactive.as_str(),
            (LocalNodeState::Active, true) => "active/manager",
            (LocalNodeState::Active, false) => "active/worker",
            (state, _) => state.as_str(),
        }
    }
}

/// The cluster with its join tokens: `GET /swarm`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SwarmInfo {
    /// The cluster.
    pub cluster: ClusterObject,
    /// The join tokens.
    pub join_tokens: JoinTokens,
}

/// Which secrets of the cluster to replace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotate {
    /// The workers' join token.
    pub worker_token: bool,
    /// The managers' join token.
    pub manager_token: bool,
    /// The unlock key.
    pub manager_unlock_key: bool,
}
