//! Container network endpoints: requested settings and runtime state.

use crate::container::Link;
use crate::id::{EndpointId, NetworkId};
use crate::overlay::{IpFamily, Subnet};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// A container's settings for a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointSpec {
    /// Requested addresses, at most one per IP family.
    pub addresses: Vec<IpAddr>,
    /// Additional link-local addresses.
    pub link_local: Vec<IpAddr>,
    /// Requested MAC address.
    pub mac: Option<String>,
    /// Additional DNS names for the container on this network.
    pub aliases: Vec<String>,
    /// Links (`--link`): DNS aliases by which this container reaches other containers on the network.
    pub links: Vec<Link>,
    /// Network driver options.
    pub options: BTreeMap<String, String>,
    /// Gateway priority. The network with the highest priority provides the default gateway.
    pub priority: i64,
}

/// A container's endpoint in a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Endpoint ID (64 hex digits).
    pub id: EndpointId,
    /// Network ID.
    pub network_id: NetworkId,
    /// Name of the network.
    pub network_name: String,
    /// Interface inside the sandbox: `eth0`, `eth1`, …
    pub interface: String,
    /// One address for each of the network's IP families, IPv4 first.
    pub addresses: Vec<EndpointAddress>,
    /// MAC address.
    pub mac: String,
    /// DNS names that resolve to this endpoint.
    pub names: Vec<String>,
    /// The suffix of the names (see [`crate::team::dns_suffix`]). The container's own lookups try it first.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub suffix: String,
    /// DNS aliases for other containers, visible only to this container.
    #[serde(default)]
    pub links: BTreeMap<String, String>,
    /// Requested gateway priority.
    pub priority: i64,
}

/// An address of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointAddress {
    /// The address, with the prefix length of the network.
    pub ip: Subnet,
    /// The gateway for this IP family. Set only if the network has external connectivity. If the address is
    /// `0.0.0.0` or `::`, the route is on-link, so packets are sent directly instead of through a gateway.
    pub gateway: Option<IpAddr>,
}

impl Endpoint {
    /// Returns the endpoint's address in `family`.
    pub fn address(&self, family: IpFamily) -> Option<EndpointAddress> {
        self.addresses.iter().find(|address| address.ip.family() == family).copied()
    }

    /// Returns the endpoint's bare IP addresses.
    pub fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses.iter().map(|address| address.ip.address())
    }

    /// Returns the gateway for `family`, if the network has external connectivity.
    pub fn gateway(&self, family: IpFamily) -> Option<IpAddr> {
        self.address(family)?.gateway
    }
}

/// A container's network attachments, keyed by network name. The values are boxed to save memory: a
/// `BTreeMap` node allocates space for 11 values, but most containers have a single attachment.
pub type Memberships = BTreeMap<String, Box<Membership>>;

/// A container's attachment to a network. It persists while the container is stopped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Membership {
    /// Network ID. Empty if the network is defined in the cluster state but has not been created on this node
    /// yet.
    pub network_id: NetworkId,
    /// The container's settings for the network.
    pub wanted: EndpointSpec,
    /// The allocated endpoint, or `None` if the container is not running.
    pub endpoint: Option<Endpoint>,
}
