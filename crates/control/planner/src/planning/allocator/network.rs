//! Allocates a VXLAN network identifier (VNI) for each network. If the user did not specify a subnet, also
//! allocates a subnet from the cluster's address pools.

use crate::draft::Draft;
use crate::object::ClusterNetwork;
use crate::state::State;
use crate::subnet::hosts;
use gantry_model::host_networks::{HostNetworks, Overlap};
use gantry_model::network::IpamConfig;
use gantry_model::node::Node;
use gantry_model::overlay::{IpFamily, MESH_POOL, Subnet};
use gantry_model::subnet::unique_local;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

/// Lowest VNI assigned to networks. VNI 4096 is reserved as [`crate::assignment::MESH_VNI`], and lower values
/// could be mistaken for VLAN IDs.
const FIRST_VNI: u32 = 4097;
/// Highest VNI that fits the 24-bit VXLAN header field (RFC 7348).
const LAST_VNI: u32 = (1 << 24) - 1;
/// Default address pool for subnets. Matches Docker.
pub const DEFAULT_POOL: &str = "10.0.0.0/8";
/// The other private ranges (RFC 1918), for a cluster whose nodes use all of the default pool.
const SPARE_POOLS: [&str; 2] = ["172.16.0.0/12", "192.168.0.0/16"];
/// IPv4 subnet prefix length, unless the cluster spec sets one.
const DEFAULT_PREFIX_LEN: u8 = 24;
/// IPv6 subnet prefix length (RFC 4291, section 2.5.4).
const DEFAULT_PREFIX_LEN_V6: u8 = 64;
/// Docker's driver option for requesting a VNI and reporting the assigned one.
const VNI_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// Assigns a VNI and subnets to each network that lacks them.
pub fn allocate_networks(draft: &mut Draft<'_>) {
    let lacking = draft.state.networks.listed(Some(&draft.state.indexes.unallocated_networks));
    let mut lacking: Vec<ClusterNetwork> = lacking.map(|network| network.as_ref().clone()).collect();
    lacking.sort_by(|a, b| (&a.network.created, &a.network.id).cmp(&(&b.network.created, &b.network.id)));
    for mut network in lacking {
        let before = network.clone();
        if network.vni == 0 {
            network.vni = free_vni(&draft.state, &network);
        }
        if network.vni != 0 {
            network.network.spec.options.insert(VNI_OPTION.to_owned(), network.vni.to_string());
        }
        give_subnets(&draft.state, &mut network);
        if network != before {
            draft.put_network(network);
        }
    }
}

fn free_vni(state: &State, network: &ClusterNetwork) -> u32 {
    let used: BTreeSet<u32> = state.networks().iter().map(|network| network.vni).collect();
    let asked = network
        .network
        .spec
        .options
        .get(VNI_OPTION)
        .and_then(|list| list.split(',').next()?.trim().parse().ok());
    if let Some(asked) = asked.filter(|vni| (FIRST_VNI..=LAST_VNI).contains(vni) && !used.contains(vni)) {
        return asked;
    }
    (FIRST_VNI..=LAST_VNI).find(|vni| !used.contains(vni)).unwrap_or(0)
}

fn give_subnets(state: &State, network: &mut ClusterNetwork) {
    let spec = &mut network.network.spec;
    let families = spec.families();
    let mut asked = std::mem::take(&mut spec.ipam.config);
    for family in families {
        let fits = |config: &IpamConfig| {
            Subnet::parse(&config.subnet).map_or(config.subnet.is_empty(), |subnet| subnet.family() == family)
        };
        let mut config = asked.iter().position(fits).map(|place| asked.remove(place)).unwrap_or_default();
        if config.subnet.is_empty() {
            config.subnet = free_subnet(state, family, None).map(String::from).unwrap_or_default();
        }
        if config.gateway.is_empty()
            && let Ok(subnet) = Subnet::parse(&config.subnet)
        {
            config.gateway = hosts(subnet).0.to_string();
        }
        spec.ipam.config.push(config);
    }
}

/// Returns a free subnet that avoids the networks of all nodes. `prefix` overrides the default length.
pub fn free_subnet(state: &State, family: IpFamily, prefix: Option<u8>) -> Option<Subnet> {
    let (pools, default_prefix) = pools(state, family);
    let sized = |pool: Subnet| (pool, prefix.unwrap_or(default_prefix.max(pool.prefix())));
    host_networks(state).free_subnet(&Vec::from_iter(pools.into_iter().map(sized)), &subnets_in_use(state))
}

/// Returns the address pools and subnet prefix length for an address family.
fn pools(state: &State, family: IpFamily) -> (Vec<Subnet>, u8) {
    let cluster = state.cluster().map(|record| &record.cluster);
    let asked = cluster.iter().flat_map(|cluster| &cluster.default_addr_pool);
    let asked: Vec<Subnet> =
        asked.filter_map(|pool| Subnet::parse(pool).ok()).filter(|pool| pool.family() == family).collect();
    match family {
        IpFamily::V4 => {
            let size = cluster.and_then(|cluster| u8::try_from(cluster.subnet_size).ok());
            let mut pools = some_or(asked, || Subnet::parse(DEFAULT_POOL).into_iter().collect());
            if matches!(pools[..], [only] if Ok(only) == Subnet::parse(DEFAULT_POOL)) {
                pools.extend(SPARE_POOLS.into_iter().flat_map(Subnet::parse));
            }
            (pools, size.filter(|size| *size != 0).unwrap_or(DEFAULT_PREFIX_LEN))
        }
        IpFamily::V6 => {
            let own = || cluster.map(|cluster| unique_local(cluster.id.as_str())).into_iter().collect();
            (some_or(asked, own), DEFAULT_PREFIX_LEN_V6)
        }
    }
}

fn some_or(asked: Vec<Subnet>, default: impl FnOnce() -> Vec<Subnet>) -> Vec<Subnet> {
    if asked.is_empty() { default() } else { asked }
}

/// Returns the address ranges that the nodes use.
pub fn host_networks(state: &State) -> HostNetworks {
    let nodes = || state.nodes().iter();
    let routed = nodes().flat_map(|node| node.description.engine.networks.routed.iter().copied());
    HostNetworks::new(nodes().flat_map(|node| connected(node)), routed)
}

/// Returns the networks that a node is connected to. Its cluster addresses count too, even if they belong to
/// a NAT gateway, because the other nodes must reach them.
fn connected(node: &Node) -> impl Iterator<Item = Subnet> {
    node.description.engine.networks.connected.iter().copied().chain(addresses_of(node).map(Subnet::single))
}

/// Returns a node's control and data path addresses.
pub fn addresses_of(node: &Node) -> impl Iterator<Item = IpAddr> {
    [&node.status.addr, &node.data_path_addr].into_iter().filter_map(|text| host_of(text))
}

/// The name under which [`overlaps`] reports the fixed subnet of the routing mesh. No network can have it.
pub const ROUTING_MESH: &str = "(routing mesh)";

/// Returns the overlay networks that overlap a network that a node is connected to, each with one such node.
/// A new subnet avoids the nodes, but nodes and their interfaces come and go.
pub fn overlaps(state: &State) -> Vec<(Overlap, &Node)> {
    let all = host_networks(state);
    let overlays = state.networks().iter().filter(|network| !network.is_of_nodes());
    let overlaps = overlays
        .filter_map(|network| subnets_of(network).find_map(|it| all.overlap(&network.network.spec.name, it)));
    let with_node = |overlap: Overlap| {
        let node = state.nodes().iter().find(|node| connected(node).any(|it| it == overlap.connected))?;
        Some((overlap, node.as_ref()))
    };
    overlaps.chain(all.overlap(ROUTING_MESH, MESH_POOL)).filter_map(with_node).collect()
}

/// Parses an IP address, ignoring an optional port.
pub fn host_of(text: &str) -> Option<IpAddr> {
    text.parse::<SocketAddr>().map(|address| address.ip()).ok().or_else(|| text.parse().ok())
}

/// Returns a network's subnets.
pub fn subnets_of(network: &ClusterNetwork) -> impl Iterator<Item = Subnet> {
    network.network.spec.ipam.config.iter().filter_map(|config| Subnet::parse(&config.subnet).ok())
}

fn subnets_in_use(state: &State) -> Vec<Subnet> {
    state.networks().iter().flat_map(|network| subnets_of(network)).collect()
}
