//! What the leader and a node tell each other while faults run.

use super::Settings;
use super::record::RequestCounts;
use crate::id::{NetworkId, ReportedContainerId, ResourceId, SandboxId, ServiceId, TaskId};
use crate::subnet::Subnet;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// A container or a node that is hit.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Victim {
    /// The container's id; `None`: the node itself.
    pub container: Option<ReportedContainerId>,
    /// Its name for people.
    pub name: String,
}

/// One fault's effect on one victim, in one round.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Injection {
    /// The fault.
    pub fault: ResourceId,
    /// The fault's name.
    pub name: String,
    /// The fault's settings.
    pub settings: Settings,
    /// The round.
    pub round: u64,
    /// Who is hit.
    pub victim: Victim,
    /// The addresses at the other end; `None`: anybody.
    pub peers: Option<Vec<Subnet>>,
    /// The end, in the cluster's time.
    #[schemars(with = "crate::time::Time")]
    pub ends_at: Timestamp,
    /// The node's host name.
    pub node: String,
}

impl Injection {
    /// Whether both are the same one. Its peers may change.
    pub fn is(&self, other: &Self) -> bool {
        (&self.fault, self.round, &self.victim.container)
            == (&other.fault, other.round, &other.victim.container)
    }
}

/// What the leader wants of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct InjectionRequest {
    /// The cluster's time.
    pub now: Timestamp,
    /// The names of all faults that are not over, by id. The node's stop button needs them.
    pub faults: BTreeMap<ResourceId, String>,
    /// Injections that begin or go on. All others end. None begins twice.
    pub injections: Vec<Injection>,
}

/// What a node tells the leader.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeInventory {
    /// Its containers that run, are paused, or wait for their restart. Also those outside services that have ended during a fault.
    pub containers: Vec<ObservedContainer>,
    /// Injections that last.
    pub injections: Vec<Injection>,
    /// Injections that have ended or failed before the end of their round.
    pub past: Vec<Injection>,
    /// Faults that were stopped at this node.
    pub stopped: Vec<ResourceId>,
    /// What its router has passed on since it began, by service.
    pub requests: BTreeMap<ServiceId, RequestCounts>,
}

/// A container in a survey.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ObservedContainer {
    /// Id.
    #[serde(rename = "ID")]
    pub id: ReportedContainerId,
    /// Name.
    pub name: String,
    /// The task whose container it is.
    pub task: Option<TaskId>,
    /// `PROJECT/SERVICE` of a container that docker compose has made.
    pub compose_service: Option<String>,
    /// Those of its labels that the leader has asked for.
    pub labels: BTreeMap<String, String>,
    /// Whether it runs, and has passed its health check if it has one.
    pub is_healthy: bool,
    /// The id of the container or sandbox whose network namespace it has, if that is not its own.
    pub network_of: Option<SandboxId>,
    /// Its addresses.
    pub addresses: Vec<ObservedAddress>,
}

/// An address of a container. It means that container only within its network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ObservedAddress {
    /// The network's id.
    pub network: NetworkId,
    /// The address.
    #[serde(rename = "IP")]
    pub ip: IpAddr,
}
