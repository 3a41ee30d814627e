//! Derives each subsystem's configuration from the daemon settings.

use super::StartError;
use crate::rootless::in_path;
use crate::settings::{Host, Settings, SettingsError};
use gantry_cluster::Timing;
use gantry_engine::{EngineConfig, RuntimeEntry, RuntimeKind, ids};
use gantry_model::container::{Dns, Ulimit};
use gantry_model::overlay::{IpFamily, Subnet};
use gantry_network::{AddressPool, NetworkConfig};
use gantry_plugin::PluginsConfig;
use gantry_router::http_ingress::{HttpIngress, HttpIngressConfig};
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Builds the engine configuration.
pub(super) fn engine_config(settings: &Settings, name: &str) -> Result<EngineConfig, StartError> {
    let monitor = match &settings.runtime_path {
        Some(path) => path.clone(),
        None => find_runtime()?,
    };
    let mut config = EngineConfig::new(&settings.data_root, &settings.run_root, monitor);
    // runc is not auto-detected because that name is an alias for the built-in runtime.
    let installed = in_path("crun").map(|path| ("crun".to_owned(), path));
    let configured = settings.runtimes.iter().map(|(name, path)| (name.clone(), path.clone()));
    for (name, path) in installed.into_iter().chain(configured) {
        config.runtimes.insert(name, RuntimeEntry { path, kind: RuntimeKind::External });
    }
    config.default_runtime.clone_from(&settings.default_runtime);
    config.init_binary.clone_from(&settings.init_path);
    config.criu.clone_from(&settings.criu);
    config.default_init = settings.init;
    config.cgroup_parent.clone_from(&settings.cgroup_parent);
    name.clone_into(&mut config.name);
    if let Some(driver) = &settings.log_driver {
        config.default_log_driver.clone_from(driver);
    }
    match settings.log_opts.get("max-size").map(String::as_str) {
        None => {}
        // Docker uses this value for "no limit".
        Some("-1") => config.default_log_max_size = 0,
        Some(size) => config.default_log_max_size = crate::settings::bytes("log-opt max-size", size)?,
    }
    if let Some(count) = settings.log_opts.get("max-file") {
        let expected = "a positive integer";
        let count: std::num::NonZeroU32 = crate::settings::number("log-opt max-file", count, expected)?;
        config.default_log_max_file = count.get();
    }
    if let Some(compress) = settings.log_opts.get("compress") {
        config.default_log_compress = crate::settings::flag("log-opt compress", compress)?;
    }
    config.default_log_options.clone_from(&settings.log_opts);
    config
        .default_log_options
        .retain(|key, _| !crate::settings::logging::FILE_OPTIONS.contains(&key.as_str()));
    gantry_engine::check_log_defaults(&config).map_err(StartError::LogDefaults)?;
    config.default_ulimits =
        settings.default_ulimits.iter().map(|text| ulimit(text)).collect::<Result<_, _>>()?;
    let defaults = &settings.defaults;
    config.default_security.clone_from(&defaults.security);
    config.default_ipc = defaults.ipc.clone().unwrap_or(config.default_ipc);
    config.default_cgroup_namespace = defaults.cgroup_namespace;
    config.host_gateways.clone_from(&defaults.host_gateways);
    config.default_dns = Dns {
        servers: settings.dns.clone(),
        search: settings.dns_search.clone(),
        options: settings.dns_opts.clone(),
    };
    config.default_shm_size = settings.default_shm_size.unwrap_or(config.default_shm_size);
    config.api_socket = settings.hosts.iter().find_map(|host| match host {
        Host::Unix(path) => Some(path.clone()),
        _ => None,
    });
    if !settings.features.cdi {
        config.device_dirs.clear();
    } else if let Some(dirs) = &settings.device_dirs {
        config.device_dirs.clone_from(dirs);
    }
    config.has_cgroups = settings.has_cgroups();
    config.selinux = settings.isolation.selinux;
    config.remap =
        settings.isolation.remap.as_deref().map(ids::remap).transpose().map_err(StartError::Remap)?;
    config.default_stop_timeout = settings.stop_timeout.unwrap_or(config.default_stop_timeout);
    Ok(config)
}

/// Builds the plugin discovery and timeout configuration.
pub(super) fn plugins_config(settings: &Settings) -> PluginsConfig {
    let mut config = PluginsConfig::default();
    if !settings.plugins.dirs.is_empty() {
        config.dirs.clone_from(&settings.plugins.dirs);
    }
    config.timeout = settings.plugins.timeout.unwrap_or(config.timeout);
    config
}

/// Builds the network configuration.
pub(super) fn network_config(settings: &Settings) -> Result<NetworkConfig, StartError> {
    let subnet = |name: &str, text: &str| {
        Subnet::parse(text).map_err(|_| SettingsError::BadValue {
            name: name.to_owned(),
            value: text.to_owned(),
            expected: "a network such as 10.10.0.0/16",
        })
    };
    // Parses a pair of settings, one per IP family.
    let both = |four: (&str, &Option<String>), six: (&str, &Option<String>)| {
        let one = |family, (name, text): (&str, &Option<String>)| match text {
            None => Ok(None),
            Some(text) => match subnet(name, text)? {
                found if found.family() == family && !found.address().is_multicast() => Ok(Some(found)),
                _ => Err(SettingsError::BadValue {
                    name: name.to_owned(),
                    value: text.clone(),
                    expected: match family {
                        IpFamily::V4 => "an IPv4 network such as 10.10.0.0/16",
                        IpFamily::V6 => "an IPv6 network such as fd00:1::/64",
                    },
                }),
            },
        };
        Ok::<_, SettingsError>(one(IpFamily::V4, four)?.into_iter().chain(one(IpFamily::V6, six)?).collect())
    };
    let own = std::env::current_exe()
        .map_err(|source| StartError::System { operation: "find this executable", source })?;
    let mut config =
        NetworkConfig::new(settings.data_root.join("network"), settings.run_root.join("network"));
    config.node_address = settings.default_addr;
    config.blocks_cloud_metadata = !settings.fleet.allows_cloud_metadata();
    let (defaults, bridge) = (&settings.defaults, &mut config.default_bridge);
    bridge.is_off = defaults.bridge_is_off;
    bridge.ipv6 = defaults.bridge_ipv6;
    bridge.addresses = both(("--bip", &settings.bip), ("--bip6", &defaults.bridge_address6))?;
    bridge.ranges =
        both(("--fixed-cidr", &defaults.bridge_range), ("--fixed-cidr-v6", &defaults.bridge_range6))?;
    bridge.options.clone_from(&defaults.bridge);
    if !settings.default_address_pools.is_empty() {
        let pool = |pool: &crate::settings::Pool| -> Result<AddressPool, SettingsError> {
            let base = subnet("--default-address-pool", &pool.base)?;
            if base.prefix() > pool.size {
                return Err(SettingsError::BadValue {
                    name: "--default-address-pool".to_owned(),
                    value: format!("base={base},size={}", pool.size),
                    expected: "`size` to be greater than or equal to the prefix length of `base`",
                });
            }
            Ok(AddressPool { base, size: pool.size })
        };
        let pools = settings.default_address_pools.iter().map(pool).collect::<Result<Vec<_>, _>>()?;
        // Keep the built-in pools for an IP family that has no configured pool.
        let has = |family| pools.iter().any(|pool: &AddressPool| pool.base.family() == family);
        config.pools.retain(|built_in| !has(built_in.base.family()));
        config.pools.extend(pools);
    }
    config.cni = settings.cri.cni();
    config.mtu = settings.mtu;
    config.link_rate.clone_from(&settings.isolation.link_rate);
    config.vxlan_port = settings.vxlan_port.unwrap_or(config.vxlan_port);
    if let Some(table) = &settings.nft_table {
        config.table.clone_from(table);
    }
    config.host_firewall = settings.host_firewall;
    config.isolated_netns = settings.rootless().map(|dir| dir.netns());
    config.forwarder = Some(vec![own.clone().into_os_string(), OsString::from("forwarder")]);
    config.resolver = Some(vec![own.into_os_string(), OsString::from("resolver")]);
    Ok(config)
}

/// Parses `nofile=1024:2048`.
fn ulimit(text: &str) -> Result<Ulimit, SettingsError> {
    let bad = || SettingsError::BadValue {
        name: "--default-ulimit".to_owned(),
        value: text.to_owned(),
        expected: "name=soft[:hard]",
    };
    let (name, limits) = text.split_once('=').ok_or_else(bad)?;
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    let number = |text: &str| text.parse().map_err(|_| bad());
    Ok(Ulimit { name: name.to_owned(), soft: number(soft)?, hard: number(hard)? })
}

/// Finds `gantry-runtime` through `GANTRY_RUNTIME`, next to this executable or in `PATH`.
fn find_runtime() -> Result<PathBuf, StartError> {
    let own = std::env::current_exe()
        .map_err(|source| StartError::System { operation: "find this executable", source })?;
    let beside = own.with_file_name("gantry-runtime");
    let named = std::env::var_os("GANTRY_RUNTIME").map(PathBuf::from);
    named
        .into_iter()
        .chain([beside])
        .find(|path| path.is_file())
        .or_else(|| in_path("gantry-runtime"))
        .ok_or(StartError::NoRuntime(own))
}

/// Returns the cluster timeouts and intervals, derived from `heartbeat_ms` if it is set.
pub(super) fn timing(heartbeat_ms: Option<u64>) -> Timing {
    let Some(heartbeat) = heartbeat_ms.map(Duration::from_millis) else { return Timing::default() };
    Timing {
        raft_heartbeat: heartbeat / 10,
        election: heartbeat * 2 / 3,
        agent_heartbeat: Some(heartbeat),
        ..Timing::default()
    }
}

/// Sets up the node's HTTP ingress. The reverse proxy runs only while a service has routes.
pub(super) fn open_http_ingress(settings: &Settings) -> std::io::Result<Arc<HttpIngress>> {
    let dir = settings.run_root.join("router");
    std::fs::create_dir_all(&dir)?;
    let http_ingress = &settings.http_ingress;
    let config = HttpIngressConfig {
        command: vec![std::env::current_exe()?.into_os_string(), "router".into()],
        dir,
        plain: http_ingress.listen,
        secure: http_ingress.tls_listen,
        access_log: http_ingress.access_log.clone(),
    };
    let http_ingress = Arc::new(HttpIngress::new(config));
    HttpIngress::watch(&http_ingress);
    Ok(http_ingress)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_that_are_no_networks_are_refused() {
        let pool = |size| crate::settings::Pool { base: "172.30.0.0/16".to_owned(), size };
        let with = |size| Settings { default_address_pools: vec![pool(size)], ..Settings::default() };
        assert!(network_config(&with(24)).is_ok());
        assert!(network_config(&with(8)).unwrap_err().to_string().contains("size=8"));
        let bridge = Settings { bip: Some("nonsense".to_owned()), ..Settings::default() };
        assert!(network_config(&bridge).is_err());
    }
}
