//! Docker-compatible default settings for containers and networks.

use super::{SettingsError, bad, flag, pair};
use gantry_model::container::{CgroupNamespace, IpcMode, Seccomp, SecurityOptions};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

/// Default settings for containers and networks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Defaults {
    /// Default security options, which a container can override.
    pub security: SecurityOptions,
    /// Default IPC mode: private or shareable.
    pub ipc: Option<IpcMode>,
    /// Default cgroup namespace mode: private or host.
    pub cgroup_namespace: Option<CgroupNamespace>,
    /// Addresses that `host-gateway` resolves to in `/etc/hosts`, at most one per IP family.
    pub host_gateways: Vec<IpAddr>,
    /// Whether the default bridge is disabled (`--bridge none`). If true, containers on the default network
    /// have no connectivity.
    pub bridge_is_off: bool,
    /// Driver options of the default bridge network.
    pub bridge: BTreeMap<String, String>,
    /// IPv4 range for container addresses on the default bridge (`--fixed-cidr`).
    pub bridge_range: Option<String>,
    /// Whether IPv6 is enabled on the default bridge network.
    pub bridge_ipv6: bool,
    /// IPv6 address and prefix length of the default bridge (`--bip6`).
    pub bridge_address6: Option<String>,
    /// IPv6 range for container addresses on the default bridge (`--fixed-cidr-v6`).
    pub bridge_range6: Option<String>,
    /// Default options for new networks, keyed by driver.
    pub networks: BTreeMap<String, BTreeMap<String, String>>,
}

impl Defaults {
    /// Applies one setting. Returns `false` if `name` is not a container or network default.
    pub(super) fn apply(&mut self, name: &str, value: &str) -> Result<bool, SettingsError> {
        let text = || (!value.is_empty()).then(|| value.to_owned());
        match name {
            "no-new-privileges" => self.security.no_new_privileges = Some(flag(name, value)?),
            "seccomp-profile" => self.security.seccomp = Some(seccomp(value)?),
            "default-ipc-mode" => {
                self.ipc = Some(match value {
                    "private" => IpcMode::Private,
                    "shareable" => IpcMode::Shareable,
                    _ => return Err(bad(name, value, "private or shareable")),
                });
            }
            "default-cgroupns-mode" => {
                self.cgroup_namespace = Some(match value {
                    "private" => CgroupNamespace::Private,
                    "host" => CgroupNamespace::Host,
                    _ => return Err(bad(name, value, "private or host")),
                });
            }
            "host-gateway-ips" => {
                let address: IpAddr = value.parse().map_err(|_| bad(name, value, "an IP address"))?;
                self.host_gateways.retain(|other| other.is_ipv6() != address.is_ipv6());
                self.host_gateways.push(address);
            }
            "bridge" if value == "none" => self.bridge_is_off = true,
            "icc" => self.bridge_option("enable_icc", flag(name, value)?.to_string()),
            "ip-masq" => self.bridge_option("enable_ip_masquerade", flag(name, value)?.to_string()),
            "ip" => {
                let address: Ipv4Addr = value.parse().map_err(|_| bad(name, value, "an IPv4 address"))?;
                self.bridge_option("host_binding_ipv4", address.to_string());
            }
            "fixed-cidr" => self.bridge_range = text(),
            "ipv6" => self.bridge_ipv6 = flag(name, value)?,
            "bip6" => self.bridge_address6 = text(),
            "fixed-cidr-v6" => self.bridge_range6 = text(),
            "default-network-opts" => {
                let expected = "driver=option=value";
                let (driver, option) = pair(name, value, expected)?;
                let (key, value) = pair(name, option, expected)?;
                self.networks.entry(driver.to_owned()).or_default().insert(key.to_owned(), value.to_owned());
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn bridge_option(&mut self, name: &str, value: String) {
        self.bridge.insert(format!("com.docker.network.bridge.{name}"), value);
    }
}

/// Parses `builtin`, `unconfined` or the path of a seccomp profile.
fn seccomp(value: &str) -> Result<Seccomp, SettingsError> {
    match value {
        "" | "builtin" => Ok(Seccomp::Default),
        "unconfined" => Ok(Seccomp::Unconfined),
        path => {
            let profile = std::fs::read_to_string(path).map_err(|source| SettingsError::ReadFile {
                what: "seccomp profile",
                path: path.into(),
                source,
            })?;
            Ok(Seccomp::Profile(profile))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockers_settings_become_options_of_containers_and_networks() {
        let mut defaults = Defaults::default();
        for (name, value) in [
            ("no-new-privileges", "true"),
            ("seccomp-profile", "unconfined"),
            ("default-ipc-mode", "shareable"),
            ("host-gateway-ips", "10.0.0.1"),
            ("icc", "false"),
            ("ip", "127.0.0.1"),
            ("default-network-opts", "bridge=com.docker.network.driver.mtu=1400"),
        ] {
            assert!(defaults.apply(name, value).unwrap(), "{name}");
        }
        assert_eq!(defaults.security.no_new_privileges, Some(true));
        assert_eq!(defaults.security.seccomp, Some(Seccomp::Unconfined));
        assert_eq!(defaults.bridge["com.docker.network.bridge.enable_icc"], "false");
        assert_eq!(defaults.bridge["com.docker.network.bridge.host_binding_ipv4"], "127.0.0.1");
        assert_eq!(defaults.networks["bridge"]["com.docker.network.driver.mtu"], "1400");
        for (name, value) in [("default-ipc-mode", "host"), ("ip", "x"), ("seccomp-profile", "/nowhere")] {
            assert!(defaults.apply(name, value).is_err(), "{name}");
        }
    }
}
