//! Routing mesh state: the ports published on every node and the addresses of their backend tasks.

use super::diff::Diff;
use super::network::{data_address, finishes, is_fallback, receives};
use super::traffic::TrafficSplit;
use crate::encryption::{is_encrypted, is_mesh_encrypted};
use crate::state::State;
use crate::subnet::address_of;
use gantry_model::id::{NetworkId, ServiceId};
use gantry_model::job;
use gantry_model::list::update_sorted;
use gantry_model::node::Node;
use gantry_model::overlay::{IngressPort, IngressState, IngressTask, MAX_MESH_NODES, MeshNode};
use gantry_model::service::{PublishMode, Service};
use gantry_model::shared::Shared;
use gantry_model::task::{NetworkAttachment, Task};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// VNI of the routing mesh. Network VNIs start above it.
pub const MESH_VNI: u32 = 4096;

/// The routing mesh, kept up to date with the cluster state.
#[derive(Debug)]
pub(super) struct Mesh {
    state: Shared<IngressState>,
    /// Whether the nodes need each other's WireGuard keys.
    has_keys: bool,
    /// The services that publish ports in the mesh.
    ports: BTreeMap<ServiceId, Vec<IngressPort>>,
}

impl Mesh {
    /// Builds the mesh from scratch. Without an ingress network it has no ports, but nodes still need each
    /// other's addresses.
    pub fn new(state: &State) -> Self {
        let encrypted = is_mesh_encrypted(state);
        let has_keys = encrypted || state.networks().iter().any(|network| is_encrypted(state, network));
        let mut nodes = Vec::from_iter(state.nodes().iter().filter_map(|node| mesh_node(node, has_keys)));
        nodes.sort_unstable_by_key(|node| node.index);
        let ports = state.persistent_services().map(|it| (it.id.clone(), ingress_ports(state, it)));
        let ports = BTreeMap::from_iter(ports.filter(|(_, ports)| !ports.is_empty()));
        let vxlan_port = state.cluster().and_then(|it| u16::try_from(it.cluster.data_path_port).ok());
        let vxlan_port = vxlan_port.filter(|port| ![0, gantry_model::ports::VXLAN].contains(port));
        let state = IngressState { vni: MESH_VNI, encrypted, vxlan_port, nodes, ports: sorted(&ports) };
        Self { state: state.into(), has_keys, ports }
    }

    pub fn state(&self) -> &Shared<IngressState> {
        &self.state
    }

    /// Advances to a newer state.
    pub fn follow(&mut self, diff: &Diff<'_>) {
        let affects_settings = |state: &State| {
            let mut networks = diff.networks.iter().filter_map(|id| state.network(id));
            networks.any(|it| it.network.spec.ingress || it.network.spec.is_encrypted())
        };
        if diff.is_cluster_changed || affects_settings(diff.old) || affects_settings(diff.new) {
            let old = std::mem::replace(self, Self::new(diff.new));
            if old.state == self.state {
                self.state = old.state;
            }
            return;
        }
        self.follow_nodes(diff);
        let mut is_changed = false;
        for id in &diff.services {
            let ports =
                diff.new.service(id).map(|it| ingress_ports(diff.new, it)).filter(|it| !it.is_empty());
            is_changed |= self.ports.remove(id) != ports;
            self.ports.extend(ports.map(|ports| (id.clone(), ports)));
        }
        if is_changed {
            self.state.ports = sorted(&self.ports);
        }
    }

    fn follow_nodes(&mut self, diff: &Diff<'_>) {
        let sides =
            diff.nodes.iter().map(|it| [it.before, it.now].map(|node| mesh_node(node?, self.has_keys)));
        let changes = Vec::from_iter(sides.filter(|[before, now]| before != now));
        // Remove first, because a new node may have the index of a removed one.
        for node in changes.iter().filter_map(|[before, _]| before.as_ref()) {
            update_sorted(&mut self.state.nodes, |it| it.index.cmp(&node.index), None);
        }
        for node in changes.into_iter().filter_map(|[_, now]| now) {
            update_sorted(&mut self.state.nodes, |it| it.index.cmp(&node.index), Some(node.clone()));
        }
    }
}

fn mesh_node(node: &Node, has_keys: bool) -> Option<Shared<MeshNode>> {
    let index = Some(node.index).filter(|index| (1..=MAX_MESH_NODES).contains(index))?;
    let engine = &node.description.engine;
    let new = MeshNode {
        mtu: engine.mtu,
        public_key: if has_keys { engine.wireguard_key.clone() } else { String::new() },
        ..MeshNode::new(node.id.clone(), node.description.hostname.clone(), index, data_address(node)?)
    };
    Some(new.into())
}

fn sorted(by_service: &BTreeMap<ServiceId, Vec<IngressPort>>) -> Vec<IngressPort> {
    let mut ports = Vec::from_iter(by_service.values().flatten().cloned());
    ports.sort_by_key(|port| (port.published, port.protocol));
    ports
}

fn ingress_ports(state: &State, service: &Service) -> Vec<IngressPort> {
    let published: Vec<_> =
        service.endpoint.ports.iter().filter(|port| port.publish_mode == PublishMode::Ingress).collect();
    if published.is_empty()
        || job::is_transient(&service.spec)
        || !state.ingress_network().is_some_and(|it| it.is_allocated())
    {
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
