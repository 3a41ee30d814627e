//! The settings that networks of all drivers have: their specification, checked, completed with defaults and
//! parsed. Pure.

use crate::error::{NetworkError, Result};
use crate::options;
use crate::plugin::{DEFAULT_IPAM, NULL_IPAM};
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

fn invalid(text: impl Into<String>) -> NetworkError {
    NetworkError::Invalid(text.into())
}

fn subnet(text: &str) -> Result<Subnet> {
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

/// Checks the name of a new network.
pub fn check_name(name: &str) -> Result<()> {
    if matches!(name, "bridge" | "host" | "none" | "default" | "container") || name.starts_with("container:")
    {
        return Err(NetworkError::Predefined(name.to_owned()));
    }
    if name.trim().is_empty() {
        return Err(invalid("invalid name: name is empty"));
    }
    // Docker accepts every other name. The name is only for people; links are named after the id.
    if name.len() <= 255 && !name.chars().any(char::is_control) {
        Ok(())
    } else {
        Err(invalid(format!("invalid name {name:?}: it has more than 255 bytes, or control characters")))
    }
}

/// Refuses what a new network of a user can't have, although it could be read.
pub fn check_new(spec: &NetworkSpec) -> Result<()> {
    if spec.ingress {
        return Err(NetworkError::Refused("Ingress network can only be global scope network".into()));
    }
    if spec.config_only && (spec.internal || spec.attachable) {
        return Err(NetworkError::Refused(
            "a configuration-only network holds subnets and options; give --internal and --attachable to the networks that are made from it".into(),
        ));
    }
    if spec.config_only && spec.config_from.as_ref().is_some_and(|from| !from.network.is_empty()) {
        return Err(NetworkError::Refused(
            "a configuration-only network can't be made from another one".into(),
        ));
    }
    for config in spec.ipam.config.iter().filter(|config| !config.subnet.is_empty()) {
        let given = subnet(&config.subnet)?;
        if given != given.network() {
            return Err(invalid(format!("invalid subnet {given}: it should be {}", given.network())));
        }
        if given.address().is_multicast() {
            return Err(invalid(format!("invalid subnet {given}: it is for multicast")));
        }
        let Layout { gateway, reserved, .. } = layout(config)?;
        let mut taken: Vec<IpAddr> = gateway.into_iter().collect();
        for ip in reserved {
            if taken.contains(&ip) {
                return Err(invalid(format!(
                    "invalid auxiliary address {ip}: it is the gateway, or another auxiliary address"
                )));
            }
            taken.push(ip);
        }
    }
    Ok(())
}

/// Sets the families of a new network: those of the request, or of a driver option, or IPv4 alone.
pub fn complete_families(spec: &mut NetworkSpec) -> Result<()> {
    let four = flag(spec, options::ENABLE_IPV4, true)?;
    let six = flag(spec, options::ENABLE_IPV6, false)?;
    spec.enable_ipv4.get_or_insert(four);
    spec.enable_ipv6.get_or_insert(six);
    if spec.families().is_empty() {
        return Err(invalid("IPv4 or IPv6 must be enabled"));
    }
    Ok(())
}

/// Refuses settings that would have no effect.
pub fn check_supported(spec: &NetworkSpec) -> Result<()> {
    if spec.ipam.driver == NULL_IPAM && !spec.config_only && crate::drivers::find(&spec.driver).is_ok() {
        return Err(invalid(format!(
            "a {} network needs addresses: the IPAM driver null is for plugins",
            spec.driver
        )));
    }
    options::check(spec)
}

/// Refuses a complete specification from another engine, as far as that does not depend on this node.
pub fn check_imported(spec: &NetworkSpec) -> Result<()> {
    check_name(&spec.name)?;
    check_new(spec)?;
    if spec.config_from.is_none() {
        if spec.ipam.driver != DEFAULT_IPAM {
            return Err(NetworkError::UnknownDriver(spec.ipam.driver.clone()));
        }
        check_supported(spec)?;
    }
    if !spec.config_only {
        crate::drivers::find(&spec.driver)?;
    }
    spec.families().into_iter().try_for_each(|family| config_of(spec, family).map(drop))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_checked() {
        assert!(check_name("host").is_err());
        assert!(check_name(" ").is_err() && check_name("a\nb").is_err());
        assert!(check_name("my net").is_ok());
        assert!(check_name("my_net.1-2").is_ok());
    }

    #[test]
    fn a_network_has_the_families_that_are_asked_for() {
        let families = |four, six, options: &[(&str, &str)]| {
            let options = options.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
            let mut spec =
                NetworkSpec { enable_ipv4: four, enable_ipv6: six, options, ..NetworkSpec::default() };
            complete_families(&mut spec).map(|()| spec.families())
        };
        let both = vec![IpFamily::V4, IpFamily::V6];
        assert_eq!(families(None, None, &[]).expect("good"), [IpFamily::V4]);
        assert_eq!(families(None, Some(true), &[]).expect("good"), both);
        assert_eq!(families(Some(false), Some(true), &[]).expect("good"), [IpFamily::V6]);
        assert_eq!(families(None, None, &[(options::ENABLE_IPV6, "true")]).expect("good"), both);
        assert!(families(Some(false), None, &[]).is_err());
    }
}
