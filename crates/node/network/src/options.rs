//! Driver options for networks and endpoints. Every option is applied, rejected or reported in a warning,
//! never silently ignored. Performs no I/O.

use crate::error::{NetworkError, Result};
use gantry_model::network::NetworkSpec;
use std::collections::BTreeMap;

/// Option that sets the bridge interface name.
pub const BRIDGE_NAME: &str = "com.docker.network.bridge.name";
/// Option that controls inter-container communication.
pub const ICC: &str = "com.docker.network.bridge.enable_icc";
/// Option that controls masquerading of outgoing traffic.
pub const MASQUERADE: &str = "com.docker.network.bridge.enable_ip_masquerade";
/// Option that sets the default host IP for published ports.
pub const HOST_IP: &str = "com.docker.network.bridge.host_binding_ipv4";
/// Option that sets the SNAT source address for outgoing IPv4 traffic.
pub const SOURCE_IPV4: &str = "com.docker.network.host_ipv4";
/// Option that sets the SNAT source address for outgoing IPv6 traffic.
pub const SOURCE_IPV6: &str = "com.docker.network.host_ipv6";
/// Option that sets the network's MTU.
pub const MTU: &str = "com.docker.network.driver.mtu";
/// Option that sets the prefix of container interface names (default `eth`).
pub const INTERFACE_PREFIX: &str = "com.docker.network.container_iface_prefix";
/// Option that controls IPv4 if the request does not set `EnableIPv4`.
pub const ENABLE_IPV4: &str = "com.docker.network.enable_ipv4";
/// Option that controls IPv6 if the request does not set `EnableIPv6`.
pub const ENABLE_IPV6: &str = "com.docker.network.enable_ipv6";
/// Docker marks its own default bridge with this option.
pub const DEFAULT_BRIDGE: &str = "com.docker.network.bridge.default_bridge";
/// Option that sets an endpoint's interface name.
const INTERFACE_NAME: &str = "com.docker.network.endpoint.ifname";
/// Option that sets sysctls on an endpoint's interface.
const INTERFACE_SYSCTLS: &str = "com.docker.network.endpoint.sysctls";
/// Placeholder for the interface name in endpoint sysctls.
const PLACEHOLDER: &str = "IFNAME";

/// Unsupported driver options that affect reachability, as (option, accepted values) pairs. The accepted
/// values only select the default behavior. All other values are rejected.
const UNSUPPORTED: [(&str, &[&str]); 4] = [
    ("com.docker.network.bridge.gateway_mode_ipv4", &["nat"]),
    ("com.docker.network.bridge.gateway_mode_ipv6", &["nat"]),
    ("com.docker.network.bridge.inhibit_ipv4", &["false", "0"]),
    ("com.docker.network.bridge.trusted_host_interfaces", &[]),
];

/// Options accepted by every driver.
const COMMON: [&str; 2] = [ENABLE_IPV4, ENABLE_IPV6];

/// Rejects unsupported options unless they have their default values.
///
/// # Errors
///
/// Returns [`NetworkError::Invalid`] if an unsupported option has a non-default value or the interface prefix
/// is invalid.
pub fn check(spec: &NetworkSpec) -> Result<()> {
    let is_bridge = matches!(spec.driver.as_str(), "" | "bridge");
    let sources =
        [SOURCE_IPV4, SOURCE_IPV6].into_iter().filter(|_| !is_bridge).map(|option| (option, &[][..]));
    for (option, harmless) in UNSUPPORTED.into_iter().chain(sources) {
        if let Some(value) = spec.options.get(option)
            && !value.is_empty()
            && !harmless.contains(&value.as_str())
        {
            return Err(NetworkError::Invalid(format!(
                "option {option}={value} is not supported. Create the network without this option"
            )));
        }
    }
    prefix(spec).map(drop)
}

/// Returns a user-facing warning that lists the spec's ignored options, if any. `known` holds the options
/// that the driver supports.
pub(crate) fn ignored(spec: &NetworkSpec, known: &[&str]) -> Option<String> {
    // A configuration-only network has no driver, so its options are checked when it is used.
    let means_nothing = |option: &&String| {
        !spec.config_only
            && !known.contains(&option.as_str())
            && !COMMON.contains(&option.as_str())
            && !UNSUPPORTED.iter().any(|(refused, _)| refused == option)
    };
    let mut unknown: Vec<&str> = spec.options.keys().filter(means_nothing).map(String::as_str).collect();
    unknown.extend(spec.ipam.options.keys().map(String::as_str));
    (!unknown.is_empty()).then(|| {
        let driver = if spec.driver.is_empty() { "bridge" } else { &spec.driver };
        format!("ignoring options not supported by the {driver} driver: {}", unknown.join(", "))
    })
}

/// Returns the prefix for container interface names on a network.
///
/// # Errors
///
/// Fails if the prefix is longer than 12 bytes or not valid in an interface name.
pub fn prefix(spec: &NetworkSpec) -> Result<&str> {
    match spec.options.get(INTERFACE_PREFIX).map(String::as_str) {
        None | Some("") => Ok("eth"),
        // Leave space for the interface number.
        Some(prefix) if prefix.len() <= 12 && is_link_name(prefix) => Ok(prefix),
        Some(other) => Err(NetworkError::Invalid(format!("invalid value for {INTERFACE_PREFIX}: {other:?}"))),
    }
}

/// Returns whether `name` is a valid interface name, following the kernel's `dev_valid_name()` and length
/// limit.
pub fn is_link_name(name: &str) -> bool {
    !name.is_empty()
        && name.len() <= 15
        && !matches!(name, "." | "..")
        && !name.chars().any(|c| c == '/' || c == ':' || c.is_whitespace() || c == '\0')
}

/// The options of an endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EndpointOptions {
    /// Name of the interface inside the container.
    pub interface: Option<String>,
    /// Interface sysctls as name-value pairs, with [`PLACEHOLDER`] standing in for the interface name.
    pub sysctls: Vec<(String, String)>,
    /// Names of unrecognized options.
    pub unknown: Vec<String>,
}

/// Parses the options of an endpoint.
///
/// # Errors
///
/// Returns [`NetworkError::Invalid`] if the interface name or a sysctl is malformed.
pub fn endpoint(options: &BTreeMap<String, String>) -> Result<EndpointOptions> {
    let mut read = EndpointOptions::default();
    for (name, value) in options {
        match name.as_str() {
            INTERFACE_NAME if value.is_empty() => {}
            INTERFACE_NAME if is_link_name(value) && value != "lo" => read.interface = Some(value.clone()),
            INTERFACE_NAME => {
                return Err(NetworkError::Invalid(format!("invalid interface name {value:?} in {name}")));
            }
            INTERFACE_SYSCTLS => {
                for text in value.split(',').filter(|text| !text.is_empty()) {
                    read.sysctls.push(interface_sysctl(text)?);
                }
            }
            _ => read.unknown.push(name.clone()),
        }
    }
    Ok(read)
}

/// Parses a setting such as `net.ipv4.conf.IFNAME.log_martians=1`.
fn interface_sysctl(text: &str) -> Result<(String, String)> {
    let read = text.split_once('=').and_then(|(name, value)| {
        let mut parts: Vec<&str> = name.split('.').collect();
        let ["net", "ipv4" | "ipv6" | "mpls", _, interface, setting] = parts[..] else { return None };
        // The Docker CLI lowercases the whole value.
        let good = interface.eq_ignore_ascii_case(PLACEHOLDER) && !setting.is_empty() && !name.contains('/');
        parts[3] = PLACEHOLDER;
        good.then(|| (parts.join("/"), value.to_owned()))
    });
    read.ok_or_else(|| {
        NetworkError::Invalid(format!(
            "invalid sysctl {text:?} in {INTERFACE_SYSCTLS}: expected net.ipv4.conf.{PLACEHOLDER}.NAME=VALUE"
        ))
    })
}

/// Substitutes `interface` for the placeholder in a sysctl name.
pub fn sysctl_of(name: &str, interface: &str) -> String {
    name.replace(PLACEHOLDER, interface)
}

/// Returns whether the sysctls disable IPv6 on `interface`. A per-interface setting overrides `all`.
pub fn turns_ipv6_off<'a>(sysctls: impl Iterator<Item = (String, &'a String)>, interface: &str) -> bool {
    let sysctls: BTreeMap<String, &String> =
        sysctls.map(|(name, value)| (name.replace('/', "."), value)).collect();
    let of = |interface: &str| sysctls.get(&format!("net.ipv6.conf.{interface}.disable_ipv6"));
    of(interface).or_else(|| of("all")).is_some_and(|value| value.trim() != "0")
}

/// Returns whether a sysctl applies to a specific interface. Such a sysctl can only be set after the
/// interface has been created.
pub fn is_of_interface(sysctl: &str) -> bool {
    let separator = if sysctl.contains('/') { '/' } else { '.' };
    let parts: Vec<&str> = sysctl.split(separator).collect();
    matches!(parts[..], ["net", _, "conf" | "neigh", interface, ..] if !matches!(interface, "all" | "default" | "lo"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(driver: &str, options: &[(&str, &str)]) -> NetworkSpec {
        let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        NetworkSpec { driver: driver.into(), options, ..NetworkSpec::default() }
    }

    #[test]
    fn an_option_of_a_network_acts_or_is_refused_or_named_in_a_warning() {
        assert!(check(&spec("bridge", &[(BRIDGE_NAME, "x"), (UNSUPPORTED[0].0, "nat")])).is_ok());
        let refused =
            check(&spec("bridge", &[(UNSUPPORTED[0].0, "routed")])).expect_err("not kept").to_string();
        assert!(refused.contains("gateway_mode_ipv4=routed"), "{refused}");
        assert!(check(&spec("bridge", &[(INTERFACE_PREFIX, "a/b")])).is_err());
        assert_eq!(ignored(&spec("bridge", &[(ICC, "false"), (UNSUPPORTED[0].0, "nat")]), &[ICC]), None);
        let told = ignored(&spec("", &[("colour", "red"), (ICC, "false")]), &[ICC]).expect("a warning");
        assert!(told.ends_with("bridge driver: colour"), "{told}");
    }

    #[test]
    fn options_of_an_endpoint_are_read() {
        let read = |name: &str, value: &str| endpoint(&[(name.to_owned(), value.to_owned())].into());
        assert_eq!(read(INTERFACE_NAME, "wan0").expect("good").interface.as_deref(), Some("wan0"));
        for bad in ["a b", "lo", "sixteen-letters-", "a/b"] {
            assert!(read(INTERFACE_NAME, bad).is_err(), "{bad}");
        }
        let settings =
            read(INTERFACE_SYSCTLS, "net.ipv4.conf.ifname.log_martians=1,net.ipv4.conf.IFNAME.forwarding=0");
        let settings = settings.expect("good").sysctls;
        assert_eq!(sysctl_of(&settings[0].0, "wan0.5"), "net/ipv4/conf/wan0.5/log_martians");
        assert_eq!((settings.len(), settings[1].1.as_str()), (2, "0"));
        for bad in [
            "net.ipv4.conf.eth0.forwarding=1",
            "kernel.x=1",
            "net.ipv4.conf.IFNAME.forwarding",
            "net.ipv4.conf.IFNAME./x=1",
        ] {
            assert!(read(INTERFACE_SYSCTLS, bad).is_err(), "{bad}");
        }
        assert_eq!(read("colour", "red").expect("a warning").unknown, ["colour"]);
    }

    #[test]
    fn settings_of_one_interface_are_told_from_others() {
        for (name, is) in [
            ("net.ipv4.conf.eth0.forwarding", true),
            ("net/ipv4/conf/eth0.5/forwarding", true),
            ("net.ipv4.conf.all.forwarding", false),
            ("net.ipv4.ip_forward", false),
            ("net.core.somaxconn", false),
        ] {
            assert_eq!(is_of_interface(name), is, "{name}");
        }
    }
}
