//! Validates the specification of a new or imported network, and completes it with defaults. Pure.

use crate::drivers;
use crate::error::{NetworkError, Result};
use crate::ipam::{DEFAULT_IPAM, NULL_IPAM};
use crate::options;
use crate::settings::{Layout, config_of, flag, invalid, layout, subnet};
use gantry_model::network::NetworkSpec;
use std::net::IpAddr;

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
    if spec.ipam.driver == NULL_IPAM && !spec.config_only && drivers::find(&spec.driver).is_ok() {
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
        drivers::find(&spec.driver)?;
    }
    spec.families().into_iter().try_for_each(|family| config_of(spec, family).map(drop))
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::overlay::IpFamily;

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
