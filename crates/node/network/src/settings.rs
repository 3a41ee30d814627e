//! Parses the settings common to all drivers: subnets, gateways, MTU, flags and link names. Performs no I/O.

use crate::error::{NetworkError, Result};
use crate::options;
use gantry_model::network::{IpamConfig, NetworkSpec};
use gantry_model::overlay::{IpFamily, Subnet};
use std::net::IpAddr;

/// A network's address layout for one address family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// The network's subnet.
    pub subnet: Subnet,
    /// The gateway address, or `None` if no gateway is needed or requested. The gateway address is never
    /// assigned to a container. If the address is `0.0.0.0` or `::`, containers get a default route that has
    /// no next hop.
    pub gateway: Option<IpAddr>,
    /// The part of the subnet from which addresses are assigned.
    pub range: Option<Subnet>,
    /// Auxiliary addresses, which are never assigned to containers.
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

/// Parses a boolean driver option, returning `default` if it is unset or empty.
pub(crate) fn flag(spec: &NetworkSpec, option: &str, default: bool) -> Result<bool> {
    match spec.options.get(option).map(String::as_str) {
        None | Some("") => Ok(default),
        Some(other) => gantry_model::boolean::parse(other)
            .ok_or_else(|| invalid(format!("failed to parse {option} value {other:?} as a boolean"))),
    }
}

/// Parses the MTU option, if it is set.
pub(crate) fn mtu(spec: &NetworkSpec) -> Result<Option<u32>> {
    let Some(text) = spec.options.get(options::MTU).filter(|text| !text.is_empty()) else { return Ok(None) };
    let number: u32 =
        text.parse().map_err(|_| invalid(format!("invalid value for {}: {text:?}", options::MTU)))?;
    if (68..=65535).contains(&number) {
        Ok(Some(number))
    } else {
        Err(invalid(format!("invalid MTU {number}: it must be between 68 and 65535")))
    }
}

/// Returns the spec's IPAM config for `family`, if any.
///
/// # Errors
///
/// Fails if a subnet is malformed, a config has addresses but no subnet, or `family` has more than one
/// subnet.
pub fn config_of(spec: &NetworkSpec, family: IpFamily) -> Result<Option<&IpamConfig>> {
    let mut found = None;
    for config in &spec.ipam.config {
        if config.subnet.is_empty() {
            if !config.has_addresses() {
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

/// Parses an IPAM config. The gateway defaults to the first host address.
///
/// # Errors
///
/// Fails if a value is malformed, the subnet has fewer than two addresses, the range or an address is outside
/// the subnet, or the gateway is the network or broadcast address.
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
    // A two-address subnet is point-to-point and has no network or broadcast address (RFC 3021, RFC 6164).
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

/// Parses the subnet layout of each enabled address family. If the spec sets no gateway for a subnet, the
/// callback `default` chooses the gateway.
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

/// Validates a network interface name and returns an owned copy.
pub(crate) fn link_name(name: &str) -> Result<String> {
    if options::is_link_name(name) {
        Ok(name.to_owned())
    } else {
        Err(invalid(format!("invalid link name {name:?}")))
    }
}
