//! Computes the links that cluster networks need on this node, and the steps to reach that state. Performs no
//! I/O.

use super::{MESH_LINK, bridge_link, tunnel_link};
use gantry_linux::netlink::link::{Link, Mac};
use gantry_model::id::NetworkId;
use gantry_model::overlay::{
    IngressState, MESH_POOL, MESH_POOL_6, MeshNode, OverlayNetwork, OverlayState, Subnet,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The links that should exist on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DesiredLinks {
    /// One bridge per overlay network with a local container.
    pub bridges: Vec<BridgeLink>,
    /// VXLAN devices, including the mesh's.
    pub tunnels: Vec<TunnelLink>,
    /// The routing mesh, or `None` if this node has no mesh tunnel.
    pub mesh: Option<Mesh>,
}

/// A bridge of an overlay network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BridgeLink {
    /// Name of the link.
    pub name: String,
    /// VXLAN network identifier.
    pub vni: u32,
    /// The bridge's IP addresses, with their prefix lengths.
    pub addresses: Vec<Subnet>,
    /// MTU in bytes.
    pub mtu: u32,
}

/// A VXLAN device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TunnelLink {
    /// Name of the link.
    pub name: String,
    /// VXLAN network identifier.
    pub vni: u32,
    /// This node's tunnel endpoint address.
    pub local: IpAddr,
    /// The bridge to attach to, or `None` for the mesh.
    pub bridge: Option<String>,
    /// A fixed MAC address, if other nodes need to know it.
    pub mac: Option<Mac>,
    /// MTU in bytes.
    pub mtu: u32,
    /// The remote peers reachable through the tunnel.
    pub peers: Vec<Peer>,
}

/// A remote address reachable through a tunnel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    /// The peer's IP address inside the tunnel.
    pub ip: IpAddr,
    /// The peer's MAC address.
    pub mac: Mac,
    /// Tunnel endpoint address of the peer's node.
    pub node: IpAddr,
}

/// The routing mesh's address pools and member nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mesh {
    /// Mesh address pools, one per IP family used by published services.
    pub pools: Vec<Subnet>,
    /// This node.
    pub own: MeshNode,
    /// The other nodes.
    pub others: Vec<MeshNode>,
}

/// Derives the desired links. `local` holds the IDs of the networks with a container on this node. A node
/// with a loopback address is a single-node cluster, so it gets no tunnels and opens no VXLAN port.
pub fn desired(state: &OverlayState, local: &BTreeSet<NetworkId>, tunnel_mtu: u32) -> DesiredLinks {
    let mut desired = DesiredLinks::default();
    let is_alone = state.node_address.is_loopback();
    for network in state.networks.iter().filter(|network| local.contains(&network.id)) {
        let mtu = network.mtu.unwrap_or(tunnel_mtu);
        let bridge = bridge_link(network.vni);
        let mut peers: Vec<Peer> = network
            .endpoints
            .iter()
            .filter(|endpoint| endpoint.node_address != state.node_address)
            .flat_map(|e| {
                let mac = e.addresses.first().map(|ip| Mac::of_ip(*ip)).unwrap_or_default();
                e.addresses.iter().map(move |ip| Peer { ip: *ip, mac, node: e.node_address })
            })
            .collect();
        peers.sort();
        peers.dedup_by_key(|peer| peer.ip);
        desired.bridges.push(BridgeLink {
            name: bridge.clone(),
            vni: network.vni,
            addresses: gateways(network).into_iter().chain(wakes(network).map(alone)).collect(),
            mtu,
        });
        if is_alone {
            continue;
        }
        desired.tunnels.push(TunnelLink {
            name: tunnel_link(network.vni),
            vni: network.vni,
            local: state.node_address,
            bridge: Some(bridge),
            mac: None,
            mtu,
            peers,
        });
    }
    if let Some(ingress) = state.ingress.as_ref().filter(|_| !is_alone)
        && let Some(own) = ingress.nodes.iter().find(|node| node.id == state.node_id)
    {
        let others: Vec<MeshNode> = ingress.nodes.iter().filter(|node| node.id != own.id).cloned().collect();
        let pools = mesh_pools(ingress);
        let mac = |node: &MeshNode| Mac::of_ip(node.gateway(MESH_POOL));
        let peers = |n: &MeshNode| {
            let (mac, node) = (mac(n), n.address);
            pools.iter().map(|pool| Peer { ip: n.gateway(*pool), mac, node }).collect::<Vec<_>>()
        };
        desired.tunnels.push(TunnelLink {
            name: MESH_LINK.to_owned(),
            vni: ingress.vni,
            local: state.node_address,
            bridge: None,
            mac: Some(mac(own)),
            mtu: tunnel_mtu,
            peers: others.iter().flat_map(peers).collect(),
        });
        desired.mesh = Some(Mesh { pools, own: own.clone(), others });
    }
    desired
}

/// Returns a network's gateway addresses with their prefix lengths.
fn gateways(network: &OverlayNetwork) -> Vec<Subnet> {
    let within = |gateway: &IpAddr| network.subnets.iter().find(|subnet| subnet.contains(*gateway));
    network.gateways.iter().filter_map(|ip| Some(Subnet::new(*ip, within(ip)?.prefix()))).collect()
}

/// Returns the virtual IPs of services that scale up from zero when a client connects. Every node assigns
/// these IPs to its own bridge, so that the node's reverse proxy receives the connections.
pub fn wakes(network: &OverlayNetwork) -> impl Iterator<Item = IpAddr> {
    network.services.iter().filter(|service| service.wakes).flat_map(|service| service.vips.iter().copied())
}

/// Converts an address to a /32 or /128 subnet.
fn alone(ip: IpAddr) -> Subnet {
    Subnet::new(ip, if ip.is_ipv4() { 32 } else { 128 })
}

/// Returns the mesh address pools. The IPv6 pool is included only if a published service has an IPv6 address.
/// This avoids changing the nodes' IPv6 settings in clusters that do not need IPv6.
pub fn mesh_pools(ingress: &IngressState) -> Vec<Subnet> {
    let tasks = ingress.ports.iter().flat_map(|port| port.tasks.iter().chain(&port.leaving));
    let has_ipv6 = tasks.flat_map(|task| &task.addresses).any(IpAddr::is_ipv6);
    [Some(MESH_POOL), has_ipv6.then_some(MESH_POOL_6)].into_iter().flatten().collect()
}

/// Returns whether `old` and `new` are equal apart from their tunnel peers.
pub fn differ_in_peers_only(old: &DesiredLinks, new: &DesiredLinks) -> bool {
    let same = |(a, b): (&TunnelLink, &TunnelLink)| {
        // Destructure exhaustively so that adding a field causes a compile error here.
        let TunnelLink { name, vni, local, bridge, mac, mtu, peers: _ } = a;
        (name, vni, local, bridge, mac, mtu) == (&b.name, &b.vni, &b.local, &b.bridge, &b.mac, &b.mtu)
    };
    old.bridges == new.bridges
        && old.mesh == new.mesh
        && old.tunnels.len() == new.tunnels.len()
        && old.tunnels.iter().zip(&new.tunnels).all(same)
}

/// The overlay and mesh links that exist in the kernel.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedLinks {
    /// Bridge MTUs, keyed by interface name.
    pub bridges: BTreeMap<String, u32>,
    /// VXLAN devices, keyed by interface name.
    pub tunnels: BTreeMap<String, ObservedTunnel>,
}

/// An existing VXLAN device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedTunnel {
    /// VXLAN network identifier.
    pub vni: u32,
    /// The local tunnel endpoint address.
    pub local: Option<IpAddr>,
    /// MTU in bytes.
    pub mtu: u32,
    /// MAC address.
    pub mac: Mac,
    /// Whether the device is up and attached to a bridge. The mesh link has no bridge and only needs to be
    /// up.
    pub whole: bool,
}

/// Extracts the overlay and mesh links from the node's full list of links, recognizing them by kind and name.
pub fn observed(links: &[Link]) -> ObservedLinks {
    let numbered = |name: &str, prefix: &str| {
        name.strip_prefix(prefix)
            .is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|b| b.is_ascii_digit()))
    };
    let mut observed = ObservedLinks::default();
    for link in links {
        if link.kind == "bridge" && numbered(&link.name, "gov") {
            observed.bridges.insert(link.name.clone(), link.mtu);
        }
        if link.kind == "vxlan" && (numbered(&link.name, "gvx") || link.name == MESH_LINK) {
            let whole = link.up && (link.name == MESH_LINK || link.master != 0);
            let (vni, local) = (link.vni.unwrap_or(0), link.tunnel_local);
            observed.tunnels.insert(
                link.name.clone(),
                ObservedTunnel { vni, local, mtu: link.mtu, mac: link.mac, whole },
            );
        }
    }
    observed
}

/// One step in reconciling the links.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Deletes links.
    Delete(Vec<String>),
    /// Creates or reconciles a bridge.
    Bridge(BridgeLink),
    /// Creates a VXLAN device.
    Tunnel(TunnelLink),
    /// Sets the MTU of a link.
    Mtu(String, u32),
}

/// Plans the steps from the observed links to the desired ones. Deletions come first, in a single request.
pub fn plan(desired: &DesiredLinks, observed: &ObservedLinks) -> Vec<Step> {
    let fits = |tunnel: &TunnelLink, there: &ObservedTunnel| {
        there.vni == tunnel.vni
            && there.local == Some(tunnel.local)
            && there.whole
            && tunnel.mac.is_none_or(|mac| mac == there.mac)
    };
    let kept: BTreeSet<&str> = desired
        .tunnels
        .iter()
        .filter(|tunnel| observed.tunnels.get(&tunnel.name).is_some_and(|there| fits(tunnel, there)))
        .map(|tunnel| tunnel.name.as_str())
        .collect();
    let mut gone: Vec<String> =
        observed.tunnels.keys().filter(|name| !kept.contains(name.as_str())).cloned().collect();
    gone.extend(
        observed.bridges.keys().filter(|name| !desired.bridges.iter().any(|b| b.name == **name)).cloned(),
    );
    let mut steps = Vec::new();
    if !gone.is_empty() {
        steps.push(Step::Delete(gone));
    }
    // Always reconcile bridges, which also restores addresses that were removed externally.
    steps.extend(desired.bridges.iter().cloned().map(Step::Bridge));
    for tunnel in &desired.tunnels {
        if !kept.contains(tunnel.name.as_str()) {
            steps.push(Step::Tunnel(tunnel.clone()));
        } else if observed.tunnels.get(&tunnel.name).is_some_and(|there| there.mtu != tunnel.mtu) {
            steps.push(Step::Mtu(tunnel.name.clone(), tunnel.mtu));
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::id::NodeId;
    use gantry_model::overlay::{IngressPort, IngressTask, OverlayEndpoint, Transport};

    fn node(n: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, n])
    }

    fn six(last: u8) -> IpAddr {
        IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, u16::from(last)])
    }

    fn state() -> OverlayState {
        let endpoint = |last, at| {
            let addresses = vec![IpAddr::from([10, 0, 1, last]), six(last)];
            OverlayEndpoint { addresses, node_address: node(at), names: vec![] }.into()
        };
        let network = OverlayNetwork {
            id: NetworkId::parse("net1").expect("id"),
            name: "my".into(),
            vni: 4097,
            subnets: ["10.0.1.0/24", "fd00::/64"].map(|text| Subnet::parse(text).expect(text)).to_vec(),
            gateways: vec![IpAddr::from([10, 0, 1, 1]), six(1)],
            mtu: None,
            internal: false,
            endpoints: vec![endpoint(5, 1), endpoint(6, 2)],
            services: vec![],
        };
        let mesh_node = |n: u8| MeshNode {
            id: NodeId::parse(&format!("n{n}")).expect("id"),
            hostname: format!("node{n}"),
            index: u16::from(n),
            address: node(n),
        };
        OverlayState {
            node_id: NodeId::parse("n1").expect("id"),
            node_address: node(1),
            networks: vec![network.into()],
            ingress: Some(
                IngressState { vni: 4096, nodes: vec![mesh_node(1), mesh_node(2)], ports: vec![] }.into(),
            ),
        }
    }

    fn local() -> BTreeSet<NetworkId> {
        [NetworkId::parse("net1").expect("id")].into()
    }

    fn seen(desired: &DesiredLinks) -> ObservedLinks {
        let tunnel = |t: &TunnelLink| ObservedTunnel {
            vni: t.vni,
            local: Some(t.local),
            mtu: t.mtu,
            mac: t.mac.unwrap_or_default(),
            whole: true,
        };
        ObservedLinks {
            bridges: desired.bridges.iter().map(|b| (b.name.clone(), b.mtu)).collect(),
            tunnels: desired.tunnels.iter().map(|t| (t.name.clone(), tunnel(t))).collect(),
        }
    }

    #[test]
    fn only_containers_elsewhere_are_behind_the_tunnel() {
        let desired = desired(&state(), &local(), 1350);
        let tunnel = &desired.tunnels[0];
        assert_eq!((tunnel.name.as_str(), tunnel.mtu), ("gvx4097", 1350));
        let mac = Mac([2, 0x42, 10, 0, 1, 6]);
        let peer = |ip| Peer { ip, mac, node: node(2) };
        assert_eq!(tunnel.peers, [peer(IpAddr::from([10, 0, 1, 6])), peer(six(6))]);
        let gateways: Vec<String> = desired.bridges[0].addresses.iter().map(Subnet::to_string).collect();
        assert_eq!(gateways, ["10.0.1.1/24", "fd00::1/64"]);
        let mesh = &desired.tunnels[1];
        assert_eq!((mesh.name.as_str(), mesh.mac), ("gmesh", Some(Mac([2, 0x42, 198, 18, 1, 1]))));
        assert_eq!(mesh.peers.iter().map(|peer| peer.ip.to_string()).collect::<Vec<_>>(), ["198.18.2.2"]);
    }

    #[test]
    fn a_node_that_nobody_reaches_has_no_tunnel() {
        let mut state = state();
        state.node_address = IpAddr::from([127, 0, 0, 1]);
        let desired = desired(&state, &local(), 1350);
        assert_eq!((desired.bridges.len(), desired.tunnels.len(), desired.mesh), (1, 0, None));
    }

    #[test]
    fn the_mesh_has_ipv6_once_a_published_service_has() {
        let mut state = state();
        let task =
            IngressTask { node: state.node_id.clone(), addresses: vec![IpAddr::from([10, 0, 1, 5]), six(5)] };
        let port = IngressPort {
            published: 80,
            protocol: Transport::Tcp,
            target: 80,
            host_ip: None,
            tasks: vec![task],
            leaving: vec![],
            wakes: false,
        };
        state.ingress.as_mut().expect("a mesh").ports.push(port);
        let desired = desired(&state, &BTreeSet::new(), 1350);
        let peers: Vec<String> = desired.tunnels[0].peers.iter().map(|peer| peer.ip.to_string()).collect();
        assert_eq!(peers, ["198.18.2.2", "fd67:616e:7472:2::2"]);
    }

    #[test]
    fn a_network_without_container_here_has_no_links() {
        let desired = desired(&state(), &BTreeSet::new(), 1350);
        assert!(desired.bridges.is_empty());
        assert_eq!(desired.tunnels.len(), 1, "only the mesh");
    }

    #[test]
    fn nothing_is_done_when_all_is_there_but_bridges_are_checked() {
        let desired = desired(&state(), &local(), 1350);
        let steps = plan(&desired, &seen(&desired));
        assert_eq!(steps, [Step::Bridge(desired.bridges[0].clone())]);
    }

    #[test]
    fn leftovers_and_misfits_are_deleted_first() {
        let desired = desired(&state(), &local(), 1350);
        let mut observed = seen(&desired);
        observed.bridges.insert("gov9".into(), 1500);
        if let Some(tunnel) = observed.tunnels.get_mut("gvx4097") {
            tunnel.local = Some(node(9));
        }
        if let Some(tunnel) = observed.tunnels.get_mut(MESH_LINK) {
            tunnel.mtu = 1450;
        }
        let steps = plan(&desired, &observed);
        assert_eq!(
            steps,
            [
                Step::Delete(vec!["gvx4097".into(), "gov9".into()]),
                Step::Bridge(desired.bridges[0].clone()),
                Step::Tunnel(desired.tunnels[0].clone()),
                Step::Mtu(MESH_LINK.into(), 1350),
            ]
        );
    }

    #[test]
    fn links_of_others_are_not_ours() {
        let link = |name: &str, kind: &str| Link { name: name.into(), kind: kind.into(), ..Link::default() };
        let links = [
            link("gov", "bridge"),
            link("gov12x", "bridge"),
            link("gvx5", "bridge"),
            link("docker0", "bridge"),
        ];
        assert_eq!(observed(&links), ObservedLinks::default());
    }
}
