//! Docker Engine API network types.

use crate::id::NetworkId;
use crate::list::Keyed;
use crate::nullable;
use crate::subnet::{IpFamily, Subnet};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Returns whether `name` is a predefined network, which exists on every node and belongs to no team. As in
/// Docker, container names do not resolve on these.
pub fn is_predefined(name: &str) -> bool {
    matches!(name, "bridge" | "host" | "none")
}

/// The spec of a network: the body of `POST /networks/create`, and the `Spec` of a cluster network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkSpec {
    /// Unique name.
    pub name: String,
    /// Network driver: `bridge`, `host`, `none` (or `null`), `macvlan` or `overlay`.
    #[serde(deserialize_with = "nullable")]
    pub driver: String,
    /// Scope: `local` or `swarm`. Empty selects the driver's default.
    #[serde(deserialize_with = "nullable")]
    pub scope: String,
    /// Whether the network is isolated from external networks.
    #[serde(deserialize_with = "nullable")]
    pub internal: bool,
    /// Whether standalone containers may attach to the network. The field exists only for client
    /// compatibility, because Gantry always lets them attach.
    #[serde(deserialize_with = "nullable")]
    pub attachable: bool,
    /// Whether this is the routing mesh network.
    #[serde(deserialize_with = "nullable")]
    pub ingress: bool,
    /// Whether this is a configuration-only network that serves as a template for others.
    #[serde(deserialize_with = "nullable")]
    pub config_only: bool,
    /// Configuration-only network from which to copy the configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config_from: Option<ConfigFrom>,
    /// Whether IPv4 is enabled. Defaults to true.
    #[serde(rename = "EnableIPv4", skip_serializing_if = "Option::is_none")]
    pub enable_ipv4: Option<bool>,
    /// Whether IPv6 is enabled. Defaults to false.
    #[serde(rename = "EnableIPv6", skip_serializing_if = "Option::is_none")]
    pub enable_ipv6: Option<bool>,
    /// IP address management settings.
    #[serde(rename = "IPAM", deserialize_with = "nullable")]
    pub ipam: Ipam,
    /// Driver-specific options.
    #[serde(deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
    /// User-defined key-value metadata.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
}

/// A reference to a configuration-only network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConfigFrom {
    /// Name of the configuration-only network.
    pub network: String,
}

/// A network's IP address management (IPAM) settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Ipam {
    /// IPAM driver: `default` or empty.
    #[serde(deserialize_with = "nullable")]
    pub driver: String,
    /// Driver-specific options.
    #[serde(deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
    /// Per-subnet settings.
    #[serde(deserialize_with = "nullable")]
    pub config: Vec<IpamConfig>,
}

/// IPAM settings for one subnet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct IpamConfig {
    /// The subnet in CIDR form.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub subnet: String,
    /// The range from which addresses are assigned, in CIDR form; empty means the whole subnet.
    #[serde(rename = "IPRange", deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub ip_range: String,
    /// Address of the gateway.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub gateway: String,
    /// Reserved addresses by name.
    #[serde(
        rename = "AuxiliaryAddresses",
        deserialize_with = "nullable",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub aux_addresses: BTreeMap<String, String>,
}

impl IpamConfig {
    /// Returns whether a gateway, an address range or an auxiliary address is set.
    pub fn has_addresses(&self) -> bool {
        !(self.ip_range.is_empty() && self.gateway.is_empty() && self.aux_addresses.is_empty())
    }
}

/// A local or cluster network (Docker API: `Network`), without its containers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Network {
    /// Network ID.
    pub id: NetworkId,
    /// Creation time (RFC 3339).
    pub created: String,
    /// The spec, with the defaults filled in.
    #[serde(flatten)]
    pub spec: NetworkSpec,
}

impl NetworkSpec {
    /// Returns whether the driver option `encrypted` is set. It needs no value, as in Docker.
    pub fn is_encrypted(&self) -> bool {
        self.options.get("encrypted").is_some_and(|value| !matches!(value.as_str(), "false" | "0"))
    }

    /// Returns the enabled IP families. By default, only IPv4 is enabled.
    pub fn families(&self) -> Vec<IpFamily> {
        let four = self.enable_ipv4 != Some(false);
        let six = self.enable_ipv6 == Some(true);
        [four.then_some(IpFamily::V4), six.then_some(IpFamily::V6)].into_iter().flatten().collect()
    }

    /// Iterates over the subnets whose IP family is enabled. Subnets of a disabled family have no effect.
    pub fn subnets(&self) -> impl Iterator<Item = (Subnet, &IpamConfig)> {
        let families = self.families();
        let parsed = self.ipam.config.iter().filter_map(|c| Some((Subnet::parse(&c.subnet).ok()?, c)));
        parsed.filter(move |(subnet, _)| families.contains(&subnet.family()))
    }

    /// Checks for a conflict with `config_from`. A spec that copies its configuration from a template network
    /// must not set its own subnets or options. If this spec does both, returns the name of the template
    /// network.
    pub fn contradicted_template(&self) -> Option<&str> {
        let template = self.config_from.as_ref().map(|from| from.network.as_str())?;
        let own = !self.options.is_empty() || !self.ipam.config.is_empty();
        (own && !template.is_empty()).then_some(template)
    }
}

impl Keyed for Network {
    type Key = NetworkId;

    fn key(&self) -> NetworkId {
        self.id.clone()
    }
}

/// Statistics for one network interface.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkStats {
    /// Bytes received.
    pub rx_bytes: u64,
    /// Packets received.
    pub rx_packets: u64,
    /// Receive errors.
    pub rx_errors: u64,
    /// Inbound packets dropped.
    pub rx_dropped: u64,
    /// Bytes sent.
    pub tx_bytes: u64,
    /// Packets sent.
    pub tx_packets: u64,
    /// Transmit errors.
    pub tx_errors: u64,
    /// Outbound packets dropped.
    pub tx_dropped: u64,
}
