//! Routing mesh state: the ports published on every node and the addresses of their backend tasks.

use super::network::{data_address, finishes, is_fallback, receives};
use super::traffic::TrafficSplit;
use crate::encryption::{is_encrypted, is_mesh_encrypted};
use crate::state::State;
use crate::subnet::address_of;
use crate::table::Keyed;
use gantry_model::id::NetworkId;
use gantry_model::overlay::{IngressPort, IngressState, IngressTask, MAX_MESH_NODES, MeshNode};
use gantry_model::service::{PublishMode, Service};
use gantry_model::shared::Shared;
use gantry_model::task::{NetworkAttachment, Task};
use std::net::IpAddr;

/// VNI of the routing mesh. Network VNIs start above it.
pub const MESH_VNI: u32 = 4096;

/// Returns whether the changes from `old` to `new` affect the routing mesh. This is the case for changes to
/// the cluster, a node, a network, a service with ingress ports, or a task of such a service.
pub fn concerns_mesh(old: &State, new: &State) -> bool {
    let publishes = |state: &State, service: &str| {
        let ports = state.services().get(service).map(|service| service.endpoint.ports.as_slice());
        ports.is_some_and(|ports| ports.iter().any(|port| port.publish_mode == PublishMode::Ingress))
    };
    let same = new.nodes().is_same(old.nodes())
        && new.networks().is_same(old.networks())
        && new.cluster() == old.cluster();
    let mut concerns = !same;
    new.indexes.by_service.differences(&old.indexes.by_service, &mut |_, before, after| {
        for group in [before, after].into_iter().flatten() {
            concerns = concerns || publishes(old, group.key()) || publishes(new, group.key());
        }
    });
    concerns
}

/// Builds the routing mesh. Nodes that are unchanged from `old` are shared with it, which makes comparisons
/// cheap. Without an ingress network the mesh has no ports, but nodes still need each other's addresses.
pub fn ingress(state: &State, old: Option<&IngressState>) -> IngressState {
    let network = state.ingress_network().filter(|network| network.is_allocated());
    let cluster = state.cluster().map(|record| &record.cluster);
    let encrypted = is_mesh_encrypted(state);
    let needs_keys = encrypted || state.networks().iter().any(|network| is_encrypted(state, network));
    let known = old.map_or(&[][..], |old| &old.nodes);
    let mut nodes: Vec<Shared<MeshNode>> = state
        .nodes()
        .iter()
        .filter(|node| (1..=MAX_MESH_NODES).contains(&node.index))
        .filter_map(|node| {
            let (id, description) = (node.id.clone(), &node.description);
            let new = MeshNode {
                mtu: description.engine.mtu,
                public_key: if needs_keys { description.engine.wireguard_key.clone() } else { String::new() },
                ..MeshNode::new(id, description.hostname.clone(), node.index, data_address(node)?)
            };
            let same = known.binary_search_by_key(&node.index, |old| old.index).ok().map(|at| &known[at]);
            Some(same.filter(|old| **old == new).cloned().unwrap_or_else(|| new.into()))
        })
        .collect();
    nodes.sort_unstable_by_key(|node| node.index);
    let services = state.persistent_services().filter(|_| network.is_some());
    let mut ports: Vec<IngressPort> = services.flat_map(|service| ingress_ports(state, service)).collect();
    ports.sort_unstable_by_key(|port| (port.published, port.protocol));
    let vxlan_port = cluster.and_then(|cluster| u16::try_from(cluster.data_path_port).ok());
    let vxlan_port = vxlan_port.filter(|port| ![0, gantry_model::ports::VXLAN].contains(port));
    IngressState { vni: MESH_VNI, encrypted, vxlan_port, nodes, ports }
}

fn ingress_ports(state: &State, service: &Service) -> Vec<IngressPort> {
    let published: Vec<_> =
        service.endpoint.ports.iter().filter(|port| port.publish_mode == PublishMode::Ingress).collect();
    if published.is_empty() {
        return Vec::new();
    }
    let those = |which: &dyn Fn(&Task) -> bool| {
        let found = state.tasks_of_service(&service.id).filter(|task| which(task));
        let mut tasks: Vec<IngressTask> = found
            .filter_map(|task| {
                Some(IngressTask { node: task.node_id.clone(), addresses: gateway_addresses(state, task)? })
            })
            .collect();
        tasks.sort_unstable_by(|a, b| (&a.node, &a.addresses).cmp(&(&b.node, &b.addresses)));
        // Tasks that share a sandbox have the same addresses.
        tasks.dedup();
        tasks
    };
    let split = TrafficSplit::new(state, service);
    let mut tasks = those(&|task| receives(state, task) && split.admits(task));
    let mut leaving = those(&|task| finishes(state, task) || receives(state, task) && !split.admits(task));
    leaving.retain(|task| !tasks.contains(task));
    if tasks.is_empty() {
        tasks = those(&|task| is_fallback(state, task) && split.admits(task));
    }
    let wakes = state.settings(&service.id).scales_to_zero(&service.spec);
    published
        .into_iter()
        .map(|port| IngressPort {
            published: port.published_port,
            protocol: port.protocol,
            target: port.target_port,
            host_ip: port.host_ip,
            tasks: tasks.clone(),
            leaving: leaving.clone(),
            wakes,
        })
        .collect()
}

/// Returns a task's addresses on its first non-internal network, which provides its default gateway.
pub fn gateway_addresses(state: &State, task: &Task) -> Option<Vec<IpAddr>> {
    let has_way_out =
        |id: &NetworkId| state.network(id).is_some_and(|n| !n.network.spec.internal && !n.is_of_nodes());
    let attachment =
        task.networks_attachments.iter().find(|attachment| has_way_out(&attachment.network_id))?;
    Some(addresses_of(attachment))
}

/// Returns the IP addresses of a network attachment.
pub fn addresses_of(attachment: &NetworkAttachment) -> Vec<IpAddr> {
    attachment.addresses.iter().filter_map(|address| address_of(address)).collect()
}
