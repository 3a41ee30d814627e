//! Validates a container's endpoint settings and published ports, applies defaults, and converts them for the
//! network layer.

use crate::error::{Error, Result, parameter};
use crate::record::Record;
use crate::sandboxes::error;
use gantry_model::container::{BoundAddress, HostAddress, HostPort, NetworkMode, Port, Spec};
use gantry_model::endpoint::{Endpoint, EndpointSpec, Membership, Memberships};
use gantry_model::id::NetworkId;
use gantry_model::network::is_predefined;
use gantry_model::overlay::Transport;
use gantry_network::{Attachment, DnsSettings, PortSpec, Sandbox, options};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

/// Label that identifies swarm task containers. The cluster assigns their IP addresses in advance.
pub(crate) const TASK_LABEL: &str = "com.docker.swarm.task.id";

/// Returns the networks that a new container joins. These are the network that the network mode `first`
/// selects and the networks listed in `asked`.
pub(crate) fn memberships(
    first: &NetworkMode,
    asked: &BTreeMap<String, EndpointSpec>,
    mac: &str,
    canonical: impl Fn(&str) -> Option<(String, NetworkId)>,
) -> Result<Memberships> {
    let named = |reference: &str| {
        canonical(reference).unwrap_or_else(|| (reference.to_owned(), NetworkId::default()))
    };
    let mut all = BTreeMap::new();
    for (reference, wanted) in asked {
        let (name, network_id) = named(reference);
        all.insert(name, Box::new(Membership { network_id, wanted: wanted.clone(), endpoint: None }));
    }
    if is_shared(first) {
        if !all.is_empty() {
            return Err(parameter(
                "conflicting options: a container that shares a network namespace can't join networks",
            ));
        }
        return Ok(all);
    }
    let (main, id) = named(&first.to_string());
    let membership = all.entry(main.clone()).or_default();
    membership.network_id = id;
    if !mac.is_empty() {
        membership.wanted.mac.get_or_insert_with(|| mac.to_owned());
    }
    if matches!(main.as_str(), "host" | "none") && all.len() > 1 {
        return Err(parameter(
            "container cannot be connected to multiple networks with one of the networks in private (none) \
             or host mode",
        ));
    }
    all.iter().try_for_each(|(network, membership)| check(network, membership))?;
    Ok(all)
}

/// Returns whether the mode joins the network namespace of another container or a sandbox.
pub(crate) fn is_shared(mode: &NetworkMode) -> bool {
    matches!(mode, NetworkMode::Container(_) | NetworkMode::Sandbox(_))
}

/// If a container joins an existing network namespace, rejects the network settings that would have no
/// effect. The user must instead apply those settings to the container or sandbox that owns the namespace.
pub(crate) fn check_shared(spec: &Spec) -> Result<()> {
    if spec.host_uts && !spec.hostname.is_empty() {
        return Err(parameter("conflicting options: hostname and the UTS mode"));
    }
    if !is_shared(&spec.network) {
        return Ok(());
    }
    let of_container = matches!(spec.network, NetworkMode::Container(_));
    let conflict = [
        (of_container && !spec.hostname.is_empty(), "hostname and the network mode"),
        (!spec.dns.servers.is_empty(), "dns and the network mode"),
        (!spec.hosts.is_empty(), "custom host-to-IP mapping and the network mode"),
        (!spec.mac_address.is_empty(), "mac-address and the network mode"),
        (
            !spec.published.is_empty() || spec.publish_all,
            "port publishing and the container type network mode",
        ),
        (!spec.program.exposed_ports.is_empty(), "port exposing and the container type network mode"),
    ];
    match conflict.iter().find(|(is, _)| *is) {
        Some((_, what)) => Err(parameter(format!("conflicting options: {what}"))),
        None => Ok(()),
    }
}

/// Rejects endpoint settings that the network does not support.
pub(crate) fn check(network: &str, membership: &Membership) -> Result<()> {
    // This also checks the driver options.
    attachment(network, membership)?;
    let wanted = &membership.wanted;
    let invalid = |reason: &str| parameter(format!("invalid config for network {network}: {reason}"));
    if matches!(network, "host" | "none") {
        if !wanted.options.is_empty() {
            return Err(invalid(
                "driver options are not supported because this network does not add an interface to the \
                 container",
            ));
        }
        if wanted.mac.is_some() {
            return Err(parameter("conflicting options: mac-address and the network mode"));
        }
    }
    if network == "bridge" && !wanted.links.is_empty() {
        return Err(invalid("links on the default network can only be set when the container is created"));
    }
    if !wanted.addresses.is_empty() && is_predefined(network) {
        return Err(invalid(
            "invalid endpoint settings: user specified IP address is supported on user defined networks only",
        ));
    }
    Ok(())
}

/// Returns warnings for endpoint settings that have no effect.
pub(crate) fn warnings(memberships: &Memberships, networks: &gantry_network::Networks) -> Vec<String> {
    let mut all = Vec::new();
    for (network, membership) in memberships {
        let wanted = &membership.wanted;
        let unknown = options::endpoint(&wanted.options).map(|options| options.unknown).unwrap_or_default();
        if !unknown.is_empty() && !networks.is_of_plugin(&membership.network_id) {
            all.push(format!(
                "Ignoring unknown driver options for network {network}: {}",
                unknown.join(", ")
            ));
        }
        // A network unknown to this node is a cluster network.
        if membership.network_id.is_empty() && wanted.mac.is_some() {
            all.push(format!(
                "The MAC address for network {network} is discarded. On a cluster network, a container's \
                 MAC address is always derived from the container's IP address"
            ));
        }
    }
    all
}

/// Returns the ports to publish.
pub(crate) fn ports(spec: &Spec) -> Result<Vec<PortSpec>> {
    let anywhere = [HostPort::default()];
    let mut list = Vec::new();
    for (port, places) in &spec.published {
        let places = if places.is_empty() { &anywhere[..] } else { places };
        for place in places {
            list.push(port_spec(*port, *place)?);
        }
    }
    let exposed = spec.program.exposed_ports.iter().filter(|_| spec.publish_all);
    for port in exposed.filter(|port| !spec.published.contains_key(port)) {
        list.push(port_spec(*port, HostPort::default())?);
    }
    Ok(list)
}

fn port_spec(port: Port, place: HostPort) -> Result<PortSpec> {
    if port.protocol == Transport::Sctp {
        return Err(parameter(format!(
            "invalid protocol in port \"{port}\": only tcp and udp can be published"
        )));
    }
    Ok(PortSpec {
        host_ip: place.address,
        host_ports: place.ports,
        container_port: port.number,
        protocol: port.protocol,
    })
}

/// Maps each port of a running container to the host addresses on which the port is published. A port that is
/// exposed but not published maps to an empty list.
pub(crate) fn port_map(record: &Record, sandbox: &Sandbox) -> BTreeMap<Port, Vec<BoundAddress>> {
    let exposed = record.spec.program.exposed_ports.iter();
    let mut map: BTreeMap<Port, Vec<BoundAddress>> = exposed.map(|port| (*port, Vec::new())).collect();
    for port in &sandbox.ports {
        let inside = Port { number: port.container_port, protocol: port.protocol };
        let place = BoundAddress { address: port.host_ip, port: port.host_port };
        map.entry(inside).or_default().push(place);
    }
    map
}

/// Converts a container's stored settings for one network (its membership) to an attachment request for the
/// network layer.
pub(crate) fn attachment(name: &str, membership: &Membership) -> Result<Attachment> {
    let wanted = &membership.wanted;
    let driver = options::endpoint(&wanted.options).map_err(error)?;
    let id = &membership.network_id;
    Ok(Attachment {
        network: if id.is_empty() { name.to_owned() } else { id.to_string() },
        addresses: wanted.addresses.clone(),
        mac: wanted.mac.clone(),
        names: wanted.aliases.clone(),
        links: wanted.links.iter().map(|link| (link.alias.clone(), link.container.clone())).collect(),
        priority: wanted.priority,
        link_local: wanted.link_local.clone(),
        interface: driver.interface,
        sysctls: driver.sysctls,
        options: wanted.options.clone(),
        // Address reservations are added just before the attachment is used.
        ..Attachment::default()
    })
}

/// Assigns a container's links to its primary network. Legacy links on the default bridge stay in
/// `spec.links`.
pub(crate) fn place_links(spec: &Spec, memberships: &mut Memberships) -> Result<()> {
    if spec.links.is_empty() {
        return Ok(());
    }
    let first = match &spec.network {
        NetworkMode::Container(_) => return Err(conflicting_links("container type network")),
        NetworkMode::Sandbox(_) => return Err(conflicting_links("the network of a sandbox")),
        NetworkMode::Host => return Err(conflicting_links("host type networking")),
        NetworkMode::None => return Err(conflicting_links("a container without network")),
        bridge if bridge.is_bridge() => return Ok(()),
        NetworkMode::Named(name) => name,
    };
    let main = memberships
        .iter()
        .find(|(name, membership)| *name == first || membership.network_id.as_str() == first)
        .or(memberships.first_key_value());
    let Some(main) = main.map(|(name, _)| name.clone()) else { return Ok(()) };
    let links = &mut memberships.entry(main).or_default().wanted.links;
    for link in &spec.links {
        if !links.contains(link) {
            links.push(link.clone());
        }
    }
    Ok(())
}

fn conflicting_links(what: &str) -> Error {
    parameter(format!(
        "conflicting options: {what} can't be used with links. This would result in undefined behavior"
    ))
}

/// Stores an endpoint under its network's name, even if the user specified the network by ID.
pub(crate) fn keep_endpoint(memberships: &mut Memberships, endpoint: &Endpoint) {
    let key =
        memberships.iter().find(|(name, one)| belongs(name, one, endpoint)).map(|(name, _)| name.clone());
    let mut membership = key.and_then(|key| memberships.remove(&key)).unwrap_or_default();
    membership.network_id.clone_from(&endpoint.network_id);
    membership.endpoint = Some(endpoint.clone());
    memberships.insert(endpoint.network_name.clone(), membership);
}

/// Returns whether `endpoint` is on the network that `name` and `membership` refer to.
pub(crate) fn belongs(name: &str, membership: &Membership, endpoint: &Endpoint) -> bool {
    name == endpoint.network_name
        || name == endpoint.network_id.as_str()
        || membership.network_id == endpoint.network_id
}

/// Returns the contents of /etc/resolv.conf and /etc/hosts for host networking: the host's files merged with
/// the container's settings.
pub(crate) fn host_texts(record: &Record, dns: &DnsSettings) -> (String, String) {
    let own = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let overridden = !(dns.servers.is_empty() && dns.search.is_empty() && dns.options.is_empty());
    let resolv = if overridden { merged_resolv_conf(&own, dns) } else { own };
    let mut hosts =
        std::fs::read_to_string("/etc/hosts").unwrap_or_else(|_| "127.0.0.1\tlocalhost\n".to_owned());
    for (name, address) in &record.spec.hosts {
        let address = match address {
            HostAddress::Gateway => IpAddr::V4(Ipv4Addr::LOCALHOST),
            HostAddress::Address(address) => *address,
        };
        hosts.push_str(&format!("{address}\t{name}\n"));
    }
    (resolv, hosts)
}

fn merged_resolv_conf(own: &str, dns: &DnsSettings) -> String {
    let kept = |word: &str, replaced: bool| -> Vec<String> {
        own.lines().filter(|line| !replaced && line.starts_with(word)).map(str::to_owned).collect()
    };
    let mut lines = kept("nameserver", !dns.servers.is_empty());
    lines.extend(dns.servers.iter().map(|ip| format!("nameserver {ip}")));
    lines.extend(kept("search", !dns.search.is_empty()));
    if !dns.search.is_empty() && dns.search != ["."] {
        lines.push(format!("search {}", dns.search.join(" ")));
    }
    lines.extend(kept("options", !dns.options.is_empty()));
    if !dns.options.is_empty() {
        lines.push(format!("options {}", dns.options.join(" ")));
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::container::Link;

    fn none(_: &str) -> Option<(String, NetworkId)> {
        None
    }

    fn named(name: &str) -> NetworkMode {
        NetworkMode::Named(name.to_owned())
    }

    fn joined() -> NetworkMode {
        NetworkMode::Container("x".to_owned())
    }

    #[test]
    fn the_mode_decides_the_first_network() {
        let names = |first: &NetworkMode| {
            memberships(first, &BTreeMap::new(), "", none).unwrap().into_keys().collect::<Vec<_>>()
        };
        assert_eq!(names(&NetworkMode::default()), ["bridge"]);
        assert_eq!(names(&named("front")), ["front"]);
        assert_eq!(names(&NetworkMode::Host), ["host"]);
        assert!(names(&joined()).is_empty());
    }

    #[test]
    fn links_are_names_in_the_network_of_the_mode() {
        let placed = |network: NetworkMode| {
            let spec = Spec { network, links: vec!["db:database".parse().unwrap()], ..Spec::default() };
            let mut all = memberships(&spec.network, &BTreeMap::new(), "", none).unwrap();
            place_links(&spec, &mut all)
                .map(|()| all.into_values().flat_map(|one| one.wanted.links).collect())
        };
        let links: Vec<Link> = placed(named("front")).unwrap();
        assert_eq!(links, ["db:database".parse().unwrap()]);
        let bridge = placed(NetworkMode::default()).unwrap();
        assert!(bridge.is_empty(), "on the default bridge they are no names for a resolver");
        for network in [NetworkMode::None, NetworkMode::Host, joined()] {
            assert!(placed(network.clone()).is_err(), "{network}");
        }
    }

    #[test]
    fn what_the_other_container_sets_is_refused() {
        let of = |network: NetworkMode, change: fn(&mut Spec)| {
            let mut spec = Spec { network, ..Spec::default() };
            change(&mut spec);
            check_shared(&spec)
        };
        let port = || Port { number: 80, protocol: Transport::Tcp };
        let changes: [fn(&mut Spec); 6] = [
            |s| s.hostname = "x".into(),
            |s| s.dns.servers = vec![IpAddr::V4(Ipv4Addr::LOCALHOST)],
            |s| s.hosts = vec![("a".into(), HostAddress::Gateway)],
            |s| drop(s.published.insert(Port { number: 80, protocol: Transport::Tcp }, Vec::new())),
            |s| s.publish_all = true,
            |s| s.program.exposed_ports = [Port { number: 80, protocol: Transport::Tcp }].into(),
        ];
        for (number, change) in changes.into_iter().enumerate() {
            assert!(of(joined(), change).is_err(), "{number}");
            assert!(of(named("front"), change).is_ok(), "{number}");
        }
        assert!(of(joined(), |_| ()).is_ok());
        let twice = |s: &mut Spec| (s.hostname, s.host_uts) = ("x".into(), true);
        assert!(of(named("front"), twice).is_err());
        let sctp = Port { protocol: Transport::Sctp, ..port() };
        assert!(
            port_spec(port(), HostPort::default()).is_ok() && port_spec(sctp, HostPort::default()).is_err()
        );
    }
}
