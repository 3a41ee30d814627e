//! The address usage that the inspect response of a network reports.

use crate::daemon::Daemon;
use gantry_api::network::{IpamStatus, NetworkStatus, SubnetStatus};
use gantry_model::network::{IpamConfig, Network};
use gantry_model::subnet::{IpFamily, Subnet};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Returns `None` if this node does not know all allocations: those of an IPAM plugin, or those of an overlay
/// network on a worker.
pub(super) fn status(daemon: &Daemon, network: &Network) -> Option<NetworkStatus> {
    if !matches!(network.spec.ipam.driver.as_str(), "" | "default") {
        return None;
    }
    let allocated: Vec<IpAddr> = if network.spec.driver == "overlay" {
        let state = daemon.cluster.known_state()?;
        state.addresses_of(&network.id)?.iter().collect()
    } else {
        let members = daemon.networks.members(&network.id).into_iter();
        members.flat_map(|member| member.endpoint.addresses).map(|address| address.ip.address()).collect()
    };
    let subnets = network.spec.subnets();
    let subnets = subnets.map(|(subnet, config)| (subnet.to_string(), count(subnet, config, &allocated)));
    Some(NetworkStatus { ipam: IpamStatus { subnets: subnets.collect() } })
}

fn count(subnet: Subnet, config: &IpamConfig, allocated: &[IpAddr]) -> SubnetStatus {
    let reserved = config.aux_addresses.values().chain([&config.gateway]);
    let mut used: BTreeSet<IpAddr> = reserved.filter_map(|text| text.parse().ok()).collect();
    used.extend(allocated);
    // A point-to-point subnet has no network or broadcast address (RFC 3021).
    if subnet.size() > 2 {
        used.insert(subnet.network().address());
        used.extend((subnet.family() == IpFamily::V4).then(|| subnet.last()));
    }
    let used_in = |range: Subnet| used.iter().filter(|address| range.contains(**address)).count() as u64;
    let range = Subnet::parse(&config.ip_range).unwrap_or(subnet);
    let available = range.size() - u128::from(used_in(range));
    SubnetStatus {
        ips_in_use: used_in(subnet),
        dynamic_ips_available: u64::try_from(available).unwrap_or(u64::MAX),
    }
}
