//! Incremental updates to the overlay network state. The size of an update depends only on what changed, not
//! on the size of the whole state.

use super::{
    IngressPort, IngressState, MeshNode, OverlayEndpoint, OverlayNetwork, OverlayState, ServiceVip, Transport,
};
use crate::id::NetworkId;
use crate::list::{Keyed, ListChange};
use crate::shared::Shared;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The difference between two states of the cluster's networks.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub enum OverlayChange {
    /// No change.
    #[default]
    Same,
    /// A replacement for the entire state.
    Whole(Option<Box<OverlayState>>),
    /// An incremental change to individual networks or to the routing mesh.
    Parts {
        /// Networks that were added, removed or reconfigured.
        networks: ListChange<Shared<OverlayNetwork>>,
        /// Endpoint and service changes in the networks whose settings are unchanged.
        members: Vec<MembersChange>,
        /// Changes to the routing mesh.
        mesh: MeshChange,
    },
}

/// Endpoint and service changes in a network whose settings are unchanged.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MembersChange {
    network: NetworkId,
    endpoints: ListChange<Shared<OverlayEndpoint>>,
    services: ListChange<Shared<ServiceVip>>,
}

/// The difference between two states of the routing mesh.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MeshChange {
    /// A replacement for the entire mesh.
    Whole(Option<Shared<IngressState>>),
    /// Changes to published ports, if any.
    Ports(ListChange<IngressPort>),
    /// Changes to nodes and ports.
    NodesAndPorts(ListChange<Shared<MeshNode>>, ListChange<IngressPort>),
}

impl OverlayChange {
    /// Computes the difference between two states. Their lists must be sorted.
    pub fn between(old: Option<&OverlayState>, new: Option<&OverlayState>) -> Self {
        if old == new {
            return Self::Same;
        }
        let (Some(old), Some(new)) = (old, new) else { return Self::Whole(new.cloned().map(Box::new)) };
        if (&old.node_id, old.node_address) != (&new.node_id, new.node_address) {
            return Self::Whole(Some(Box::new(new.clone())));
        }
        let (mut networks, mut members) = (ListChange::default(), Vec::new());
        for network in &new.networks {
            let before = old.networks.iter().find(|old| old.id == network.id);
            match before.filter(|old| has_same_settings(old, network)) {
                None => networks.put.push(network.clone()),
                Some(old) if old == network => {}
                Some(old) => members.push(MembersChange {
                    network: network.id.clone(),
                    endpoints: ListChange::between(&old.endpoints, &network.endpoints),
                    services: ListChange::between(&old.services, &network.services),
                }),
            }
        }
        let is_there = |id: &NetworkId| new.networks.iter().any(|network| network.id == *id);
        networks.gone = old.networks.iter().map(|old| old.id.clone()).filter(|id| !is_there(id)).collect();
        let mesh = MeshChange::between(old.ingress.as_ref(), new.ingress.as_ref());
        Self::Parts { networks, members, mesh }
    }

    /// Applies the diff to the old state, producing the new one.
    pub fn apply(self, overlay: &mut Option<OverlayState>) {
        match (self, overlay) {
            (Self::Same, _) => {}
            (Self::Whole(new), overlay) => *overlay = new.map(|new| *new),
            (Self::Parts { networks, members, mesh }, Some(state)) => {
                networks.apply(&mut state.networks);
                for change in members {
                    if let Some(network) = state.networks.iter_mut().find(|n| n.id == change.network) {
                        change.endpoints.apply(&mut network.endpoints);
                        change.services.apply(&mut network.services);
                    }
                }
                mesh.apply(&mut state.ingress);
            }
            (Self::Parts { .. }, None) => {}
        }
    }
}

impl MeshChange {
    /// Applies the diff to the old mesh, producing the new one.
    pub fn apply(self, mesh: &mut Option<Shared<IngressState>>) {
        match (self, mesh) {
            (Self::Whole(new), mesh) => *mesh = new,
            (Self::Ports(ports), Some(mesh)) => ports.apply(&mut mesh.ports),
            (Self::NodesAndPorts(nodes, ports), Some(mesh)) => {
                nodes.apply(&mut mesh.nodes);
                ports.apply(&mut mesh.ports);
            }
            (Self::Ports(_) | Self::NodesAndPorts(..), None) => {}
        }
    }

    /// Computes the difference between two meshes.
    pub fn between(old: Option<&Shared<IngressState>>, new: Option<&Shared<IngressState>>) -> Self {
        if old == new {
            return Self::Ports(ListChange::default());
        }
        let settings = |mesh: &IngressState| (mesh.vni, mesh.encrypted, mesh.vxlan_port);
        let Some((old, new)) = old.zip(new).filter(|(old, new)| settings(old) == settings(new)) else {
            return Self::Whole(new.cloned());
        };
        let ports = ListChange::between(&old.ports, &new.ports);
        if old.nodes == new.nodes {
            Self::Ports(ports)
        } else {
            Self::NodesAndPorts(ListChange::between(&old.nodes, &new.nodes), ports)
        }
    }
}

fn has_same_settings(a: &OverlayNetwork, b: &OverlayNetwork) -> bool {
    // Destructure exhaustively so that adding a field causes a compile error here.
    let OverlayNetwork {
        id,
        name,
        team,
        vni,
        subnets,
        gateways,
        mtu,
        internal,
        encrypted,
        ingress,
        endpoints: _,
        services: _,
    } = a;
    (id, name, team) == (&b.id, &b.name, &b.team)
        && (vni, subnets, gateways, mtu, internal, encrypted, ingress)
            == (&b.vni, &b.subnets, &b.gateways, &b.mtu, &b.internal, &b.encrypted, &b.ingress)
}

impl Keyed for OverlayNetwork {
    type Key = NetworkId;

    fn key(&self) -> NetworkId {
        self.id.clone()
    }
}

impl Keyed for OverlayEndpoint {
    type Key = Option<IpAddr>;

    fn key(&self) -> Option<IpAddr> {
        self.addresses.first().copied()
    }
}

impl Keyed for ServiceVip {
    type Key = String;

    fn key(&self) -> String {
        self.name.clone()
    }
}

impl Keyed for MeshNode {
    type Key = u16;

    fn key(&self) -> u16 {
        self.index
    }
}

impl Keyed for IngressPort {
    type Key = (u16, Transport);

    fn key(&self) -> (u16, Transport) {
        (self.published, self.protocol)
    }
}
