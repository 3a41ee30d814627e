//! Parsing of the settings that all drivers share: subnets, gateways, MTU, flags and link names. Pure.

use crate::error::{NetworkError, Result};
use crate::options;
use gantry_model::network::{IpamConfig, NetworkSpec};
use gantry_model::overlay::{IpFamily, Subnet};
use std::net::IpAddr;

/// The addresses of a network in one family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// Subnet.
    pub subnet: Subnet,
    /// Gateway, which is never given to a container. `None` if none is needed and none was requested. The
    /// unspecified address means that packets need no gateway on this link.
    pub gateway: Option<IpAddr>,
    /// The part of the subnet from which addresses are assigned.
    pub range: Option<Subnet>,
    /// Addresses that are not assigned.
    pub reserved: Vec<IpAddr>,
}

/// Creates the error for an invalid setting.
pub(crate) fn invalid(text: impl Into<String>) -> NetworkError {
    NetworkError::Invalid(text.into())
}

/// Parses a subnet.
pub(crate) fn subnet(text: &str) -> Result<Subnet> {
    Subnet::parse(text).map_err(|error| invalid(error.to_string()))
}

/// Parses an address.
pub(crate) fn address(text: &str) -> Result<IpAddr> {
    // Old clients send `gateway` in CIDR form.
    let bare = text.split('/').next().unwrap_or(text);
    bare.parse().map_err(|_| invalid(format!("invalid IP address: {text}")))
}

/// The value of an option that is true or false.
pub(crate) fn flag(spec: &NetworkSpec, option: &str, default: bool) -> Result<bool> {
    match spec.options.get(option).map(String::as_str) {
        None | Some("") => Ok(default),
        Some("1" | "t" | "T" | "true" | "TRUE" | "True") => Ok(true),
        Some("0" | "f" | "F" | "false" | "FALSE" | "False") => Ok(false),
        Some(other) => Err(invalid(format!("failed to parse {option} value {other:?} as a boolean"))),
    }
}

/// The MTU, if one is set.
pub(crate) fn mtu(spec: &NetworkSpec) -> Result<Option<u32>> {
    let Some(text) = spec.options.get(options::MTU).filter(|text| !text.is_empty()) else { return Ok(None) };
    let number: u32 =
        text.parse().map_err(|_| invalid(format!("invalid value of {}: {text:?}", options::MTU)))?;
    if (68..=65535).contains(&number) {
        Ok(Some(number))
    } else {
        Err(invalid(format!("invalid MTU {number}: it must be between 68 and 65535")))
    }
}

/// The requested subnet of a family, if there is one.
pub fn config_of(spec: &NetworkSpec, family: IpFamily) -> Result<Option<&IpamConfig>> {
    let mut found = None;
    for config in &spec.ipam.config {
        if config.subnet.is_empty() {
            if config.ip_range.is_empty() && config.gateway.is_empty() && config.aux_addresses.is_empty() {
                continue;
            }
            return Err(invalid(
                "invalid network config: IP range, gateway and auxiliary addresses need a subnet",
            ));
        }
        if subnet(&config.subnet)?.family() == family && found.replace(config).is_some() {
            let driver = if spec.driver.is_empty() { "bridge" } else { &spec.driver };
            return Err(invalid(format!("{driver} driver doesn't support multiple {family} subnets")));
        }
    }
    Ok(found)
}

/// Reads the addresses of a completed specification.
pub fn layout(config: &IpamConfig) -> Result<Layout> {
    let subnet = subnet(&config.subnet)?.network();
    if subnet.size() < 2 {
        return Err(invalid(format!("invalid subnet {subnet}: it is too small")));
    }
    let within = |what: &str, ip: IpAddr| {
        if subnet.contains(ip) {
            Ok(ip)
        } else {
            Err(invalid(format!("invalid {what} {ip}: parent subnet is {subnet}")))
        }
    };
    let range = match config.ip_range.as_str() {
        "" => None,
        text => {
            let range = self::subnet(text)?.network();
            if !subnet.contains(range.address()) || range.prefix() < subnet.prefix() {
                return Err(invalid(format!("invalid ip-range {range}: parent subnet is {subnet}")));
            }
            Some(range)
        }
    };
    // If there are only two addresses, both are for hosts, without a network or broadcast address (RFC 3021,
    // RFC 6164).
    let is_line = subnet.size() == 2;
    let gateway = match config.gateway.as_str() {
        "" => subnet.nth(u128::from(!is_line)).unwrap_or(subnet.address()),
        text => within("gateway address", address(text)?)?,
    };
    let is_broadcast = subnet.family() == IpFamily::V4 && gateway == subnet.last();
    if !is_line && (gateway == subnet.address() || is_broadcast) {
        return Err(invalid(format!(
            "invalid gateway address {gateway}: it is the network or broadcast address of {subnet}"
        )));
    }
    let mut reserved = Vec::new();
    for text in config.aux_addresses.values() {
        reserved.push(within("auxiliary address", address(text)?)?);
    }
    Ok(Layout { subnet, gateway: Some(gateway), range, reserved })
}

/// The addresses of each family. `default` chooses the gateway if the specification names none.
pub(crate) fn layouts(
    spec: &NetworkSpec,
    default: impl Fn(&Layout) -> Option<IpAddr>,
) -> Result<Vec<Layout>> {
    let one = |family| {
        let config = config_of(spec, family)?;
        let config =
            config.ok_or_else(|| invalid(format!("network {} has no {family} subnet", spec.name)))?;
        let mut layout = layout(config)?;
        if config.gateway.is_empty() {
            layout.gateway = default(&layout);
        }
        Ok(layout)
    };
    spec.families().into_iter().map(one).collect()
}

/// Checks the name of a link.
pub(crate) fn link_name(name: &str) -> Result<String> {
    if options::is_link_name(name) {
        Ok(name.to_owned())
    } else {
        Err(invalid(format!("invalid link name {name:?}")))
    }
}
