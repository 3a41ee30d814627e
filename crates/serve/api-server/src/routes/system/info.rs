//! `/info`: daemon information and capabilities.

use super::VERSION;
use crate::daemon::{Daemon, Shared};
use crate::routes::containers::STORAGE_DRIVER;
use gantry_api::system::{
    Commit, DeviceInfo, FirewallInfo, InfoResponse, PluginsInfo, RuntimeInfo, WarningKind,
};
use gantry_http_server::{Reply, RequestContext, stream};
use gantry_linux::host;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

pub(super) async fn info(daemon: Shared, call: RequestContext) -> Reply {
    // Clients before API 1.48 warn if these fields are `false`. Since 1.48 they are deprecated and always
    // false.
    let bridge_nf = (!call.since(50)).then_some(!call.since(48));
    let counts = daemon.engine.containers.counts();
    let number = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    let host = &daemon.host;
    let settings = &daemon.settings;
    let (nfd, threads) = host::own_use();
    let has = |controller| settings.has_cgroups && host::has_controller(controller);
    let commit = |id: &str| Commit { id: id.to_owned(), expected: (!call.since(49)).then(|| id.to_owned()) };
    let (warning_kinds, warnings) = warnings(&daemon).into_iter().unzip();
    let answer = InfoResponse {
        containers: number(counts.containers),
        containers_running: number(counts.running),
        containers_paused: number(counts.paused),
        containers_stopped: number(counts.stopped),
        images: number(daemon.images.list().len()),
        driver: STORAGE_DRIVER.to_owned(),
        driver_status: driver_status(),
        plugins: plugins(&daemon),
        memory_limit: has("memory"),
        swap_limit: settings.has_cgroups && swap_limit(),
        cpu_cfs_period: has("cpu"),
        cpu_cfs_quota: has("cpu"),
        cpu_shares: has("cpu"),
        cpu_set: has("cpuset"),
        pids_limit: has("pids"),
        ipv4_forwarding: settings.is_rootless || host::forwarding(),
        nfd,
        n_goroutines: threads,
        oom_kill_disable: host.cgroup_version == 1,
        system_time: gantry_api::time::format(Timestamp::now()),
        logging_driver: daemon.engine.config().default_log_driver.clone(),
        cgroup_driver: if settings.has_cgroups { "cgroupfs" } else { "none" }.to_owned(),
        cgroup_version: host.cgroup_version.to_string(),
        n_events_listener: daemon.state.listeners.load(Ordering::Relaxed),
        kernel_version: host.kernel.clone(),
        operating_system: host.distribution.clone(),
        os_version: host.distribution_version.clone(),
        os_type: "linux".to_owned(),
        architecture: host.machine.clone(),
        index_server_address: "https://index.docker.io/v1/".to_owned(),
        ncpu: i64::try_from(host.cpus).unwrap_or(i64::MAX),
        mem_total: i64::try_from(host.memory).unwrap_or(i64::MAX),
        generic_resources: generic_resources(&daemon),
        name: daemon.name.clone(),
        server_version: gantry_api::version::DOCKER_VERSION.to_owned(),
        gantry_version: VERSION.to_owned(),
        runtimes: runtimes(&daemon),
        swarm: daemon.swarm_section(),
        live_restore_enabled: true,
        init_binary: "docker-init".to_owned(),
        containerd_commit: commit("none: not needed"),
        runc_commit: commit(VERSION),
        init_commit: commit(VERSION),
        security_options: security_options(&daemon),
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
        warnings,
        warning_kinds,
        ..settings.info.clone()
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
        ("rootless", daemon.settings.is_rootless),
        ("cgroupns", true),
    ];
    let named = all.iter().filter(|(_, is_on)| *is_on).map(|(name, _)| format!("name={name}"));
    named.chain(daemon.settings.info.security_options.iter().cloned()).collect()
}

fn generic_resources(daemon: &Daemon) -> Option<Vec<gantry_model::service::GenericResource>> {
    let offers = gantry_executor::generic_resources::offers(
        &daemon.settings.generic_resources,
        &daemon.engine.devices(),
    );
    (!offers.is_empty()).then_some(offers)
}

/// Returns the storage driver status. Clients use `driver-type` to detect support for multi-platform images.
fn driver_status() -> Vec<[String; 2]> {
    let line = |key: &str, value: &str| [key.to_owned(), value.to_owned()];
    vec![
        line("driver-type", "io.containerd.snapshotter.v1"),
        line("Layers", "one directory per layer"),
        line("Mount API", "detached mounts (fsopen)"),
    ]
}

fn plugins(daemon: &Daemon) -> PluginsInfo {
    let list = |kind| daemon.engine.driver_names(kind);
    PluginsInfo {
        volume: list(gantry_plugin::Kind::Volume),
        network: list(gantry_plugin::Kind::Network),
        authorization: Some(daemon.authorizer.node.plugins.clone()).filter(|names| !names.is_empty()),
        log: list(gantry_plugin::Kind::Log),
    }
}

/// Returns whether the kernel supports per-cgroup swap accounting.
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

/// Lists the features that do not work on this machine.
fn warnings(daemon: &Daemon) -> Vec<(WarningKind, String)> {
    use WarningKind::{DeviceSpec, DiskSpace, NoCgroups, Other, StalledLogs};
    let Daemon { settings, networks, engine, .. } = daemon;
    let checks = [
        (host::has_controller("memory"), Other, "No memory limit support"),
        (host::has_controller("cpu"), Other, "No cpu limit support"),
        (host::has_controller("pids"), Other, "No pids limit support"),
        (
            settings.has_cgroups,
            NoCgroups,
            "No cgroups are delegated to this user, so resource limits are unavailable. The `pause`, `top` \
             and `stats` commands are also unavailable",
        ),
        (settings.is_rootless || host::forwarding(), Other, "IPv4 forwarding is disabled"),
        (
            networks.guaranteed_rate() <= networks.reservable_rate().unwrap_or(0),
            Other,
            "running tasks were guaranteed more bandwidth than the current --network-rate allows. Either \
             raise --network-rate or replace the tasks",
        ),
    ];
    let failed =
        checks.into_iter().filter(|(holds, ..)| !holds).map(|(_, kind, text)| (kind, text.to_owned()));
    failed
        .chain(engine.device_warnings().into_iter().map(|text| (DeviceSpec, text)))
        .chain(engine.log_warnings().into_iter().map(|text| (StalledLogs, text)))
        .chain(gantry_gc::warning(&daemon.collector).map(|text| (DiskSpace, text)))
        .chain((settings.warnings)())
        .map(|(kind, text)| (kind, format!("WARNING: {text}")))
        .collect()
}
