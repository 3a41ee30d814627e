//! The difference between two states of the cluster's networks. Its size does not depend on what has stayed the same.

use super::{
    IngressPort, IngressState, OverlayEndpoint, OverlayNetwork, OverlayState, ServiceVip, Transport,
};
use crate::id::NetworkId;
use crate::list::{Keyed, ListChange};
use crate::shared::Shared;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The difference between two states of the cluster's networks.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub enum OverlayChange {
    /// Nothing.
    #[default]
    Same,
    /// Everything is new.
    Whole(Option<Box<OverlayState>>),
    /// Some networks, or the mesh, have changed.
    Parts {
        /// Networks that have come, gone, or got other settings.
        networks: ListChange<Shared<OverlayNetwork>>,
        /// What has changed in the others.
        members: Vec<MembersChange>,
        /// What has changed in the mesh.
        mesh: MeshChange,
    },
}

/// The changes in a network with unchanged settings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MembersChange {
    network: NetworkId,
    endpoints: ListChange<Shared<OverlayEndpoint>>,
    services: ListChange<Shared<ServiceVip>>,
}

/// The changes in the mesh.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MeshChange {
    /// Its nodes have changed.
    Whole(Option<Shared<IngressState>>),
    /// Its ports may have changed.
    Ports(ListChange<IngressPort>),
}

impl OverlayChange {
    /// The difference between two states, whose lists are sorted.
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

    /// Turns the old state into the new one.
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
                match (mesh, &mut state.ingress) {
                    (MeshChange::Whole(new), ingress) => *ingress = new,
                    (MeshChange::Ports(ports), Some(ingress)) => ports.apply(&mut ingress.ports),
                    (MeshChange::Ports(_), None) => {}
                }
            }
            (Self::Parts { .. }, None) => {}
        }
    }
}

impl MeshChange {
    fn between(old: Option<&Shared<IngressState>>, new: Option<&Shared<IngressState>>) -> Self {
        match (old, new) {
            (Some(old), Some(new)) if (old.vni, &old.nodes) == (new.vni, &new.nodes) => {
                Self::Ports(ListChange::between(&old.ports, &new.ports))
            }
            (None, None) => Self::Ports(ListChange::default()),
            _ => Self::Whole(new.cloned()),
        }
    }
}

fn has_same_settings(a: &OverlayNetwork, b: &OverlayNetwork) -> bool {
    // All fields are listed here, so that a new one cannot be forgotten.
    let OverlayNetwork { id, name, vni, subnets, gateways, mtu, internal, endpoints: _, services: _ } = a;
    (id, name, vni, subnets, gateways, mtu, internal)
        == (&b.id, &b.name, &b.vni, &b.subnets, &b.gateways, &b.mtu, &b.internal)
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

impl Keyed for IngressPort {
    type Key = (u16, Transport);

    fn key(&self) -> (u16, Transport) {
        (self.published, self.protocol)
    }
}
