//! What only one container can have: a fixed address, a name, a port of a node. Managers take such a service, and its tasks then wait or fail.
//! A rehearsal refuses it.

use gantry_compose::application::LABEL_STACK;
use gantry_model::job;
use gantry_model::network::NetworkSpec;
use gantry_model::service::{NetworkAttachmentConfig, PublishMode, ServiceMode, ServiceSpec};
use gantry_planner::constraint::Constraints;
use gantry_planner::{ClusterNetwork, State, find, subnet};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// What to do about something that another service gives up in the same deployment.
const ADVICE: &str = "To pass it on, change that service first";

/// Refuses what a service asks for, if no task could get it now.
pub(super) fn check(state: &State, spec: &ServiceSpec) -> Result<(), String> {
    if spec.is_stopped() {
        return Ok(());
    }
    let others = || {
        state
            .persistent_services()
            .map(|other| &other.spec)
            .filter(|other| other.name != spec.name && !other.is_stopped())
    };
    for config in spec.task_template.networks.iter().filter(|config| !config.addresses.is_empty()) {
        // Of some networks, only each node knows its subnets.
        let is_known = |found: &Arc<ClusterNetwork>| {
            !found.is_of_nodes() || found.network.spec.subnets().next().is_some()
        };
        let Some(network) = find::network(state, &config.target).ok().filter(is_known) else { continue };
        for text in &config.addresses {
            let address = usable(&network.network.spec, text)?;
            let asks = |other: &NetworkAttachmentConfig| {
                other.target == config.target
                    && other.addresses.iter().any(|text| text.parse() == Ok(address))
            };
            if let Some(other) = others().find(|other| other.task_template.networks.iter().any(asks)) {
                return Err(format!(
                    "the address {address} in this network is that of service {}. {ADVICE}",
                    other.name
                ));
            }
        }
    }
    // Containers of other applications may be on other nodes.
    let name = container_name(spec);
    let has_it = |other: &&ServiceSpec| {
        container_name(other) == name && other.labels.get(LABEL_STACK) == spec.labels.get(LABEL_STACK)
    };
    match others().find(has_it).filter(|_| !name.is_empty()) {
        Some(other) => Err(format!("the container name {name} is that of service {}. {ADVICE}", other.name)),
        None => Ok(()),
    }
}

/// Refuses a port of the node that other services have too, if their nodes are too few for all of them. `state` has all writes.
pub(super) fn check_ports(state: &State, spec: &ServiceSpec) -> Result<(), String> {
    let ports = |spec: &ServiceSpec| -> BTreeSet<_> {
        let own = spec
            .ports()
            .iter()
            .filter(|port| port.publish_mode == PublishMode::Host && port.published_port != 0);
        own.map(|port| (port.published_port, port.protocol)).collect()
    };
    // Jobs take turns.
    let stays = |spec: &ServiceSpec| !spec.is_stopped() && !spec.mode.is_job() && !job::is_job(spec);
    for port in ports(spec).into_iter().filter(|_| stays(spec)) {
        let all = state.persistent_services().map(|other| &other.spec);
        let rivals: Vec<&ServiceSpec> =
            all.filter(|other| stays(other) && ports(other).contains(&port)).collect();
        let Some(other) = rivals.iter().find(|other| other.name != spec.name) else { continue };
        let (mut nodes, mut containers) = (BTreeSet::new(), 0);
        for rival in &rivals {
            let constraints =
                Constraints::parse(&rival.task_template.placement.constraints).unwrap_or_default();
            let suited: Vec<_> =
                state.nodes().iter().filter(|node| constraints.met_by(node)).map(|node| &node.id).collect();
            containers += match rival.mode {
                ServiceMode::Replicated { replicas } => usize::try_from(replicas).unwrap_or(usize::MAX / 2),
                _ => suited.len().max(1),
            };
            nodes.extend(suited);
        }
        // A machine that is in no cluster yet has no nodes.
        if containers > nodes.len().max(1) {
            return Err(format!(
                "service {} has port {} of its nodes too, and there are too few nodes for both",
                other.name, port.0
            ));
        }
    }
    Ok(())
}

fn container_name(spec: &ServiceSpec) -> &str {
    spec.task_template.container_spec.as_ref().map_or("", |container| &container.container_name)
}

/// An address that a container may have in a network.
fn usable(network: &NetworkSpec, text: &str) -> Result<IpAddr, String> {
    let name = &network.name;
    let address: IpAddr = text.parse().map_err(|_| format!("{text:?} is no address for network {name}"))?;
    let pool = network.subnets().find(|(subnet, _)| subnet.contains(address));
    let (subnet, pool) =
        pool.ok_or_else(|| format!("address {address} is not in a subnet of network {name}"))?;
    let (first, last) = subnet::hosts(subnet);
    if address == pool.gateway.parse().unwrap_or(first) {
        return Err(format!("address {address} is the gateway of network {name}"));
    }
    match (first..=last).contains(&address) {
        true => Ok(address),
        false => Err(format!("address {address} is no address of a host in network {name}")),
    }
}
