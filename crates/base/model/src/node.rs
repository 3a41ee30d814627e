//! Nodes of the cluster.

use crate::host_networks::HostNetworks;
use crate::id::NodeId;
pub use crate::platform::NodePlatform;
use crate::service::Version;
use crate::string_enum::string_enum;
use crate::team::TEAM_LABEL;
use crate::time::Time;
use crate::{empty_as_none, nullable};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

/// A node (Docker API: `Node`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Node {
    /// Node ID, which is also the common name in the node's certificate.
    #[serde(rename = "ID")]
    pub id: NodeId,
    /// Object version for optimistic concurrency control.
    pub version: Version,
    /// Creation time.
    #[serde(with = "empty_as_none")]
    pub created_at: Option<Time>,
    /// Time of the last update.
    #[serde(with = "empty_as_none")]
    pub updated_at: Option<Time>,
    /// Operator-defined settings.
    pub spec: NodeSpec,
    /// The spec before the operator's last change.
    #[serde(rename = "GantryPreviousSpec", skip_serializing_if = "Option::is_none")]
    pub previous_spec: Option<Box<NodeSpec>>,
    /// Properties reported by the node.
    pub description: NodeDescription,
    /// Status as observed by the managers.
    pub status: NodeStatus,
    /// Raft status, if the node is a manager.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manager_status: Option<ManagerStatus>,
    /// A small number that is unique to this node within the cluster. The node's routing mesh addresses are
    /// derived from it.
    #[serde(rename = "GantryIndex")]
    pub index: u16,
    /// VXLAN tunnel endpoint address. If empty, the address in `status` is used.
    #[serde(rename = "GantryDataPathAddr", deserialize_with = "nullable")]
    pub data_path_addr: String,
    /// Overlay connectivity problems between this node and other nodes, as detected by this node's probes.
    #[serde(rename = "GantryPaths", deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<PathProblem>,
    /// Whether the node has no working data path to any other node. Such a node gets no new tasks.
    #[serde(rename = "GantryDataPathDown", skip_serializing_if = "crate::is_zero")]
    pub data_path_down: bool,
    /// Volumes last reported by the node, or `None` before its first report.
    #[serde(rename = "GantryVolumes", skip_serializing_if = "Option::is_none")]
    pub volumes: Option<crate::shared::Shared<crate::task_volume::Inventory>>,
    /// The disk space that the node's volumes reserve, as last reported by the node.
    #[serde(rename = "GantryVolumeSizes", skip_serializing_if = "Option::is_none")]
    pub volume_sizes: Option<crate::shared::Shared<crate::task_volume::VolumeSizes>>,
    /// The names and ports that each team's standalone containers have on the node, as last reported by it.
    #[serde(rename = "GantryClaims", skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: crate::team::Claims,
    /// How far the node's clock is ahead of the cluster clock, in milliseconds. Negative if it is behind.
    /// Small differences of up to a few seconds are recorded as 0.
    #[serde(rename = "GantryClockSkew", skip_serializing_if = "crate::is_zero")]
    pub clock_skew: i64,
    /// Imminent or ongoing maintenance. Set by the managers.
    #[serde(rename = "GantryMaintenance", skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<Box<Maintenance>>,
}

/// Why the managers pause or drain a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MaintenanceCause {
    /// A maintenance window.
    #[default]
    Window,
    /// `gantry cluster reboot`.
    Reboot,
    /// The node's pool is deleting it.
    Deletion,
}

impl MaintenanceCause {
    #[allow(clippy::trivially_copy_pass_by_ref)] // serde passes a reference.
    fn is_window(&self) -> bool {
        *self == Self::Window
    }
}

/// One occurrence of a maintenance window, or a drain for another cause.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Maintenance {
    /// The cause, if it is not a window. `Window` is then empty, and `End` equals `Start`.
    #[serde(skip_serializing_if = "MaintenanceCause::is_window")]
    pub cause: MaintenanceCause,
    /// The name of the window.
    pub window: String,
    /// Availability that the window currently imposes on its nodes.
    pub availability: Availability,
    /// Time at which maintenance may begin.
    #[schemars(with = "crate::time::Time")]
    pub start: Timestamp,
    /// Time at which the nodes accept tasks again.
    #[schemars(with = "crate::time::Time")]
    pub end: Timestamp,
}

impl fmt::Display for Maintenance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cause, window, availability, start, end } = self;
        match cause {
            MaintenanceCause::Window => {
                write!(f, "{availability} for maintenance window {window}, from {start:.0} to {end:.0}")
            }
            MaintenanceCause::Reboot => write!(f, "{availability} for its reboot, since {start:.0}"),
            MaintenanceCause::Deletion => write!(f, "{availability} for its deletion, since {start:.0}"),
        }
    }
}

/// Label that marks a node as spare capacity. The scheduler places tasks on a spare node only when all other
/// nodes are full. When tasks must be removed, the tasks on spare nodes are removed first.
const RESERVE_LABEL: &str = "gantry.reserve";

/// Label that allows the managers to promote a worker in place of a lost manager.
pub const MANAGER_ELIGIBLE_LABEL: &str = "gantry.manager-eligible";

/// Label that sets how much disk space volumes may reserve on a node, such as `500g`.
pub const DISK_LABEL: &str = "gantry.disk";

/// Placeholder for the node's cluster address in [`EngineDescription::addresses`].
pub const ANY_ADDRESS: &str = "0.0.0.0";

impl Node {
    /// Returns the URLs of the node's API and dashboard.
    pub fn addresses(&self) -> impl Iterator<Item = String> {
        let own = &self.status.addr;
        let own = if own.contains(':') { format!("://[{own}]:") } else { format!("://{own}:") };
        let any = format!("://{ANY_ADDRESS}:");
        self.description.engine.addresses.iter().map(move |address| address.replacen(&any, &own, 1))
    }

    /// Returns whether the node is labeled as spare capacity (`gantry.reserve`).
    pub fn is_reserve(&self) -> bool {
        self.spec.labels.get(RESERVE_LABEL).is_some_and(|value| value != "false")
    }

    /// Returns whether the node may be promoted in place of a lost manager.
    pub fn is_manager_eligible(&self) -> bool {
        self.spec.labels.get(MANAGER_ELIGIBLE_LABEL).is_some_and(|value| value == "true")
    }

    /// Returns the value of the label `zone`. Nodes in one zone are close to each other, and may fail
    /// together.
    pub fn zone(&self) -> Option<&str> {
        self.spec.labels.get("zone").map(String::as_str)
    }

    /// Returns how many bytes volumes may reserve on the node, or `None` if that is unknown.
    pub fn disk_bytes(&self) -> Option<i64> {
        let set = self.spec.labels.get(DISK_LABEL).and_then(|text| crate::size::parse(text).ok());
        set.map(u64::cast_signed).or(Some(self.description.resources.disk_bytes).filter(|bytes| *bytes > 0))
    }

    /// Returns the node's effective availability. If the node's spec and a maintenance window specify
    /// different values, the stricter value applies.
    pub fn availability(&self) -> Availability {
        self.maintenance
            .as_ref()
            .map_or(Availability::Active, |now| now.availability)
            .max(self.spec.availability)
    }

    /// Returns the owner for which the node is reserved, if any.
    pub fn owner(&self) -> Option<&str> {
        self.spec.labels.get(TEAM_LABEL).map(String::as_str).filter(|owner| !owner.is_empty())
    }

    /// Returns whether `owner`'s global services run on this node. Global services without an owner run on
    /// all nodes.
    pub fn is_for(&self, owner: &str) -> bool {
        owner.is_empty() || self.owner().is_none_or(|own| own == owner)
    }
}

/// An overlay network connectivity problem between two nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PathProblem {
    /// The other node.
    pub peer: String,
    /// Human-readable description that names both nodes and the cause.
    pub detail: String,
}

/// The results of a node's connectivity probes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Connectivity {
    /// Paths that are blocked or have too small an MTU.
    pub problems: Vec<PathProblem>,
    /// Peers that do not respond at all, each with the duration of the outage in milliseconds. Only the
    /// leader can tell whether such a peer is down or the path to it is broken.
    pub unreachable: Vec<(PathProblem, u64)>,
    /// Whether the node has peers, and a working path to none of them.
    pub is_isolated: bool,
}

/// Operator-defined node settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeSpec {
    /// The name that an administrator has given the node, if any. It replaces the hostname in the
    /// description.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// User-defined key-value metadata.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Desired role in the cluster.
    pub role: NodeRole,
    /// Scheduling availability.
    pub availability: Availability,
}

string_enum! {
    /// The role of a node in the cluster.
    #[derive(Default)]
    NodeRole, "role":
    /// Runs tasks.
    #[default]
    Worker = "worker",
    /// Runs tasks and participates in Raft.
    Manager = "manager",
}

string_enum! {
    /// Whether a node accepts tasks.
    #[derive(Default)]
    Availability, "availability":
    /// Keeps existing tasks and accepts new ones.
    #[default]
    Active = "active",
    /// Keeps existing tasks but accepts no new ones.
    Pause = "pause",
    /// Evicts existing tasks and accepts no new ones.
    Drain = "drain",
}

/// Properties that a node reports about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeDescription {
    /// The node's name, which is its hostname unless another node had that first, or it has changed on a
    /// worker.
    pub hostname: String,
    /// The hostname that the node reports, if that is not its name. Set by the leader.
    #[serde(rename = "GantryReportedHostname", skip_serializing_if = "String::is_empty")]
    pub reported_hostname: String,
    /// Operating system and CPU architecture.
    pub platform: NodePlatform,
    /// Total resource capacity.
    pub resources: NodeResources,
    /// Engine version and capabilities.
    pub engine: EngineDescription,
    /// Root certificate and issuer.
    #[serde(rename = "TLSInfo", deserialize_with = "nullable")]
    pub tls_info: TlsInfo,
    /// The node's CSI drivers.
    #[serde(rename = "CSIInfo", deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub csi_info: Vec<crate::cluster_volume::CsiDriverInfo>,
}

/// The resources of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeResources {
    /// CPU capacity in billionths of a CPU.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    /// Memory capacity in bytes.
    #[serde(rename = "MemoryBytes")]
    pub memory_bytes: i64,
    /// Size in bytes of the file system that stores volumes. 0 if the node does not report it.
    #[serde(rename = "GantryDiskBytes", skip_serializing_if = "crate::is_zero")]
    pub disk_bytes: i64,
    /// Generic resources that tasks can reserve.
    #[serde(
        rename = "GenericResources",
        deserialize_with = "nullable",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub generic_resources: Vec<crate::service::GenericResource>,
}

/// The version and capabilities of a node's engine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EngineDescription {
    /// Engine release version.
    pub engine_version: String,
    /// Labels of the daemon.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Available plugins.
    #[serde(deserialize_with = "nullable")]
    pub plugins: Vec<EnginePlugin>,
    /// Fully qualified names of the devices available to containers, such as `nvidia.com/gpu=0`.
    #[serde(rename = "GantryDevices", deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<String>,
    /// Highest cluster feature version that the engine supports.
    #[serde(rename = "GantryFeatureVersion", skip_serializing_if = "crate::is_zero")]
    pub feature_version: u32,
    /// URLs of the API (`unix://PATH`, `tcp://HOST:PORT`) and the dashboard (`https://HOST:PORT`).
    #[serde(
        rename = "GantryAddresses",
        deserialize_with = "nullable",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub addresses: Vec<String>,
    /// Address (`IP:PORT`) on which the node accepts streams from other nodes.
    #[serde(rename = "GantryStreamAddr", skip_serializing_if = "String::is_empty")]
    pub stream_addr: String,
    /// TCP addresses on which the daemon listens, such as those of the API, the cluster and the registry.
    #[serde(rename = "GantryListeners", skip_serializing_if = "Vec::is_empty")]
    pub listeners: Vec<SocketAddr>,
    /// TCP addresses on which HTTP ingress listens while a service has routes.
    #[serde(rename = "GantryHTTPIngressListeners", skip_serializing_if = "Vec::is_empty")]
    pub http_ingress_listeners: Vec<SocketAddr>,
    /// The address ranges that the node uses, other than those of the cluster's overlay networks.
    #[serde(rename = "GantryNetworks", skip_serializing_if = "crate::is_zero")]
    pub networks: HostNetworks,
    /// MTU of the node's uplink in bytes.
    #[serde(rename = "GantryMTU", skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
    /// The node's WireGuard public key in base64.
    #[serde(rename = "GantryWireGuardKey", skip_serializing_if = "String::is_empty")]
    pub wireguard_key: String,
}

/// An engine plugin.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EnginePlugin {
    /// Plugin type: `Network`, `Volume` or `Log`.
    pub r#type: String,
    /// Plugin name.
    pub name: String,
}

/// Public information about the root CA and the certificate issuer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TlsInfo {
    /// The root certificate, as PEM.
    #[serde(deserialize_with = "nullable")]
    pub trust_root: String,
    /// The issuer's subject, as DER in base64.
    #[serde(deserialize_with = "nullable")]
    pub cert_issuer_subject: String,
    /// The issuer's public key, as DER in base64.
    #[serde(deserialize_with = "nullable")]
    pub cert_issuer_public_key: String,
}

/// A node's status as observed by the managers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeStatus {
    /// Liveness state.
    pub state: NodeState,
    /// The reason for the state.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The node's IP address.
    #[serde(deserialize_with = "nullable")]
    pub addr: String,
    /// Time of the last state change. Set by the store.
    #[serde(rename = "GantrySince", with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// Whether the node is confirmed dead, which means that it is marked as down and most other nodes cannot
    /// reach it.
    #[serde(rename = "GantryGone", skip_serializing_if = "std::ops::Not::not")]
    pub gone: bool,
    /// Whether the node has told the managers that it leaves the cluster, and has not come back.
    #[serde(rename = "GantryLeft", skip_serializing_if = "std::ops::Not::not")]
    pub left: bool,
}

string_enum! {
    /// The liveness state of a node.
    #[derive(Default)]
    NodeState, "state":
    /// The node has not yet contacted the current leader.
    #[default]
    Unknown = "unknown",
    /// The node missed its heartbeats.
    Down = "down",
    /// The node is sending heartbeats.
    Ready = "ready",
    /// The node was asked to leave the cluster.
    Disconnected = "disconnected",
}

string_enum! {
    /// A manager's reachability from the leader.
    Reachability, "reachability":
    /// Unknown, because the cluster has no leader.
    Unknown = "unknown",
    /// The leader cannot reach the manager.
    Unreachable = "unreachable",
    /// The leader can reach the manager.
    Reachable = "reachable",
}

/// A manager's Raft status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ManagerStatus {
    /// Whether this manager is the leader.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub leader: bool,
    /// Reachability from the leader, or `None` if not yet recorded.
    #[serde(with = "empty_as_none")]
    pub reachability: Option<Reachability>,
    /// Manager address as `host:port`.
    pub addr: String,
}

/// A maintenance window, as returned by `GET /gantry/maintenance`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct WindowView {
    /// Window name.
    pub name: String,
    /// Window settings as key-value pairs.
    pub settings: BTreeMap<String, String>,
    /// Hostnames of the affected nodes.
    pub nodes: Vec<String>,
    /// Current or next occurrence. Unset if all occurrences are in the past.
    pub next: Option<Maintenance>,
}

/// What is reserved on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Reserved {
    /// CPU, in billionths of a core.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    /// Memory, in bytes.
    pub memory_bytes: i64,
    /// Disk space, in bytes.
    pub disk_bytes: i64,
    /// Host ports, for any protocol.
    pub ports: BTreeSet<u16>,
}
