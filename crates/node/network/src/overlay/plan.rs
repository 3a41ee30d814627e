//! Computes the links that cluster networks need on this node, and the steps to reach that state. Performs no
//! I/O.

use super::{MESH_LINK, bridge_link, tunnel_link};
use crate::wireguard::DeviceConfig;
use gantry_linux::netlink::link::{Link, Mac};
use gantry_model::id::NetworkId;
use gantry_model::overlay::{
    IngressState, IpFamily, MeshNode, OverlayNetwork, OverlayState, Subnet, wireguard_address,
};
use gantry_model::shared::Shared;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The UDP, VXLAN and Ethernet headers, in bytes.
const VXLAN_OVERHEAD: u32 = 30;
/// The UDP header, and WireGuard's header and authentication tag, in bytes.
const WIREGUARD_OVERHEAD: u32 = 40;
/// WireGuard pads packets to a multiple of this, but not beyond its MTU. wireguard-go does not learn the MTU
/// of a device in another network namespace, so the padding needs room to avoid fragmentation.
const WIREGUARD_PADDING: u32 = 16;
/// The kernel disables IPv6 on links with a smaller MTU (RFC 8200, section 5).
const MIN_IPV6_MTU: u32 = 1280;

/// The network between the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Underlay {
    /// The smallest MTU of the nodes' uplinks, in bytes.
    pub mtu: u32,
    /// Whether the nodes have IPv6 addresses.
    pub is_ipv6: bool,
    /// Whether this node's address is assigned to one of its interfaces. Behind NAT, it is not.
    pub has_address: bool,
    /// The UDP port for VXLAN traffic.
    pub vxlan_port: u16,
}

impl Underlay {
    fn payload(self) -> u32 {
        self.mtu - if self.is_ipv6 { 40 } else { 20 }
    }

    fn wireguard_mtu(self) -> u32 {
        self.payload() - WIREGUARD_OVERHEAD - WIREGUARD_PADDING
    }

    /// Returns the size of the largest packet that a tunnel carries without fragmentation.
    pub fn tunnel_mtu(self, encrypted: bool) -> u32 {
        (if encrypted { self.wireguard_mtu() - 20 } else { self.payload() }) - VXLAN_OVERHEAD
    }

    /// Returns the MTU of a network's interfaces.
    pub fn network_mtu(self, network: &OverlayNetwork) -> u32 {
        let has_ipv6 = network.subnets.iter().any(|subnet| subnet.family() == IpFamily::V6);
        network.mtu.unwrap_or_else(|| self.link_mtu(network.encrypted, has_ipv6))
    }

    fn link_mtu(self, encrypted: bool, has_ipv6: bool) -> u32 {
        self.tunnel_mtu(encrypted).max(if has_ipv6 { MIN_IPV6_MTU } else { 0 })
    }
}

/// The links that should exist on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DesiredLinks {
    /// One bridge per overlay network with a local container.
    pub bridges: Vec<BridgeLink>,
    /// VXLAN devices, including the mesh's.
    pub tunnels: Vec<TunnelLink>,
    /// The routing mesh, or `None` if this node has no mesh tunnel.
    pub mesh: Option<Mesh>,
    /// The WireGuard device, if this node has a task on an encrypted network or the mesh is encrypted.
    pub(crate) wireguard: Option<DeviceConfig>,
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
    /// The source address of VXLAN packets. If it is unspecified, the kernel chooses one.
    pub local: IpAddr,
    /// The UDP port of VXLAN packets.
    pub port: u16,
    /// Whether the VXLAN packets are sent through WireGuard.
    pub encrypted: bool,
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

/// The routing mesh's IP families and member nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mesh {
    /// The IP families that published services use.
    pub families: Vec<IpFamily>,
    /// This node.
    pub own: Shared<MeshNode>,
    /// The other nodes.
    pub others: Vec<Shared<MeshNode>>,
}

/// Derives the desired links. `local` holds the IDs of the networks with a container on this node. A node
/// with a loopback address is a single-node cluster, so it gets no tunnels and opens no VXLAN port.
pub fn desired(state: &OverlayState, local: &BTreeSet<NetworkId>, underlay: Underlay) -> DesiredLinks {
    let mut desired = DesiredLinks::default();
    let is_alone = state.node_address.is_loopback();
    let nodes = state.ingress.iter().flat_map(|ingress| &ingress.nodes);
    let own = nodes.clone().find(|node| node.id == state.node_id).filter(|_| !is_alone);
    // A node that has no index yet has no address inside WireGuard either.
    let own_address = |encrypted: bool| match encrypted {
        true => own.map(|own| wireguard_address(own.index).into()),
        false => (!is_alone).then_some(state.node_address),
    };
    let tunnel = |name, vni, encrypted: bool, mtu, peers| {
        let address: IpAddr = own_address(encrypted)?;
        let is_assigned = encrypted || underlay.has_address;
        let local = if is_assigned { address } else { IpFamily::from_address(address).unspecified() };
        let port = underlay.vxlan_port;
        Some(TunnelLink { name, vni, local, port, encrypted, bridge: None, mac: None, mtu, peers })
    };
    for network in state.networks.iter().filter(|network| local.contains(&network.id)) {
        let (bridge, mtu) = (bridge_link(network.vni), underlay.network_mtu(network));
        desired.bridges.push(BridgeLink {
            name: bridge.clone(),
            vni: network.vni,
            addresses: gateways(network).into_iter().chain(wakes(network).map(alone)).collect(),
            mtu,
        });
        if !network.ingress {
            let peers = remote_endpoints(network, own_address(network.encrypted));
            let link = tunnel(tunnel_link(network.vni), network.vni, network.encrypted, mtu, peers);
            desired.tunnels.extend(link.map(|link| TunnelLink { bridge: Some(bridge), ..link }));
        }
    }
    let Some((ingress, own)) = state.ingress.as_ref().zip(own) else { return desired };
    let others: Vec<Shared<MeshNode>> = nodes.filter(|node| node.id != own.id).cloned().collect();
    let families = mesh_families(ingress);
    let mac = |node: &MeshNode| Mac::of_ip(node.gateway(IpFamily::V4));
    let peers = others.iter().flat_map(|other| {
        let node = if ingress.encrypted { wireguard_address(other.index).into() } else { other.address };
        families.iter().map(move |family| Peer { ip: other.gateway(*family), mac: mac(other), node })
    });
    let mtu = underlay.link_mtu(ingress.encrypted, families.contains(&IpFamily::V6));
    let link = tunnel(MESH_LINK.to_owned(), ingress.vni, ingress.encrypted, mtu, peers.collect());
    desired.tunnels.extend(link.map(|link| TunnelLink { mac: Some(mac(own)), ..link }));

    let mut encrypted = state.networks.iter().filter(|network| network.encrypted).peekable();
    if ingress.encrypted || encrypted.peek().is_some() {
        let endpoints = encrypted.filter(|_| !ingress.encrypted).flat_map(|network| &network.endpoints);
        let needed: BTreeSet<IpAddr> = endpoints.map(|endpoint| endpoint.node_address).collect();
        let is_peer =
            |node: &&MeshNode| ingress.encrypted || needed.contains(&wireguard_address(node.index).into());
        let peers = others.iter().map(|node| &**node).filter(is_peer);
        desired.wireguard = Some(DeviceConfig::new(own, peers, underlay.wireguard_mtu()));
    }
    desired.mesh = Some(Mesh { families, own: own.clone(), others });
    desired
}

/// Returns the containers of a network that are not on the node with the tunnel endpoint `own`.
fn remote_endpoints(network: &OverlayNetwork, own: Option<IpAddr>) -> Vec<Peer> {
    let remote = network.endpoints.iter().filter(|endpoint| Some(endpoint.node_address) != own);
    let mut peers: Vec<Peer> = remote
        .flat_map(|e| {
            let mac = e.addresses.first().map(|ip| Mac::of_ip(*ip)).unwrap_or_default();
            e.addresses.iter().map(move |ip| Peer { ip: *ip, mac, node: e.node_address })
        })
        .collect();
    peers.sort();
    peers.dedup_by_key(|peer| peer.ip);
    peers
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

/// Returns the mesh's IP families. IPv6 is included only if a published service has an IPv6 address.
/// This avoids changing the nodes' IPv6 settings in clusters that do not need IPv6.
pub fn mesh_families(ingress: &IngressState) -> Vec<IpFamily> {
    let tasks = ingress.ports.iter().flat_map(|port| port.tasks.iter().chain(&port.leaving));
    let has_ipv6 = tasks.flat_map(|task| &task.addresses).any(IpAddr::is_ipv6);
    [Some(IpFamily::V4), has_ipv6.then_some(IpFamily::V6)].into_iter().flatten().collect()
}

/// Returns whether `old` and `new` are equal apart from their tunnel peers.
pub fn differ_in_peers_only(old: &DesiredLinks, new: &DesiredLinks) -> bool {
    let same = |(a, b): (&TunnelLink, &TunnelLink)| {
        // Destructure exhaustively so that adding a field causes a compile error here.
        let TunnelLink { name, vni, local, port, encrypted, bridge, mac, mtu, peers: _ } = a;
        (name, vni, local, port, encrypted) == (&b.name, &b.vni, &b.local, &b.port, &b.encrypted)
            && (bridge, mac, mtu) == (&b.bridge, &b.mac, &b.mtu)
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
    /// The UDP port.
    pub port: Option<u16>,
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
                ObservedTunnel { vni, local, port: link.tunnel_port, mtu: link.mtu, mac: link.mac, whole },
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
            && there.local == Some(tunnel.local).filter(|local| !local.is_unspecified())
            && there.port == Some(tunnel.port)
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

    const UNDERLAY: Underlay = Underlay { mtu: 1400, is_ipv6: false, has_address: true, vxlan_port: 4789 };

    fn node(n: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, n])
    }

    fn six(last: u8) -> IpAddr {
        IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, u16::from(last)])
    }

    fn state() -> OverlayState {
        let endpoint = |last, at| {
            let addresses = vec![IpAddr::from([10, 0, 1, last]), six(last)];
            OverlayEndpoint { addresses, node_address: node(at), names: vec![], is_lost: None }.into()
        };
        let network = OverlayNetwork {
            id: NetworkId::parse("net1").expect("id"),
            name: "my".into(),
            team: None,
            vni: 4097,
            subnets: ["10.0.1.0/24", "fd00::/64"].map(|text| Subnet::parse(text).expect(text)).to_vec(),
            gateways: vec![IpAddr::from([10, 0, 1, 1]), six(1)],
            mtu: None,
            internal: false,
            encrypted: false,
            ingress: false,
            endpoints: vec![endpoint(5, 1), endpoint(6, 2)],
            services: vec![],
        };
        let mesh_node = |n: u8| {
            let id = NodeId::parse(&format!("n{n}")).expect("id");
            let public_key = format!("{}{n}A=", "A".repeat(41));
            Shared::from(MeshNode { public_key, ..MeshNode::new(id, format!("node{n}"), n.into(), node(n)) })
        };
        OverlayState {
            node_id: NodeId::parse("n1").expect("id"),
            node_address: node(1),
            networks: vec![network.into()],
            ingress: Some(
                IngressState { vni: 4096, nodes: vec![mesh_node(1), mesh_node(2)], ..Default::default() }
                    .into(),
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
            port: Some(t.port),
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
        let desired = desired(&state(), &local(), UNDERLAY);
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
    fn behind_nat_the_kernel_chooses_the_source_address() {
        let desired = desired(&state(), &local(), Underlay { has_address: false, ..UNDERLAY });
        assert!(desired.tunnels.iter().all(|tunnel| tunnel.local.is_unspecified()));
    }

    #[test]
    fn an_encrypted_network_uses_only_wireguard_addresses() {
        let mut state = state();
        state.networks[0].encrypted = true;
        for (index, endpoint) in (1..).zip(&mut state.networks[0].endpoints) {
            endpoint.node_address = wireguard_address(index).into();
        }
        let underlay = Underlay { mtu: 1500, ..UNDERLAY };
        let links = desired(&state, &local(), underlay);
        let tunnel = &links.tunnels[0];
        assert_eq!((tunnel.encrypted, tunnel.local, tunnel.mtu), (true, wireguard_address(1).into(), 1374));
        assert!(tunnel.peers.len() == 2 && tunnel.peers.iter().all(|peer| peer.node == wireguard_address(2)));
        assert!(!links.tunnels[1].encrypted && links.wireguard.is_some());

        state.ingress = None;
        assert_eq!(desired(&state, &local(), underlay).tunnels, [], "no fallback to an unencrypted tunnel");
    }

    #[test]
    fn a_node_that_nobody_reaches_has_no_tunnel() {
        let mut state = state();
        state.node_address = IpAddr::from([127, 0, 0, 1]);
        let desired = desired(&state, &local(), UNDERLAY);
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
        let desired = desired(&state, &BTreeSet::new(), UNDERLAY);
        let peers: Vec<String> = desired.tunnels[0].peers.iter().map(|peer| peer.ip.to_string()).collect();
        assert_eq!(peers, ["198.18.2.2", "fd67:616e:7472:2::2"]);
    }

    #[test]
    fn a_network_without_container_here_has_no_links() {
        let desired = desired(&state(), &BTreeSet::new(), UNDERLAY);
        assert!(desired.bridges.is_empty());
        assert_eq!(desired.tunnels.len(), 1, "only the mesh");
    }

    #[test]
    fn nothing_is_done_when_all_is_there_but_bridges_are_checked() {
        let desired = desired(&state(), &local(), UNDERLAY);
        let steps = plan(&desired, &seen(&desired));
        assert_eq!(steps, [Step::Bridge(desired.bridges[0].clone())]);
    }

    #[test]
    fn leftovers_and_misfits_are_deleted_first() {
        let desired = desired(&state(), &local(), UNDERLAY);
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
