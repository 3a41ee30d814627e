//! Networks in the form of the Docker Engine API.

use crate::id::NetworkId;
use crate::list::Keyed;
use crate::nullable;
use crate::subnet::{IpFamily, Subnet};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The specification of a network: the body of `POST /networks/create`, and the `Spec` of a cluster network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkSpec {
    /// Unique name.
    pub name: String,
    /// `bridge`, `host`, `none`/`null`, `macvlan`, `overlay`.
    #[serde(deserialize_with = "nullable")]
    pub driver: String,
    /// `local` or `swarm`; empty means that it depends on the driver.
    #[serde(deserialize_with = "nullable")]
    pub scope: String,
    /// Whether it has no connection to the outside.
    #[serde(deserialize_with = "nullable")]
    pub internal: bool,
    /// Whether containers outside services may join. With Gantry they always may; the field is for clients.
    #[serde(deserialize_with = "nullable")]
    pub attachable: bool,
    /// Whether it is the routing mesh's network.
    #[serde(deserialize_with = "nullable")]
    pub ingress: bool,
    /// Whether it is only a template for other networks.
    #[serde(deserialize_with = "nullable")]
    pub config_only: bool,
    /// The template of this network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config_from: Option<ConfigFrom>,
    /// Whether it has IPv4 addresses; `None` means yes.
    #[serde(rename = "EnableIPv4", skip_serializing_if = "Option::is_none")]
    pub enable_ipv4: Option<bool>,
    /// Whether it has IPv6 addresses; `None` means no.
    #[serde(rename = "EnableIPv6", skip_serializing_if = "Option::is_none")]
    pub enable_ipv6: Option<bool>,
    /// Address management.
    #[serde(rename = "IPAM", deserialize_with = "nullable")]
    pub ipam: Ipam,
    /// Options of the driver.
    #[serde(deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
}

/// Refers to the template of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConfigFrom {
    /// Name of the configuration-only network.
    pub network: String,
}

/// Address management of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Ipam {
    /// `default` or empty.
    #[serde(deserialize_with = "nullable")]
    pub driver: String,
    /// Options of the driver.
    #[serde(deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
    /// Subnets.
    #[serde(deserialize_with = "nullable")]
    pub config: Vec<IpamConfig>,
}

/// One subnet.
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

/// A network of this node or of the cluster (Docker API: `Network`), without its containers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Network {
    /// Id.
    pub id: NetworkId,
    /// Creation time (RFC 3339).
    pub created: String,
    /// The specification, with the defaults filled in.
    #[serde(flatten)]
    pub spec: NetworkSpec,
}

impl NetworkSpec {
    /// Its address families. IPv4 is on by default, and IPv6 is off.
    pub fn families(&self) -> Vec<IpFamily> {
        let four = self.enable_ipv4 != Some(false);
        let six = self.enable_ipv6 == Some(true);
        [four.then_some(IpFamily::V4), six.then_some(IpFamily::V6)].into_iter().flatten().collect()
    }

    /// Its subnets in these families. The specification may contain others, which have no effect.
    pub fn subnets(&self) -> impl Iterator<Item = (Subnet, &IpamConfig)> {
        let families = self.families();
        let parsed = self.ipam.config.iter().filter_map(|c| Some((Subnet::parse(&c.subnet).ok()?, c)));
        parsed.filter(move |(subnet, _)| families.contains(&subnet.family()))
    }

    /// The configuration-only network that it names, although it also has its own subnets or options. One of
    /// the two would be ignored.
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
