//! Networks get a VXLAN identifier and, unless the user chose one, a subnet from the cluster's pools.

use crate::draft::Draft;
use crate::object::ClusterNetwork;
use crate::state::State;
use crate::subnet::{hosts, subnets};
use gantry_model::network::IpamConfig;
use gantry_model::node::Node;
use gantry_model::overlay::{IpFamily, Subnet};
use gantry_model::subnet::unique_local;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

/// The first identifier for networks. The one before it belongs to the mesh
/// ([`crate::assignment::MESH_VNI`]). Numbers below 4096 could be mistaken for VLANs.
const FIRST_VNI: u32 = 4097;
/// The field of a VXLAN header has 24 bits (RFC 7348).
const LAST_VNI: u32 = (1 << 24) - 1;
/// The pool of subnets if the cluster was created without one; the same as Docker's.
const DEFAULT_POOL: &str = "10.0.0.0/8";
/// Prefix lengths of the networks that machines are assumed to be in, for IPv4 and IPv6.
const HOST_NETWORK_PREFIX_LENS: [u8; 2] = [16, 64];
/// Length of a subnet's prefix if the cluster's specification names none.
const DEFAULT_PREFIX_LEN: u8 = 24;
/// The same for IPv6 (RFC 4291, 2.5.4).
const DEFAULT_PREFIX_LEN_V6: u8 = 64;
/// Docker's option that requests an identifier, and in which clients find it.
const VNI_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// Gives each network its missing identifier and subnets.
pub fn allocate_networks(draft: &mut Draft<'_>) {
    let mut lacking: Vec<ClusterNetwork> = draft
        .state
        .networks()
        .iter()
        .filter(|network| !network.is_allocated())
        .map(|network| network.as_ref().clone())
        .collect();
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
    let used = subnets_in_use(state);
    let spec = &mut network.network.spec;
    let families = spec.families();
    let mut asked = std::mem::take(&mut spec.ipam.config);
    for family in families {
        let fits = |config: &IpamConfig| {
            Subnet::parse(&config.subnet).map_or(config.subnet.is_empty(), |subnet| subnet.family() == family)
        };
        let mut config = asked.iter().position(fits).map(|place| asked.remove(place)).unwrap_or_default();
        if config.subnet.is_empty() {
            config.subnet = free_subnet(state, &used, family).map(String::from).unwrap_or_default();
        }
        if config.gateway.is_empty()
            && let Ok(subnet) = Subnet::parse(&config.subnet)
        {
            config.gateway = hosts(subnet).0.to_string();
        }
        spec.ipam.config.push(config);
    }
}

/// The first free subnet of the pools that contains no node. If possible, it is not even near a node: with
/// the usual pool 10.0.0.0/8, a new network would soon overlap the machines' own networks, and containers
/// could no longer reach them.
fn free_subnet(state: &State, used: &[Subnet], family: IpFamily) -> Option<Subnet> {
    let (pools, prefix) = pools(state, family);
    let free = || {
        let all = pools.iter().flat_map(|pool| subnets(*pool, prefix));
        all.filter(|subnet| !used.iter().any(|other| other.overlaps(*subnet)))
    };
    let (near, own) = (
        around_nodes(state, |family| HOST_NETWORK_PREFIX_LENS[family as usize]),
        around_nodes(state, IpFamily::width),
    );
    free()
        .find(|subnet| !near.iter().any(|other| other.overlaps(*subnet)))
        .or_else(|| free().find(|subnet| !own.iter().any(|other| other.overlaps(*subnet))))
}

/// The pools for subnets of a family, and the length of their prefix.
fn pools(state: &State, family: IpFamily) -> (Vec<Subnet>, u8) {
    let cluster = state.cluster().map(|record| &record.cluster);
    let asked = cluster.iter().flat_map(|cluster| &cluster.default_addr_pool);
    let asked: Vec<Subnet> =
        asked.filter_map(|pool| Subnet::parse(pool).ok()).filter(|pool| pool.family() == family).collect();
    match family {
        IpFamily::V4 => {
            let size = cluster.and_then(|cluster| u8::try_from(cluster.subnet_size).ok());
            let default = || Subnet::parse(DEFAULT_POOL).into_iter().collect();
            (some_or(asked, default), size.filter(|size| *size != 0).unwrap_or(DEFAULT_PREFIX_LEN))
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

/// The networks around the nodes' addresses, with this prefix length for each family.
fn around_nodes(state: &State, prefix: impl Fn(IpFamily) -> u8) -> BTreeSet<Subnet> {
    node_addresses(state)
        .map(|(_, ip)| Subnet::new(ip, prefix(IpFamily::from_address(ip))).network())
        .collect()
}

/// The addresses at which nodes reach one another.
pub fn node_addresses(state: &State) -> impl Iterator<Item = (&Node, IpAddr)> {
    state.nodes().iter().flat_map(|node| {
        let addresses =
            [&node.status.addr, &node.data_path_addr].into_iter().filter_map(|text| host_of(text));
        addresses.map(move |address| (node.as_ref(), address))
    })
}

/// The address in a text that may also contain a port.
pub fn host_of(text: &str) -> Option<IpAddr> {
    text.parse::<SocketAddr>().map(|address| address.ip()).ok().or_else(|| text.parse().ok())
}

/// The subnets of a network.
pub fn subnets_of(network: &ClusterNetwork) -> impl Iterator<Item = Subnet> {
    network.network.spec.ipam.config.iter().filter_map(|config| Subnet::parse(&config.subnet).ok())
}

fn subnets_in_use(state: &State) -> Vec<Subnet> {
    state.networks().iter().flat_map(|network| subnets_of(network)).collect()
}
