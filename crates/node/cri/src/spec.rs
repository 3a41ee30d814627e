//! Converts the CRI's container configuration to the engine's.

use crate::api::{self, NamespaceMode, ProfileKind};
use crate::error::{Result, file};
use crate::pod::{Pod, id_ranges};
use gantry_engine::EngineConfig;
use gantry_engine::config::BUILTIN_RUNTIME;
use gantry_engine::pod::{CONTAINER_LABEL, NAMESPACE_LABEL, POD_LABEL, PodContainer};
use gantry_linux::capability::{CapSet, Capability};
use gantry_model::container::{
    CgroupNamespace, ContainerMount, DeviceMapping, DeviceRequest, HealthCheck, HealthTest, IpcMode,
    LabelOptions, Log, MountSource, NetworkMode, PidMode, ProcessConfig, Propagation, ReadOnlyDepth,
    Resources, Seccomp, Security, SecurityOptions, Spec, UserNamespace, clean_path,
};
use gantry_model::id::ContainerId;
use gantry_runtime::monitor::CONTAINER_TYPE_ANNOTATION;
use gantry_runtime::systemd::Scope;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tonic::Status;

/// The OOM killer should end a pause container last, because a shared PID namespace dies with it.
const PAUSE_OOM_SCORE: i64 = -998;
const PAUSE_PATH: &str = "/pause";
/// Tells crun that the command is a WebAssembly module. It is the only annotation of a pod that its runtime
/// sees, because others can change the runtime's configuration.
const WASM_ANNOTATION: &str = "module.wasm.image/variant";

fn invalid<T>(reason: impl std::fmt::Display) -> Result<T> {
    Err(Status::invalid_argument(format!("invalid container: {reason}")))
}

/// cAdvisor asks the runtime only about cgroups with this prefix, and the kubelet finds the ID in a name with
/// a prefix only if the name has this suffix.
fn unit(id: &ContainerId) -> String {
    format!("crio-{id}.scope")
}

/// Returns the cgroup of a container, or with the pod's ID, that of the sandbox itself.
pub fn cgroup(engine: &EngineConfig, pod: &Pod, id: &ContainerId) -> String {
    let parent = pod.cgroup().unwrap_or_else(|| engine.cgroup_parent.clone());
    format!("/{}/{}", parent.trim_matches('/'), unit(id))
}

/// Returns the settings that all containers of a pod have in common.
fn base(engine: &EngineConfig, pod: &Pod, id: &ContainerId) -> (Spec, PodContainer) {
    let spec = Spec {
        hostname: if pod.has_network() { pod.config.hostname.clone() } else { String::new() },
        network: if pod.has_network() { NetworkMode::None } else { NetworkMode::Host },
        host_uts: !pod.has_network(),
        ipc: Some(if pod.has_ipc() { IpcMode::Private } else { IpcMode::Host }),
        // The daemon's ID mapping does not apply to pods.
        users: UserNamespace::Host,
        init: Some(false),
        annotations: annotations(pod, if *id == pod.id { "sandbox" } else { "container" }),
        log: Log { driver: "none".to_owned(), ..Log::default() },
        ..Spec::default()
    };
    let cgroup = cgroup(engine, pod, id);
    let scope = pod.slice().map(|slice| Scope { unit: unit(id), slice: slice.to_owned() });
    (
        spec,
        PodContainer {
            pod: pod.id.to_string(),
            namespaces: pod.namespaces(),
            cgroup,
            scope,
            ..PodContainer::default()
        },
    )
}

/// Returns the annotations from which OCI runtimes and hooks learn about pods. The names are containerd's.
fn annotations(pod: &Pod, kind: &str) -> BTreeMap<String, String> {
    let api::PodMetadata { namespace, name, uid, .. } = pod.config.metadata.clone().unwrap_or_default();
    let of_pod = [("id", pod.id.to_string()), ("namespace", namespace), ("name", name), ("uid", uid)];
    let of_pod = of_pod.map(|(key, value)| (format!("io.kubernetes.cri.sandbox-{key}"), value));
    of_pod.into_iter().chain([(CONTAINER_TYPE_ANNOTATION.to_owned(), kind.to_owned())]).collect()
}

/// Returns a pod's pause container. It has no image, and runs the OCI runtime's executable.
pub fn pause(engine: &EngineConfig, pod: &Pod) -> (Spec, PodContainer) {
    let (mut spec, mut settings) = base(engine, pod, &pod.id);
    if pod.needs_pause() {
        (settings.namespaces.ipc, settings.namespaces.uts, settings.namespaces.pid) = (None, None, None);
        spec.sysctls = pod.sysctls();
    }
    spec.program = ProcessConfig {
        // A user namespace may map only a few IDs.
        user: if pod.id_map().is_some() { "0:0" } else { "65535:65535" }.to_owned(),
        cmd: Some([PAUSE_PATH, "init", gantry_runtime::pid1::PAUSE].map(str::to_owned).into()),
        stop_signal: Some("SIGKILL".to_owned()),
        ..ProcessConfig::default()
    };
    spec.mounts = vec![bind(PAUSE_PATH, &engine.monitor, false)];
    spec.runtime = if pod.has_external_runtime { pod.handler.clone() } else { BUILTIN_RUNTIME.to_owned() };
    spec.oom_score_adj = oom_score(PAUSE_OOM_SCORE);
    spec.resources.cpu_shares = 2;
    (spec.security.readonly_rootfs, spec.security.cap_drop) = (true, vec!["ALL".to_owned()]);
    spec.security.options.no_new_privileges = Some(true);
    (spec, settings)
}

/// Converts a container's configuration. Reads its seccomp profile, if it has one.
pub fn container(
    engine: &EngineConfig,
    pod: &Pod,
    id: &ContainerId,
    config: &api::ContainerConfig,
) -> Result<(Spec, PodContainer)> {
    let linux = config.linux.clone().unwrap_or_default();
    let (limits, context) = (linux.resources.unwrap_or_default(), linux.security_context.unwrap_or_default());
    if context.privileged && !pod.is_privileged() {
        return invalid("it is privileged, but its pod is not");
    }
    let (mut spec, mut settings) = base(engine, pod, id);
    let modes = context.namespace_options.clone().unwrap_or_else(|| pod.modes());
    spec.pid = match modes.pid() {
        NamespaceMode::Node => PidMode::Host,
        NamespaceMode::Target => PidMode::Container(modes.target_id.clone()),
        NamespaceMode::Pod | NamespaceMode::Container => PidMode::Private,
    };
    settings.namespaces.pid.take_if(|_| modes.pid() != NamespaceMode::Pod);
    let image = config.image.clone().unwrap_or_default();
    spec.image = if image.user_specified_image.is_empty() { image.image } else { image.user_specified_image };
    spec.program = ProcessConfig {
        user: user(&context)?,
        env: config.envs.iter().map(variable).collect::<Result<_>>()?,
        entrypoint: Some(config.command.clone()).filter(|words| !words.is_empty()),
        cmd: Some(config.args.clone()).filter(|words| !words.is_empty()),
        working_dir: config.working_dir.clone(),
        labels: names(pod, config),
        health: Some(HealthCheck { test: Some(HealthTest::Off), ..HealthCheck::default() }),
        ..ProcessConfig::default()
    };
    (spec.tty, spec.open_stdin, spec.stdin_once) = (config.tty, config.stdin, config.stdin_once);
    spec.runtime.clone_from(&pod.handler);
    let name = config.metadata.clone().unwrap_or_default().name;
    spec.annotations.insert("io.kubernetes.cri.container-name".to_owned(), name);
    spec.annotations.extend(
        pod.config
            .annotations
            .get(WASM_ANNOTATION)
            .map(|variant| (WASM_ANNOTATION.to_owned(), variant.clone())),
    );
    spec.groups = context.supplemental_groups.iter().map(ToString::to_string).collect();
    spec.mounts = mounts(pod, config, context.readonly_rootfs)?;
    spec.oom_score_adj = oom_score(limits.oom_score_adj);
    spec.cgroup_namespace = context.privileged.then_some(CgroupNamespace::Host);
    spec.security = security(&context)?;
    let device = |it: &api::Device| DeviceMapping {
        path_on_host: it.host_path.clone(),
        path_in_container: it.container_path.clone(),
        cgroup_permissions: it.permissions.clone(),
    };
    spec.resources = Resources {
        devices: config.devices.iter().map(device).collect(),
        device_requests: config.cdi_devices.iter().map(|name| DeviceRequest::named(&name.id)).collect(),
        ..resources(&limits)
    };
    let id_mapped = config.mounts.iter().filter(|it| !it.uid_mappings.is_empty() && it.image.is_none());
    settings.id_mapped_mounts = id_mapped.map(destination).collect();
    settings.log_path = log_path(pod, config);
    settings.strict_groups = context.supplemental_groups_policy() == api::GroupsPolicy::Strict;
    settings.hugepage_limits =
        limits.hugepage_limits.into_iter().map(|it| (it.page_size, it.limit)).collect();
    settings.unified = limits.unified;
    Ok((spec, settings))
}

/// Returns the labels from which the dashboard gets the names of a container and its pod.
fn names(pod: &Pod, config: &api::ContainerConfig) -> BTreeMap<String, String> {
    let api::PodMetadata { namespace, name, .. } = pod.config.metadata.clone().unwrap_or_default();
    let own = config.metadata.clone().unwrap_or_default().name;
    [(NAMESPACE_LABEL, namespace), (POD_LABEL, name), (CONTAINER_LABEL, own)]
        .map(|(key, value)| (key.to_owned(), value))
        .into()
}

fn log_path(pod: &Pod, config: &api::ContainerConfig) -> Option<PathBuf> {
    let has_log = !pod.config.log_directory.is_empty() && !config.log_path.is_empty();
    has_log.then(|| Path::new(&pod.config.log_directory).join(&config.log_path))
}

fn variable(variable: &api::Variable) -> Result<String> {
    match std::str::from_utf8(&variable.value) {
        Ok(value) => Ok(format!("{}={value}", variable.key)),
        Err(_) => invalid(format_args!("the value of the variable {} is not UTF-8", variable.key)),
    }
}

/// Returns `user[:group]`, or an empty string for the image's user.
fn user(context: &api::ContainerSecurity) -> Result<String> {
    let user =
        context.run_as_user.map_or_else(|| context.run_as_username.clone(), |uid| uid.value.to_string());
    match context.run_as_group {
        Some(_) if user.is_empty() => invalid("it has a group, but no user"),
        Some(gid) => Ok(format!("{user}:{}", gid.value)),
        None => Ok(user),
    }
}

/// Converts limits. In both APIs, zero means no limit for a new container, and no change in an update.
pub fn resources(limits: &api::Resources) -> Resources {
    Resources {
        cpu_shares: limits.cpu_shares,
        cpu_period: limits.cpu_period,
        cpu_quota: limits.cpu_quota,
        cpuset_cpus: limits.cpuset_cpus.clone(),
        cpuset_mems: limits.cpuset_mems.clone(),
        memory: limits.memory_limit,
        // Docker's default would allow as much swap as memory.
        memory_swap: match (limits.memory_limit, limits.memory_swap_limit) {
            (0, _) => 0,
            (memory, 0) => memory,
            (_, both) => both,
        },
        ..Resources::default()
    }
}

/// Without `CAP_SYS_RESOURCE`, as in a node that is a container itself, the score cannot be lowered.
fn oom_score(wanted: i64) -> i32 {
    let wanted = wanted.clamp(-1000, 1000) as i32;
    if Capability::from_name("CAP_SYS_RESOURCE").is_some_and(|it| CapSet::permitted().contains(it)) {
        return wanted;
    }
    let own = std::fs::read_to_string("/proc/self/oom_score_adj").unwrap_or_default();
    wanted.max(own.trim().parse().unwrap_or(0))
}

fn security(context: &api::ContainerSecurity) -> Result<Security> {
    let (cap_add, cap_drop) = capabilities(&context.capabilities.clone().unwrap_or_default());
    let seccomp = match context.seccomp.as_ref().filter(|_| !context.privileged).map(|it| (it.kind(), it)) {
        None | Some((ProfileKind::Unconfined, _)) => Seccomp::Unconfined,
        Some((ProfileKind::RuntimeDefault, _)) => Seccomp::Default,
        Some((ProfileKind::Localhost, profile)) => {
            let path = Path::new(&profile.localhost_ref);
            if !path.is_absolute() {
                return invalid(format_args!("the seccomp profile {path:?} is not an absolute path"));
            }
            Seccomp::Profile(std::fs::read_to_string(path).map_err(file("read the seccomp profile", path))?)
        }
    };
    let apparmor = context.apparmor.as_ref().and_then(|profile| match profile.kind() {
        ProfileKind::RuntimeDefault => None,
        ProfileKind::Unconfined => Some("unconfined".to_owned()),
        ProfileKind::Localhost => Some(profile.localhost_ref.trim_start_matches("localhost/").to_owned()),
    });
    let api::SelinuxLabel { user, role, process_type, level } =
        context.selinux_options.clone().unwrap_or_default();
    Ok(Security {
        privileged: context.privileged,
        cap_add,
        cap_drop,
        options: SecurityOptions {
            no_new_privileges: Some(context.no_new_privs),
            writable_cgroups: Some(context.privileged),
            seccomp: Some(seccomp),
            apparmor,
            label: LabelOptions { user, role, process_type, level, ..LabelOptions::default() },
        },
        readonly_rootfs: context.readonly_rootfs,
        // Empty lists mean `procMount: Unmasked`.
        masked_paths: Some(context.masked_paths.clone()),
        readonly_paths: Some(context.readonly_paths.clone()),
    })
}

/// Returns the capabilities to add and to drop. Unlike in Docker, dropping a name wins over adding it, and
/// unknown names are ignored, because manifests that work with containerd and CRI-O rely on both.
fn capabilities(asked: &api::Capabilities) -> (Vec<String>, Vec<String>) {
    let known = |names: &[String]| -> Vec<String> {
        let names = names.iter().map(|name| name.to_ascii_uppercase());
        names
            .filter(|name| name == "ALL" || Capability::from_name(&format!("CAP_{name}")).is_some())
            .collect()
    };
    let (mut added, dropped) = (known(&asked.add), known(&asked.drop));
    added.retain(|name| !dropped.contains(name));
    (added, dropped)
}

fn bind(destination: &str, source: &Path, rw: bool) -> ContainerMount {
    let path = source.to_string_lossy().into_owned();
    ContainerMount {
        destination: destination.to_owned(),
        source: MountSource::Bind {
            path,
            create: false,
            non_recursive: false,
            read_only: ReadOnlyDepth::Top,
        },
        rw,
        mode: String::new(),
        propagation: Propagation::Unsaid,
        hidden: false,
    }
}

fn destination(mount: &api::Mount) -> String {
    clean_path(&mount.container_path).to_string_lossy().into_owned()
}

/// Returns the pod's shared files and the container's mounts, which take precedence.
fn mounts(pod: &Pod, config: &api::ContainerConfig, is_read_only: bool) -> Result<Vec<ContainerMount>> {
    let shared = |mount: ContainerMount| ContainerMount { mode: "z".to_owned(), ..mount };
    let etc = ["hostname", "hosts", "resolv.conf"];
    let mut all =
        Vec::from(etc.map(|name| shared(bind(&format!("/etc/{name}"), &pod.path(name), !is_read_only))));
    all.push(match pod.has_ipc() {
        true => shared(bind("/dev/shm", &pod.path("shm"), true)),
        false => bind("/dev/shm", Path::new("/dev/shm"), true),
    });
    for asked in &config.mounts {
        all.push(mount(pod, asked)?);
    }
    let by_destination: BTreeMap<_, _> =
        all.into_iter().map(|mount| (mount.destination.clone(), mount)).collect();
    Ok(by_destination.into_values().collect())
}

fn mount(pod: &Pod, asked: &api::Mount) -> Result<ContainerMount> {
    let destination = destination(asked);
    let refuse = |reason: &str| invalid(format_args!("the mount at {:?} {reason}", asked.container_path));
    let propagation = match asked.propagation() {
        api::Propagation::Private => Propagation::Unsaid,
        api::Propagation::HostToContainer => Propagation::Rslave,
        api::Propagation::Bidirectional => Propagation::Rshared,
    };
    let mapping = (id_ranges(&asked.uid_mappings), id_ranges(&asked.gid_mappings));
    let source = match &asked.image {
        _ if destination == "/" => return refuse("would hide the root file system"),
        _ if asked.recursive_read_only && (!asked.readonly || propagation != Propagation::Unsaid) => {
            return refuse("is recursively read-only, so it must be read-only and private");
        }
        _ if !mapping.0.is_empty() && pod.id_map().is_none_or(|map| (map.uids, map.gids) != mapping) => {
            return refuse("has other ID mappings than the pod's user namespace");
        }
        Some(image) if asked.host_path.is_empty() => {
            MountSource::Image { name: image.image.clone(), id: None, subpath: asked.image_sub_path.clone() }
        }
        None if asked.host_path.starts_with('/') => MountSource::Bind {
            path: asked.host_path.clone(),
            create: true,
            non_recursive: false,
            read_only: if asked.recursive_read_only { ReadOnlyDepth::Sealed } else { ReadOnlyDepth::Top },
        },
        _ => return refuse("needs either an absolute host path or an image"),
    };
    // The containers of a pod share its volumes.
    let mode = if asked.selinux_relabel { "z" } else { "" }.to_owned();
    Ok(ContainerMount {
        destination,
        source,
        rw: !asked.readonly && asked.image.is_none(),
        mode,
        propagation,
        hidden: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::Dirs;

    fn convert(change: impl FnOnce(&mut api::ContainerConfig, &mut api::ContainerSecurity)) -> Result<Spec> {
        let id = ContainerId::from_random([1; 32]);
        let engine = EngineConfig::new("/data", "/run", "/runtime");
        let pod = Pod::new(
            &engine,
            &Dirs { data: "/data".into(), run: "/run".into() },
            id.clone(),
            Default::default(),
        );
        let (mut config, mut context) = Default::default();
        change(&mut config, &mut context);
        config.linux = Some(api::LinuxContainerConfig { resources: None, security_context: Some(context) });
        Ok(container(&engine, &pod, &id, &config)?.0)
    }

    fn host_path(container_path: &str, host_path: &str) -> api::Mount {
        api::Mount {
            container_path: container_path.into(),
            host_path: host_path.into(),
            ..Default::default()
        }
    }

    #[test]
    fn a_dropped_capability_stays_dropped_and_unknown_names_are_ignored() {
        let names = |names: &[&str]| Vec::from_iter(names.iter().map(|name| (*name).to_owned()));
        let asked = api::Capabilities {
            add: names(&["all", "chown", "NET_RAW", "FLY"]),
            drop: names(&["ALL", "net_raw"]),
        };
        assert_eq!(capabilities(&asked), (names(&["CHOWN"]), names(&["ALL", "NET_RAW"])));
    }

    #[test]
    fn a_mount_replaces_the_pods_file() {
        let spec =
            convert(|config, _| config.mounts.push(host_path("/etc/hosts/", "/kubelet/hosts"))).unwrap();
        let hosts = Vec::from_iter(spec.mounts.iter().filter(|mount| mount.destination == "/etc/hosts"));
        assert!(
            matches!(hosts[..], [ContainerMount { source: MountSource::Bind { path, .. }, .. }] if path == "/kubelet/hosts")
        );
    }

    #[test]
    fn contradictions_are_invalid_arguments() {
        type Change = fn(&mut api::ContainerConfig, &mut api::ContainerSecurity);
        let cases: [(Change, &str); 6] = [
            (|_, context| context.privileged = true, "its pod is not"),
            (|_, context| context.run_as_group = Some(api::Signed { value: 0 }), "no user"),
            (
                |_, context| context.seccomp = Some(api::Profile { kind: 2, localhost_ref: "a".into() }),
                "absolute",
            ),
            (|config, _| config.mounts.push(host_path("/a", "")), "either an absolute host path"),
            (
                |config, _| {
                    config.mounts.push(api::Mount { recursive_read_only: true, ..host_path("/a", "/a") })
                },
                "private",
            ),
            (
                |config, _| {
                    config
                        .mounts
                        .push(api::Mount { uid_mappings: vec![Default::default()], ..host_path("/a", "/a") })
                },
                "ID mappings",
            ),
        ];
        for (change, reason) in cases {
            let status = convert(change).expect_err(reason);
            assert!(
                status.code() == tonic::Code::InvalidArgument && status.message().contains(reason),
                "{status}"
            );
        }
    }
}
