//! Detects conflicts over exclusive resources: static IP addresses, container names and host ports.
//!
//! The managers would accept a conflicting service, but its tasks would then stay pending or fail. The
//! deployment dry run therefore rejects such a service.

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

/// Hint appended to the error when another service already uses the requested address or container name.
const ADVICE: &str = "To reassign it, update that service first";

/// A conflict that would prevent all of a service's tasks from running.
#[derive(Debug, thiserror::Error)]
pub(super) enum Conflict {
    #[error("address {address} on this network is already used by service {service}. {}", ADVICE)]
    AddressInUse { address: IpAddr, service: String },
    #[error("container name {name} is already used by service {service}. {}", ADVICE)]
    NameInUse { name: String, service: String },
    #[error(
        "service {service} also publishes host port {port}. The two services must therefore run on \
         separate nodes, but there are too few nodes"
    )]
    PortInUse { port: u16, service: String },
    #[error("{text:?} is not a valid address for network {network}")]
    InvalidAddress { text: String, network: String },
    #[error("address {address} is not in a subnet of network {network}")]
    OutsideSubnets { address: IpAddr, network: String },
    #[error("address {address} is the gateway of network {network}")]
    Gateway { address: IpAddr, network: String },
    #[error("address {address} is not a usable host address in network {network}")]
    NotHost { address: IpAddr, network: String },
}

impl From<Conflict> for ApiError {
    fn from(conflict: Conflict) -> Self {
        Self::bad_request(conflict.to_string())
    }
}

/// Checks that a service's static addresses and container name are valid and available.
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
        // The subnets of some node-local networks are unknown to the managers.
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
    // Only check within the application, because other applications' containers may run on other nodes.
    let name = container_name(spec);
    let has_it = |other: &&ServiceSpec| {
        container_name(other) == name && other.labels.get(LABEL_STACK) == spec.labels.get(LABEL_STACK)
    };
    match others().find(has_it).filter(|_| !name.is_empty()) {
        Some(other) => Err(Conflict::NameInUse { name: name.to_owned(), service: other.name.clone() }),
        None => Ok(()),
    }
}

/// Checks that there are enough eligible nodes for all services that publish the same host port. Each of
/// these services needs a separate node. `state` must already include all of the deployment's writes.
pub(super) fn check_ports(state: &State, spec: &ServiceSpec) -> Result<(), Conflict> {
    let ports = |spec: &ServiceSpec| -> BTreeSet<_> {
        let own = spec
            .ports()
            .iter()
            .filter(|port| port.publish_mode == PublishMode::Host && port.published_port != 0);
        own.map(|port| (port.published_port, port.protocol)).collect()
    };
    // Jobs hold a port only while they run, so they can share it.
    let stays = |spec: &ServiceSpec| !spec.is_stopped() && !spec.mode.is_job() && !job::is_job(spec);
    for port in ports(spec).into_iter().filter(|_| stays(spec)) {
        let all = state.persistent_services().map(|other| &other.spec);
        let rivals: Vec<&ServiceSpec> =
            all.filter(|other| stays(other) && ports(other).contains(&port)).collect();
        let Some(other) = rivals.iter().find(|other| other.name != spec.name) else { continue };
        let (mut nodes, mut containers) = (BTreeSet::new(), 0);
        for rival in &rivals {
            let constraints = Constraints::from_placement(&rival.task_template.placement).unwrap_or_default();
            let suited: Vec<_> =
                state.nodes().iter().filter(|node| constraints.met_by(node)).map(|node| &node.id).collect();
            containers += match rival.mode {
                ServiceMode::Replicated { replicas } => usize::try_from(replicas).unwrap_or(usize::MAX / 2),
                _ => suited.len().max(1),
            };
            nodes.extend(suited);
        }
        // The state has no nodes until the machine is part of a cluster.
        if containers > nodes.len().max(1) {
            return Err(Conflict::PortInUse { port: port.0, service: other.name.clone() });
        }
    }
    Ok(())
}

fn container_name(spec: &ServiceSpec) -> &str {
    spec.task_template.container_spec.as_ref().map_or("", |container| &container.container_name)
}

/// Parses an address and checks that it can be assigned to a container on the network.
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
