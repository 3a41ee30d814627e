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

pub mod mesh;
pub(crate) mod names;
pub mod plan;
mod tables;
pub mod vip;

use crate::config::NetworkConfig;
use crate::error::{NetworkError, Result};
use crate::firewall::{BridgeRules, MeshRules};
use crate::host::{self, Host};
use crate::networks::Networks;
use gantry_linux::netlink::Message;
use gantry_linux::netlink::address::Address;
use gantry_linux::netlink::link::{Change, Kind, NewLink, OuterFragments, change};
use gantry_linux::netlink::neighbour::{FdbEntry, Neighbour};
use gantry_model::network::{IpamConfig, Network, NetworkSpec};
use gantry_model::overlay::{
    IngressPort, IngressTask, IpFamily, OverlayNetwork, OverlayState, Subnet, Transport,
};
use gantry_model::shared::Shared;
use parking_lot::{Mutex, MutexGuard};
use plan::{DesiredLinks, ObservedLinks, Peer, Step, TunnelLink};
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tables::SandboxTable;
use vip::Services;

/// How much of each packet VXLAN needs over IPv4 and Ethernet. Over IPv6 it is 20 bytes more.
pub const VXLAN_OVERHEAD: u32 = 50;
/// Link of the routing mesh.
pub const MESH_LINK: &str = "gmesh";

/// A change assumes that the links are as they were left. But someone else may have changed them, so they are
/// checked within this time after it.
const LINK_RECHECK_DELAY: Duration = Duration::from_secs(5);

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
    services: HashMap<String, Arc<Services>>,
    /// The tables of sandboxes. A table that is being written is not in here.
    tables: HashMap<String, SandboxTable>,
    /// The addresses of this node's leaving tasks that are being stopped.
    closed: BTreeSet<IpAddr>,
}

/// The links after the last change.
#[derive(Debug)]
struct Links {
    desired: DesiredLinks,
    /// Whether all of them were checked since the last change.
    is_checked: bool,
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

    fn links(&self) -> MutexGuard<'_, Option<Links>> {
        self.applying.lock()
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
            let id = network.id.as_str();
            let old = old.get(id);
            let services = match old.filter(|_| is_as_before(network)) {
                Some(same) => Arc::clone(same),
                None => {
                    let new = Services::from_network(network);
                    old.filter(|old| ***old == new).cloned().unwrap_or_else(|| Arc::new(new))
                }
            };
            (id.to_owned(), services)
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
    fn close(&self, addresses: &[IpAddr]) -> bool {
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

/// Starts the thread that checks the links after changes, so that no change waits for that. It ends with the last user of the
/// network layer.
pub(crate) fn watch(networks: Weak<Networks>) {
    std::thread::spawn(move || {
        while let Some(networks) = networks.upgrade() {
            let is_due = networks.overlay.links().as_ref().is_none_or(|links| !links.is_checked);
            if is_due && let Err(error) = networks.check_overlay() {
                let cause = crate::chain(&error);
                tracing::warn!(cause, "cluster networks are not whole; trying again");
            }
            drop(networks);
            std::thread::sleep(LINK_RECHECK_DELAY);
        }
    });
}

/// A worker's description of an overlay network. Only managers know the rest.
fn described(network: &OverlayNetwork) -> Network {
    let config = |subnet: &Subnet| {
        let gateway = network.gateways.iter().find(|gateway| subnet.contains(**gateway));
        IpamConfig {
            subnet: subnet.to_string(),
            gateway: gateway.map(ToString::to_string).unwrap_or_default(),
            ..IpamConfig::default()
        }
    };
    let has_ipv6 = network.subnets.iter().any(|subnet| subnet.family() == IpFamily::V6);
    let mut spec = NetworkSpec {
        name: network.name.clone(),
        driver: "overlay".to_owned(),
        scope: "swarm".to_owned(),
        internal: network.internal,
        enable_ipv6: Some(has_ipv6),
        ..NetworkSpec::default()
    };
    spec.ipam.driver = "default".to_owned();
    spec.ipam.config = network.subnets.iter().map(config).collect();
    Network { id: network.id.to_string(), created: gantry_model::time::NEVER.to_owned(), spec }
}

impl Networks {
    /// The cluster's networks that containers of this node use, as far as a worker knows them.
    pub fn overlays(&self) -> Vec<Network> {
        let Some(state) = self.overlay.state() else { return Vec::new() };
        let is_used = |network: &&Shared<OverlayNetwork>| !self.members(network.id.as_str()).is_empty();
        state.networks.iter().filter(is_used).map(|network| described(network)).collect()
    }

    /// Makes this node match the cluster's state: tunnels, services, names, mesh. May be repeated. The state
    /// is kept on disk, and applied again after a restart even without a manager.
    pub fn apply_overlay(&self, state: OverlayState) -> Result<()> {
        self.learn_overlay(state);
        self.follow_overlay()
    }

    /// Stores the cluster's state. From now on, new containers are created for it.
    /// [`Networks::follow_overlay`] does the rest.
    pub fn learn_overlay(&self, state: OverlayState) {
        self.overlay.learn(Some(state));
    }

    /// Makes this node match the last state that was stored.
    pub fn follow_overlay(&self) -> Result<()> {
        let mut followed = self.overlay.following.lock();
        let Some(state) = self.overlay.state() else { return Ok(()) };
        // After a failure the present state is unknown, so everything is derived again.
        let old = followed.take();
        self.apply_known(old.as_deref(), Some(&state))?;
        // This comes last. If the node dies before, it gets the state again; and the other nodes wait for
        // this one.
        self.store.overlay.keep(&state)?;
        *followed = Some(state);
        Ok(())
    }

    /// Leaves the cluster: removes all its networks, names and ports from this node.
    pub fn leave_overlay(&self) -> Result<()> {
        let mut followed = self.overlay.following.lock();
        self.store.overlay.forget()?;
        self.overlay.learn(None);
        self.apply_known(followed.take().as_deref(), None)
    }

    /// Takes the cluster's networks out of the kernel. The saved state stays for the next start.
    pub(crate) fn withdraw_overlay(&self) -> Result<()> {
        let mut followed = self.overlay.following.lock();
        self.overlay.learn(None);
        self.apply_known(followed.take().as_deref(), None)
    }

    /// Updates the node from one state to another.
    pub(crate) fn apply_known(&self, old: Option<&OverlayState>, state: Option<&OverlayState>) -> Result<()> {
        self.sync_overlay()?;
        self.follow_table()?;
        self.hold_ingress_ports(state)?;
        let updated = self.update_sandboxes(&self.sandboxes());
        self.dns.set_cluster(state.map_or(&[], |state| &state.networks));
        // The table may have been written from a newer state than `state`, and lead to tasks that only that one has.
        if let Some(newest) = self.overlay.state() {
            mesh::forget_stale(&self.host, old, &newest);
        }
        updated
    }

    fn hold_ingress_ports(&self, state: Option<&OverlayState>) -> Result<()> {
        let ports =
            state.and_then(|state| state.ingress.as_ref()).map_or(&[] as &[_], |ingress| &ingress.ports);
        let wanted: BTreeSet<_> =
            ports.iter().map(|port| (port.protocol, port.published, port.host_ip)).collect();
        let mut inner = self.lock();
        let ports = &mut inner.ports;
        self.outside(|| ports.hold_ingress(&wanted))?;
        drop(inner);
        self.forward_ports()
    }

    /// Fails if a container or a process of this node already answers at a port that is to join the routing mesh.
    pub fn check_mesh_port(&self, protocol: Transport, port: u16, host_ip: Option<IpAddr>) -> Result<()> {
        let inner = self.lock();
        self.outside(|| inner.ports.check_ingress(protocol, port, host_ip))?
    }

    /// The ports of the routing mesh at which this node answers for a container with one of these addresses.
    pub fn mesh_ports(&self, addresses: &[IpAddr]) -> Vec<IngressPort> {
        let Some(state) = self.overlay.state() else { return Vec::new() };
        let leads_there = |task: &IngressTask| {
            task.node == state.node_id && task.addresses.iter().any(|address| addresses.contains(address))
        };
        let ports = state.ingress.iter().flat_map(|ingress| &ingress.ports);
        ports.filter(|port| port.tasks.iter().chain(&port.leaving).any(leads_there)).cloned().collect()
    }

    /// Is called before a task with these addresses is stopped. Until then it takes what other nodes still send
    /// to it through the mesh. From now on that is passed on.
    pub fn close_in_mesh(&self, addresses: &[IpAddr]) -> Result<()> {
        if !self.overlay.close(addresses) {
            return Ok(());
        }
        self.follow_table()?;
        // Datagrams stay with their target until it is forgotten.
        let has_datagrams = |state: &Arc<OverlayState>| {
            state
                .ingress
                .iter()
                .flat_map(|ingress| &ingress.ports)
                .any(|port| port.protocol == Transport::Udp && !port.leaving.is_empty())
        };
        if let Some(state) = self.overlay.state().filter(has_datagrams) {
            mesh::forget_stale(&self.host, None, &state);
        }
        Ok(())
    }

    /// Whether the links of an overlay network exist. Waits for a running change first: it may not know about
    /// the caller's container yet, and be about to delete the links.
    pub(crate) fn has_overlay_link(&self, bridge: &str) -> Result<bool> {
        let _order = self.overlay.links();
        Ok(self.host.link(bridge)?.is_some())
    }

    /// Makes links, tunnel entries and routes match the state. Writes only the differences if possible.
    fn sync_overlay(&self) -> Result<()> {
        self.sync_from(&mut self.overlay.links())
    }

    /// The same, but looks at what the kernel really has. The cost depends on the number of containers.
    pub(crate) fn check_overlay(&self) -> Result<()> {
        let mut links = self.overlay.links();
        *links = None;
        self.sync_from(&mut links)
    }

    fn sync_from(&self, links: &mut Option<Links>) -> Result<()> {
        let state = self.overlay.state();
        let local: BTreeSet<String> = {
            let inner = self.lock();
            let endpoints = inner.sandboxes.values().flat_map(|r| &r.endpoints);
            endpoints.map(|e| e.endpoint.network_id.clone()).collect()
        };
        let believed = links.take();
        if believed.is_none() {
            // The uplink may have changed.
            self.overlay.lock().underlay_mtu = None;
        }
        let mtu = if state.is_some() { self.overlay.tunnel_mtu(&self.host)? } else { 0 };
        let desired = state.as_ref().map(|state| plan::desired(state, &local, mtu)).unwrap_or_default();
        if let Some(Links { desired: old, .. }) = believed
            && plan::differ_in_peers_only(&old, &desired)
        {
            match self.change_peers(&old, &desired) {
                Ok(()) => {
                    *links = Some(Links { desired, is_checked: false });
                    return Ok(());
                }
                Err(error) => {
                    tracing::debug!(
                        cause = crate::chain(&error),
                        "the tunnels are not as they were left; looking at all"
                    );
                }
            }
        }
        self.sync_links(&desired)?;
        *links = Some(Links { desired, is_checked: true });
        Ok(())
    }

    /// Checks all links and corrects them.
    fn sync_links(&self, desired: &DesiredLinks) -> Result<()> {
        let observed = self.observe()?;
        let mut failure = None;
        for step in plan::plan(desired, &observed) {
            // If one step fails, the others must still run. The next call repeats the failed one.
            if let Err(error) = self.apply_step(&step) {
                tracing::warn!(
                    ?step,
                    cause = crate::chain(&error),
                    "a step towards the cluster's networks failed"
                );
                failure = Some(error);
            }
        }
        if let Err(error) = self.apply_entries(desired) {
            failure = Some(error);
        }
        if let Err(error) = mesh::apply(&self.host, desired) {
            failure = Some(error);
        }
        failure.map_or(Ok(()), Err)
    }

    fn observe(&self) -> Result<ObservedLinks> {
        let links = self.host.route("links", |socket| socket.links())?;
        Ok(plan::observed(&links))
    }

    fn apply_step(&self, step: &Step) -> Result<()> {
        match step {
            Step::Delete(names) => self.host.delete_links(names),
            Step::Bridge(bridge) => {
                let alias = format!("{}:vni-{}", self.config.table, bridge.vni);
                self.host.ensure_bridge(&bridge.name, &bridge.addresses, bridge.mtu, &alias)
            }
            Step::Tunnel(tunnel) => self.make_tunnel(tunnel),
            Step::Mtu(name, mtu) => self.host.route(name, |socket| {
                let Some(link) = socket.link(name)? else { return Ok(()) };
                socket.request(change(link.index, Change { mtu: Some(*mtu), ..Change::default() }))
            }),
        }
    }

    fn make_tunnel(&self, tunnel: &TunnelLink) -> Result<()> {
        let name = tunnel.name.as_str();
        let master = match &tunnel.bridge {
            Some(bridge) => self.host.link(bridge)?.map(|link| link.index),
            None => None,
        };
        let kind = Kind::Vxlan {
            vni: tunnel.vni,
            port: self.overlay.port,
            local: tunnel.local,
            proxy: tunnel.bridge.is_some(),
            // In the mesh, the outer packet has the same fragmentation setting as the inner one, so that
            // probes and TCP notice a path that is too narrow. The outer packets of containers may be
            // fragmented, which is slow but works.
            fragments: if tunnel.bridge.is_some() {
                OuterFragments::Allowed
            } else {
                OuterFragments::Inherit
            },
        };
        let mac = tunnel.mac;
        let new = NewLink { mtu: Some(tunnel.mtu), mac, master, up: true, ..NewLink::new(name, kind) };
        self.host.route(name, |socket| socket.request(new.message()))?;
        if tunnel.bridge.is_none() {
            self.host.relax_link(name)?;
        }
        Ok(())
    }

    /// Writes the tunnel entries that differ from the kernel's.
    fn apply_entries(&self, desired: &DesiredLinks) -> Result<()> {
        for tunnel in &desired.tunnels {
            self.host.route(&tunnel.name, |socket| {
                let Some(link) = socket.link(&tunnel.name)? else { return Ok(()) };
                let there = Entries {
                    neighbours: socket.neighbours(link.index)?.into_iter().collect(),
                    forwards: socket.fdb_entries(link.index)?.into_iter().collect(),
                };
                let wanted = Entries::for_peers(tunnel, link.index, &tunnel.peers);
                host::first(socket.batch(wanted.differences(&there))?)
            })?;
        }
        Ok(())
    }

    /// Adds entries for new members behind a tunnel, and removes those of members that are gone.
    fn change_peers(&self, old: &DesiredLinks, new: &DesiredLinks) -> Result<()> {
        for (old, new) in old.tunnels.iter().zip(&new.tunnels).filter(|(old, new)| old.peers != new.peers) {
            let (was, is): (BTreeSet<Peer>, BTreeSet<Peer>) =
                (old.peers.iter().copied().collect(), new.peers.iter().copied().collect());
            let there = self.host.route(&new.name, |socket| {
                let Some(link) = socket.link(&new.name)? else { return Ok(false) };
                let gone = Entries::for_peers(new, link.index, was.difference(&is));
                let come = Entries::for_peers(new, link.index, is.difference(&was));
                host::first(socket.batch(come.differences(&gone))?).map(|()| true)
            })?;
            if !there {
                return Err(NetworkError::NoBridge(new.name.clone()));
            }
        }
        Ok(())
    }
}

/// The entries of a tunnel.
struct Entries {
    neighbours: BTreeSet<Neighbour>,
    forwards: BTreeSet<FdbEntry>,
}

impl Entries {
    fn for_peers<'p>(
        tunnel: &TunnelLink,
        link: u32,
        peers: impl IntoIterator<Item = &'p Peer> + Clone,
    ) -> Self {
        let ports = tunnel.bridge.is_some();
        let neighbour = |peer: &Peer| Neighbour { link, ip: peer.ip, mac: peer.mac };
        let forwards = |peer: &Peer| {
            let own = FdbEntry { link, mac: peer.mac, tunnel: Some(peer.node) };
            [Some(own), ports.then_some(FdbEntry { tunnel: None, ..own })]
        };
        Self {
            neighbours: peers.clone().into_iter().map(neighbour).collect(),
            forwards: peers.into_iter().flat_map(forwards).flatten().collect(),
        }
    }

    /// The changes that turn `there` into these entries.
    fn differences(&self, there: &Self) -> Vec<Message> {
        differences(&self.neighbours, &there.neighbours, &self.forwards, &there.forwards)
    }
}

/// Removals come first. If the tunnel endpoint of an entry has changed, a later removal would delete the new
/// entry.
fn differences(
    wanted_neighbours: &BTreeSet<Neighbour>,
    neighbours: &BTreeSet<Neighbour>,
    wanted_forwards: &BTreeSet<FdbEntry>,
    forwards: &BTreeSet<FdbEntry>,
) -> Vec<Message> {
    let mut batch = Vec::new();
    batch.extend(forwards.difference(wanted_forwards).map(FdbEntry::delete));
    batch.extend(neighbours.difference(wanted_neighbours).map(Neighbour::delete));
    batch.extend(wanted_forwards.difference(forwards).map(FdbEntry::add));
    batch.extend(wanted_neighbours.difference(neighbours).map(Neighbour::add));
    batch
}

/// The address of a link, for the mesh.
pub(crate) fn host_address(link: u32, ip: IpAddr) -> Address {
    Address { link, ip, prefix: if ip.is_ipv4() { 32 } else { 128 } }
}
