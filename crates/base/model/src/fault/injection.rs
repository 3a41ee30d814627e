//! Messages exchanged between the leader and the nodes during fault injection.

use super::Settings;
use super::record::RequestCounts;
use crate::id::{NetworkId, ReportedContainerId, ResourceId, SandboxId, ServiceId, TaskId};
use crate::subnet::Subnet;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// A container or node affected by a fault.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Victim {
    /// ID of the affected container. Unset if the fault affects the node itself.
    pub container: Option<ReportedContainerId>,
    /// Display name.
    pub name: String,
}

/// A fault's effect applied to a single target for one round.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Injection {
    /// Fault ID.
    pub fault: ResourceId,
    /// The fault's name.
    pub name: String,
    /// The fault's settings.
    pub settings: Settings,
    /// Round number.
    pub round: u64,
    /// Affected container or node.
    pub victim: Victim,
    /// Remote addresses whose traffic is affected. Unset means all addresses.
    pub peers: Option<Vec<Subnet>>,
    /// Time at which the injection ends, according to the cluster clock.
    #[schemars(with = "crate::time::Time")]
    pub ends_at: Timestamp,
    /// The node's hostname.
    pub node: String,
}

impl Injection {
    /// Returns whether `self` and `other` are the same injection. The `peers` field is not compared, because
    /// it can change while the injection is active.
    pub fn is(&self, other: &Self) -> bool {
        (&self.fault, self.round, &self.victim.container)
            == (&other.fault, other.round, &other.victim.container)
    }
}

/// The desired fault injection state, sent by the leader to a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct InjectionRequest {
    /// Current time by the cluster clock.
    pub now: Timestamp,
    /// Names of all unfinished faults, keyed by fault ID. The node uses this map when it is asked to stop a
    /// fault locally.
    pub faults: BTreeMap<ResourceId, String>,
    /// Injections that should be active on the node. The node stops any injection that is not listed, and
    /// never starts the same injection twice.
    pub injections: Vec<Injection>,
}

/// A node's fault injection status, reported to the leader.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeInventory {
    /// The node's running, paused and restarting containers. The list also includes standalone containers
    /// that exited while a fault was active.
    pub containers: Vec<ObservedContainer>,
    /// Active injections.
    pub injections: Vec<Injection>,
    /// Injections that failed or ended early. Each injection is listed until the end of its injection round.
    pub past: Vec<Injection>,
    /// Faults that were stopped locally on this node.
    pub stopped: Vec<ResourceId>,
    /// Request counts for each service, accumulated since the node's reverse proxy started.
    pub requests: BTreeMap<ServiceId, RequestCounts>,
}

/// A container in a node's inventory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ObservedContainer {
    /// Container ID.
    #[serde(rename = "ID")]
    pub id: ReportedContainerId,
    /// Container name.
    pub name: String,
    /// Task that owns the container, if any.
    pub task: Option<TaskId>,
    /// `PROJECT/SERVICE`, if the container was created by `docker compose`.
    pub compose_service: Option<String>,
    /// The subset of the container's labels that the leader requested.
    pub labels: BTreeMap<String, String>,
    /// Whether the container is running and healthy. A running container without a health check counts as
    /// healthy.
    pub is_healthy: bool,
    /// If this container joined the network namespace of another container or a sandbox, the ID of that
    /// container or sandbox.
    pub network_of: Option<SandboxId>,
    /// The container's addresses on each network.
    pub addresses: Vec<ObservedAddress>,
}

/// A container's IP address, together with its network. The same IP address can occur on different networks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ObservedAddress {
    /// Network ID.
    pub network: NetworkId,
    /// IP address on that network.
    #[serde(rename = "IP")]
    pub ip: IpAddr,
}
