//! Finds the published ports that the host's firewall will block after the migration.

use super::ExecutionPlan;
use gantry_network::Networks;
use std::collections::BTreeSet;

/// Returns a warning for each published port that Docker opens in spite of the host's firewall.
pub fn blocked_ports(work: &ExecutionPlan, networks: &Networks) -> BTreeSet<String> {
    let published = work.containers.iter().flat_map(|container| &container.request.spec.published);
    let of_containers = published
        .flat_map(|(port, hosts)| hosts.iter().map(|host| (port.protocol, host.ports.0, host.address)));
    let services = work.swarm.iter().flat_map(|swarm| &swarm.services).flat_map(|(spec, _)| spec.ports());
    let all = of_containers.chain(services.map(|port| (port.protocol, port.published_port, port.host_ip)));
    all.filter(|(_, port, _)| *port != 0)
        .filter_map(|(protocol, port, address)| networks.blocked_port(protocol, port, address))
        .map(|reason| format!("Unlike Docker, Gantry does not bypass the host's firewall: {reason}."))
        .collect()
}
