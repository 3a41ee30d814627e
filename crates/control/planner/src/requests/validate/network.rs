//! Network validation.

use super::{ValidationError, check_dns_name, needed_by_releases, spec};
use crate::allocator::{addresses_of, free_subnet, host_networks, is_reached_by_nodes, subnets_of};
use crate::eligibility::is_named;
use crate::index::is_live;
use crate::object::ClusterNetwork;
use crate::state::State;
use crate::subnet::address_of;
use crate::usage::{self, User};
use gantry_model::network::{IpamConfig, NetworkSpec};
use gantry_model::overlay::{IpFamily, Subnet};
use gantry_model::task::Task;
use gantry_rbac::Limit;

/// Returns whether `driver` is a built-in node-local driver or a plugin installed on some node.
fn is_made_by_nodes(state: &State, driver: &str) -> bool {
    let mut plugins = state.nodes().iter().flat_map(|node| &node.description.engine.plugins);
    match driver {
        _ if ClusterNetwork::NODE_LOCAL_DRIVERS.contains(&driver) => true,
        "host" | "null" => false,
        _ => plugins.any(|plugin| plugin.r#type == "Network" && is_named(plugin, driver)),
    }
}

/// Validates a new network and fills in its defaults.
///
/// # Errors
///
/// Fails if the name is invalid, reserved or taken, the driver or an option is unsupported, the IPAM settings
/// are invalid, a subnet overlaps another network or a node address, or a second ingress network is
/// requested.
pub fn network_spec(state: &State, mut wanted: NetworkSpec) -> Result<NetworkSpec, ValidationError> {
    check_network_name(&wanted.name)?;
    if !state.indexes.network_names.get(&wanted.name).is_empty() {
        return Err(ValidationError::NameConflict { kind: "network", name: wanted.name });
    }
    let existing = state.networks().iter().map(|it| &it.network.spec.labels);
    crate::team::limits::of_team(state, &wanted.labels).check_another(
        Limit::Networks,
        "networks",
        existing,
    )?;
    if wanted.config_only {
        return spec(
            "a configuration-only network is local to a node and cannot have swarm scope. Omit --scope \
             swarm, and create the network separately on each node",
        );
    }
    match wanted.driver.as_str() {
        "" => wanted.driver = "overlay".to_owned(),
        "overlay" => {}
        "cni" => {
            return spec(
                "the cni driver does not support swarm scope. Omit --scope swarm, or use the overlay driver",
            );
        }
        // Each node creates these networks locally, from the configuration network named by `config_from`.
        driver if !wanted.ingress && is_made_by_nodes(state, driver) => {
            if let Some(template) = wanted.contradicted_template() {
                return spec(format!(
                    "cannot set a subnet or options with --config-from, because each node takes those \
                     settings from the node's local network {template}"
                ));
            }
            wanted.scope = "swarm".to_owned();
            return Ok(wanted);
        }
        other => {
            return spec(format!(
                "network driver {other:?} is not supported in a cluster, and no node has a plugin with \
                 that name"
            ));
        }
    }
    if wanted.config_from.as_ref().is_some_and(|from| !from.network.is_empty()) {
        return spec("--config-from is only supported for node-local networks, not overlay networks");
    }
    if !matches!(wanted.ipam.driver.as_str(), "" | "default") {
        return spec(format!(
            "IPAM driver {:?} is not supported in a cluster; use the default driver",
            wanted.ipam.driver
        ));
    }
    if wanted.enable_ipv4 == Some(false) {
        return spec("IPv4 cannot be disabled in an overlay network");
    }
    if wanted.ingress {
        check_ingress(state, &wanted)?;
    }
    wanted.scope = "swarm".to_owned();
    wanted.ipam.driver = "default".to_owned();
    for config in &mut wanted.ipam.config {
        check_subnet(state, config)?;
    }
    check_families(&wanted)?;
    Ok(wanted)
}

/// Returns warnings about the subnets that an overlay network has, or would get if it were created now.
pub fn network_warnings(state: &State, wanted: &NetworkSpec) -> Vec<String> {
    if !matches!(wanted.driver.as_str(), "" | "overlay") {
        return Vec::new();
    }
    let (used, name) = (host_networks(state), &wanted.name);
    let warning = |family: IpFamily| {
        let asked = wanted.subnets().map(|(subnet, _)| subnet).find(|subnet| subnet.family() == family);
        let explicit = asked.filter(|subnet| !subnet.is_unspecified());
        match explicit.or_else(|| free_subnet(state, family, asked.map(Subnet::prefix))) {
            Some(subnet) => used.warning(name, subnet),
            None => Some(format!(
                "network {name} cannot be used, because the cluster's address pools have no free {family} \
                 subnet. Remove an unused network, or specify a subnet"
            )),
        }
    };
    wanted.families().into_iter().filter_map(warning).collect()
}

/// Rejects subnets that would have no effect: a second subnet of the same address family, or a subnet of a
/// disabled address family.
fn check_families(wanted: &NetworkSpec) -> Result<(), ValidationError> {
    let mut taken = Vec::new();
    for subnet in wanted.ipam.config.iter().filter_map(|config| Subnet::parse(&config.subnet).ok()) {
        let family = subnet.family();
        if !wanted.families().contains(&family) {
            return spec(format!(
                "subnet {subnet} needs {family}, which is not enabled for this network. Create the network \
                 with --ipv6"
            ));
        }
        if taken.contains(&family) {
            return spec(format!(
                "an overlay network supports only one {family} subnet. Pass --subnet at most once for IPv4 \
                 and once for IPv6"
            ));
        }
        taken.push(family);
    }
    Ok(())
}

fn check_network_name(name: &str) -> Result<(), ValidationError> {
    if matches!(name, "host" | "none" | "bridge" | "default") {
        return spec(format!("operation is not permitted on predefined {name} network"));
    }
    // Compose names networks `project_default`. Dots are also allowed, unlike in the names of services.
    check_dns_name(&name.replace('.', "-"))
}

fn check_ingress(state: &State, wanted: &NetworkSpec) -> Result<(), ValidationError> {
    if wanted.attachable {
        return spec("ingress network cannot be attachable");
    }
    if wanted.internal {
        return spec("ingress network cannot be internal");
    }
    if let Some(present) = state.ingress_network() {
        return Err(ValidationError::Precondition(format!(
            "ingress network ({}) is already present",
            present.network.id
        )));
    }
    Ok(())
}

fn check_subnet(state: &State, config: &mut IpamConfig) -> Result<(), ValidationError> {
    if config.subnet.is_empty() {
        let extra = [&config.gateway, &config.ip_range].into_iter().find(|text| !text.is_empty());
        return match extra {
            Some(_) => {
                spec("ipam: a gateway or an address range needs a subnet, but no subnet was specified")
            }
            None => Ok(()),
        };
    }
    let Ok(asked) = Subnet::parse(&config.subnet) else {
        return spec(format!("invalid subnet {} : it must be a network such as 10.1.0.0/24", config.subnet));
    };
    let mut subnet = asked.network();
    let (shortest, longest) = match subnet.family() {
        IpFamily::V4 => (8, 29),
        IpFamily::V6 => (32, 125),
    };
    if !(shortest..=longest).contains(&subnet.prefix()) {
        return spec(format!(
            "invalid subnet {subnet}: the prefix length must be between {shortest} and {longest}"
        ));
    }
    if subnet.is_unspecified() {
        if config.has_addresses() {
            return spec(format!(
                "invalid subnet {subnet}: a gateway, IP range or auxiliary address needs a specific subnet"
            ));
        }
        let prefix = subnet.prefix();
        subnet = free_subnet(state, subnet.family(), Some(prefix)).ok_or_else(|| {
            ValidationError::Precondition(format!(
                "the cluster's address pools have no free /{prefix}. Request a smaller or a specific subnet"
            ))
        })?;
    }
    config.subnet = subnet.to_string();
    if let Some(other) =
        state.networks().iter().find(|network| subnets_of(network).any(|taken| taken.overlaps(subnet)))
    {
        let name = &other.network.spec.name;
        return Err(ValidationError::Precondition(format!(
            "invalid pool request: Pool overlaps with other one on this address space: subnet {subnet} overlaps with \
             that of network {name}"
        )));
    }
    let mut addresses = state.nodes().iter().flat_map(|node| addresses_of(node).map(move |it| (node, it)));
    if let Some((node, address)) = addresses.find(|(_, address)| subnet.contains(*address)) {
        return Err(ValidationError::Precondition(format!(
            "invalid pool request: subnet {subnet} contains address {address} of node {}, so containers \
             would be unable to reach that node",
            node.description.hostname
        )));
    }
    for (what, text) in std::iter::once(("gateway", &config.gateway))
        .chain(config.aux_addresses.values().map(|address| ("auxiliary address", address)))
        .filter(|(_, text)| !text.is_empty())
    {
        if !address_of(text).is_some_and(|address| subnet.contains(address)) {
            return spec(format!("invalid {what} {text}: it is not in the subnet {subnet}"));
        }
    }
    let range = Subnet::parse(&config.ip_range).ok();
    if !config.ip_range.is_empty()
        && !range.is_some_and(|range| subnet.contains(range.address()) && range.prefix() >= subnet.prefix())
    {
        return spec(format!("invalid address range {}: it is not in the subnet {subnet}", config.ip_range));
    }
    Ok(())
}

/// Checks that a network can be removed.
///
/// # Errors
///
/// Returns [`ValidationError::Precondition`] if a service, retained release or live task uses the network, or
/// if it is the ingress network and a service depends on it.
pub fn network_remove(state: &State, network: &ClusterNetwork) -> Result<(), ValidationError> {
    let id = &network.network.id;
    let users: Vec<User> =
        usage::network(state, network).filter(|user| user.prevents_removal(state)).collect();
    let current = users.iter().find(|user| user.is_current());
    if let Some(service) = current.and_then(|user| state.service_named(user.service())) {
        return Err(ValidationError::Precondition(format!(
            "network {id} is in use by service {}",
            service.id
        )));
    }
    if let Some(reason) = needed_by_releases("network", &network.network.spec.name, &users) {
        return Err(ValidationError::Precondition(reason));
    }
    if network.network.spec.ingress
        && let Some(service) = state.services().iter().find(|service| is_reached_by_nodes(&service.spec))
    {
        return Err(ValidationError::Precondition(format!(
            "ingress network cannot be removed because service {} depends on it",
            service.id
        )));
    }
    // As in Docker, stopping tasks do not keep the network in use. Neither do tasks of a removed service.
    let wanted = |task: &Task| task.is_attachment() || state.service(&task.service_id).is_some();
    let member = state.members_of(id).find(|task| is_live(task) && wanted(task));
    match member {
        Some(task) => {
            Err(ValidationError::Precondition(format!("network {id} is in use by task {}", task.id)))
        }
        None => Ok(()),
    }
}
