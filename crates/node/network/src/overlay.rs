//! Reconciles this node's overlay networks with the latest cluster state.
//!
//! Each overlay network with a local container has a bridge (`gov<VNI>`) that holds the gateway address, and
//! a VXLAN device (`gvx<VNI>`) with a static entry for each remote container. There is no MAC learning or
//! flooding. The gateway address is the same on every node and has no tunnel entry, so containers always use
//! their local gateway and need no second interface for external traffic. The routing mesh has its own
//! node-only VXLAN device (`gmesh`); see [`mesh`]. The VXLAN packets of an encrypted network travel through
//! WireGuard. The ingress network has no VXLAN device, because only its own node connects to a container.
//!
//! A new state is applied in two steps. [`Networks::learn_overlay`] records it, which is cheap and takes
//! effect for new containers. [`Networks::follow_overlay`] then updates existing resources. Both are
//! incremental, so the cost of adding a service does not depend on the number of services.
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
use crate::wireguard::WireGuard;
use gantry_linux::netlink::Socket;
use gantry_linux::netlink::address::Address;
use gantry_model::id::{NetworkId, SandboxId};
use gantry_model::overlay::{OverlayNetwork, OverlayState, Subnet};
use gantry_model::shared::Shared;
use links::Links;
use parking_lot::{Mutex, MutexGuard};
use plan::Underlay;
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use tables::SandboxTable;
use vip::Services;

/// The MTU that every IPv4 host must support (RFC 791).
const MIN_MTU: u32 = 576;
/// Name of the routing mesh's VXLAN device.
pub const MESH_LINK: &str = "gmesh";

const BRIDGE_PREFIX: &str = "gov";
const TUNNEL_PREFIX: &str = "gvx";

/// Returns the bridge name for an overlay network.
pub fn bridge_link(vni: u32) -> String {
    format!("{BRIDGE_PREFIX}{vni}")
}

/// Returns the VXLAN device name for an overlay network.
pub fn tunnel_link(vni: u32) -> String {
    format!("{TUNNEL_PREFIX}{vni}")
}

/// This node's copy of the cluster network state, and a record of the parts already applied to the kernel.
#[derive(Debug)]
pub struct Overlay {
    port: u16,
    table: String,
    node_address: Option<IpAddr>,
    pub(crate) wireguard: WireGuard,
    known: Mutex<OverlayCache>,
    /// The link configuration most recently applied to the kernel. The lock is held while links are modified.
    applying: Mutex<Option<Links>>,
    /// The last fully applied state. The lock is held during reconciliation.
    following: Mutex<Option<Arc<OverlayState>>>,
}

#[derive(Debug, Default)]
struct OverlayCache {
    state: Option<Arc<OverlayState>>,
    /// This node's connection to the others, as last seen in the kernel.
    underlay: Option<Underlay>,
    /// Whether the MTU of a bridge has changed since the containers' interfaces were last updated.
    is_mtu_changed: bool,
    /// The services on each network. If a cluster update leaves a network's services unchanged, the existing
    /// `Arc` is kept.
    services: HashMap<NetworkId, Arc<Services>>,
    /// The contents of each sandbox's nftables table. A sandbox has no entry while its table is being
    /// written.
    tables: HashMap<SandboxId, SandboxTable>,
    /// Addresses of local draining tasks that are now being stopped.
    closed: BTreeSet<IpAddr>,
}

impl Overlay {
    pub(crate) fn new(config: &NetworkConfig) -> Self {
        Self {
            port: config.vxlan_port,
            table: config.table.clone(),
            node_address: config.node_address,
            wireguard: WireGuard::new(config),
            known: Mutex::default(),
            applying: Mutex::default(),
            following: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, OverlayCache> {
        self.known.lock()
    }

    /// Locks the last applied state. Hold the guard during reconciliation.
    pub(crate) fn followed(&self) -> MutexGuard<'_, Option<Arc<OverlayState>>> {
        self.following.lock()
    }

    /// Records a new cluster state, or clears it if `state` is `None`.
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
            known.underlay = None;
        }
        if !known.closed.is_empty() {
            let leaving = state.as_ref().map(mesh::leaving_here).unwrap_or_default();
            known.closed.retain(|address| leaving.contains(address));
        }
        known.state = state.map(Arc::new);
    }

    /// Records that the task with these addresses is being stopped. Returns whether the mesh needs an update.
    pub(crate) fn close(&self, addresses: &[IpAddr]) -> bool {
        let mut known = self.lock();
        let leaving = known.state.as_deref().map(mesh::leaving_here).unwrap_or_default();
        let before = known.closed.len();
        known.closed.extend(addresses.iter().copied().filter(|address| leaving.contains(address)));
        known.closed.len() > before
    }

    /// Returns the latest cluster state.
    pub(crate) fn state(&self) -> Option<Arc<OverlayState>> {
        self.lock().state.clone()
    }

    /// Looks up an overlay network by ID or name.
    pub(crate) fn network(&self, reference: &str) -> Option<Shared<OverlayNetwork>> {
        let state = self.state()?;
        let by_id = state.networks.iter().find(|network| network.id.as_str() == reference);
        by_id.or_else(|| state.networks.iter().find(|network| network.name == reference)).cloned()
    }

    /// Returns the overlay subnets, which local networks must not overlap.
    pub(crate) fn subnets(&self) -> Vec<Subnet> {
        let known = self.lock();
        known.state.iter().flat_map(|state| &state.networks).flat_map(|n| n.subnets.iter().copied()).collect()
    }

    /// Returns a network's MTU.
    pub(crate) fn mtu(&self, host: &Host, network: &OverlayNetwork) -> Result<u32> {
        Ok(self.underlay(host)?.network_mtu(network))
    }

    /// Returns the MTU of the node's uplink.
    pub(crate) fn uplink_mtu(&self, host: &Host) -> Result<u32> {
        let address = self.state().map(|state| state.node_address).filter(|address| !address.is_loopback());
        host.uplink_mtu(address.or(self.node_address))
    }

    /// Returns the cluster's VXLAN port.
    pub(crate) fn vxlan_port(&self) -> u16 {
        self.state().and_then(|state| state.ingress.as_ref()?.vxlan_port).unwrap_or(self.port)
    }

    /// Describes the network that carries the tunnels.
    pub(crate) fn underlay(&self, host: &Host) -> Result<Underlay> {
        let (state, cached) = {
            let known = self.lock();
            (known.state.clone(), known.underlay)
        };
        let address = state.as_ref().map(|state| state.node_address);
        let own = match cached {
            Some(own) => own,
            None => {
                let addresses = host.route("addresses", Socket::addresses)?;
                let own = Underlay {
                    mtu: self.uplink_mtu(host)?,
                    is_ipv6: address.is_some_and(|address| address.is_ipv6()),
                    has_address: addresses.iter().any(|own| Some(own.ip) == address),
                    vxlan_port: self.port,
                };
                *self.lock().underlay.insert(own)
            }
        };
        let nodes = state.iter().flat_map(|state| &state.ingress).flat_map(|mesh| &mesh.nodes);
        let others = nodes.filter(|node| Some(node.address) != address).filter_map(|node| node.mtu);
        Ok(Underlay {
            mtu: others.fold(own.mtu, u32::min).max(MIN_MTU),
            vxlan_port: self.vxlan_port(),
            ..own
        })
    }

    /// Returns whether the MTU of a bridge has changed since the last call.
    pub(crate) fn take_mtu_change(&self) -> bool {
        std::mem::take(&mut self.lock().is_mtu_changed)
    }

    /// Returns the firewall settings for the overlay bridges.
    pub(crate) fn bridge_rules(&self) -> Vec<BridgeRules> {
        let known = self.lock();
        let rules = |network: &Shared<OverlayNetwork>| BridgeRules {
            link: bridge_link(network.vni),
            subnets: network.subnets.iter().map(|subnet| subnet.network()).collect(),
            icc: !network.ingress,
            masquerade: !network.internal,
            sources: Vec::new(),
            internal: network.internal,
            wakes: plan::wakes(network).collect(),
        };
        known.state.iter().flat_map(|state| &state.networks).map(rules).collect()
    }

    /// Returns the firewall settings for the routing mesh.
    pub(crate) fn mesh_rules(&self, probe_port: u16) -> Option<MeshRules> {
        let known = self.lock();
        Some(MeshRules { probe_port, ..mesh::rules(known.state.as_ref()?, &known.closed)? })
    }
}

/// Builds a /32 or /128 address for the mesh link.
pub(crate) fn host_address(link: u32, ip: IpAddr) -> Address {
    Address { link, ip, prefix: if ip.is_ipv4() { 32 } else { 128 } }
}
