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
        /// Changes to the networks.
        networks: NetworksChange,
        /// Changes to the routing mesh, if there is one.
        mesh: Option<MeshChange>,
    },
}

/// The difference between two lists of overlay networks.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct NetworksChange {
    /// Networks that were added, removed or reconfigured.
    networks: ListChange<Shared<OverlayNetwork>>,
    /// Endpoint and service changes in the networks whose settings are unchanged.
    members: Vec<MembersChange>,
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
    Whole(Shared<IngressState>),
    /// Changes to nodes and ports.
    Parts(ListChange<Shared<MeshNode>>, ListChange<IngressPort>),
}

impl OverlayChange {
    /// Computes the difference between two states. Their lists must be sorted.
    pub fn between(old: Option<&OverlayState>, new: Option<&OverlayState>) -> Self {
        if old == new {
            return Self::Same;
        }
        let (Some(old), Some(new)) = (old, new) else { return Self::Whole(new.cloned().map(Box::new)) };
        if (&old.node_id, old.node_address, old.ingress.is_some())
            != (&new.node_id, new.node_address, new.ingress.is_some())
        {
            return Self::Whole(Some(Box::new(new.clone())));
        }
        let mesh = old
            .ingress
            .as_ref()
            .zip(new.ingress.as_ref())
            .and_then(|(old, new)| MeshChange::between(old, new));
        Self::Parts { networks: NetworksChange::between(&old.networks, &new.networks), mesh }
    }

    /// Applies the diff to the old state, producing the new one.
    pub fn apply(self, overlay: &mut Option<OverlayState>) {
        match (self, overlay) {
            (Self::Same, _) | (Self::Parts { .. }, None) => {}
            (Self::Whole(new), overlay) => *overlay = new.map(|new| *new),
            (Self::Parts { networks, mesh }, Some(state)) => {
                networks.apply(&mut state.networks);
                if let Some((change, mesh)) = mesh.zip(state.ingress.as_mut()) {
                    change.apply(mesh);
                }
            }
        }
    }
}

impl NetworksChange {
    /// Computes the difference between two lists that are sorted by ID.
    pub fn between(old: &[Shared<OverlayNetwork>], new: &[Shared<OverlayNetwork>]) -> Self {
        let (mut networks, mut members) = (ListChange::between(old, new), Vec::new());
        networks.put.retain(|new| {
            let before = old.binary_search_by(|it| it.id.cmp(&new.id)).ok().map(|place| &old[place]);
            let Some(old) = before.filter(|old| has_same_settings(old, new)) else { return true };
            members.push(MembersChange {
                network: new.id.clone(),
                endpoints: ListChange::between(&old.endpoints, &new.endpoints),
                services: ListChange::between(&old.services, &new.services),
            });
            false
        });
        Self { networks, members }
    }

    /// Applies the diff to the old list, producing the new one.
    pub fn apply(self, networks: &mut Vec<Shared<OverlayNetwork>>) {
        self.networks.apply(networks);
        for change in self.members {
            if let Some(network) = networks.iter_mut().find(|it| it.id == change.network) {
                change.endpoints.apply(&mut network.endpoints);
                change.services.apply(&mut network.services);
            }
        }
    }
}

impl MeshChange {
    /// Computes the difference between two meshes, if there is one.
    pub fn between(old: &Shared<IngressState>, new: &Shared<IngressState>) -> Option<Self> {
        let settings = |mesh: &IngressState| (mesh.vni, mesh.encrypted, mesh.vxlan_port);
        (old != new).then(|| {
            if settings(old) != settings(new) {
                return Self::Whole(new.clone());
            }
            Self::Parts(
                ListChange::between(&old.nodes, &new.nodes),
                ListChange::between(&old.ports, &new.ports),
            )
        })
    }

    /// Applies the diff to the old mesh, producing the new one.
    pub fn apply(self, mesh: &mut Shared<IngressState>) {
        match self {
            Self::Whole(new) => *mesh = new,
            Self::Parts(nodes, ports) => {
                nodes.apply(&mut mesh.nodes);
                ports.apply(&mut mesh.ports);
            }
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
