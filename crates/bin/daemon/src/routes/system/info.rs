//! `/info`: facts about this daemon, and its limits.

use super::VERSION;
use crate::daemon::{Daemon, Shared};
use crate::host;
use crate::http::{Reply, RequestContext, stream};
use crate::routes::containers::STORAGE_DRIVER;
use crate::settings::RegistryAccess;
use gantry_api::system::{
    AddressPool, Commit, DeviceInfo, FirewallInfo, IndexInfo, InfoResponse, PluginsInfo, RegistryConfig,
    RuntimeInfo,
};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

pub(super) async fn info(daemon: Shared, call: RequestContext) -> Reply {
    // Clients before API 1.48 warn of `false`. Since then the fields mean nothing, and are always false.
    let bridge_nf = (!call.since(50)).then_some(!call.since(48));
    let counts = daemon.engine.containers.counts();
    let number = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    let host = &daemon.host;
    let settings = &daemon.settings;
    let (nfd, threads) = host::own_use();
    let has = |controller| settings.has_cgroups() && host::has_controller(controller);
    let commit = |id: &str| Commit { id: id.to_owned(), expected: (!call.since(49)).then(|| id.to_owned()) };
    let answer = InfoResponse {
        id: daemon.id.clone(),
        containers: number(counts.containers),
        containers_running: number(counts.running),
        containers_paused: number(counts.paused),
        containers_stopped: number(counts.stopped),
        images: number(daemon.image_count()),
        driver: STORAGE_DRIVER.to_owned(),
        driver_status: driver_status(),
        plugins: plugins(&daemon),
        memory_limit: has("memory"),
        swap_limit: settings.has_cgroups() && swap_limit(),
        cpu_cfs_period: has("cpu"),
        cpu_cfs_quota: has("cpu"),
        cpu_shares: has("cpu"),
        cpu_set: has("cpuset"),
        pids_limit: has("pids"),
        ipv4_forwarding: settings.isolation.is_rootless || host::forwarding(),
        debug: matches!(settings.log_level.as_str(), "debug" | "trace"),
        nfd,
        n_goroutines: threads,
        oom_kill_disable: host.cgroup_version == 1,
        system_time: gantry_api::time::format(Timestamp::now()),
        logging_driver: daemon.engine.config().default_log_driver.clone(),
        cgroup_driver: if settings.has_cgroups() { "cgroupfs" } else { "none" }.to_owned(),
        cgroup_version: host.cgroup_version.to_string(),
        n_events_listener: daemon.listeners.load(Ordering::Relaxed),
        kernel_version: host.kernel.clone(),
        operating_system: host.distribution.clone(),
        os_version: host.distribution_version.clone(),
        os_type: "linux".to_owned(),
        architecture: host.machine.clone(),
        index_server_address: "https://index.docker.io/v1/".to_owned(),
        registry_config: Some(registries(&settings.registries)),
        ncpu: i64::try_from(host.cpus).unwrap_or(i64::MAX),
        mem_total: i64::try_from(host.memory).unwrap_or(i64::MAX),
        generic_resources: generic_resources(&daemon),
        docker_root_dir: settings.data_root.to_string_lossy().into_owned(),
        http_proxy: settings.registries.shown_proxy("HTTP_PROXY"),
        https_proxy: settings.registries.shown_proxy("HTTPS_PROXY"),
        no_proxy: settings.registries.shown_proxy("NO_PROXY"),
        name: daemon.name.clone(),
        labels: settings.labels.clone(),
        server_version: VERSION.to_owned(),
        runtimes: runtimes(&daemon),
        default_runtime: settings.default_runtime.clone(),
        swarm: daemon.swarm_section(),
        live_restore_enabled: true,
        init_binary: "docker-init".to_owned(),
        containerd_commit: commit("none: not needed"),
        runc_commit: commit(VERSION),
        init_commit: commit(VERSION),
        security_options: security_options(&daemon),
        default_address_pools: settings
            .default_address_pools
            .iter()
            .map(|pool| AddressPool { base: pool.base.clone(), size: pool.size })
            .collect(),
        cdi_spec_dirs: daemon
            .engine
            .config()
            .device_dirs
            .iter()
            .map(|dir| dir.to_string_lossy().into_owned())
            .collect(),
        discovered_devices: daemon
            .engine
            .device_names()
            .into_iter()
            .map(|id| DeviceInfo { source: "cdi".to_owned(), id })
            .collect(),
        firewall_backend: call.since(49).then(|| FirewallInfo { driver: "nftables".to_owned() }),
        bridge_nf_iptables: bridge_nf,
        bridge_nf_ip6tables: bridge_nf,
        warnings: daemon.warnings(),
        ..InfoResponse::default()
    };
    stream::json(&answer)
}

fn security_options(daemon: &Daemon) -> Vec<String> {
    let config = daemon.engine.config();
    let all = [
        ("apparmor", gantry_engine::apparmor::is_enabled()),
        ("seccomp,profile=builtin", true),
        ("selinux", config.selinux),
        ("userns", config.remap.is_some()),
        ("rootless", daemon.settings.isolation.is_rootless),
        ("cgroupns", true),
    ];
    let named = all.iter().filter(|(_, is_on)| *is_on).map(|(name, _)| format!("name={name}"));
    named.chain(crate::signatures::option(&daemon.settings.registries)).collect()
}

fn generic_resources(daemon: &Daemon) -> Option<Vec<serde_json::Value>> {
    let offers = crate::executor::generic_resources::offers(
        &daemon.settings.isolation.resources,
        &daemon.engine.devices(),
    );
    (!offers.is_empty()).then(|| offers.iter().map(|one| serde_json::json!(one)).collect())
}

/// By `driver-type`, clients know an engine whose images can have several platforms.
fn driver_status() -> Vec<[String; 2]> {
    let line = |key: &str, value: &str| [key.to_owned(), value.to_owned()];
    vec![
        line("driver-type", "io.containerd.snapshotter.v1"),
        line("Layers", "folders, one for each layer"),
        line("Mount API", "detached mounts (fsopen)"),
    ]
}

fn plugins(daemon: &Daemon) -> PluginsInfo {
    let list = |kind| crate::drivers::names(&daemon.engine, kind);
    PluginsInfo {
        volume: list(gantry_plugin::Kind::Volume),
        network: list(gantry_plugin::Kind::Network),
        authorization: Some(daemon.settings.plugins.authorization.clone()).filter(|names| !names.is_empty()),
        log: list(gantry_plugin::Kind::Log),
    }
}

/// Whether the kernel accounts swap for each cgroup.
fn swap_limit() -> bool {
    ["/sys/fs/cgroup/memory/memory.memsw.limit_in_bytes", "/sys/fs/cgroup/memory.swap.max"]
        .iter()
        .any(|path| std::path::Path::new(path).exists())
}

fn runtimes(daemon: &Daemon) -> BTreeMap<String, RuntimeInfo> {
    let own = daemon.engine.config();
    own.runtimes
        .iter()
        .map(|(name, entry)| (name.clone(), RuntimeInfo { path: entry.path.to_string_lossy().into_owned() }))
        .collect()
}

fn registries(reach: &RegistryAccess) -> RegistryConfig {
    let mut index_configs = BTreeMap::new();
    let mirrors: Vec<String> = reach.mirrors.iter().map(ToString::to_string).collect();
    let hub =
        IndexInfo { name: "docker.io".to_owned(), mirrors: mirrors.clone(), secure: true, official: true };
    index_configs.insert(hub.name.clone(), hub);
    let (networks, hosts): (Vec<&String>, Vec<&String>) =
        reach.insecure.iter().partition(|entry| entry.contains('/'));
    for name in hosts {
        let index = IndexInfo { name: name.clone(), ..IndexInfo::default() };
        index_configs.insert(name.clone(), index);
    }
    let loopback = ["::1/128".to_owned(), "127.0.0.0/8".to_owned()];
    RegistryConfig {
        insecure_registry_cidrs: loopback.into_iter().chain(networks.into_iter().cloned()).collect(),
        index_configs,
        mirrors: Some(mirrors),
    }
}
