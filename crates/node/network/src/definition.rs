//! Validation and defaults for the specs of new and imported networks. Performs no I/O.

use crate::drivers;
use crate::error::{NetworkError, Result};
use crate::ipam::{DEFAULT_IPAM, NULL_IPAM};
use crate::options;
use crate::settings::{Layout, config_of, flag, invalid, layout, subnet};
use gantry_model::network::NetworkSpec;
use std::net::IpAddr;

/// Validates the name of a new network.
///
/// # Errors
///
/// Fails if the name is reserved, blank, longer than 255 bytes, or contains control characters.
pub fn check_name(name: &str) -> Result<()> {
    if matches!(name, "bridge" | "host" | "none" | "default" | "container") || name.starts_with("container:")
    {
        return Err(NetworkError::Predefined(name.to_owned()));
    }
    if name.trim().is_empty() {
        return Err(invalid("invalid name: name is empty"));
    }
    // Docker accepts any other name. That is safe because interface names are derived from the ID.
    if name.len() <= 255 && !name.chars().any(char::is_control) {
        Ok(())
    } else {
        Err(invalid(format!(
            "invalid name {name:?}: must be at most 255 bytes and contain no control characters"
        )))
    }
}

/// Checks the restrictions that apply only to new user-defined networks.
///
/// # Errors
///
/// Fails if the spec requests an ingress network, combines `config_only` with incompatible settings, or has
/// an invalid subnet, range, gateway or auxiliary address.
pub fn check_new(spec: &NetworkSpec) -> Result<()> {
    if spec.ingress {
        return Err(NetworkError::Refused("Ingress network can only be global scope network".into()));
    }
    if spec.config_only && (spec.internal || spec.attachable) {
        return Err(NetworkError::Refused(
            "cannot use --internal or --attachable on a configuration-only network. Instead, set these flags when you create a network from it with --config-from".into(),
        ));
    }
    if spec.config_only && spec.config_from.as_ref().is_some_and(|from| !from.network.is_empty()) {
        return Err(NetworkError::Refused(
            "a configuration-only network cannot be created from another configuration-only network".into(),
        ));
    }
    for config in spec.ipam.config.iter().filter(|config| !config.subnet.is_empty()) {
        let given = subnet(&config.subnet)?;
        if given != given.network() {
            return Err(invalid(format!("invalid subnet {given}: it should be {}", given.network())));
        }
        if given.is_unspecified() && config.has_addresses() {
            return Err(invalid(format!(
                "invalid subnet {given}: a gateway, IP range or auxiliary address needs a specific subnet"
            )));
        }
        if given.address().is_multicast() {
            return Err(invalid(format!("invalid subnet {given}: multicast ranges are not allowed")));
        }
        let Layout { gateway, reserved, .. } = layout(config)?;
        let mut taken: Vec<IpAddr> = gateway.into_iter().collect();
        for ip in reserved {
            if taken.contains(&ip) {
                return Err(invalid(format!(
                    "invalid auxiliary address {ip}: conflicts with the gateway or another auxiliary address"
                )));
            }
            taken.push(ip);
        }
    }
    Ok(())
}

/// Sets a new network's address families from the request or its driver options, defaulting to IPv4 only.
///
/// # Errors
///
/// Fails if a driver option is not a valid boolean or both families are disabled.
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

/// Rejects settings that Gantry cannot honor.
///
/// # Errors
///
/// Fails if a built-in driver is combined with the `null` IPAM driver, or a driver option is invalid or
/// unsupported.
pub fn check_supported(spec: &NetworkSpec) -> Result<()> {
    let needs_ipam = drivers::find(&spec.driver).is_ok() && spec.driver != drivers::cni::NAME;
    if spec.ipam.driver == NULL_IPAM && !spec.config_only && needs_ipam {
        return Err(invalid(format!(
            "{} networks require IP addresses, so they cannot use the null IPAM driver. That driver can \
             only be used with network plugins",
            spec.driver
        )));
    }
    options::check(spec)
}

/// Runs the node-independent checks on a complete spec imported from another engine.
///
/// # Errors
///
/// Fails if the name, subnets or options are invalid, or the network or IPAM driver is not built in.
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
