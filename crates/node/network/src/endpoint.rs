//! Endpoint planning: chooses a sandbox's IP addresses, MAC address, DNS names, wiring and host ports.
//! Planning allocates addresses and ports, and [`give_back`] releases them.

use crate::drivers::Wiring;
use crate::error::{NetworkError, Result};
use crate::firewall::PortRule;
use crate::host::Sublink;
use crate::id::random_bytes;
use crate::ipam::{Addresses, AllocationError};
use crate::local::find;
use crate::networks::{Inner, LocalNetworkState, Networks, addresses_of, port_rules};
use crate::options;
use crate::sandbox::{Attachment, Endpoint, EndpointAddress, PortSpec, SandboxSpec};
use crate::store::{EndpointRecord, PortRecord, SandboxRecord};
use gantry_linux::netlink::link::{Mac, Port};
use gantry_model::id::{EndpointId, NetworkId};
use gantry_model::network::is_predefined;
use gantry_model::overlay::{IpFamily, OverlayNetwork, Subnet, Transport};
use gantry_model::team::{DEFAULT_TEAM, dns_suffix, team_of};
use std::net::IpAddr;

/// An endpoint that is planned but not yet created.
#[derive(Debug, Clone)]
pub(crate) struct PlannedEndpoint {
    pub record: EndpointRecord,
    pub wiring: Wiring,
    pub wanted: Attachment,
    /// Static routes from a plugin, as destination and next hop.
    pub routes: Vec<(Subnet, Option<IpAddr>)>,
}

impl PlannedEndpoint {
    /// Returns the interface's sysctls, as paths relative to /proc/sys and their values.
    pub fn sysctls(&self) -> impl Iterator<Item = (String, &String)> {
        let interface = &self.record.endpoint.interface;
        self.wanted.sysctls.iter().map(|(name, value)| (options::sysctl_of(name, interface), value))
    }
}

/// The port rules to remove and add after a container's networks change.
#[derive(Debug, Default)]
pub(crate) struct PortChange {
    pub gone: Vec<PortRule>,
    pub new: Vec<PortRule>,
}

impl Networks {
    /// Allocates the host ports that a container publishes.
    pub(crate) fn plan_ports(&self, inner: &mut Inner, record: &mut SandboxRecord) -> Result<()> {
        if record.spec.publish.is_empty() || record.endpoints.iter().any(|e| !e.mapped.is_empty()) {
            return Ok(());
        }
        // As with Docker, a container that is not in a bridge network publishes nothing.
        let Some(way) = self.publish_target(inner, record) else { return Ok(()) };
        for port in record.spec.publish.clone() {
            let host_ips = way.host_ips(&port);
            for bound in self.outside(|| inner.ports.take(&port, &host_ips))?? {
                let Some(target) = way.to(IpFamily::from_address(bound.host_ip)) else { continue };
                record.ports.push(PortRecord { bound, target });
            }
        }
        Ok(())
    }

    /// Updates a container's published ports to forward through the network that currently provides the
    /// container's gateway. If none of the container's networks has external connectivity, the host ports are
    /// released. The ports are published again when the container joins a network with external connectivity.
    pub(crate) fn settle_ports(&self, inner: &mut Inner, record: &mut SandboxRecord) -> Result<PortChange> {
        let old = port_rules(record);
        let way = self.publish_target(inner, record);
        let to = |family| way.as_ref().and_then(|way| way.to(family));
        record.ports.retain_mut(|port| {
            match to(IpFamily::from_address(port.bound.host_ip)) {
                Some(target) => port.target = target,
                None => {
                    inner.ports.release(&port.bound);
                    return false;
                }
            }
            true
        });
        if record.ports.is_empty()
            && let Err(error) = self.plan_ports(inner, record)
        {
            record.ports.drain(..).for_each(|port| inner.ports.release(&port.bound));
            return Err(error);
        }
        let new = port_rules(record);
        Ok(PortChange {
            gone: old.iter().filter(|port| !new.contains(port)).copied().collect(),
            new: new.iter().filter(|port| !old.contains(port)).copied().collect(),
        })
    }

    /// Returns the suffix of a container's DNS names on a network. `None` if the network is unknown or
    /// has no DNS names, or the container has no team.
    pub(crate) fn name_suffix(&self, inner: &Inner, id: &NetworkId, wanted: &Attachment) -> Option<String> {
        let team = wanted.team.as_deref()?;
        Some(match inner.networks.get(id).map(|it| &it.network.spec) {
            Some(spec) if is_predefined(&spec.name) => return None,
            Some(spec) => dns_suffix(team, team_of(&spec.labels)),
            None => {
                dns_suffix(team, self.overlay.network(id.as_str())?.team.as_deref().unwrap_or(DEFAULT_TEAM))
            }
        })
    }

    pub(crate) fn plan_endpoint(
        &self,
        inner: &mut Inner,
        record: &SandboxRecord,
        wanted: &Attachment,
    ) -> Result<PlannedEndpoint> {
        let container = &record.spec;
        let base = |network_id: &NetworkId, network_name: &str, prefix: &str| -> Result<Endpoint> {
            if record.endpoints.iter().any(|e| e.endpoint.network_id == *network_id) {
                let (container, network) = (container.name.clone(), network_name.to_owned());
                return Err(NetworkError::AlreadyConnected { container, network });
            }
            let suffix = self.name_suffix(inner, network_id, wanted).unwrap_or_default();
            Ok(Endpoint {
                id: EndpointId::from_random(random_bytes()?),
                network_id: network_id.clone(),
                network_name: network_name.to_owned(),
                interface: interface(record, wanted, prefix)?,
                addresses: Vec::new(),
                mac: String::new(),
                names: dns_names(container, wanted, &suffix),
                suffix,
                links: wanted.links.clone(),
                priority: wanted.priority,
            })
        };
        let local = match find(inner, &wanted.network) {
            Ok(local) => local.clone(),
            Err(NetworkError::NotFound(_)) => {
                let Some(network) = self.overlay.network(&wanted.network) else {
                    return Err(NetworkError::NotFound(wanted.network.clone()));
                };
                let endpoint = base(&network.id, &network.name, "eth")?;
                return self.plan_overlay(inner, endpoint, &network, wanted);
            }
            Err(error) => return Err(error),
        };
        let network = &local.network;
        if self.config.blocks_cloud_metadata && crate::parent_of(&network.spec).is_some() {
            return Err(NetworkError::Refused(format!(
                "cannot connect to network {}: this node keeps containers from the cloud's metadata service, and {} \
                 bypasses its firewall. If the node has no such service, set the daemon option allow-cloud-metadata",
                network.spec.name, network.spec.driver
            )));
        }
        let mut endpoint = base(&network.id, &network.spec.name, options::prefix(&network.spec)?)?;
        let wiring = local.driven.wiring(!container.publish.is_empty())?;
        let own = container.sysctls.iter().map(|(name, value)| (name.clone(), value));
        let of_endpoint =
            wanted.sysctls.iter().map(|(name, value)| (options::sysctl_of(name, &endpoint.interface), value));
        // Skip the IPv6 address if sysctls disable IPv6, or DNS would return an unreachable address. Keep it
        // if it was requested explicitly or a published port needs it.
        let lacks_ipv6 = options::turns_ipv6_off(of_endpoint.chain(own), &endpoint.interface)
            && !wanted
                .addresses
                .iter()
                .chain(container.publish.iter().flat_map(|port| &port.host_ip))
                .any(IpAddr::is_ipv6);
        let taken = match wiring {
            Wiring::Cni { .. } => Ok(()),
            _ => take_addresses(inner, &local, wanted, lacks_ipv6.then_some(IpFamily::V6), &mut endpoint),
        };
        let mac = taken.and_then(|()| mac(wanted, endpoint.ips().next(), &wiring));
        match mac {
            Ok(mac) => endpoint.mac = mac,
            Err(error) => {
                release(inner, &endpoint);
                return Err(error);
            }
        }
        Ok(finish_plan(endpoint, wiring, wanted))
    }

    fn plan_overlay(
        &self,
        inner: &mut Inner,
        mut endpoint: Endpoint,
        network: &OverlayNetwork,
        wanted: &Attachment,
    ) -> Result<PlannedEndpoint> {
        for subnet in &network.subnets {
            let Some(ip) = wanted.addresses.iter().copied().find(|ip| subnet.contains(*ip)) else {
                return Err(NetworkError::Invalid(format!(
                    "the cluster did not allocate an address from subnet {subnet} in network {}",
                    network.name
                )));
            };
            let taken = |e: crate::networks::EndpointRef<'_>| *e.network == network.id && e.address == ip;
            if inner.sandboxes.values().flat_map(addresses_of).any(taken) {
                let (address, network) = (ip.to_string(), network.name.clone());
                return Err(NetworkError::AddressTaken { address, network });
            }
            let gateway = network.gateways.iter().copied().find(|gateway| subnet.contains(*gateway));
            endpoint.addresses.push(EndpointAddress {
                ip: Subnet::new(ip, subnet.prefix()),
                gateway: gateway.filter(|_| !network.internal),
            });
        }
        // Other nodes derive the same MAC address from the IP address.
        let first = endpoint.ips().next();
        endpoint.mac = first.map(|ip| Mac::of_ip(ip).to_string()).unwrap_or_default();
        Ok(finish_plan(endpoint, self.overlay_wiring(network)?, wanted))
    }

    /// Returns how containers are connected to an overlay network.
    pub(crate) fn overlay_wiring(&self, network: &OverlayNetwork) -> Result<Wiring> {
        let mtu = Some(self.overlay.mtu(&self.host, network)?);
        let port = Port { isolated: network.ingress, hairpin: true };
        Ok(Wiring::Veth { bridge: crate::overlay::bridge_link(network.vni), mtu, port })
    }

    /// Checks that the container has an address for each port that is published on a specific host IP.
    pub(crate) fn check_published(&self, inner: &Inner, record: &SandboxRecord) -> Result<()> {
        let Some(way) = self.publish_target(inner, record) else { return Ok(()) };
        let asked = record.spec.publish.iter().filter_map(|port| Some((port, port.host_ip?)));
        for (port, ip) in asked {
            let family = IpFamily::from_address(ip);
            if way.to(family).is_none() {
                let (container, port) = (&record.spec.name, port.container_port);
                return Err(NetworkError::Refused(format!(
                    "cannot publish port {port} of container {container} on {ip}: the container has no \
                     {family} address"
                )));
            }
        }
        Ok(())
    }

    fn publish_target(&self, inner: &Inner, record: &SandboxRecord) -> Option<PublishTarget> {
        let relays_ipv6 = self.forwarder.is_some() && crate::ports::has_ipv6();
        target_addresses(inner, record).map(|way| PublishTarget { relays_ipv6, ..way })
    }
}

/// The target of a container's published ports.
struct PublishTarget {
    /// The container's addresses.
    ips: Vec<IpAddr>,
    /// The default host IP for published ports. `0.0.0.0` means all IPv4 and IPv6 addresses.
    default_ip: IpAddr,
    /// Whether the forwarder relays IPv6 clients to a container that has only an IPv4 address.
    relays_ipv6: bool,
}

impl PublishTarget {
    fn to(&self, family: IpFamily) -> Option<IpAddr> {
        let of = |family| self.ips.iter().copied().find(|ip| IpFamily::from_address(*ip) == family);
        of(family).or_else(|| of(IpFamily::V4).filter(|_| self.relays_ipv6))
    }

    /// Returns the host IPs to publish a port on, limited to the families that can reach the container.
    fn host_ips(&self, port: &PortSpec) -> Vec<IpAddr> {
        let wanted = match port.host_ip {
            Some(ip) => vec![ip],
            None if self.default_ip == IpFamily::V4.unspecified() => {
                [IpFamily::V4, IpFamily::V6].map(IpFamily::unspecified).to_vec()
            }
            None => vec![self.default_ip],
        };
        // The forwarder cannot relay SCTP.
        let is_reachable = |ip: &IpAddr| {
            let target = self.to(IpFamily::from_address(*ip));
            target.is_some_and(|target| port.protocol != Transport::Sctp || target.is_ipv6() == ip.is_ipv6())
        };
        wanted.into_iter().filter(is_reachable).collect()
    }
}

/// Sorts endpoints by precedence for the default route: by priority, then by network name, as in Docker.
pub(crate) fn by_precedence(endpoints: &[EndpointRecord]) -> Vec<&EndpointRecord> {
    let mut ordered: Vec<&EndpointRecord> = endpoints.iter().collect();
    ordered.sort_by_key(|e| (-e.endpoint.priority, &e.endpoint.network_name));
    ordered
}

/// Selects the container addresses that published ports forward to, one for IPv4 and one for IPv6. Each
/// address comes from the first externally connected network on which the container has an address of that
/// family. That network also provides the default route, so the container sends its UDP replies from the
/// selected address.
fn target_addresses(inner: &Inner, record: &SandboxRecord) -> Option<PublishTarget> {
    let mut way: Option<PublishTarget> = None;
    for e in by_precedence(&record.endpoints) {
        let has_way_out = || e.endpoint.addresses.iter().any(|address| address.gateway.is_some());
        let default_ip = match inner.networks.get(&e.endpoint.network_id) {
            Some(local) => local.driven.host_ip(),
            // Containers on an overlay network are reached through the network's local bridge.
            None => has_way_out().then(|| IpFamily::V4.unspecified()),
        };
        let Some(default_ip) = default_ip else { continue };
        let way = way.get_or_insert(PublishTarget { ips: Vec::new(), default_ip, relays_ipv6: false });
        for ip in e.endpoint.ips() {
            if way.to(IpFamily::from_address(ip)).is_none() {
                way.ips.push(ip);
            }
        }
    }
    way.filter(|way| !way.ips.is_empty())
}

fn finish_plan(endpoint: Endpoint, wiring: Wiring, wanted: &Attachment) -> PlannedEndpoint {
    let link = match wiring {
        Wiring::Veth { .. } => format!("veth{}", endpoint.id.as_str().get(..8).unwrap_or_default()),
        Wiring::Sublink { .. } | Wiring::Plugin { .. } | Wiring::Cni { .. } | Wiring::Nothing => {
            String::new()
        }
    };
    let record = EndpointRecord { endpoint, link, lent: String::new(), mapped: Vec::new(), leaving: false };
    PlannedEndpoint { record, wiring, wanted: wanted.clone(), routes: Vec::new() }
}

/// Chooses an endpoint's interface name. If no name was requested, returns the first `{prefix}N` (such as
/// `eth1`) that no other endpoint uses or has requested.
pub(crate) fn interface(record: &SandboxRecord, wanted: &Attachment, prefix: &str) -> Result<String> {
    let taken = |name: &str| record.endpoints.iter().any(|e| e.endpoint.interface == name);
    if let Some(name) = &wanted.interface {
        return if taken(name) {
            Err(NetworkError::Invalid(format!(
                "interface name {name} for network {} is already in use in container {}",
                wanted.network, record.spec.name
            )))
        } else {
            Ok(name.clone())
        };
    }
    let asked = |name: &str| record.spec.networks.iter().any(|a| a.interface.as_deref() == Some(name));
    let mut names = (0..).map(|n| format!("{prefix}{n}"));
    Ok(names.find(|name| !taken(name) && !asked(name)).unwrap_or_default())
}

/// Returns a container's DNS names on a network.
pub(crate) fn dns_names(container: &SandboxSpec, wanted: &Attachment, suffix: &str) -> Vec<String> {
    let short = container.id.short().to_owned();
    let mut names = Vec::new();
    for name in std::iter::once(&container.name).chain(&wanted.names).chain([&short, &container.hostname]) {
        if !name.is_empty() && !names.contains(name) {
            names.push(name.clone());
        }
    }
    names.iter_mut().for_each(|name| name.push_str(suffix));
    names
}

/// Allocates an address for the endpoint in each of the network's address families. `without` names a family
/// to skip. If that family is the only one on the network, `without` is ignored. On error, `endpoint` holds
/// the addresses allocated so far.
fn take_addresses(
    inner: &mut Inner,
    local: &LocalNetworkState,
    wanted: &Attachment,
    without: Option<IpFamily>,
    endpoint: &mut Endpoint,
) -> Result<()> {
    let (network, layouts) = (&local.network.spec.name, local.driven.layouts());
    let without = without.filter(|family| layouts.iter().any(|layout| layout.subnet.family() != *family));
    // Subnets of a disabled address family are tolerated, as are requested addresses within them.
    let configured: Vec<Subnet> =
        local.network.spec.ipam.config.iter().filter_map(|c| Subnet::parse(&c.subnet).ok()).collect();
    let is_known = |ip: &IpAddr| {
        layouts.iter().any(|layout| layout.subnet.contains(*ip)) || configured.iter().any(|s| s.contains(*ip))
    };
    if let Some(ip) = wanted.addresses.iter().find(|ip| !is_known(ip)) {
        let subnets: Vec<String> = layouts.iter().map(|layout| layout.subnet.to_string()).collect();
        return Err(NetworkError::Invalid(format!(
            "invalid endpoint settings: no configured subnet contains IP address {ip} (network {network} \
             has {})",
            subnets.join(" and ")
        )));
    }
    let mut pools = inner.networks.get_mut(&local.network.id).map(|local| local.addresses.iter_mut());
    for layout in layouts {
        let family = layout.subnet.family();
        let exhausted = || NetworkError::AddressesExhausted { family, network: network.clone() };
        let pool = pools.as_mut().and_then(Iterator::next).ok_or_else(exhausted)?;
        if without == Some(family) {
            continue;
        }
        let ip = take_address(pool, wanted, network)?.ok_or_else(exhausted)?;
        let gateway = layout.gateway.filter(|_| !local.driven.is_internal());
        endpoint.addresses.push(EndpointAddress { ip: Subnet::new(ip, layout.subnet.prefix()), gateway });
    }
    Ok(())
}

/// Allocates the requested address. If no address was requested, prefers the container's previous address and
/// falls back to any free address. Returns `None` if the pool is exhausted.
fn take_address(pool: &mut Addresses, wanted: &Attachment, network: &str) -> Result<Option<IpAddr>> {
    let own = |ips: &[IpAddr]| ips.iter().copied().find(|ip| pool.subnet().contains(*ip));
    let last = own(&wanted.last).filter(|last| !wanted.kept.fixed.contains(last));
    let Some(address) = own(&wanted.addresses) else {
        return Ok(last.filter(|last| pool.take(*last).is_ok()).or_else(|| pool.give(&wanted.kept)));
    };
    match pool.take(address) {
        Ok(()) => Ok(Some(address)),
        Err(AllocationError::Taken | AllocationError::Outside) => {
            Err(NetworkError::AddressTaken { address: address.to_string(), network: network.to_owned() })
        }
    }
}

fn mac(wanted: &Attachment, address: Option<IpAddr>, wiring: &Wiring) -> Result<String> {
    let shares_parents = matches!(wiring, Wiring::Sublink { kind: Sublink::Ipvlan { .. }, .. });
    match wanted.mac.as_deref().filter(|text| !text.is_empty()) {
        None if shares_parents || matches!(wiring, Wiring::Plugin { .. }) => Ok(String::new()),
        Some(text) if shares_parents => Err(NetworkError::Invalid(format!(
            "invalid MAC address {text}: the address cannot be set because containers on an ipvlan network \
             share the parent interface's MAC address"
        ))),
        None => Ok(address.map(|ip| Mac::of_ip(ip).to_string()).unwrap_or_default()),
        Some(text) => match Mac::parse(text) {
            Some(mac) if mac.0[0] & 1 == 0 && mac != Mac::default() => Ok(mac.to_string()),
            _ => Err(NetworkError::Invalid(format!("invalid MAC address: {text}"))),
        },
    }
}

/// Releases an endpoint's addresses.
pub(crate) fn release(inner: &mut Inner, endpoint: &Endpoint) {
    let Some(local) = inner.networks.get_mut(&endpoint.network_id) else { return };
    for ip in endpoint.ips() {
        local
            .addresses
            .iter_mut()
            .filter(|pool| pool.subnet().contains(ip))
            .for_each(|pool| pool.release(ip));
    }
}

/// Releases a sandbox's addresses and ports.
pub(crate) fn give_back(inner: &mut Inner, record: &SandboxRecord) {
    for e in &record.endpoints {
        release(inner, &e.endpoint);
    }
    for port in record.bound_ports() {
        inner.ports.release(port);
    }
}
