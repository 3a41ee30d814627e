//! Network endpoint settings in requests and `inspect` responses.

use super::{Invalid, invalid};
use gantry_model::container::InvalidLink;
use gantry_model::endpoint::{EndpointSpec, Membership};
use gantry_model::nullable;
use gantry_model::overlay::{IpFamily, Subnet};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The requested settings and assigned addresses of a container on one network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EndpointSettings {
    /// Requested static addresses.
    #[serde(rename = "IPAMConfig")]
    pub ipam_config: Option<EndpointIpam>,
    /// Legacy links.
    pub links: Option<Vec<String>>,
    /// Additional DNS names on this network.
    pub aliases: Option<Vec<String>>,
    /// MAC address.
    #[serde(deserialize_with = "nullable")]
    pub mac_address: String,
    /// Driver-specific options.
    pub driver_opts: Option<BTreeMap<String, String>>,
    /// Gateway priority. The endpoint with the highest value provides the default gateway.
    #[serde(deserialize_with = "nullable")]
    pub gw_priority: i64,
    /// Network ID.
    #[serde(rename = "NetworkID", deserialize_with = "nullable")]
    pub network_id: String,
    /// Endpoint ID.
    #[serde(rename = "EndpointID", deserialize_with = "nullable")]
    pub endpoint_id: String,
    /// IPv4 gateway.
    #[serde(deserialize_with = "nullable")]
    pub gateway: String,
    /// IPv4 address.
    #[serde(rename = "IPAddress", deserialize_with = "nullable")]
    pub ip_address: String,
    /// IPv4 prefix length.
    #[serde(rename = "IPPrefixLen", deserialize_with = "nullable")]
    pub ip_prefix_len: u8,
    /// IPv6 gateway.
    #[serde(rename = "IPv6Gateway", deserialize_with = "nullable")]
    pub ipv6_gateway: String,
    /// IPv6 address.
    #[serde(rename = "GlobalIPv6Address", deserialize_with = "nullable")]
    pub global_ipv6_address: String,
    /// IPv6 prefix length.
    #[serde(rename = "GlobalIPv6PrefixLen", deserialize_with = "nullable")]
    pub global_ipv6_prefix_len: u8,
    /// All DNS names that resolve to this endpoint.
    #[serde(rename = "DNSNames")]
    pub dns_names: Option<Vec<String>>,
}

/// Static addresses requested for an endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointIpam {
    /// IPv4 address.
    #[serde(rename = "IPv4Address", deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub ipv4_address: String,
    /// IPv6 address.
    #[serde(rename = "IPv6Address", deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub ipv6_address: String,
    /// Link-local addresses.
    #[serde(rename = "LinkLocalIPs", deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub link_local_ips: Vec<String>,
}

/// Converts API endpoint settings to an endpoint spec.
///
/// # Errors
///
/// Fails if an address or container link is malformed, or a link-local address is outside the link-local
/// ranges.
pub fn endpoint(settings: EndpointSettings) -> Result<EndpointSpec, Invalid> {
    let ipam = settings.ipam_config.unwrap_or_default();
    let four =
        |text: &str| text.parse::<Ipv4Addr>().map_err(|_| invalid(format!("invalid IPv4 address: {text}")));
    let six =
        |text: &str| text.parse::<Ipv6Addr>().map_err(|_| invalid(format!("invalid IPv6 address: {text}")));
    let mut addresses: Vec<IpAddr> = Vec::new();
    if !ipam.ipv4_address.is_empty() {
        addresses.push(four(&ipam.ipv4_address)?.into());
    }
    if !ipam.ipv6_address.is_empty() {
        addresses.push(six(&ipam.ipv6_address)?.into());
    }
    let local = |text: &String| match text.parse() {
        Ok(IpAddr::V4(ip)) if ip.is_link_local() => Ok(IpAddr::V4(ip)),
        Ok(IpAddr::V6(ip)) if ip.is_unicast_link_local() => Ok(IpAddr::V6(ip)),
        _ => {
            Err(invalid(format!("invalid link-local IP address {text}: not in 169.254.0.0/16 or fe80::/10")))
        }
    };
    let link_local = ipam.link_local_ips.iter().map(local).collect::<Result<Vec<_>, _>>()?;
    let link = |text: &String| text.parse().map_err(|error: InvalidLink| invalid(error.to_string()));
    Ok(EndpointSpec {
        addresses,
        link_local,
        mac: (!settings.mac_address.is_empty()).then_some(settings.mac_address),
        aliases: settings.aliases.unwrap_or_default(),
        links: settings.links.iter().flatten().map(link).collect::<Result<_, _>>()?,
        options: settings.driver_opts.unwrap_or_default(),
        priority: settings.gw_priority,
    })
}

/// Converts a container's attachment to the network named `network` into its API representation.
pub fn endpoint_settings(network: &str, membership: &Membership) -> EndpointSettings {
    let wanted = &membership.wanted;
    let asked = |family| wanted.addresses.iter().find(|ip| IpFamily::from_address(**ip) == family);
    let ipam = EndpointIpam {
        ipv4_address: text(asked(IpFamily::V4)),
        ipv6_address: text(asked(IpFamily::V6)),
        link_local_ips: wanted.link_local.iter().map(ToString::to_string).collect(),
    };
    let mut settings = EndpointSettings {
        ipam_config: (ipam != EndpointIpam::default()).then_some(ipam),
        links: some(wanted.links.iter().map(ToString::to_string).collect()),
        aliases: some(wanted.aliases.clone()),
        mac_address: wanted.mac.clone().unwrap_or_default(),
        driver_opts: (!wanted.options.is_empty()).then(|| wanted.options.clone()),
        gw_priority: wanted.priority,
        network_id: membership.network_id.to_string(),
        ..EndpointSettings::default()
    };
    let Some(endpoint) = &membership.endpoint else { return settings };
    let of = |family| {
        let gateway = endpoint.gateway(family).filter(|gateway| !gateway.is_unspecified());
        let ip = endpoint.address(family).map(|address| address.ip);
        (text(gateway), text(ip.map(Subnet::address)), ip.map_or(0, Subnet::prefix))
    };
    (settings.gateway, settings.ip_address, settings.ip_prefix_len) = of(IpFamily::V4);
    (settings.ipv6_gateway, settings.global_ipv6_address, settings.global_ipv6_prefix_len) = of(IpFamily::V6);
    settings.endpoint_id = endpoint.id.to_string();
    settings.mac_address.clone_from(&endpoint.mac);
    settings.dns_names = (!matches!(network, "bridge" | "none")).then(|| endpoint.names.clone());
    settings
}

fn text(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

fn some(list: Vec<String>) -> Option<Vec<String>> {
    (!list.is_empty()).then_some(list)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_asked_comes_back_in_inspections() {
        let asked = EndpointSettings {
            ipam_config: Some(EndpointIpam {
                ipv4_address: "10.1.0.7".into(),
                ipv6_address: "fd00::7".into(),
                link_local_ips: vec!["169.254.3.4".into()],
            }),
            links: Some(vec!["db:database".into()]),
            aliases: Some(vec!["web".into()]),
            mac_address: "02:42:ac:11:00:09".into(),
            driver_opts: Some([("com.docker.network.endpoint.ifname".to_owned(), "lan0".to_owned())].into()),
            gw_priority: 7,
            ..EndpointSettings::default()
        };
        let wanted = endpoint(asked.clone()).unwrap();
        let membership = Membership { wanted, ..Membership::default() };
        assert_eq!(endpoint_settings("front", &membership), asked);
        assert_eq!(endpoint_settings("front", &Membership::default()), EndpointSettings::default());
    }

    #[test]
    fn addresses_of_the_wrong_kind_are_refused() {
        let with = |ipam: EndpointIpam| {
            let settings = EndpointSettings { ipam_config: Some(ipam), ..EndpointSettings::default() };
            endpoint(settings).unwrap_err().0
        };
        let four = EndpointIpam { ipv4_address: "fd00::7".into(), ..EndpointIpam::default() };
        assert_eq!(with(four), "invalid IPv4 address: fd00::7");
        let local = EndpointIpam { link_local_ips: vec!["10.0.0.1".into()], ..EndpointIpam::default() };
        assert!(with(local).ends_with(": not in 169.254.0.0/16 or fe80::/10"));
    }
}
