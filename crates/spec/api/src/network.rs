//! Request and response types for the network endpoints.

use gantry_model::network::{ConfigFrom, Ipam, NetworkSpec};
use gantry_model::nullable;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Body of `POST /networks/create`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct NetworkCreateBody {
    /// Network spec, flattened into the body.
    #[serde(flatten, skip_deserializing)]
    pub spec: NetworkSpec,
    /// Ignored, because network names are always unique.
    #[serde(rename = "CheckDuplicate", skip_serializing_if = "Option::is_none")]
    pub check_duplicate: Option<bool>,
}

gantry_model::flatten_fields!(NetworkCreateBody: spec);

/// Response of `POST /networks/create`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkCreateResponse {
    /// ID of the new network.
    pub id: String,
    /// Warning about ignored settings.
    pub warning: String,
}

/// A network, as returned by the list and inspect endpoints.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkInspect {
    /// Network name.
    pub name: String,
    /// Network ID.
    pub id: String,
    /// Creation time (RFC 3339).
    pub created: String,
    /// Network scope: `local` or `swarm`.
    pub scope: String,
    /// Network driver name.
    pub driver: String,
    /// Whether IPv4 is enabled.
    #[serde(rename = "EnableIPv4")]
    pub enable_ipv4: bool,
    /// Whether IPv6 is enabled.
    #[serde(rename = "EnableIPv6")]
    pub enable_ipv6: bool,
    /// IP address management settings.
    #[serde(rename = "IPAM", deserialize_with = "nullable")]
    pub ipam: NetworkIpam,
    /// Whether the network is isolated from external networks.
    pub internal: bool,
    /// Whether standalone containers may attach.
    pub attachable: bool,
    /// Whether this is the routing mesh network.
    pub ingress: bool,
    /// Configuration-only network that provides this network's configuration.
    #[serde(deserialize_with = "nullable")]
    pub config_from: ConfigFrom,
    /// Whether this is a configuration-only network.
    pub config_only: bool,
    /// Endpoints, keyed by container ID (inspect only).
    #[serde(deserialize_with = "nullable")]
    pub containers: BTreeMap<String, EndpointResource>,
    /// Driver-specific options.
    #[serde(deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
    /// User-defined key-value metadata.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Nodes of an overlay network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peers: Option<Vec<PeerInfo>>,
    /// Services of an overlay network (verbose only).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub services: Option<BTreeMap<String, ServiceInfo>>,
    /// Address usage (inspect only, API 1.52 and later).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<NetworkStatus>,
}

/// The runtime state of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkStatus {
    /// The state of IP address management.
    #[serde(rename = "IPAM")]
    pub ipam: IpamStatus,
}

/// The address usage of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IpamStatus {
    /// Address usage, keyed by subnet in CIDR notation.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub subnets: BTreeMap<String, SubnetStatus>,
}

/// The address usage of a subnet. The counts saturate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SubnetStatus {
    /// Number of addresses that are allocated or reserved.
    #[serde(rename = "IPsInUse")]
    pub ips_in_use: u64,
    /// Number of free addresses in the range from which addresses are assigned.
    #[serde(rename = "DynamicIPsAvailable")]
    pub dynamic_ips_available: u64,
}

/// A network's IPAM settings. Empty fields are serialized as `null` wherever Docker does so.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkIpam {
    /// IPAM driver name.
    pub driver: String,
    /// Options; null when there are none.
    pub options: Option<BTreeMap<String, String>>,
    /// Per-subnet settings.
    #[serde(deserialize_with = "nullable")]
    pub config: Vec<gantry_model::network::IpamConfig>,
}

impl From<&Ipam> for NetworkIpam {
    fn from(ipam: &Ipam) -> Self {
        let driver = if ipam.driver.is_empty() { "default".to_owned() } else { ipam.driver.clone() };
        let options = (!ipam.options.is_empty()).then(|| ipam.options.clone());
        Self { driver, options, config: ipam.config.clone() }
    }
}

impl NetworkInspect {
    /// Builds a response from a network spec, without containers, peers or services.
    pub fn from_spec(id: &str, created: &str, spec: &NetworkSpec) -> Self {
        Self {
            name: spec.name.clone(),
            id: id.to_owned(),
            created: created.to_owned(),
            scope: if spec.scope.is_empty() { "local".to_owned() } else { spec.scope.clone() },
            driver: spec.driver.clone(),
            enable_ipv4: spec.enable_ipv4.unwrap_or(true),
            enable_ipv6: spec.enable_ipv6.unwrap_or(false),
            ipam: NetworkIpam::from(&spec.ipam),
            internal: spec.internal,
            attachable: spec.attachable,
            ingress: spec.ingress,
            config_from: spec.config_from.clone().unwrap_or_default(),
            config_only: spec.config_only,
            options: spec.options.clone(),
            labels: spec.labels.clone(),
            ..Self::default()
        }
    }
}

/// A container's endpoint on a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EndpointResource {
    /// Container name.
    pub name: String,
    /// Endpoint ID.
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    /// MAC address.
    pub mac_address: String,
    /// IPv4 address in CIDR notation, such as `172.17.0.2/16`.
    #[serde(rename = "IPv4Address")]
    pub ipv4_address: String,
    /// IPv6 address in CIDR notation.
    #[serde(rename = "IPv6Address")]
    pub ipv6_address: String,
}

/// A node that participates in an overlay network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PeerInfo {
    /// Node name.
    pub name: String,
    /// Tunnel endpoint address.
    #[serde(rename = "IP")]
    pub ip: String,
}

/// A service attached to an overlay network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceInfo {
    /// Virtual IP address.
    #[serde(rename = "VIP")]
    pub vip: String,
    /// Published ports.
    #[serde(deserialize_with = "nullable")]
    pub ports: Vec<String>,
    /// Local load balancer index. Always 0.
    #[serde(rename = "LocalLBIndex")]
    pub local_lb_index: i64,
    /// The service's tasks on this network.
    #[serde(deserialize_with = "nullable")]
    pub tasks: Vec<ServiceTask>,
}

/// A service task attached to an overlay network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceTask {
    /// Task name.
    pub name: String,
    /// Endpoint ID.
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    /// The task's IP address on the network.
    #[serde(rename = "EndpointIP")]
    pub endpoint_ip: String,
    /// Additional key-value details.
    #[serde(deserialize_with = "nullable")]
    pub info: BTreeMap<String, String>,
}

/// Response of `POST /networks/prune`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworksPruned {
    /// Names of the removed networks; null if there were none.
    pub networks_deleted: Option<Vec<String>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inspection_has_dockers_keys() {
        let spec = NetworkSpec { name: "n".into(), driver: "bridge".into(), ..Default::default() };
        let value =
            serde_json::to_value(NetworkInspect::from_spec("id", "2026-01-01T00:00:00Z", &spec)).unwrap();
        assert_eq!(value["IPAM"], serde_json::json!({"Driver": "default", "Options": null, "Config": []}));
        assert_eq!(value["ConfigFrom"], serde_json::json!({"Network": ""}));
        assert_eq!(value["EnableIPv4"], true);
        assert_eq!(value["Scope"], "local");
        assert_eq!(value["Containers"], serde_json::json!({}));
        assert!(value.get("Peers").is_none());
    }
}
