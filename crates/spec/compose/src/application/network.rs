//! Converts a service's networks, aliases and published ports.

use super::mounts::is_pinned;
use super::{Diagnostics, ServiceContext, has_network};
use crate::model::{Attachment, DeployMode, EndpointMode, NetworkMode, Port, PortMode, Protocol};
use gantry_model::overlay::Transport;
use gantry_model::service::{
    EndpointMode as Resolves, EndpointSpec, NetworkAttachmentConfig, PortConfig, PublishMode,
};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Bridge option that sets the default host address for published ports.
pub const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";

/// Builds the network attachments in priority order. The first non-internal network provides the default
/// route.
pub fn attachments(subject: &ServiceContext<'_>, notes: &mut Diagnostics) -> Vec<NetworkAttachmentConfig> {
    let target = |name: &str| NetworkAttachmentConfig { target: name.to_owned(), ..Default::default() };
    match &subject.service.network_mode {
        Some(NetworkMode::Host) => return vec![target("host")],
        Some(NetworkMode::None) => return vec![target("none")],
        Some(NetworkMode::Network(name)) => return vec![target(name)],
        // The container that owns the shared namespace holds the attachments.
        Some(NetworkMode::Service(_) | NetworkMode::Container(_)) => return Vec::new(),
        None => {}
    }
    let given = |attachment: &Option<Attachment>| attachment.clone().unwrap_or_default();
    let mut networks: Vec<(&String, Attachment)> =
        subject.service.networks.iter().map(|(key, attachment)| (key, given(attachment))).collect();
    networks.sort_by_key(|(_, attachment)| std::cmp::Reverse((attachment.gw_priority, attachment.priority)));
    // A service-level `mac_address` applies to the first network.
    let first = networks.first().map(|(key, _)| *key);
    networks.into_iter().filter_map(|(key, attachment)| one(subject, key, attachment, first, notes)).collect()
}

fn one(
    subject: &ServiceContext<'_>,
    key: &str,
    attachment: Attachment,
    first: Option<&String>,
    notes: &mut Diagnostics,
) -> Option<NetworkAttachmentConfig> {
    let path = |name: &str| subject.path(&format!("networks.{key}.{name}"));
    let network = subject.project.networks.get(key)?;
    let link = link_options(subject, key, &attachment, first, notes);
    let addresses = [attachment.ipv4_address, attachment.ipv6_address];
    let addresses: Vec<String> = addresses.into_iter().filter(|address| !address.is_empty()).collect();
    if !addresses.is_empty() && has_several(subject) {
        notes.refuse(
            path("ipv4_address"),
            "multiple containers cannot share a static address. Either remove the address or scale the \
             service to 1 replica",
        );
    }
    let mut driver_opts = attachment.driver_opts;
    driver_opts.extend(link);
    if !attachment.interface_name.is_empty() {
        driver_opts.insert("com.docker.network.endpoint.ifname".to_owned(), attachment.interface_name);
    }
    let mut aliases = vec![subject.key.to_owned()];
    aliases.extend(attachment.aliases);
    aliases.extend(Some(subject.service.container_name.clone()).filter(|name| !name.is_empty()));
    aliases.extend(linked_names(subject, key));
    let mut once = std::collections::BTreeSet::new();
    aliases.retain(|alias| once.insert(alias.clone()));
    let is_of_node = network.external && subject.facts.node_networks.contains(&network.name);
    if is_of_node && subject.facts.has_other_nodes && !is_pinned(subject) {
        notes.ignore(
            subject.path(&format!("networks.{key}")),
            format!(
                "network {} is local to this node, so the service can only run on nodes that have a \
                 network with the same name",
                network.name
            ),
        );
    }
    if network.external && network.name == "host" {
        return Some(NetworkAttachmentConfig { target: network.name.clone(), ..Default::default() });
    }
    let place = if is_of_node { NetworkAttachmentConfig::NODE_LOCAL_PREFIX } else { "" };
    Some(NetworkAttachmentConfig {
        target: format!("{place}{}", network.name),
        aliases,
        driver_opts,
        addresses,
    })
}

/// Returns whether the service runs more than one container.
fn has_several(subject: &ServiceContext<'_>) -> bool {
    let mode = subject.service.deploy.as_ref().and_then(|deploy| deploy.mode);
    let is_everywhere = matches!(mode, Some(DeployMode::Global | DeployMode::GlobalJob));
    subject.service.replicas() > 1 || is_everywhere && subject.facts.has_other_nodes
}

/// Builds the attachment options for MAC and link-local addresses. `first` is the key of the service's first
/// network.
fn link_options(
    subject: &ServiceContext<'_>,
    key: &str,
    attachment: &Attachment,
    first: Option<&String>,
    notes: &mut Diagnostics,
) -> BTreeMap<String, String> {
    const DRIVER_HINT: &str = "use the macvlan driver or an external node-local network";
    let mut options = BTreeMap::new();
    let Some(network) = subject.project.networks.get(key) else { return options };
    let spans_nodes = match network.driver.as_str() {
        _ if network.external => !subject.facts.node_networks.contains(&network.name),
        "" | "bridge" | "overlay" => matches!(network.ipam.driver.as_str(), "" | "default"),
        _ => false,
    };
    let several = "multiple containers cannot share a static address. Either remove the address or scale the service to 1 replica";
    let (path, mac) = match &attachment.mac_address {
        mac if mac.is_empty() && first.is_some_and(|first| first == key) => {
            (subject.path("mac_address"), &subject.service.mac_address)
        }
        mac => (subject.path(&format!("networks.{key}.mac_address")), mac),
    };
    match () {
        () if mac.is_empty() => {}
        () if spans_nodes => notes.ignore(
            path,
            format!("overlay networks derive the MAC address from the IP address. To choose the MAC address, {DRIVER_HINT}"),
        ),
        () if !is_mac(mac) => notes.refuse(path, format!("{mac:?} is not a valid unicast MAC address")),
        () if has_several(subject) => notes.refuse(path, several),
        () => drop(options.insert(NetworkAttachmentConfig::OPTION_MAC.to_owned(), mac.clone())),
    }
    let (path, local) = (subject.path(&format!("networks.{key}.link_local_ips")), &attachment.link_local_ips);
    match local.iter().find(|text| link_local(text).is_none()) {
        _ if local.is_empty() => {}
        Some(bad) => notes.refuse(path, format!("{bad:?} is not a valid link-local address")),
        None if has_several(subject) => notes.refuse(path, several),
        None => {
            if spans_nodes && subject.facts.has_other_nodes {
                notes.ignore(
                    path,
                    format!(
                        "these addresses are only reachable from containers on the same node; {DRIVER_HINT}"
                    ),
                );
            }
            options.insert(NetworkAttachmentConfig::OPTION_LINK_LOCAL.to_owned(), local.join(","));
        }
    }
    options
}

/// Returns whether `text` is a unicast MAC address: six bytes with the multicast bit clear.
fn is_mac(text: &str) -> bool {
    let byte = |part: &str| u8::from_str_radix(part, 16).ok().filter(|_| part.len() == 2);
    let bytes: Option<Vec<u8>> = text.split(':').map(byte).collect();
    matches!(bytes.as_deref(), Some([first, _, _, _, _, _]) if first.is_multiple_of(2))
}

/// Parses a link-local IP address, returning `None` for any other input.
pub fn link_local(text: &str) -> Option<IpAddr> {
    text.parse::<IpAddr>().ok().filter(|ip| match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    })
}

/// Returns the aliases that other services give this service in their `links`. Every container on the network
/// can resolve these aliases, not only the linking service.
fn linked_names<'a>(subject: &'a ServiceContext<'_>, network: &'a str) -> impl Iterator<Item = String> + 'a {
    let others = subject.project.everyone().filter(move |other| other.networks.contains_key(network));
    let links = others.flat_map(|other| &other.links).filter(|link| link.target == subject.key);
    links.filter_map(|link| link.alias.clone())
}

/// Builds the published ports and the endpoint mode.
pub fn endpoint(subject: &ServiceContext<'_>, notes: &mut Diagnostics) -> EndpointSpec {
    let mode = subject.service.deploy.as_ref().and_then(|deploy| deploy.endpoint_mode);
    let mode = mode.map(|mode| match mode {
        EndpointMode::Vip => Resolves::VirtualIp,
        EndpointMode::Dnsrr => Resolves::RoundRobin,
    });
    if !has_network(subject.service) {
        if !subject.service.ports.is_empty() {
            notes.ignore(subject.path("ports"), "ignored because the container has no network of its own");
        }
        return EndpointSpec { mode, ports: Vec::new() };
    }
    let own = || subject.service.networks.keys().filter_map(|key| subject.project.networks.get(key));
    if !subject.service.ports.is_empty() && own().next().is_some() && own().all(|network| network.internal) {
        notes.ignore(subject.path("ports"), "ignored because all of the service's networks are internal");
        return EndpointSpec { mode, ports: Vec::new() };
    }
    let ports = subject.service.ports.iter().enumerate();
    let ports: Vec<PortConfig> =
        ports.filter_map(|(index, port)| published(subject, index, port, notes)).collect();
    let is_meshed = ports.iter().any(|port| port.publish_mode == PublishMode::Ingress);
    let mode = mode.filter(|mode| {
        let is_possible = *mode != Resolves::RoundRobin || !is_meshed;
        if !is_possible {
            let reason = "this setting is ignored because ports published in ingress mode require a virtual IP. The service uses endpoint mode vip instead";
            notes.ignore(subject.path("deploy.endpoint_mode"), reason);
        }
        is_possible
    });
    EndpointSpec { mode, ports }
}

fn published(
    subject: &ServiceContext<'_>,
    index: usize,
    port: &Port,
    notes: &mut Diagnostics,
) -> Option<PortConfig> {
    // Ports without a host IP default to the network's `host_binding_ipv4` option.
    let networks = subject.service.networks.keys().filter_map(|key| subject.project.networks.get(key));
    let usual = networks.filter_map(|network| network.driver_opts.get(HOST_BINDING)).next();
    let given = Some(&port.host_ip).filter(|text| !text.is_empty()).or(usual).map_or("", String::as_str);
    let host_ip: Option<IpAddr> = match given.trim_matches(['[', ']']) {
        "" => None,
        text => match text.parse::<IpAddr>() {
            Ok(ip) => Some(ip).filter(|ip| !ip.is_unspecified()),
            Err(_) => {
                notes.refuse(
                    subject.path(&format!("ports[{index}].host_ip")),
                    format!("{text:?} is not a valid IP address"),
                );
                return None;
            }
        },
    };
    Some(PortConfig {
        name: port.name.clone(),
        protocol: match port.protocol.unwrap_or_default() {
            Protocol::Tcp => Transport::Tcp,
            Protocol::Udp => Transport::Udp,
            Protocol::Sctp => Transport::Sctp,
        },
        target_port: port.target,
        // All replicas share one published port, so only the first free port of a range is used.
        published_port: port.published.map_or(0, |range| range.first),
        last_port: port.published.filter(|range| range.last > range.first).map(|range| range.last),
        publish_mode: match port.mode.unwrap_or_default() {
            PortMode::Ingress => PublishMode::Ingress,
            PortMode::Host => PublishMode::Host,
        },
        host_ip,
    })
}
