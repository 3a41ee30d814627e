//! Derives each subsystem's configuration from the daemon settings.

use super::StartError;
use crate::rootless::in_path;
use crate::settings::{Host, Settings, value};
use gantry_cluster::Timing;
use gantry_engine::{EngineConfig, RuntimeEntry, RuntimeKind, ids};
use gantry_model::container::Dns;
use gantry_network::NetworkConfig;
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
    let configured = settings.runtimes.iter().map(|(name, path)| (name.clone(), path.into()));
    for (name, path) in installed.into_iter().chain(configured) {
        config.runtimes.insert(name, RuntimeEntry { path, kind: RuntimeKind::External });
    }
    config.default_runtime.clone_from(&settings.default_runtime);
    config.init_binary.clone_from(&settings.init_path);
    config.criu.clone_from(&settings.criu);
    config.default_init = settings.init;
    config.cgroup_parent.clone_from(&settings.cgroup_parent);
    name.clone_into(&mut config.name);
    config.default_log_driver.clone_from(&settings.log_driver);
    config.log_retention_age = settings.log_retention_age;
    config.log_retention_size = settings.log_retention_size;
    for (key, text) in &settings.log_opts {
        let invalid = value::in_option("log-opt", key, text);
        match key.as_str() {
            // Docker uses this value for "no limit".
            "max-size" if text == "-1" => config.default_log_max_size = 0,
            "max-size" => config.default_log_max_size = value::bytes(text).map_err(invalid)?,
            "max-file" => config.default_log_max_file = value::positive(text).map_err(invalid)?,
            "compress" => config.default_log_compress = value::boolean(text).map_err(invalid)?,
            _ => drop(config.default_log_options.insert(key.clone(), text.clone())),
        }
    }
    gantry_engine::check_log_defaults(&config).map_err(StartError::LogDefaults)?;
    config.default_ulimits.clone_from(&settings.default_ulimits);
    config.default_security.no_new_privileges = settings.no_new_privileges;
    config.default_security.seccomp.clone_from(&settings.seccomp_profile);
    config.default_ipc.clone_from(&settings.default_ipc_mode);
    config.default_cgroup_namespace = settings.default_cgroupns_mode;
    config.host_gateways.clone_from(&settings.host_gateway_ips);
    config.default_dns = Dns {
        servers: settings.dns.clone(),
        search: settings.dns_search.clone(),
        options: settings.dns_opts.clone(),
    };
    config.default_shm_size = settings.default_shm_size;
    config.api_socket = settings.hosts.iter().find_map(|host| match host {
        Host::Unix(path) => Some(path.clone()),
        _ => None,
    });
    if !settings.has_feature("cdi") {
        config.device_dirs.clear();
    } else if !settings.cdi_spec_dirs.is_empty() {
        config.device_dirs =
            settings.cdi_spec_dirs.iter().filter(|it| !it.is_empty()).map(Into::into).collect();
    }
    config.has_cgroups = settings.has_cgroups();
    config.selinux = settings.selinux_enabled;
    config.remap = settings.userns_remap.as_deref().map(ids::remap).transpose().map_err(StartError::Remap)?;
    config.default_stop_timeout = settings.stop_timeout;
    Ok(config)
}

/// Builds the network configuration.
pub(super) fn network_config(settings: &Settings) -> Result<NetworkConfig, StartError> {
    let own = std::env::current_exe()
        .map_err(|source| StartError::System { operation: "find this executable", source })?;
    let mut config =
        NetworkConfig::new(settings.data_root.join("network"), settings.run_root.join("network"));
    config.node_address = settings.default_addr;
    config.blocks_cloud_metadata = !settings.fleet.allows_cloud_metadata();
    let bridge = &mut config.default_bridge;
    bridge.is_off = settings.bridge.as_deref() == Some("none");
    bridge.ipv6 = settings.ipv6;
    bridge.addresses = settings.bip.into_iter().chain(settings.bip6).collect();
    bridge.ranges = settings.fixed_cidr.into_iter().chain(settings.fixed_cidr_v6).collect();
    for (name, value) in [
        ("enable_icc", settings.icc.map(|it| it.to_string())),
        ("enable_ip_masquerade", settings.ip_masq.map(|it| it.to_string())),
        ("host_binding_ipv4", settings.ip.map(|it| it.to_string())),
    ] {
        bridge.options.extend(value.map(|value| (format!("com.docker.network.bridge.{name}"), value)));
    }
    // Keep the built-in pools for an IP family that has no configured pool.
    let pools = &settings.default_address_pools;
    config.pools.retain(|built_in| pools.iter().all(|pool| pool.base.family() != built_in.base.family()));
    config.pools.extend(pools);
    config.cni = settings.cri.cni();
    config.mtu = settings.mtu;
    config.link_rate.clone_from(&settings.network_rate);
    config.vxlan_port = settings.vxlan_port;
    config.table.clone_from(&settings.nft_table);
    config.host_firewall = settings.host_firewall;
    config.isolated_netns = settings.rootless().map(|dir| dir.netns());
    config.forwarder = Some(vec![own.clone().into_os_string(), OsString::from("forwarder")]);
    config.resolver = Some(vec![own.into_os_string(), OsString::from("resolver")]);
    Ok(config)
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
    let config = HttpIngressConfig {
        command: vec![std::env::current_exe()?.into_os_string(), "router".into()],
        dir,
        plain: settings.http_ingress_listen,
        secure: settings.http_ingress_tls_listen,
        access_log: settings.http_ingress_access_log.clone(),
    };
    let http_ingress = Arc::new(HttpIngress::new(config));
    HttpIngress::watch(&http_ingress);
    Ok(http_ingress)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockers_settings_become_options_of_containers_and_networks() {
        let line = "--runtime-path=/r --no-new-privileges --seccomp-profile=unconfined --icc=false --ip=127.0.0.1 \
                    --log-opt=max-size=1m --log-opt=max-size=2m --log-opt=tag=x --cdi-spec-dir= \
                    --default-address-pool=base=10.9.0.0/16,size=24";
        let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let settings = crate::settings::read(&args, false).unwrap();
        let engine = engine_config(&settings, "").unwrap();
        assert_eq!(engine.default_security.no_new_privileges, Some(true));
        assert_eq!(engine.default_security.seccomp, Some(gantry_model::container::Seccomp::Unconfined));
        assert_eq!((engine.default_log_max_size, engine.default_log_options.len()), (2 << 20, 1));
        assert!(engine.device_dirs.is_empty());
        let network = network_config(&settings).unwrap();
        assert_eq!(network.default_bridge.options["com.docker.network.bridge.enable_icc"], "false");
        assert_eq!(
            network.default_bridge.options["com.docker.network.bridge.host_binding_ipv4"],
            "127.0.0.1"
        );
        assert_eq!(network.pools, settings.default_address_pools);
    }
}
