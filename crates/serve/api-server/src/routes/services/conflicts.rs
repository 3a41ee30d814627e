//! What only one container can have: a fixed address, a name, a port of a node. Managers take such a service, and its tasks then wait or fail.
//! A rehearsal refuses it.

use gantry_compose::application::LABEL_STACK;
use gantry_http_server::ApiError;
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

/// Why no task of a service could run.
#[derive(Debug, thiserror::Error)]
pub(super) enum Conflict {
    #[error("the address {address} in this network is that of service {service}. {}", ADVICE)]
    AddressInUse { address: IpAddr, service: String },
    #[error("the container name {name} is that of service {service}. {}", ADVICE)]
    NameInUse { name: String, service: String },
    #[error("service {service} has port {port} of its nodes too, and there are too few nodes for both")]
    PortInUse { port: u16, service: String },
    #[error("{text:?} is no address for network {network}")]
    InvalidAddress { text: String, network: String },
    #[error("address {address} is not in a subnet of network {network}")]
    OutsideSubnets { address: IpAddr, network: String },
    #[error("address {address} is the gateway of network {network}")]
    Gateway { address: IpAddr, network: String },
    #[error("address {address} is no address of a host in network {network}")]
    NotHost { address: IpAddr, network: String },
}

impl From<Conflict> for ApiError {
    fn from(conflict: Conflict) -> Self {
        Self::bad_request(conflict.to_string())
    }
}

/// Refuses what a service asks for, if no task could get it now.
pub(super) fn check(state: &State, spec: &ServiceSpec) -> Result<(), Conflict> {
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
                return Err(Conflict::AddressInUse { address, service: other.name.clone() });
            }
        }
    }
    // Containers of other applications may be on other nodes.
    let name = container_name(spec);
    let has_it = |other: &&ServiceSpec| {
        container_name(other) == name && other.labels.get(LABEL_STACK) == spec.labels.get(LABEL_STACK)
    };
    match others().find(has_it).filter(|_| !name.is_empty()) {
        Some(other) => Err(Conflict::NameInUse { name: name.to_owned(), service: other.name.clone() }),
        None => Ok(()),
    }
}

/// Refuses a port of the node that other services have too, if their nodes are too few for all of them. `state` has all writes.
pub(super) fn check_ports(state: &State, spec: &ServiceSpec) -> Result<(), Conflict> {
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
            return Err(Conflict::PortInUse { port: port.0, service: other.name.clone() });
        }
    }
    Ok(())
}

fn container_name(spec: &ServiceSpec) -> &str {
    spec.task_template.container_spec.as_ref().map_or("", |container| &container.container_name)
}

/// An address that a container may have in a network.
fn usable(network: &NetworkSpec, text: &str) -> Result<IpAddr, Conflict> {
    let name = || network.name.clone();
    let address: IpAddr =
        text.parse().map_err(|_| Conflict::InvalidAddress { text: text.to_owned(), network: name() })?;
    let pool = network.subnets().find(|(subnet, _)| subnet.contains(address));
    let (subnet, pool) = pool.ok_or_else(|| Conflict::OutsideSubnets { address, network: name() })?;
    let (first, last) = subnet::hosts(subnet);
    if address == pool.gateway.parse().unwrap_or(first) {
        return Err(Conflict::Gateway { address, network: name() });
    }
    match (first..=last).contains(&address) {
        true => Ok(address),
        false => Err(Conflict::NotHost { address, network: name() }),
    }
}
