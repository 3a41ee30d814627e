//! Converts the service keys that have no equivalent in Docker's service spec.

use super::mounts::api_sockets;
use super::{Diagnostics, ServiceContext, service_name};
use crate::model::{Blkio, Cgroup, DeviceCount, Namespace, NetworkMode, Service, Throttle};
use gantry_model::container::{DeviceMapping, DeviceRequest, Resources, ThrottleDevice, WeightDevice};
use gantry_model::service::HostOptions;
use std::collections::BTreeMap;

/// Builds the host options, or returns `None` if all are at their defaults.
pub fn options(subject: &ServiceContext<'_>, notes: &mut Diagnostics) -> Option<HostOptions> {
    let service = subject.service;
    refuse(subject, notes);
    let namespace = |key: &str, given: &Option<Namespace>| match given {
        None => String::new(),
        Some(Namespace::Private) if !matches!(key, "ipc" | "userns_mode") => String::new(),
        Some(Namespace::Service(name)) => of_service(subject, name),
        Some(given) => given.to_string(),
    };
    let mounts = service.volumes_from.iter().map(|from| {
        let source = if from.is_container {
            format!("container:{}", from.source)
        } else {
            of_service(subject, &from.source)
        };
        from.access.as_ref().map_or(source.clone(), |access| format!("{source}:{access}"))
    });
    let tmpfs = service.tmpfs.iter().map(|memory| (memory.target.clone(), memory.options.join(",")));
    let options = HostOptions {
        privileged: service.privileged,
        network_mode: match &service.network_mode {
            Some(NetworkMode::Service(name)) => of_service(subject, name),
            Some(shared @ NetworkMode::Container(_)) => shared.to_string(),
            _ => String::new(),
        },
        volumes_from: mounts.collect(),
        links: service.external_links.iter().map(ToString::to_string).collect(),
        api_sockets: api_sockets(service),
        security_opt: security_options(subject, notes),
        ipc_mode: namespace("ipc", &service.ipc),
        pid_mode: namespace("pid", &service.pid),
        uts_mode: namespace("uts", &service.uts),
        userns_mode: namespace("userns_mode", &service.userns_mode),
        cgroupns_mode: service.cgroup.map_or("", Cgroup::as_str).to_owned(),
        shm_size: service.shm_size.0,
        tmpfs: tmpfs.collect(),
        storage_opt: storage_options(subject, notes),
        runtime: service.runtime.clone(),
        annotations: service.annotations.clone(),
        domainname: service.domainname.clone(),
        resources: resources(subject),
    };
    (options != HostOptions::default()).then_some(options)
}

/// Returns the service's `security_opt` values, with each seccomp profile path replaced by the file's
/// contents. The contents are needed because the task may run on a node that does not have the file.
fn security_options(subject: &ServiceContext<'_>, notes: &mut Diagnostics) -> Vec<String> {
    let mut options = subject.service.security_opt.clone();
    for (index, option) in options.iter_mut().enumerate() {
        let Some(path) = seccomp_file(option) else { continue };
        let profile = subject.facts.files.get(&crate::path::join(&subject.project.dir, path));
        match profile.and_then(|file| String::from_utf8(file.content.clone()).ok()) {
            Some(profile) => *option = format!("seccomp={profile}"),
            None => {
                notes.refuse(
                    subject.path(&format!("security_opt[{index}]")),
                    format!("{path} cannot be read"),
                );
            }
        }
    }
    options
}

/// Validates and returns `storage_opt`. Only `size` is supported.
fn storage_options(subject: &ServiceContext<'_>, notes: &mut Diagnostics) -> BTreeMap<String, String> {
    let options = &subject.service.storage_opt;
    for (key, value) in options {
        if !key.eq_ignore_ascii_case("size") || gantry_model::size::parse(value).is_err() {
            notes.refuse(subject.path(&format!("storage_opt.{key}")), "expected a size, such as size: 10G");
        }
    }
    options.clone()
}

/// Returns the profile path if `option` refers to a seccomp profile file.
pub fn seccomp_file(option: &str) -> Option<&str> {
    let value = option.strip_prefix("seccomp").and_then(|rest| rest.strip_prefix(['=', ':']))?;
    (!matches!(value, "unconfined" | "builtin") && !value.trim_start().starts_with('{')).then_some(value)
}

/// Returns a `service:NAME` reference to another service in the project.
fn of_service(subject: &ServiceContext<'_>, name: &str) -> String {
    format!("service:{}", service_name(&subject.project.name, name))
}

fn refuse(subject: &ServiceContext<'_>, notes: &mut Diagnostics) {
    let service = subject.service;
    let requests = device_requests(service);
    let lacks = |there: &Vec<String>| requests.iter().find_map(|request| request.choose(there).err());
    let reasons: Option<Vec<_>> = subject.facts.devices.iter().map(lacks).collect();
    if let Some(reason) = reasons.and_then(|reasons| reasons.into_iter().next()) {
        let is_named = service.devices.iter().any(|device| DeviceRequest::is_name(&device.source));
        let key = match () {
            () if !service.gpus.is_empty() => "gpus",
            () if is_named => "devices",
            () => "deploy.resources.reservations.devices",
        };
        notes.refuse(subject.path(key), reason.to_string());
    }
    if !service.mac_address.is_empty() && service.network_mode.is_some() {
        notes.ignore(subject.path("mac_address"), "ignored because network_mode is set");
    }
}

/// Collects the devices requested by capability or by CDI name.
fn device_requests(service: &Service) -> Vec<DeviceRequest> {
    let reserved = service.deploy.as_ref().and_then(|deploy| deploy.resources.reservations.as_ref());
    let able = service.gpus.iter().chain(reserved.into_iter().flat_map(|reserved| &reserved.devices));
    let able = able.map(|request| DeviceRequest {
        driver: request.driver.clone(),
        count: match request.count {
            DeviceCount::All => -1,
            DeviceCount::Some(count) => count,
        },
        device_ids: request.device_ids.clone(),
        // Only `gpus` entries may omit capabilities.
        capabilities: match request.capabilities.is_empty() {
            true => vec![vec!["gpu".to_owned()]],
            false => vec![request.capabilities.clone()],
        },
        options: request.options.clone(),
    });
    let named = service.devices.iter().filter(|device| DeviceRequest::is_name(&device.source));
    able.chain(named.map(|device| DeviceRequest::named(&device.source))).collect()
}

fn resources(subject: &ServiceContext<'_>) -> Resources {
    let service = subject.service;
    let device = |device: &crate::model::Device| DeviceMapping {
        path_on_host: device.source.clone(),
        path_in_container: device.target.clone(),
        cgroup_permissions: device.permissions.clone(),
    };
    let paths = service.devices.iter().filter(|device| !DeviceRequest::is_name(&device.source));
    let Blkio {
        weight,
        weight_device,
        device_read_bps,
        device_read_iops,
        device_write_bps,
        device_write_iops,
        ..
    } = service.blkio_config.clone().unwrap_or_default();
    let weights = weight_device.into_iter().map(|disk| WeightDevice { path: disk.path, weight: disk.weight });
    Resources {
        cpu_shares: service.cpu_shares,
        cpu_period: service.cpu_period,
        cpu_quota: service.cpu_quota,
        cpu_realtime_period: service.cpu_rt_period,
        cpu_realtime_runtime: service.cpu_rt_runtime,
        cpuset_cpus: service.cpuset.clone(),
        cgroup_parent: service.cgroup_parent.clone(),
        devices: paths.map(device).collect(),
        device_requests: device_requests(service),
        device_cgroup_rules: service.device_cgroup_rules.clone(),
        memory_swap: service.memswap_limit.0,
        memory_swappiness: Some(service.mem_swappiness.0).filter(|value| *value != 0),
        oom_kill_disable: service.oom_kill_disable.then_some(true),
        blkio_weight: weight,
        blkio_weight_device: weights.collect(),
        blkio_device_read_bps: throttled(device_read_bps),
        blkio_device_read_iops: throttled(device_read_iops),
        blkio_device_write_bps: throttled(device_write_bps),
        blkio_device_write_iops: throttled(device_write_iops),
        ..Resources::default()
    }
}

fn throttled(disks: Vec<Throttle>) -> Vec<ThrottleDevice> {
    let one = |disk: Throttle| ThrottleDevice { path: disk.path, rate: disk.rate.0.max(0).unsigned_abs() };
    disks.into_iter().map(one).collect()
}
