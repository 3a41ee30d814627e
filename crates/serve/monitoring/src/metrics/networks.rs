//! Network metrics: connected containers and address usage.

use super::{Metric, bound, catalog, number};
use crate::Monitor;
use gantry_model::id::{NetworkId, SandboxId};
use gantry_model::network::Network;
use gantry_model::subnet::IpFamily;
use gantry_planner::State;
use std::collections::{BTreeMap, HashMap, HashSet};

/// Collects the local network metrics and, on managers, those of cluster networks.
pub fn metrics(monitor: &Monitor) -> Vec<Metric> {
    let mut metrics = of_node(monitor);
    metrics.extend(monitor.cluster.known_state().iter().flat_map(|state| of_swarm(state)));
    metrics
}

fn of_node(monitor: &Monitor) -> Vec<Metric> {
    // Overlay networks are not in the local list, so they are discovered through container endpoints.
    let mut sizes: BTreeMap<String, f64> =
        monitor.networks.list().iter().map(|network| (network.spec.name.clone(), size(network))).collect();
    let mut members: BTreeMap<String, f64> = sizes.keys().map(|name| (name.clone(), 0.0)).collect();
    let mut interfaces = Metric::new(catalog::NETWORK_INTERFACE_INFO);
    let mut containers = monitor.engine.containers.list();
    containers.sort_by_key(|view| view.created);
    for id in containers.iter().map(|view| &view.id) {
        let sandbox = monitor.networks.sandbox(&SandboxId::from(id));
        for endpoint in sandbox.into_iter().flat_map(|sandbox| sandbox.endpoints) {
            *members.entry(endpoint.network_name.clone()).or_default() += 1.0;
            let labels = vec![
                ("id", id.to_string()),
                ("interface", endpoint.interface),
                ("network", endpoint.network_name),
            ];
            interfaces.values.push((labels, 1.0));
        }
    }
    let mut members: Vec<(String, f64)> = members.into_iter().collect();
    let left_out = bound(&mut members, catalog::NETWORKS_OMITTED);
    let sizes = members.iter().filter_map(|(name, _)| Some((name.as_str(), sizes.remove(name)?)));
    vec![
        Metric::new(catalog::NETWORK_CONTAINERS)
            .by("network", members.iter().map(|(name, count)| (name.as_str(), *count))),
        Metric::new(catalog::NETWORK_ADDRESSES).by("network", sizes),
        left_out,
        bound(&mut interfaces.values, catalog::NETWORK_INTERFACES_OMITTED),
        interfaces,
    ]
}

/// Collects the address usage of overlay networks. Only managers know it, because they allocate the
/// addresses.
fn of_swarm(state: &State) -> [Metric; 3] {
    let tasks = state.tasks().iter().filter(|task| !task.status.state.is_terminal());
    let of_tasks = tasks.flat_map(|task| &task.networks_attachments);
    let of_tasks = of_tasks.flat_map(|own| own.addresses.iter().map(|address| (&own.network_id, address)));
    let of_services = state.services().iter().flat_map(|service| &service.endpoint.virtual_ips);
    let mut used: HashMap<&NetworkId, HashSet<&String>> = HashMap::new();
    for (network, address) in of_tasks.chain(of_services.map(|own| (&own.network_id, &own.addr))) {
        if !address.contains(':') {
            used.entry(network).or_default().insert(address);
        }
    }
    let mut all: Vec<&Network> = state.networks().iter().map(|known| &known.network).collect();
    all.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    let used = |network: &Network| number(used.get(&network.id).map_or(0, HashSet::len));
    [
        bound(&mut all, catalog::SWARM_NETWORKS_OMITTED),
        Metric::new(catalog::SWARM_NETWORK_ADDRESSES)
            .by("network", all.iter().map(|network| (network.spec.name.as_str(), size(network)))),
        Metric::new(catalog::SWARM_NETWORK_USED_ADDRESSES)
            .by("network", all.iter().map(|network| (network.spec.name.as_str(), used(network)))),
    ]
}

fn size(network: &Network) -> f64 {
    let subnets = network.spec.subnets().filter(|(subnet, _)| subnet.family() == IpFamily::V4);
    subnets.map(|(subnet, _)| number(subnet.size())).fold(0.0, |sum, size| sum + size)
}
