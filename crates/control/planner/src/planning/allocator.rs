//! Allocates network VNIs and subnets, service virtual IPs and ports, task addresses, and node indexes.

mod endpoint;
mod network;
mod task;

pub use endpoint::allocate_endpoint;
pub use network::{
    DEFAULT_POOL, ROUTING_MESH, addresses_of, allocate_networks, free_subnet, host_networks, host_of,
    overlaps, subnets_of,
};
pub use task::TaskNetworks;

use crate::draft::Draft;
use crate::object::ClusterNetwork;
use crate::state::State;
use gantry_model::http_ingress::uses_http_ingress;
use gantry_model::id::NodeId;
use gantry_model::network::is_predefined;
use gantry_model::node::Node;
use gantry_model::overlay::Transport;
use gantry_model::service::{NetworkAttachmentConfig, PublishMode, Service, ServiceSpec};
use gantry_model::task::{Task, TaskState};
use std::sync::Arc;

/// Returns whether `target` names a node-local network. These are `host`, `none`, `bridge` and names of the
/// form `node/NAME`. The cluster neither tracks node-local networks nor assigns their addresses.
pub fn is_of_node(target: &str) -> bool {
    is_predefined(target) || target.starts_with(NetworkAttachmentConfig::NODE_LOCAL_PREFIX)
}

/// Returns whether a task is missing the `ingress` address that its service requires. This happens if the
/// task was allocated before the service needed such an address.
pub fn lacks_ingress_address(state: &State, service: &Service, task: &Task) -> bool {
    let Some(ingress) = state.ingress_network() else { return false };
    task.status.state > TaskState::New
        && needs_ingress_address(state, service)
        && !task.networks_attachments.iter().any(|attachment| attachment.network_id == ingress.network.id)
}

/// Assigns the lowest free index to each node that has none. The index determines the node's mesh addresses.
pub fn number_nodes(draft: &mut Draft<'_>) {
    let new = draft.state.nodes.listed(Some(&draft.state.indexes.unnumbered_nodes));
    let mut new: Vec<NodeId> = new.map(|node| node.id.clone()).collect();
    if new.is_empty() {
        return;
    }
    new.sort_unstable();
    let mut is_used = vec![false; 1 << u16::BITS];
    draft.state.nodes().iter().for_each(|node| is_used[usize::from(node.index)] = true);
    let free = (1..=u16::MAX).filter(|index| !is_used[usize::from(*index)]);
    for (id, index) in new.into_iter().zip(free) {
        if let Some(node) = draft.state.node(&id).cloned() {
            draft.put_node(Node { index, ..node.as_ref().clone() });
        }
    }
}

/// Returns the networks that a service's tasks join.
pub fn targets(service: &Service) -> &[NetworkAttachmentConfig] {
    let template = &service.spec.task_template.networks;
    if template.is_empty() { service.spec.networks.as_deref().unwrap_or_default() } else { template }
}

/// Returns the networks that a task joins. Uses the task's own template, which may be older than the
/// service's current spec. If the template lists no networks, uses the top-level networks of the service
/// spec.
pub fn joined_by<'t>(service: Option<&'t Service>, task: &'t Task) -> &'t [NetworkAttachmentConfig] {
    match service {
        Some(service) if task.spec.networks.is_empty() => {
            service.spec.networks.as_deref().unwrap_or_default()
        }
        _ => &task.spec.networks,
    }
}

/// Looks up a cluster network by ID or name.
pub fn network_of<'s>(state: &'s State, target: &str) -> Option<&'s Arc<ClusterNetwork>> {
    state.networks().get(target).or_else(|| state.network_named(target))
}

/// Returns whether nodes forward traffic to the service, through ingress-mode ports or HTTP ingress.
pub fn is_reached_by_nodes(spec: &ServiceSpec) -> bool {
    spec.ports().iter().any(|port| port.publish_mode == PublishMode::Ingress) || uses_http_ingress(spec)
}

/// Returns whether a service's tasks need an address on the ingress network. The address is needed only if
/// nodes forward traffic to the service. If the service joins an overlay network that is not internal, nodes
/// forward over that network and no ingress address is needed.
pub fn needs_ingress_address(state: &State, service: &Service) -> bool {
    let reachable = |config: &NetworkAttachmentConfig| {
        network_of(state, &config.target)
            .is_some_and(|network| !network.network.spec.internal && !network.is_of_nodes())
    };
    is_reached_by_nodes(&service.spec) && !targets(service).iter().any(reachable)
}

/// Returns the TCP ports that a service's containers declare. The first is the default for HTTP ingress.
pub fn declared_ports(spec: &ServiceSpec) -> Vec<u16> {
    let container = spec.task_template.container_spec.as_ref();
    let exposed = spec.ports().iter().filter(|port| port.protocol == Transport::Tcp);
    let exposed = exposed.map(|port| port.target_port);
    let mut ports: Vec<u16> = Vec::new();
    for port in exposed.chain(container.iter().flat_map(|container| container.ready_ports.iter().copied())) {
        if !ports.contains(&port) {
            ports.push(port);
        }
    }
    ports
}
