//! Options that clients give by name, for a network's driver or for an endpoint. Each option has an effect,
//! or is refused, or causes a warning that it has no effect. None is ignored silently. Pure.

use crate::error::{NetworkError, Result};
use gantry_model::network::NetworkSpec;
use std::collections::BTreeMap;

/// Name of the link of a bridge network.
pub const BRIDGE_NAME: &str = "com.docker.network.bridge.name";
/// Whether containers may talk to each other.
pub const ICC: &str = "com.docker.network.bridge.enable_icc";
/// Whether the node masquerades outgoing traffic.
pub const MASQUERADE: &str = "com.docker.network.bridge.enable_ip_masquerade";
/// Host address of published ports that name none.
pub const HOST_IP: &str = "com.docker.network.bridge.host_binding_ipv4";
/// The source address of outgoing traffic, instead of that of the outgoing link.
pub const SOURCE_IPV4: &str = "com.docker.network.host_ipv4";
/// The same for IPv6.
pub const SOURCE_IPV6: &str = "com.docker.network.host_ipv6";
/// MTU.
pub const MTU: &str = "com.docker.network.driver.mtu";
/// Prefix of interface names, instead of `eth`.
pub const INTERFACE_PREFIX: &str = "com.docker.network.container_iface_prefix";
/// Whether there are IPv4 addresses, if the request itself does not say so.
pub const ENABLE_IPV4: &str = "com.docker.network.enable_ipv4";
/// The same for IPv6.
pub const ENABLE_IPV6: &str = "com.docker.network.enable_ipv6";
/// Docker marks its own default bridge with this option.
pub const DEFAULT_BRIDGE: &str = "com.docker.network.bridge.default_bridge";
/// Name of an endpoint's interface.
const INTERFACE_NAME: &str = "com.docker.network.endpoint.ifname";
/// Settings of an endpoint's interface.
const INTERFACE_SYSCTLS: &str = "com.docker.network.endpoint.sysctls";
/// Placeholder for the interface in the names of these settings.
const PLACEHOLDER: &str = "IFNAME";

/// Options that would change who can reach whom, and that are not supported. The listed values are accepted,
/// because they request the normal behaviour.
const UNSUPPORTED: [(&str, &[&str]); 4] = [
    ("com.docker.network.bridge.gateway_mode_ipv4", &["nat"]),
    ("com.docker.network.bridge.gateway_mode_ipv6", &["nat"]),
    ("com.docker.network.bridge.inhibit_ipv4", &["false", "0"]),
    ("com.docker.network.bridge.trusted_host_interfaces", &[]),
];

/// Options of any driver.
const COMMON: [&str; 2] = [ENABLE_IPV4, ENABLE_IPV6];

/// Refuses options that would have no effect although the user relies on them.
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
                "option {option}={value} is not supported: create the network without it"
            )));
        }
    }
    prefix(spec).map(drop)
}

/// The options of a request that have no effect, as a sentence for the user. `known` are those that the driver
/// understands.
pub(crate) fn ignored(spec: &NetworkSpec, known: &[&str]) -> Option<String> {
    // A template has no driver of its own, so its options are checked where it is used.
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
        format!("options without a meaning for a network of driver {driver}: {}", unknown.join(", "))
    })
}

/// The prefix of interface names in a network.
pub fn prefix(spec: &NetworkSpec) -> Result<&str> {
    match spec.options.get(INTERFACE_PREFIX).map(String::as_str) {
        None | Some("") => Ok("eth"),
        // A number follows the prefix.
        Some(prefix) if prefix.len() <= 12 && is_link_name(prefix) => Ok(prefix),
        Some(other) => Err(NetworkError::Invalid(format!("invalid value of {INTERFACE_PREFIX}: {other:?}"))),
    }
}

/// Whether the kernel accepts a name for a link: dev_valid_name(), and the length of the field.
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
    /// Settings of the interface: names with [`PLACEHOLDER`] in place of the interface, and values.
    pub sysctls: Vec<(String, String)>,
    /// Options that have no effect here.
    pub unknown: Vec<String>,
}

/// Parses the options of an endpoint.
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
        // The stock client converts the whole value to lower case.
        let good = interface.eq_ignore_ascii_case(PLACEHOLDER) && !setting.is_empty() && !name.contains('/');
        parts[3] = PLACEHOLDER;
        good.then(|| (parts.join("/"), value.to_owned()))
    });
    read.ok_or_else(|| {
        NetworkError::Invalid(format!(
            "invalid setting {text:?} in {INTERFACE_SYSCTLS}: the form is net.ipv4.conf.{PLACEHOLDER}.NAME=VALUE"
        ))
    })
}

/// The name of a setting for a particular interface.
pub fn sysctl_of(name: &str, interface: &str) -> String {
    name.replace(PLACEHOLDER, interface)
}

/// Whether a container's settings turn IPv6 off on an interface. Those for that interface count more than the one for all.
pub fn turns_ipv6_off<'a>(sysctls: impl Iterator<Item = (String, &'a String)>, interface: &str) -> bool {
    let sysctls: BTreeMap<String, &String> =
        sysctls.map(|(name, value)| (name.replace('/', "."), value)).collect();
    let of = |interface: &str| sysctls.get(&format!("net.ipv6.conf.{interface}.disable_ipv6"));
    of(interface).or_else(|| of("all")).is_some_and(|value| value.trim() != "0")
}

/// Whether a setting belongs to one interface, which must exist before the setting can be written.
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
        assert!(told.ends_with("driver bridge: colour"), "{told}");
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
