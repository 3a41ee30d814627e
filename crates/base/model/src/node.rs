//! Nodes of the cluster.

use crate::id::NodeId;
pub use crate::platform::NodePlatform;
use crate::service::Version;
use crate::string_enum::string_enum;
use crate::team::OWNER_LABEL;
use crate::time::Time;
use crate::{empty_as_none, nullable};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// A node (Docker API: `Node`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Node {
    /// Id, which is the common name of its certificate.
    #[serde(rename = "ID")]
    pub id: NodeId,
    /// Version.
    pub version: Version,
    /// When it was created in the store.
    #[serde(with = "empty_as_none")]
    pub created_at: Option<Time>,
    /// When it last changed in the store.
    #[serde(with = "empty_as_none")]
    pub updated_at: Option<Time>,
    /// The operator's specification.
    pub spec: NodeSpec,
    /// The specification before the operator's last change.
    #[serde(rename = "GantryPreviousSpec", skip_serializing_if = "Option::is_none")]
    pub previous_spec: Option<Box<NodeSpec>>,
    /// The node's own description.
    pub description: NodeDescription,
    /// The state that the managers observe.
    pub status: NodeStatus,
    /// The state of the manager, if it is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manager_status: Option<ManagerStatus>,
    /// Small number, unique in the cluster: the node's place in the mesh's address plan.
    #[serde(rename = "GantryIndex")]
    pub index: u16,
    /// Tunnel endpoint address (VXLAN); empty: the address in the status.
    #[serde(rename = "GantryDataPathAddr", deserialize_with = "nullable")]
    pub data_path_addr: String,
    /// Broken paths to other nodes, according to the node's probes.
    #[serde(rename = "GantryPaths", deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<PathProblem>,
    /// Its volumes, as it last reported them; `None` before its first report.
    #[serde(rename = "GantryVolumes", skip_serializing_if = "Option::is_none")]
    pub volumes: Option<crate::shared::Shared<crate::task_volume::Inventory>>,
    /// By how many milliseconds its clock is ahead of the cluster's. A few seconds count as none.
    #[serde(rename = "GantryClockSkew", skip_serializing_if = "crate::is_zero")]
    pub clock_skew: i64,
    /// The maintenance that is near or under way. The managers set this.
    #[serde(rename = "GantryMaintenance", skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<Box<Maintenance>>,
}

/// One time of a maintenance window.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Maintenance {
    /// The name of the window.
    pub window: String,
    /// What it means for its nodes now.
    pub availability: Availability,
    /// When the work on the nodes may begin.
    #[schemars(with = "crate::time::Time")]
    pub start: Timestamp,
    /// When they take tasks again.
    #[schemars(with = "crate::time::Time")]
    pub end: Timestamp,
}

impl fmt::Display for Maintenance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { window, availability, start, end } = self;
        write!(f, "{availability} for maintenance window {window}, from {start:.0} to {end:.0}")
    }
}

/// The label of nodes that take tasks only when the others are full, and are emptied first.
const RESERVE_LABEL: &str = "gantry.reserve";

/// Stands in [`EngineDescription::addresses`] for the node's address in the cluster.
pub const ANY_ADDRESS: &str = "0.0.0.0";

impl Node {
    /// Where clients reach its API and its panel.
    pub fn addresses(&self) -> impl Iterator<Item = String> {
        let own = &self.status.addr;
        let own = if own.contains(':') { format!("://[{own}]:") } else { format!("://{own}:") };
        let any = format!("://{ANY_ADDRESS}:");
        self.description.engine.addresses.iter().map(move |address| address.replacen(&any, &own, 1))
    }

    /// Whether it belongs to the reserve.
    pub fn is_reserve(&self) -> bool {
        self.spec.labels.get(RESERVE_LABEL).is_some_and(|value| value != "false")
    }

    /// Whether it accepts tasks now: what the operator has set or what its maintenance asks for, whichever is stricter.
    pub fn availability(&self) -> Availability {
        self.maintenance
            .as_ref()
            .map_or(Availability::Active, |now| now.availability)
            .max(self.spec.availability)
    }

    /// The owner for whom it is reserved.
    pub fn owner(&self) -> Option<&str> {
        self.spec.labels.get(OWNER_LABEL).map(String::as_str).filter(|owner| !owner.is_empty())
    }

    /// Whether the global services of this owner run on it. Those of nobody serve all nodes.
    pub fn is_for(&self, owner: &str) -> bool {
        owner.is_empty() || self.owner().is_none_or(|own| own == owner)
    }
}

/// A broken data path between two nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PathProblem {
    /// The other node.
    pub peer: String,
    /// A complete sentence with both nodes and the cause.
    pub detail: String,
}

/// The operator's specification of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeSpec {
    /// Name.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Role.
    pub role: NodeRole,
    /// Availability.
    pub availability: Availability,
}

string_enum! {
    /// The role of a node in the cluster.
    #[derive(Default)]
    NodeRole, "role":
    /// Runs tasks.
    #[default]
    Worker = "worker",
    /// Also takes part in Raft.
    Manager = "manager",
}

string_enum! {
    /// Whether a node accepts tasks.
    #[derive(Default)]
    Availability, "availability":
    /// Accepts new tasks and keeps the present ones.
    #[default]
    Active = "active",
    /// Keeps the present tasks, but accepts no new ones.
    Pause = "pause",
    /// Gives up all tasks.
    Drain = "drain",
}

/// A node's description of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeDescription {
    /// Host name.
    pub hostname: String,
    /// Platform.
    pub platform: NodePlatform,
    /// Its resources.
    pub resources: NodeResources,
    /// Engine.
    pub engine: EngineDescription,
    /// Root certificate and issuer.
    #[serde(rename = "TLSInfo", deserialize_with = "nullable")]
    pub tls_info: TlsInfo,
}

/// The resources of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeResources {
    /// Billionths of a CPU.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    /// Bytes.
    #[serde(rename = "MemoryBytes")]
    pub memory_bytes: i64,
    /// What else tasks can reserve.
    #[serde(
        rename = "GenericResources",
        deserialize_with = "nullable",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub generic_resources: Vec<crate::service::GenericResource>,
}

/// The engine of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EngineDescription {
    /// Version.
    pub engine_version: String,
    /// Labels of the daemon.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Plug-ins.
    #[serde(deserialize_with = "nullable")]
    pub plugins: Vec<EnginePlugin>,
    /// The devices that its containers can have, by their whole names: `nvidia.com/gpu=0`.
    #[serde(rename = "GantryDevices", deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<String>,
    /// The highest cluster feature version that its release supports.
    #[serde(rename = "GantryFeatureVersion", skip_serializing_if = "crate::is_zero")]
    pub feature_version: u32,
    /// Always true. Managers of feature version 0 refuse jobs unless every node reports it.
    #[serde(rename = "GantryJobs", skip_serializing_if = "crate::is_zero")]
    pub knows_jobs: bool,
    /// Always true. Managers of feature version 0 refuse handovers unless every node reports it.
    #[serde(rename = "GantryHandover", skip_serializing_if = "crate::is_zero")]
    pub knows_handover: bool,
    /// Where it serves its API (`unix://PATH`, `tcp://HOST:PORT`) and its panel (`https://HOST:PORT`).
    #[serde(
        rename = "GantryAddresses",
        deserialize_with = "nullable",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub addresses: Vec<String>,
    /// Where it accepts streams from other nodes: `IP:PORT`.
    #[serde(rename = "GantryStreamAddr", skip_serializing_if = "String::is_empty")]
    pub stream_addr: String,
}

/// A plug-in of a node's engine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EnginePlugin {
    /// `Network`, `Volume`, `Log`.
    pub r#type: String,
    /// Name.
    pub name: String,
}

/// Root certificate and issuer of certificates, without private data.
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

/// The state of a node that the managers observe.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeStatus {
    /// State.
    pub state: NodeState,
    /// The reason for the state.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Its address.
    #[serde(deserialize_with = "nullable")]
    pub addr: String,
    /// When the state last changed. The store sets this.
    #[serde(rename = "GantrySince", with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// Whether it is down and certainly dead, because most other nodes hear nothing from it either.
    #[serde(rename = "GantryGone", skip_serializing_if = "std::ops::Not::not")]
    pub gone: bool,
}

string_enum! {
    /// Whether a node answers.
    #[derive(Default)]
    NodeState, "state":
    /// The present leader has not heard from it yet.
    #[default]
    Unknown = "unknown",
    /// It missed its heartbeats.
    Down = "down",
    /// It answers.
    Ready = "ready",
    /// It was asked to leave.
    Disconnected = "disconnected",
}

string_enum! {
    /// Whether the leader reaches a manager.
    Reachability, "reachability":
    /// There is no leader that could know.
    Unknown = "unknown",
    /// The leader does not reach it.
    Unreachable = "unreachable",
    /// The leader reaches it.
    Reachable = "reachable",
}

/// The state of a manager in Raft.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ManagerStatus {
    /// Whether it is the leader.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub leader: bool,
    /// Whether the leader reaches it; `None`: not recorded yet.
    #[serde(with = "empty_as_none")]
    pub reachability: Option<Reachability>,
    /// Its address: `host:port`.
    pub addr: String,
}

/// A window as clients see it (`GET /gantry/maintenance`).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct WindowView {
    /// Its name.
    pub name: String,
    /// Its settings.
    pub settings: BTreeMap<String, String>,
    /// The host names of its nodes.
    pub nodes: Vec<String>,
    /// Its present or next time; `None` if all are past.
    pub next: Option<Maintenance>,
}
