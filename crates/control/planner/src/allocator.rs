//! The allocator hands out numbers: VNIs and subnets to networks, virtual addresses and ports to services,
//! addresses to tasks, and a small number to each node.

mod endpoint;
mod network;
mod task;

pub use endpoint::allocate_endpoint;
pub use network::{allocate_networks, host_of, node_addresses, subnets_of};
pub use task::TaskNetworks;

use crate::draft::Draft;
use crate::object::ClusterNetwork;
use crate::state::State;
use gantry_model::http_ingress::uses_http_ingress;
use gantry_model::id::NodeId;
use gantry_model::node::Node;
use gantry_model::service::{NetworkAttachmentConfig, PublishMode, Service, ServiceSpec};
use gantry_model::task::{Task, TaskState};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Whether a target means a network that the node has by itself: one that all nodes have, or `node/NAME`. The cluster
/// knows nothing of them, and assigns no addresses in them.
pub fn is_of_node(target: &str) -> bool {
    matches!(target, "host" | "none" | "bridge")
        || target.starts_with(NetworkAttachmentConfig::NODE_LOCAL_PREFIX)
}

/// Whether a task got its addresses before its service needed one in the network `ingress`.
pub fn lacks_ingress_address(state: &State, service: &Service, task: &Task) -> bool {
    let Some(ingress) = state.ingress_network() else { return false };
    task.status.state > TaskState::New
        && needs_ingress_address(state, service)
        && !task.networks_attachments.iter().any(|attachment| attachment.network_id == ingress.network.id)
}

/// Gives the lowest free number to each node without one. The number is the node's place in the mesh's
/// address plan.
pub fn number_nodes(draft: &mut Draft<'_>) {
    let mut new: Vec<NodeId> =
        draft.state.nodes().iter().filter(|node| node.index == 0).map(|node| node.id.clone()).collect();
    if new.is_empty() {
        return;
    }
    new.sort_unstable();
    let used: BTreeSet<u16> = draft.state.nodes().iter().map(|node| node.index).collect();
    let free = (1..=u16::MAX).filter(|index| !used.contains(index));
    for (id, index) in new.into_iter().zip(free) {
        if let Some(node) = draft.state.node(&id).cloned() {
            draft.put_node(Node { index, ..node.as_ref().clone() });
        }
    }
}

/// The networks that the tasks of a service join.
pub fn targets(service: &Service) -> &[NetworkAttachmentConfig] {
    let template = &service.spec.task_template.networks;
    if template.is_empty() { service.spec.networks.as_deref().unwrap_or_default() } else { template }
}

/// The networks that a task joins. Its template may be older than the service's.
pub fn joined_by<'t>(service: Option<&'t Service>, task: &'t Task) -> &'t [NetworkAttachmentConfig] {
    match service {
        Some(service) if task.spec.networks.is_empty() => {
            service.spec.networks.as_deref().unwrap_or_default()
        }
        _ => &task.spec.networks,
    }
}

/// The cluster network that an attachment names, by id or by name.
pub fn network_of<'s>(state: &'s State, target: &str) -> Option<&'s Arc<ClusterNetwork>> {
    state.networks().get(target).or_else(|| state.network_named(target))
}

/// Whether the nodes lead requests to the tasks of a service: it publishes ports on every node, or has a name at the
/// front door.
pub fn is_reached_by_nodes(spec: &ServiceSpec) -> bool {
    spec.ports().iter().any(|port| port.publish_mode == PublishMode::Ingress) || uses_http_ingress(spec)
}

/// Whether the tasks of a service need an address in the ingress network. A node reaches a container
/// through any network that gives it its default gateway, so only tasks without such a network need one.
pub fn needs_ingress_address(state: &State, service: &Service) -> bool {
    let reachable = |config: &NetworkAttachmentConfig| {
        network_of(state, &config.target)
            .is_some_and(|network| !network.network.spec.internal && !network.is_of_nodes())
    };
    is_reached_by_nodes(&service.spec) && !targets(service).iter().any(reachable)
}
