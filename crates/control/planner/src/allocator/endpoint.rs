//! The endpoint of a service: one virtual address in each of its networks, and a number for each port that
//! was published without one.

use super::{is_of_node, network_of, targets};
use crate::draft::Draft;
use crate::object::ClusterNetwork;
use crate::state::State;
use crate::subnet::{address_of, hosts};
use crate::unallocated::Unallocated;
use gantry_model::job;
use gantry_model::network::IpamConfig;
use gantry_model::overlay::Subnet;
use gantry_model::service::{Endpoint, EndpointMode, PortConfig, PublishMode, Service, VirtualIp};
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// The numbers for ports that were published without one; the same range as Docker's.
const DYNAMIC_PORTS: RangeInclusive<u16> = 30000..=32767;

/// Brings the endpoint of a service up to date with its specification. `Err` says what the service has to
/// wait for.
pub fn allocate_endpoint(draft: &mut Draft<'_>, service: &Service) -> Result<(), Unallocated> {
    if job::is_transient(&service.spec) {
        // Nobody calls it, and a network has fewer addresses than it may have jobs.
        if service.endpoint != Endpoint::default() {
            draft.put_service(Service { endpoint: Endpoint::default(), ..service.clone() });
        }
        return Ok(());
    }
    let spec = service.spec.endpoint_spec.clone().unwrap_or_default();
    let ports = numbered_ports(&draft.state, service, &spec.ports)?;
    let mut virtual_ips = Vec::new();
    if spec.mode != Some(EndpointMode::RoundRobin) {
        for target in targets(service).iter().filter(|target| !is_of_node(&target.target)) {
            let network = network_of(&draft.state, &target.target).filter(|network| network.is_allocated());
            let network = network.ok_or_else(|| Unallocated::NoSubnet(target.target.clone()))?;
            if !network.is_of_nodes() {
                virtual_ips.extend(virtual_ips_in(&draft.state, service, network)?);
            }
        }
    }
    let endpoint = Endpoint { spec, ports, virtual_ips };
    if endpoint != service.endpoint {
        draft.put_service(Service { endpoint, ..service.clone() });
    }
    Ok(())
}

/// The virtual addresses of a service in one network, one of each family that the network has.
fn virtual_ips_in(
    state: &State,
    service: &Service,
    network: &ClusterNetwork,
) -> Result<Vec<VirtualIp>, Unallocated> {
    let id = &network.network.id;
    let known = |pool: &Pool| {
        let mut here = service.endpoint.virtual_ips.iter().filter(|vip| vip.network_id == *id);
        here.find(|vip| address_of(&vip.addr).is_some_and(|address| pool.subnet.contains(address))).cloned()
    };
    let pools = pools_of(network);
    let given = pools.iter().map(|pool| match known(pool) {
        Some(vip) => Ok(vip),
        None => {
            Ok(VirtualIp { network_id: id.clone(), addr: free_address(state, network, pool)?.to_string() })
        }
    });
    given.collect()
}

/// A range from which addresses are assigned.
pub struct Pool {
    /// The subnet that contains the range.
    pub subnet: Subnet,
    first: IpAddr,
    last: IpAddr,
}

/// The ranges from which the addresses of a network are assigned.
pub fn pools_of(network: &ClusterNetwork) -> Vec<Pool> {
    let pool = |(subnet, config): (Subnet, &IpamConfig)| {
        let (mut first, mut last) = hosts(subnet);
        if let Ok(range) = Subnet::parse(&config.ip_range) {
            (first, last) = (range.network().address().max(first), range.last().min(last));
        }
        Pool { subnet, first, last }
    };
    network.network.spec.subnets().map(pool).collect()
}

/// The next free address of a range, as an address in its subnet.
pub fn free_address(state: &State, network: &ClusterNetwork, pool: &Pool) -> Result<Subnet, Unallocated> {
    let free = match state.addresses_of(&network.network.id) {
        Some(used) => used.next_free(pool.first, pool.last),
        None => Some(pool.first),
    };
    let free = free.ok_or_else(|| Unallocated::NoFreeAddress {
        network: network.network.spec.name.clone(),
        subnet: pool.subnet,
    })?;
    Ok(Subnet::new(free, pool.subnet.prefix()))
}

fn numbered_ports(
    state: &State,
    service: &Service,
    asked: &[PortConfig],
) -> Result<Vec<PortConfig>, Unallocated> {
    let mut ports: Vec<PortConfig> = Vec::with_capacity(asked.len());
    for port in asked {
        let mut port = port.clone();
        if port.published_port == 0 && port.publish_mode == PublishMode::Ingress {
            port.published_port =
                known_number(service, &port, &ports).map_or_else(|| free_number(state, &port, &ports), Ok)?;
        }
        ports.push(port);
    }
    Ok(ports)
}

/// The number that the port got earlier. A port keeps its number for as long as it is published.
fn known_number(service: &Service, port: &PortConfig, taken: &[PortConfig]) -> Option<u16> {
    let same = |old: &&PortConfig| {
        old.target_port == port.target_port
            && old.protocol == port.protocol
            && old.publish_mode == PublishMode::Ingress
            && DYNAMIC_PORTS.contains(&old.published_port)
            && !taken
                .iter()
                .any(|taken| taken.published_port == old.published_port && taken.protocol == old.protocol)
    };
    service.endpoint.ports.iter().find(same).map(|old| old.published_port)
}

fn free_number(state: &State, port: &PortConfig, taken: &[PortConfig]) -> Result<u16, Unallocated> {
    let protocol = port.protocol;
    let is_free = |number: &u16| {
        !state.indexes.ports.contains_key(&(protocol, *number))
            && !taken.iter().any(|other| other.published_port == *number && other.protocol == protocol)
    };
    DYNAMIC_PORTS.into_iter().find(is_free).ok_or(Unallocated::NoFreePort {
        protocol,
        first: *DYNAMIC_PORTS.start(),
        last: *DYNAMIC_PORTS.end(),
    })
}
