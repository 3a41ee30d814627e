//! Published ports of a service, and what its name resolves to.

use crate::overlay::Transport;
use crate::string_enum::{UnknownVariant, string_enum};
use crate::{empty_as_none, nullable};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use std::net::IpAddr;

string_enum! {
    /// What the name of a service resolves to.
    #[derive(Default)]
    EndpointMode, "endpoint mode":
    /// One virtual address.
    #[default]
    VirtualIp = "vip",
    /// The addresses of its tasks.
    RoundRobin = "dnsrr",
}

string_enum! {
    /// On which nodes a published port answers.
    #[derive(Default)]
    PublishMode, "publish mode":
    /// On every node.
    #[default]
    Ingress = "ingress",
    /// On the nodes with its tasks.
    Host = "host",
}

/// Published ports, and what a service's name resolves to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct EndpointSpec {
    /// What its name resolves to; `None` means a virtual address.
    #[serde(with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "crate::empty_as_none::OrEmpty<EndpointMode>")]
    pub mode: Option<EndpointMode>,
    /// Ports.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PortConfig>,
}

/// A published port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct PortConfig {
    /// Name.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Protocol.
    #[serde(deserialize_with = "protocol")]
    pub protocol: Transport,
    /// Port of the container.
    pub target_port: u16,
    /// Port of the nodes; 0 means that one is chosen from 30000 on.
    #[serde(deserialize_with = "nullable")]
    pub published_port: u16,
    /// On which nodes it answers.
    #[serde(deserialize_with = "publish_mode")]
    pub publish_mode: PublishMode,
    /// The only address of a node at which the port answers; `None` means all (only in Gantry).
    #[serde(rename = "GantryHostIP", with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "crate::empty_as_none::OrEmpty<IpAddr>")]
    pub host_ip: Option<IpAddr>,
    /// In a request, `published_port` is the first of a range that ends here, and the first free one is chosen (only in
    /// Gantry). Managers never keep it.
    #[serde(rename = "GantryLastPort", skip_serializing_if = "Option::is_none")]
    pub last_port: Option<u16>,
}

/// Clients may write the protocol in upper case, or leave it out.
fn protocol<'de, D: Deserializer<'de>>(from: D) -> Result<Transport, D::Error> {
    let text: String = nullable(from)?;
    let words = &["tcp", "udp", "sctp"];
    Transport::parse(&text)
        .ok_or_else(|| serde::de::Error::custom(UnknownVariant { kind: "protocol", text, words }))
}

fn publish_mode<'de, D: Deserializer<'de>>(from: D) -> Result<PublishMode, D::Error> {
    empty_as_none::deserialize(from).map(Option::unwrap_or_default)
}
