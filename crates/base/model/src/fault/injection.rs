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
    /// Container ID. Unset if the victim is the node itself.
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
    /// End time, by the cluster clock.
    #[schemars(with = "crate::time::Time")]
    pub ends_at: Timestamp,
    /// The node's hostname.
    pub node: String,
}

impl Injection {
    /// Returns whether both values identify the same injection. Peers are ignored because they may change.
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
    /// Names of all unfinished faults, keyed by ID. The node needs them to stop faults locally.
    pub faults: BTreeMap<ResourceId, String>,
    /// Injections to start or continue. All others are stopped, and none is started twice.
    pub injections: Vec<Injection>,
}

/// A node's fault injection status, reported to the leader.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeInventory {
    /// Running, paused and restarting containers, plus standalone containers that exited during a fault.
    pub containers: Vec<ObservedContainer>,
    /// Active injections.
    pub injections: Vec<Injection>,
    /// Injections that have ended or failed before the end of their round.
    pub past: Vec<Injection>,
    /// Faults that were stopped locally on this node.
    pub stopped: Vec<ResourceId>,
    /// Per-service counts of the requests that the node's reverse proxy has forwarded since it started.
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
    /// Whether the container is running and passes its health check, if it has one.
    pub is_healthy: bool,
    /// ID of the container or sandbox whose network namespace this container joined, if any.
    pub network_of: Option<SandboxId>,
    /// The container's addresses on each network.
    pub addresses: Vec<ObservedAddress>,
}

/// A container address, which is unique only within its network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ObservedAddress {
    /// Network ID.
    pub network: NetworkId,
    /// IP address on that network.
    #[serde(rename = "IP")]
    pub ip: IpAddr,
}
