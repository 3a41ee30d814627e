//! Published ports and endpoint modes of services.

use crate::overlay::Transport;
use crate::string_enum::{UnknownVariant, string_enum};
use crate::{empty_as_none, nullable};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use std::net::IpAddr;

string_enum! {
    /// The DNS resolution mode of a service name.
    #[derive(Default)]
    EndpointMode, "endpoint mode":
    /// The name resolves to a virtual IP.
    #[default]
    VirtualIp = "vip",
    /// The name resolves to the task addresses (DNS round robin).
    RoundRobin = "dnsrr",
}

string_enum! {
    /// The set of nodes on which a port is published.
    #[derive(Default)]
    PublishMode, "publish mode":
    /// Every node, through the routing mesh.
    #[default]
    Ingress = "ingress",
    /// Only the nodes that run the service's tasks.
    Host = "host",
}

/// A service's published ports and endpoint mode.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct EndpointSpec {
    /// DNS resolution mode. Defaults to `vip`.
    #[serde(with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "crate::empty_as_none::OrEmpty<EndpointMode>")]
    pub mode: Option<EndpointMode>,
    /// Ports to publish.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PortConfig>,
}

/// A published port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct PortConfig {
    /// Optional port name.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Transport protocol.
    #[serde(deserialize_with = "protocol")]
    pub protocol: Transport,
    /// Container port.
    pub target_port: u16,
    /// Port to publish on the nodes. If 0, a free port is assigned automatically, starting at 30000.
    #[serde(deserialize_with = "nullable")]
    pub published_port: u16,
    /// Whether the port is published on every node or only on nodes that run tasks.
    #[serde(deserialize_with = "publish_mode")]
    pub publish_mode: PublishMode,
    /// Host address to which the port is restricted. Unset means all addresses (Gantry extension).
    #[serde(rename = "GantryHostIP", with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "crate::empty_as_none::OrEmpty<IpAddr>")]
    pub host_ip: Option<IpAddr>,
    /// Last port in a range of candidate ports that starts at `PublishedPort` (Gantry extension). The first
    /// free port in the range is published. This field is valid only in requests and is never stored.
    #[serde(rename = "GantryLastPort", skip_serializing_if = "Option::is_none")]
    pub last_port: Option<u16>,
}

impl PortConfig {
    /// Returns whether two ports have a host address in common.
    pub fn shares_address_with(&self, other: &Self) -> bool {
        self.host_ip.is_none() || other.host_ip.is_none() || self.host_ip == other.host_ip
    }

    /// Returns whether two ports with the same protocol and number would compete for connections. Between
    /// nodes, the routing mesh identifies a port without its address.
    pub fn competes_with(&self, other: &Self) -> bool {
        self.shares_address_with(other)
            || (self.publish_mode, other.publish_mode) == (PublishMode::Ingress, PublishMode::Ingress)
    }
}

/// Deserializes a protocol case-insensitively. An empty value means TCP.
fn protocol<'de, D: Deserializer<'de>>(from: D) -> Result<Transport, D::Error> {
    let text: String = nullable(from)?;
    let words = &["tcp", "udp", "sctp"];
    Transport::parse(&text)
        .ok_or_else(|| serde::de::Error::custom(UnknownVariant { kind: "protocol", text, words }))
}

fn publish_mode<'de, D: Deserializer<'de>>(from: D) -> Result<PublishMode, D::Error> {
    empty_as_none::deserialize(from).map(Option::unwrap_or_default)
}
