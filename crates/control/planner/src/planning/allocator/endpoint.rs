//! Service endpoint allocation: virtual IPs on each network, and dynamic published ports.

use super::{is_of_node, needs_ingress_address, network_of, targets};
use crate::draft::Draft;
use crate::object::ClusterNetwork;
use crate::reserved_ports;
use crate::state::State;
use crate::subnet::{address_of, hosts};
use crate::unallocated::Unallocated;
use gantry_model::job;
use gantry_model::network::IpamConfig;
use gantry_model::overlay::Subnet;
use gantry_model::service::{Endpoint, EndpointMode, PortConfig, PublishMode, Service, VirtualIp};
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// Range for dynamically assigned published ports. Matches Docker.
const DYNAMIC_PORTS: RangeInclusive<u16> = 30000..=32767;

/// Allocates the virtual IPs and published ports that a service's spec requires. On failure, returns the
/// reason that allocation is blocked.
pub fn allocate_endpoint(draft: &mut Draft<'_>, service: &Service) -> Result<(), Unallocated> {
    if job::is_transient(&service.spec) {
        // Jobs receive no traffic, and there can be more jobs than addresses on a network.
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
    // Tools such as Prometheus discover published ports through a service's virtual IPs. The routing mesh
    // does not use this address, so a full ingress network must not block the ports.
    if ports.iter().any(|port| port.publish_mode == PublishMode::Ingress)
        && needs_ingress_address(&draft.state, service)
        && let Some(ingress) = draft.state.ingress_network()
    {
        virtual_ips.extend(virtual_ips_in(&draft.state, service, ingress).unwrap_or_default());
    }
    let endpoint = Endpoint { spec, ports, virtual_ips };
    if endpoint != service.endpoint {
        draft.put_service(Service { endpoint, ..service.clone() });
    }
    Ok(())
}

/// Returns a service's virtual IPs on a network, one per address family.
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

/// Returns a network's address pools.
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

/// Returns the pool's next free address, with the subnet's prefix length.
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
            port.published_port = known_number(service, &port, &ports)
                .map_or_else(|| free_number(state, service, &port, &ports), Ok)?;
        }
        ports.push(port);
    }
    Ok(ports)
}

/// If `port` was already assigned a dynamic port number, returns that number. Reusing the number keeps the
/// published port stable across service updates.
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

fn free_number(
    state: &State,
    service: &Service,
    port: &PortConfig,
    taken: &[PortConfig],
) -> Result<u16, Unallocated> {
    let protocol = port.protocol;
    let is_free = |number: &u16| {
        !state.indexes.ports.contains_key(&(protocol, *number))
            && !taken.iter().any(|other| other.published_port == *number && other.protocol == protocol)
            && reserved_ports::check(
                state,
                &service.spec,
                &PortConfig { published_port: *number, ..port.clone() },
            )
            .is_ok()
    };
    DYNAMIC_PORTS.into_iter().find(is_free).ok_or(Unallocated::NoFreePort {
        protocol,
        first: *DYNAMIC_PORTS.start(),
        last: *DYNAMIC_PORTS.end(),
    })
}
