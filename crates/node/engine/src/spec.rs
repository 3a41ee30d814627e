//! Builds a container's OCI runtime spec, without side effects on the host.

pub(crate) mod default_security;
pub(crate) mod limits;
pub(crate) mod mounts;
mod qos_class;
pub(crate) mod security;
pub(crate) mod userns;

use crate::error::{Result, parameter};
use crate::record::Record;
use gantry_linux::user::Identity;
use gantry_model::container::ContainerMount;
use gantry_model::container::{CgroupNamespace, IpcMode, NetworkMode, SecurityOptions, Spec, Ulimit};
use gantry_runtime::oci::{self, NamespaceKind, defaults};
use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

/// Host-dependent inputs that must be resolved before the OCI spec can be built.
#[derive(Debug, Clone)]
pub(crate) struct Environment {
    /// Resolved user and groups of the process.
    pub identity: Identity,
    /// Path of the network namespace, or `None` for host networking.
    pub netns: Option<PathBuf>,
    /// IPC namespace to use.
    pub ipc: NamespaceMode,
    /// PID namespace to use.
    pub pid: NamespaceMode,
    /// UTS namespace to use.
    pub uts: NamespaceMode,
    /// Host directory to mount at /dev/shm, or `None` for a private tmpfs.
    pub shm: Option<PathBuf>,
    /// The container's hostname.
    pub hostname: String,
    /// Environment variables that describe linked containers.
    pub links: Vec<String>,
    /// Environment variables whose values come from injected files.
    pub secret_variables: Vec<String>,
    /// The files for /etc/resolv.conf, /etc/hostname and /etc/hosts.
    pub etc: Vec<(&'static str, PathBuf)>,
    /// Mounts with the host paths of their sources.
    pub mounts: Vec<(ContainerMount, PathBuf)>,
    /// The file descriptors that some mount source paths refer to. The descriptors must stay open until the
    /// mounts have been created.
    pub _held: Vec<Arc<OwnedFd>>,
    /// Devices with their cgroup permissions (`rwm`).
    pub devices: Vec<(oci::Device, String)>,
    /// The devices of the volumes that have a QoS class.
    pub volume_devices: Vec<qos_class::ClassedDevice>,
    /// Host path of the init executable and the arguments to insert before the command.
    pub init: Option<(PathBuf, Vec<String>)>,
    /// Injected files as `(container path, host path)` pairs.
    pub files: Vec<(String, PathBuf)>,
    /// Whether the host has only the unified cgroup hierarchy.
    pub cgroup_v2: bool,
    /// The container's cgroup path, such as `/gantry/ID`.
    pub cgroups_path: String,
    /// The engine's default ulimits.
    pub default_ulimits: Vec<Ulimit>,
    /// The engine's default security options.
    pub default_security: SecurityOptions,
    /// Size of /dev/shm in bytes.
    pub default_shm_size: u64,
}

/// How a container obtains a namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NamespaceMode {
    /// Create a private namespace.
    Own,
    /// Use the host's namespace.
    Host,
    /// Join the namespace at this path.
    Path(PathBuf),
}

/// The version that every runtime accepts. crun 1.8 rejects 1.2.
const OCI_VERSION: &str = "1.0.2";
const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Maximum name length for sethostname(2) and setdomainname(2), in bytes.
const MAX_HOSTNAME_LEN: usize = 64;
/// Path of the init executable in the container.
const INIT: &str = "/sbin/docker-init";

/// Builds the OCI spec for a container.
pub(crate) fn build(record: &Record, around: &Environment) -> Result<oci::Spec> {
    let spec = &record.spec;
    let privileged = spec.security.privileged;
    let capabilities = security::granted(spec)?;
    let options = security::options(&spec.security, &around.default_security);
    let no_new_privileges = options.no_new_privileges.unwrap_or(false);
    let process = process(spec, around, &capabilities, no_new_privileges)?;
    let own_uts = around.uts == NamespaceMode::Own;
    let mut resources = resources(spec, around)?;
    record.pod.iter().for_each(|pod| pod.add_limits(&mut resources));
    let linux = oci::Linux {
        namespaces: namespaces(spec, around),
        devices: around.devices.iter().map(|(device, _)| device.clone()).collect(),
        cgroups_path: Some(around.cgroups_path.clone()),
        resources: Some(resources),
        rootfs_propagation: mounts::rootfs_propagation(around),
        seccomp: security::filter(&options, privileged, &capabilities)?,
        // The defaults would overwrite the values that the pod has set in its network namespace.
        sysctl: if record.pod.is_some() { spec.sysctls.clone() } else { kernel_parameters(spec, around) },
        masked_paths: paths(spec.security.masked_paths.as_ref(), privileged, defaults::masked_paths),
        readonly_paths: paths(spec.security.readonly_paths.as_ref(), privileged, defaults::readonly_paths),
        ..oci::Linux::default()
    };
    let domain = spec.domainname.clone();
    Ok(oci::Spec {
        oci_version: OCI_VERSION.to_owned(),
        root: Some(oci::Root { path: "rootfs".into(), readonly: spec.security.readonly_rootfs }),
        process: Some(process),
        hostname: own_uts.then(|| around.hostname.clone()),
        domainname: (own_uts && !domain.is_empty()).then_some(domain),
        mounts: mounts::all(spec, around, options.writable_cgroups.unwrap_or(privileged)),
        hooks: None,
        annotations: spec.annotations.clone(),
        linux: Some(linux),
    })
}

fn paths(asked: Option<&Vec<String>>, privileged: bool, default: fn() -> Vec<String>) -> Vec<String> {
    match asked {
        _ if privileged => Vec::new(),
        Some(asked) => asked.clone(),
        None => default(),
    }
}

fn process(
    spec: &Spec,
    around: &Environment,
    capabilities: &[String],
    no_new_privileges: bool,
) -> Result<oci::Process> {
    let mut args = expand_secret_variables(&spec.program.command_line(), &around.secret_variables)?;
    if let Some((_, before)) = &around.init {
        args.splice(0..0, std::iter::once(INIT.to_owned()).chain(before.iter().cloned()));
    }
    Ok(oci::Process {
        terminal: spec.tty,
        console_size: spec
            .console_size
            .filter(|_| spec.tty)
            .map(|(height, width)| oci::ConsoleSize { height, width }),
        user: user(&around.identity),
        args,
        env: environment(
            &[&around.links[..], &spec.program.env[..], &around.secret_variables[..]].concat(),
            spec.tty,
            &around.hostname,
            &around.identity.home,
        ),
        cwd: match spec.program.working_dir.as_str() {
            "" => "/".to_owned(),
            dir => dir.to_owned(),
        },
        capabilities: Some(defaults::capability_sets(capabilities)),
        rlimits: limits::rlimits(&spec.resources.ulimits, &around.default_ulimits)?,
        no_new_privileges,
        oom_score_adj: Some(userns::oom_score(spec.oom_score_adj)),
        ..oci::Process::default()
    })
}

/// Replaces `$(NAME)` in a command with the secret variable `NAME`, in the syntax of Kubernetes. Any other
/// text stays, including a shell's command substitution. The program's name stays too, because errors quote
/// it. `variables` are `KEY=VALUE`.
pub(crate) fn expand_secret_variables(args: &[String], variables: &[String]) -> Result<Vec<String>> {
    /// The usual limit of `execve`.
    const MAX_ADDED_BYTES: usize = 2 << 20;
    let values = std::collections::BTreeMap::from_iter(variables.iter().filter_map(|it| it.split_once('=')));
    let mut left = MAX_ADDED_BYTES;
    let expand = |arg: &String| {
        let mut pieces = arg.split("$(");
        let mut text = pieces.next().unwrap_or_default();
        let mut expanded = text.to_owned();
        for piece in pieces {
            let found = piece.split_once(')').and_then(|(name, rest)| Some((*values.get(name)?, rest)));
            // Before such a name, each `$$` stands for `$`.
            let dollars = found.map_or(0, |_| text.len() - text.trim_end_matches('$').len());
            expanded.truncate(expanded.len() - dollars.div_ceil(2));
            let (value, rest) = found.filter(|_| dollars % 2 == 0).unwrap_or(("$(", piece));
            left = left.checked_sub(value.len()).ok_or_else(|| {
                crate::error::parameter("the command is too long with the values of its secret variables")
            })?;
            expanded.extend([value, rest]);
            text = rest;
        }
        Ok(expanded)
    };
    args.iter().take(1).cloned().map(Ok).chain(args.iter().skip(1).map(expand)).collect()
}

/// Converts an identity to an OCI user. The primary group is also listed as a supplementary group. Without
/// that entry, a process could leave its primary group and then access files that deny access to that group
/// (CVE-2022-36109).
pub(crate) fn user(identity: &Identity) -> oci::User {
    let others = identity.groups.iter().copied().filter(|gid| *gid != identity.gid);
    let additional_gids = std::iter::once(identity.gid).chain(others).collect();
    oci::User { uid: identity.uid, gid: identity.gid, umask: None, additional_gids }
}

/// Builds a process environment by applying the entries in `own` on top of the default variables. An entry
/// without `=` unsets the variable. A client sends such an entry if the user passes `-e NAME` and `NAME` is
/// not set in the client's environment.
pub(crate) fn environment(own: &[String], tty: bool, hostname: &str, home: &str) -> Vec<String> {
    let key = |v: &str| v.split_once('=').map_or(v, |(k, _)| k).to_owned();
    let mut all = vec![DEFAULT_PATH.to_owned(), format!("HOSTNAME={hostname}")];
    if tty {
        all.push("TERM=xterm".to_owned());
    }
    for variable in own {
        let mine = key(variable);
        if !variable.contains('=') {
            all.retain(|v| key(v) != mine);
            continue;
        }
        match all.iter_mut().find(|v| key(v) == mine) {
            Some(place) => place.clone_from(variable),
            None => all.push(variable.clone()),
        }
    }
    if !all.iter().any(|v| v.starts_with("HOME=")) {
        all.push(format!("HOME={home}"));
    }
    all
}

fn namespaces(spec: &Spec, around: &Environment) -> Vec<oci::Namespace> {
    let mut list = vec![oci::Namespace { kind: NamespaceKind::Mount, path: None }];
    let mut add = |kind, share: &NamespaceMode| match share {
        NamespaceMode::Own => list.push(oci::Namespace { kind, path: None }),
        NamespaceMode::Path(path) => list.push(oci::Namespace { kind, path: Some(path.clone()) }),
        NamespaceMode::Host => {}
    };
    add(NamespaceKind::Network, &around.netns.clone().map_or(NamespaceMode::Host, NamespaceMode::Path));
    add(NamespaceKind::Uts, &around.uts);
    add(NamespaceKind::Pid, &around.pid);
    add(NamespaceKind::Ipc, &around.ipc);
    if cgroup_namespace(spec, around.cgroup_v2) == CgroupNamespace::Private {
        add(NamespaceKind::Cgroup, &NamespaceMode::Own);
    }
    list
}

/// Returns the user's sysctls merged with the default sysctls. If the container has its own network
/// namespace, the defaults let unprivileged processes bind ports below 1024. The defaults then also let
/// processes run `ping` without `CAP_NET_RAW`.
fn kernel_parameters(spec: &Spec, around: &Environment) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    let mut set = |name: &str, value: &str| drop(all.insert(name.to_owned(), value.to_owned()));
    if around.netns.is_some() && !matches!(spec.network, NetworkMode::Container(_) | NetworkMode::Sandbox(_))
    {
        set("net.ipv4.ip_unprivileged_port_start", "0");
        set(userns::PING_GROUP_RANGE, userns::ALL_GROUPS);
    }
    all.extend(spec.sysctls.clone());
    all
}

/// Returns the cgroup settings that change a running container's limits from those of `old` to `new`.
pub(crate) fn updated_resources(
    old: &Spec,
    new: &Spec,
    volumes: &[qos_class::ClassedDevice],
    cgroup_v2: bool,
) -> Result<oci::Resources> {
    let mut resources = limits::to_oci(&new.resources)?;
    qos_class::apply(new, volumes, cgroup_v2, &mut resources)?;
    if let Some(block_io) = &mut resources.block_io {
        limits::lift_removed_throttles(&old.resources, block_io);
    }
    Ok(resources)
}

fn resources(spec: &Spec, around: &Environment) -> Result<oci::Resources> {
    let mut resources = limits::to_oci(&spec.resources)?;
    qos_class::apply(spec, &around.volume_devices, around.cgroup_v2, &mut resources)?;
    if spec.security.privileged {
        resources.devices = defaults::privileged_device_rules();
        return Ok(resources);
    }
    resources.devices = defaults::device_rules();
    for (device, access) in &around.devices {
        resources.devices.push(oci::DeviceRule {
            allow: true,
            kind: Some(device.kind.clone()),
            major: device.major,
            minor: device.minor,
            access: Some(access.clone()),
        });
    }
    for rule in &spec.resources.device_cgroup_rules {
        resources.devices.push(device_rule(rule)?);
    }
    Ok(resources)
}

/// Parses `c 1:3 rwm`, `b 8:* r` or `a *:* rwm`.
fn device_rule(text: &str) -> Result<oci::DeviceRule> {
    let bad = || parameter(format!("invalid device cgroup rule format: '{text}'"));
    let words: Vec<&str> = text.split_whitespace().collect();
    let [kind, numbers, access] = words[..] else { return Err(bad()) };
    let (major, minor) = numbers.split_once(':').ok_or_else(bad)?;
    let number = |n: &str| if n == "*" { Ok(None) } else { n.parse().map(Some).map_err(|_| bad()) };
    if !matches!(kind, "a" | "b" | "c") || access.is_empty() || !access.chars().all(|c| "rwm".contains(c)) {
        return Err(bad());
    }
    Ok(oci::DeviceRule {
        allow: true,
        kind: Some(kind.to_owned()),
        major: number(major)?,
        minor: number(minor)?,
        access: Some(access.to_owned()),
    })
}

/// Returns the effective cgroup namespace mode. Docker defaults to private on cgroup v2 and host on v1.
fn cgroup_namespace(spec: &Spec, cgroup_v2: bool) -> CgroupNamespace {
    let usual = if cgroup_v2 { CgroupNamespace::Private } else { CgroupNamespace::Host };
    spec.cgroup_namespace.unwrap_or(usual)
}

/// Fills unset fields with their effective values, for inspect output.
pub(crate) fn shown(mut spec: Spec, cgroup_v2: bool) -> Spec {
    spec.cgroup_namespace = Some(cgroup_namespace(&spec, cgroup_v2));
    if !spec.security.privileged {
        spec.security.masked_paths.get_or_insert_with(defaults::masked_paths);
        spec.security.readonly_paths.get_or_insert_with(defaults::readonly_paths);
    }
    spec.resources.memory_swap = limits::swap(&spec.resources).unwrap_or_default();
    // Docker writes null for the kernel's default.
    spec.resources.memory_swappiness = spec.resources.memory_swappiness.filter(|value| *value >= 0);
    spec
}

/// Rejects invalid or contradictory specs before any resources are created.
pub(crate) fn check(spec: &Spec) -> Result<()> {
    security::check(&spec.security)?;
    limits::rlimits(&spec.resources.ulimits, &[])?;
    for rule in &spec.resources.device_cgroup_rules {
        device_rule(rule)?;
    }
    if !(-1000..=1000).contains(&spec.oom_score_adj) {
        return Err(parameter(format!(
            "Invalid value {}, range for oom score adj is [-1000, 1000]",
            spec.oom_score_adj
        )));
    }
    for (name, value) in [("Hostname", &spec.hostname), ("Domainname", &spec.domainname)] {
        if value.len() > MAX_HOSTNAME_LEN {
            return Err(parameter(format!(
                "invalid {name} {value:?}: must be at most {MAX_HOSTNAME_LEN} bytes"
            )));
        }
    }
    if spec.annotations.contains_key("") {
        return Err(parameter("invalid Annotations: the empty string is not permitted as an annotation key"));
    }
    sysctls(spec)
}

/// Rejects sysctls that would affect the host instead of one of the container's own namespaces.
fn sysctls(spec: &Spec) -> Result<()> {
    const IPC: [&str; 9] = [
        "kernel.msgmax",
        "kernel.msgmnb",
        "kernel.msgmni",
        "kernel.sem",
        "kernel.shmall",
        "kernel.shmmax",
        "kernel.shmmni",
        "kernel.shm_rmid_forced",
        "kernel.msg_next_id",
    ];
    for key in spec.sysctls.keys() {
        let refused = |mode: &str| parameter(format!("sysctl '{key}' not allowed in host {mode} namespace"));
        if key.contains("..") || key.contains('\0') {
            return Err(parameter(format!("sysctl '{key}' is not allowed")));
        }
        if IPC.contains(&key.as_str()) || key.starts_with("fs.mqueue.") {
            if spec.ipc == Some(IpcMode::Host) {
                return Err(refused("IPC"));
            }
        } else if key.starts_with("net.") {
            if spec.network == NetworkMode::Host {
                return Err(refused("network"));
            }
        } else if matches!(key.as_str(), "kernel.hostname" | "kernel.domainname") {
            if spec.host_uts {
                return Err(refused("UTS"));
            }
        } else {
            return Err(parameter(format!("sysctl '{key}' is not in a separate kernel namespace")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secret_variables_are_expanded_and_only_once() {
        let variables = ["A=$(B)".to_owned(), "B=b=".to_owned(), format!("LARGE={}", "x".repeat(1 << 20))];
        let expand = |arg: &str| expand_secret_variables(&["$(A)".to_owned(), arg.to_owned()], &variables);
        assert_eq!(
            expand("$(A) $(echo $(B)) $(PATH) $B $(").unwrap(),
            ["$(A)", "$(B) $(echo b=) $(PATH) $B $("]
        );
        assert_eq!(expand("$$(B) $$$(B) $$(PATH) $$").unwrap()[1], "$(B) $b= $$(PATH) $$");
        assert!(expand(&"$(LARGE)".repeat(3)).is_err());
    }

    #[test]
    fn the_environment_has_the_defaults_beneath_the_containers() {
        let env = environment(&["PATH=/x".into(), "A=1".into(), "A=2".into()], true, "h", "/root");
        assert_eq!(env, ["PATH=/x", "HOSTNAME=h", "TERM=xterm", "A=2", "HOME=/root"]);
        let names = ["A=1", "A", "HOSTNAME", "NOWHERE", ""].map(str::to_owned);
        assert!(
            environment(&names, false, "h", "/")
                .iter()
                .all(|variable| { variable.starts_with("PATH=") || variable == "HOME=/" })
        );
    }

    #[test]
    fn the_primary_group_is_among_the_supplementary_ones() {
        let groups = |gid, groups: &[u32]| {
            user(&Identity { uid: 1000, gid, groups: groups.to_vec(), home: "/".into() }).additional_gids
        };
        assert_eq!(groups(5, &[]), [5]);
        assert_eq!(groups(5, &[3, 5, 7]), [5, 3, 7]);
    }

    #[test]
    fn device_rules_are_read() {
        let rule = device_rule("c 10:* rw").unwrap();
        assert_eq!((rule.major, rule.minor, rule.access.as_deref()), (Some(10), None, Some("rw")));
        for text in ["", "c 1 rwm", "x 1:1 r", "c 1:1 z", "c a:b r"] {
            assert!(device_rule(text).is_err(), "{text}");
        }
    }

    #[test]
    fn what_was_left_open_is_shown_as_it_holds() {
        let mut spec = Spec::default();
        spec.resources.memory = 64 << 20;
        spec.resources.memory_swappiness = Some(-1);
        let seen = shown(spec.clone(), false);
        assert_eq!(seen.cgroup_namespace, Some(CgroupNamespace::Host));
        assert_eq!(shown(spec.clone(), true).cgroup_namespace, Some(CgroupNamespace::Private));
        assert_eq!((seen.resources.memory_swap, seen.resources.memory_swappiness), (128 << 20, None));
        assert!(seen.security.masked_paths.unwrap().contains(&"/proc/kcore".to_owned()));
        spec.security.privileged = true;
        assert_eq!(cgroup_namespace(&spec, true), CgroupNamespace::Private);
        assert_eq!(cgroup_namespace(&spec, false), CgroupNamespace::Host);
        assert_eq!(shown(spec, true).security.masked_paths, None);
    }

    #[test]
    fn contradictions_are_refused_before_anything_is_made() {
        let with = |change: fn(&mut Spec)| {
            let mut spec = Spec::default();
            change(&mut spec);
            check(&spec)
        };
        assert!(with(|_| ()).is_ok());
        assert!(with(|s| drop(s.sysctls.insert("vm.swappiness".into(), "1".into()))).is_err());
        assert!(with(|s| drop(s.sysctls.insert("net.ipv4.ip_forward".into(), "1".into()))).is_ok());
        assert!(with(|s| s.oom_score_adj = 2000).is_err());
        assert!(with(|s| s.hostname = "h".repeat(65)).unwrap_err().to_string().contains("Hostname"));
    }
}
