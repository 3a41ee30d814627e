//! Cluster networks on this node: the last state from the cluster, and how the kernel is made to match it.
//!
//! Each overlay network with a container on this node has a bridge (`gov` and the VNI), which has the
//! network's gateway address, and a VXLAN device (`gvx` and the VNI) with one static entry for each container
//! on other nodes. Nothing is learned or flooded. The gateway has the same address on every node, but no
//! tunnel entry leads to it. So each container uses the gateway of its own node, and reaches the outside
//! through that node without a second interface. The routing mesh has its own VXLAN device (`gmesh`), which
//! only nodes use; see [`mesh`].
//!
//! A new state is applied in two steps. [`Networks::learn_overlay`] stores it, which costs next to nothing;
//! from then on, new containers are created for this state. [`Networks::follow_overlay`] updates everything
//! that exists. Both write only the differences. So the cost of one more service does not depend on how many
//! there are.
//!
//! [`Networks::learn_overlay`]: crate::Networks::learn_overlay
//! [`Networks::follow_overlay`]: crate::Networks::follow_overlay

mod links;
pub mod mesh;
pub(crate) mod names;
pub mod plan;
mod tables;
pub mod vip;

use crate::config::NetworkConfig;
use crate::error::Result;
use crate::firewall::{BridgeRules, MeshRules};
use crate::host::Host;
use gantry_linux::netlink::address::Address;
use gantry_model::id::{NetworkId, SandboxId};
use gantry_model::overlay::{OverlayNetwork, OverlayState, Subnet};
use gantry_model::shared::Shared;
use links::Links;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use tables::SandboxTable;
use vip::Services;

/// How much of each packet VXLAN needs over IPv4 and Ethernet. Over IPv6 it is 20 bytes more.
pub const VXLAN_OVERHEAD: u32 = 50;
/// Link of the routing mesh.
pub const MESH_LINK: &str = "gmesh";

pub(crate) const BRIDGE_PREFIX: &str = "gov";
pub(crate) const TUNNEL_PREFIX: &str = "gvx";

/// Name of the bridge of an overlay network.
pub fn bridge_link(vni: u32) -> String {
    format!("{BRIDGE_PREFIX}{vni}")
}

/// Name of the VXLAN device of an overlay network.
pub fn tunnel_link(vni: u32) -> String {
    format!("{TUNNEL_PREFIX}{vni}")
}

/// The known state of the cluster networks.
#[derive(Debug)]
pub struct Overlay {
    port: u16,
    table: String,
    node_address: Option<IpAddr>,
    known: Mutex<OverlayCache>,
    /// The present links. The lock is held while links are changed.
    applying: Mutex<Option<Links>>,
    /// The state that this node matches. The lock is held while the node is updated.
    following: Mutex<Option<Arc<OverlayState>>>,
}

#[derive(Debug, Default)]
struct OverlayCache {
    state: Option<Arc<OverlayState>>,
    underlay_mtu: Option<u32>,
    /// The services of each network. If they do not change, the same object is kept.
    services: HashMap<NetworkId, Arc<Services>>,
    /// The tables of sandboxes. A table that is being written is not in here.
    tables: HashMap<SandboxId, SandboxTable>,
    /// The addresses of this node's leaving tasks that are being stopped.
    closed: BTreeSet<IpAddr>,
}

impl Overlay {
    pub(crate) fn new(config: &NetworkConfig) -> Self {
        Self {
            port: config.vxlan_port,
            table: config.table.clone(),
            node_address: config.node_address,
            known: Mutex::default(),
            applying: Mutex::default(),
            following: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, OverlayCache> {
        self.known.lock()
    }

    /// Locks the state that this node currently matches. Hold the guard while the node is updated.
    pub(crate) fn followed(&self) -> MutexGuard<'_, Option<Arc<OverlayState>>> {
        self.following.lock()
    }

    /// Stores a new state, or that there is none.
    pub(crate) fn learn(&self, state: Option<OverlayState>) {
        let mut known = self.lock();
        let before = known.state.take();
        let old = std::mem::take(&mut known.services);
        let is_as_before = |network: &Shared<OverlayNetwork>| {
            before.iter().flat_map(|state| &state.networks).any(|before| before.is_same(network))
        };
        let services = state.iter().flat_map(|state| &state.networks).map(|network| {
            let id = &network.id;
            let old = old.get(id);
            let services = match old.filter(|_| is_as_before(network)) {
                Some(same) => Arc::clone(same),
                None => {
                    let new = Services::from_network(network);
                    old.filter(|old| ***old == new).cloned().unwrap_or_else(|| Arc::new(new))
                }
            };
            (id.clone(), services)
        });
        known.services = services.collect();
        let address = |state: Option<&OverlayState>| state.map(|state| state.node_address);
        if address(before.as_deref()) != address(state.as_ref()) {
            known.underlay_mtu = None;
        }
        if !known.closed.is_empty() {
            let leaving = state.as_ref().map(mesh::leaving_here).unwrap_or_default();
            known.closed.retain(|address| leaving.contains(address));
        }
        known.state = state.map(Arc::new);
    }

    /// Notes that the task with these addresses is being stopped. Returns whether that is news for the mesh.
    pub(crate) fn close(&self, addresses: &[IpAddr]) -> bool {
        let mut known = self.lock();
        let leaving = known.state.as_deref().map(mesh::leaving_here).unwrap_or_default();
        let before = known.closed.len();
        known.closed.extend(addresses.iter().copied().filter(|address| leaving.contains(address)));
        known.closed.len() > before
    }

    /// The last state from the cluster.
    pub(crate) fn state(&self) -> Option<Arc<OverlayState>> {
        self.lock().state.clone()
    }

    /// A network by id or name.
    pub(crate) fn network(&self, reference: &str) -> Option<Shared<OverlayNetwork>> {
        let state = self.state()?;
        let by_id = state.networks.iter().find(|network| network.id.as_str() == reference);
        by_id.or_else(|| state.networks.iter().find(|network| network.name == reference)).cloned()
    }

    /// Subnets that local networks must not take.
    pub(crate) fn subnets(&self) -> Vec<Subnet> {
        let known = self.lock();
        known.state.iter().flat_map(|state| &state.networks).flat_map(|n| n.subnets.iter().copied()).collect()
    }

    /// MTU of a network.
    pub(crate) fn mtu(&self, host: &Host, network: &OverlayNetwork) -> Result<u32> {
        match network.mtu {
            Some(mtu) => Ok(mtu),
            None => self.tunnel_mtu(host),
        }
    }

    /// MTU inside the tunnels.
    pub(crate) fn tunnel_mtu(&self, host: &Host) -> Result<u32> {
        let (cached, address) = {
            let known = self.lock();
            let address = known.state.as_ref().map(|state| state.node_address);
            // A node that nobody reaches has no tunnels yet. Its networks already leave room for them.
            (known.underlay_mtu, address.filter(|address| !address.is_loopback()))
        };
        let underlay = match cached {
            Some(mtu) => mtu,
            None => host.uplink_mtu(address.or(self.node_address))?,
        };
        self.lock().underlay_mtu = Some(underlay);
        Ok(underlay
            - if address.is_some_and(|ip| ip.is_ipv6()) { VXLAN_OVERHEAD + 20 } else { VXLAN_OVERHEAD })
    }

    /// The rules for the bridges of overlay networks.
    pub(crate) fn bridge_rules(&self) -> Vec<BridgeRules> {
        let known = self.lock();
        let rules = |network: &Shared<OverlayNetwork>| BridgeRules {
            link: bridge_link(network.vni),
            subnets: network.subnets.iter().map(|subnet| subnet.network()).collect(),
            icc: true,
            masquerade: !network.internal,
            sources: Vec::new(),
            internal: network.internal,
            wakes: plan::wakes(network).collect(),
        };
        known.state.iter().flat_map(|state| &state.networks).map(rules).collect()
    }

    /// The rules for the mesh.
    pub(crate) fn mesh_rules(&self) -> Option<MeshRules> {
        let known = self.lock();
        mesh::rules(known.state.as_ref()?, &known.closed)
    }
}

/// The address of a link, for the mesh.
pub(crate) fn host_address(link: u32, ip: IpAddr) -> Address {
    Address { link, ip, prefix: if ip.is_ipv4() { 32 } else { 128 } }
}
