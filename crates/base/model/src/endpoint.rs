//! A container's endpoint in a network: the request for it, and the actual one while the container runs.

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
    /// Requested addresses, at most one in each family.
    pub addresses: Vec<IpAddr>,
    /// Additional link-local addresses.
    pub link_local: Vec<IpAddr>,
    /// Requested MAC address.
    pub mac: Option<String>,
    /// Names by which others find it in the network.
    pub aliases: Vec<String>,
    /// Names that only this container uses for others in the network.
    pub links: Vec<Link>,
    /// Options of the network's driver.
    pub options: BTreeMap<String, String>,
    /// The network with the highest priority gives the default gateway.
    pub priority: i64,
}

/// A container's endpoint in a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Endpoint id (64 hex digits).
    pub id: EndpointId,
    /// Id of the network.
    pub network_id: NetworkId,
    /// Name of the network.
    pub network_name: String,
    /// Interface inside the sandbox: `eth0`, `eth1`, …
    pub interface: String,
    /// Addresses, one in each family of the network, IPv4 first.
    pub addresses: Vec<EndpointAddress>,
    /// MAC address.
    pub mac: String,
    /// DNS names for its addresses.
    pub names: Vec<String>,
    /// DNS names for other containers that only this container can look up.
    #[serde(default)]
    pub links: BTreeMap<String, String>,
    /// The requested priority.
    pub priority: i64,
}

/// An address of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointAddress {
    /// The address, with the prefix length of the network.
    pub ip: Subnet,
    /// The network's gateway in the same family, if it leads outside. The unspecified address means that
    /// packets need no gateway on this link.
    pub gateway: Option<IpAddr>,
}

impl Endpoint {
    /// The address in a family.
    pub fn address(&self, family: IpFamily) -> Option<EndpointAddress> {
        self.addresses.iter().find(|address| address.ip.family() == family).copied()
    }

    /// The addresses without prefixes and gateways.
    pub fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses.iter().map(|address| address.ip.address())
    }

    /// The gateway in a family, if the network has one that leads outside.
    pub fn gateway(&self, family: IpFamily) -> Option<IpAddr> {
        self.address(family)?.gateway
    }
}

/// The networks of a container, by name. Most have one, and a map keeps room for eleven values, so these are boxed.
pub type Memberships = BTreeMap<String, Box<Membership>>;

/// The membership of a container in a network, whether it runs or not.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Membership {
    /// Id of the network; empty while only the cluster knows it.
    pub network_id: NetworkId,
    /// The container's settings for the network.
    pub wanted: EndpointSpec,
    /// The actual endpoint, while the container runs.
    pub endpoint: Option<Endpoint>,
}
