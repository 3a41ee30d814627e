//! Converts a task into a container create request. Performs no I/O.

mod files;

use base64::Engine as _;
use gantry_cluster::executor::TaskContext;
use gantry_compose::application::{LABEL_HASH, LABEL_STACK, link_local};
use gantry_engine::CreateRequest;
use gantry_model::container::{
    ContainerMount, Dns, HostAddress, HostPort, InvalidHostAddress, LabelOptions, Log, Mount, MountSource,
    NetworkMode, Port, ProcessConfig, Propagation, RawDockerConfig, ReadOnlyDepth, Resources, Seccomp,
    Security, SecurityOptions, Spec, StopTimeout,
};
use gantry_model::endpoint::EndpointSpec;
use gantry_model::overlay::Transport;
use gantry_model::service::{ContainerSpec, DnsConfig, LogDriver, NetworkAttachmentConfig, TaskSpec};
use gantry_model::task::NetworkAttachment;
use gantry_model::task_template::{TaskValues, TemplateError, TemplateInput};
use gantry_model::team::{set_team, team_of};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// Label holding the task ID, used to find a task's container.
pub const LABEL_TASK_ID: &str = "com.docker.swarm.task.id";

/// Label holding the ID of the task's service.
pub const LABEL_SERVICE_ID: &str = "com.docker.swarm.service.id";
/// Label holding the name of the task's service.
pub const LABEL_SERVICE_NAME: &str = "com.docker.swarm.service.name";
/// Prefix of Docker Compose labels.
const LABELS_COMPOSE: &str = "com.docker.compose.";
/// Label holding the ID of the job run that the task belongs to.
pub const LABEL_RUN: &str = "gantry.run";
/// Label holding the task name.
pub const LABEL_TASK_NAME: &str = "com.docker.swarm.task.name";

/// Label holding the task's restart count. Omitted if it is 0.
const LABEL_RESTART_COUNT: &str = "gantry.restart-count";

/// Returns a container's restart count. A task is restarted by creating a new container. For a task's
/// container, the count is therefore the number of containers that preceded it.
pub fn restart_count(view: &gantry_engine::ContainerView) -> u32 {
    let of_task = view.spec.program.labels.get(LABEL_RESTART_COUNT).and_then(|count| count.parse().ok());
    of_task.unwrap_or(view.restart_count)
}

/// Why a task cannot be turned into a container.
#[derive(Debug, thiserror::Error)]
pub enum SpecError {
    /// The task has no container spec.
    #[error("task {0} has no container spec")]
    NoContainer(String),
    /// The secrets and configs are larger than this many MiB.
    #[error(
        "the secrets and configs of a task cannot have more than {0} MiB. Put large files into the image or a volume"
    )]
    FilesTooLarge(usize),
    /// A template is invalid.
    #[error(transparent)]
    Template(#[from] TemplateError),
    /// A mount or a health check is invalid.
    #[error(transparent)]
    Invalid(#[from] gantry_api::config::Invalid),
    /// The task depends on a container of the named service, but that service has no running container on
    /// this node.
    #[error("no container of service {0} is running on this node")]
    Alone(String),
    /// The spec mounts the API socket into the container, but this node has no such socket. The node serves
    /// the API only over the network.
    #[error("cannot mount the API socket: this node does not serve its API on a Unix socket")]
    NoSocket,
    /// A container outside a task would have a cluster volume without the managers' knowledge.
    #[error(
        "cannot mount cluster volume {0}: only the tasks of a service can use it. Use `exec` or a job instead"
    )]
    ClusterVolume(String),
    /// The custom seccomp profile cannot be decoded.
    #[error("invalid seccomp profile: Privileges.Seccomp.Profile must be base64-encoded JSON")]
    SeccompProfile,
    /// A line for /etc/hosts is invalid.
    #[error(transparent)]
    Host(#[from] InvalidHostAddress),
    /// The address of a DNS server is invalid.
    #[error("bad nameserver address {0}")]
    Nameserver(String),
    /// A secret or config template cannot be expanded.
    #[error("failed to expand the template of {kind} {name}")]
    Payload {
        /// Either `secret` or `config`.
        kind: &'static str,
        /// Name of the secret or config.
        name: String,
        /// The underlying template error.
        #[source]
        source: gantry_model::template::Error,
    },
    /// A secret or config referenced by the spec is missing from the assignment.
    #[error("{kind} {name} is not available to this task")]
    Missing {
        /// Either `secret` or `config`.
        kind: &'static str,
        /// Name of the secret or config.
        name: String,
    },
    /// The data of a secret or config is not valid base64.
    #[error("{kind} {name} has malformed data")]
    Malformed {
        /// Either `secret` or `config`.
        kind: &'static str,
        /// Name of the secret or config.
        name: String,
        /// The underlying decoding error.
        #[source]
        source: base64::DecodeError,
    },
    /// The UID or GID of a secret or config file is not numeric.
    #[error("{kind} {name}: owner {owner:?} is not a numeric ID")]
    Owner {
        /// Either `secret` or `config`.
        kind: &'static str,
        /// Name of the secret or config.
        name: String,
        /// The invalid UID or GID.
        owner: String,
    },
}

/// Returns the default container name, `service.slot.task`. Global services use the node ID as the slot.
pub fn task_name(context: &TaskContext) -> String {
    context.task.container_name()
}

/// Returns the container name from the spec, falling back to the task name.
pub fn container_name(context: &TaskContext) -> String {
    context.task.asked_name().unwrap_or_else(|| task_name(context))
}

/// Returns the slot number, or the node ID for a global service.
fn slot(context: &TaskContext) -> String {
    match context.task.slot {
        0 => context.node_id.to_string(),
        slot => slot.to_string(),
    }
}

fn values(context: &TaskContext) -> TaskValues {
    let task = &context.task;
    TaskValues::from_input(&TemplateInput {
        service_id: task.service_id.as_str(),
        service_name: &task.service_name,
        service_labels: &task.service_labels,
        node_id: context.node_id.as_str(),
        hostname: &context.hostname,
        platform: ("linux", std::env::consts::ARCH),
        task_id: task.id.as_str(),
        task_name: &task_name(context),
        slot: &slot(context),
    })
}

/// Builds the request that the engine uses to create the task's container. `socket` is the path of this
/// node's API socket. The `company` callback takes the name of another service and returns that service's
/// container on this node.
pub fn request(
    context: &TaskContext,
    socket: Option<&Path>,
    company: impl Fn(&str) -> Result<String, SpecError>,
) -> Result<CreateRequest, SpecError> {
    let task = &context.task;
    let spec =
        task.spec.container_spec.as_ref().ok_or_else(|| SpecError::NoContainer(task.id.to_string()))?;
    let values = values(context);
    let written =
        spec.mounts.iter().map(|mount| values.expand_mount(mount)).collect::<Result<Vec<_>, _>>()?;
    // Host options are Gantry's extensions to the service spec.
    let host = match &spec.host {
        Some(options) => gantry_api::config::host_options(&options.with_containers(company)?)?,
        None => Spec::default(),
    };
    let has_own_hostname = !host.host_uts && !matches!(host.network, NetworkMode::Container(_));
    // `cluster_volumes::bind` adds the cluster mounts.
    let mounts = written
        .iter()
        .filter(|mount| !mount.is_cluster())
        .map(|mount| gantry_api::config::mount(mount, ReadOnlyDepth::All));
    let sockets = spec.host.iter().flat_map(|options| &options.api_sockets);
    let sockets = sockets.map(|target| Ok(bind_mount(socket.ok_or(SpecError::NoSocket)?, target, true)));
    let mounts = host.mounts.into_iter().map(Ok).chain(mounts.map(|mount| mount.map_err(SpecError::from)));
    Ok(CreateRequest {
        name: Some(container_name(context)),
        spec: Spec {
            image: spec.image.clone(),
            program: program(context, spec, &values)?,
            hostname: match (&task.moved_from, &task.member) {
                (Some(origin), _) => origin.hostname.clone(),
                (None, Some(member)) if spec.hostname.is_empty() && has_own_hostname => {
                    member.name(task.slot)
                }
                (None, _) => values.expand(&spec.hostname)?,
            },
            tty: spec.tty,
            open_stdin: spec.open_stdin,
            network: match host.network {
                shared @ NetworkMode::Container(_) => shared,
                _ => first_network(&task.networks_attachments),
            },
            published: host_ports(context),
            dns: spec.dns_config.as_ref().map(dns).transpose()?.unwrap_or_default(),
            hosts: spec.hosts.iter().map(|line| hosts(line)).collect::<Result<Vec<_>, _>>()?.concat(),
            mounts: mounts.chain(sockets).collect::<Result<_, _>>()?,
            security: security(spec, host.security)?,
            groups: spec.groups.clone(),
            sysctls: spec.sysctls.clone(),
            oom_score_adj: spec.oom_score_adj,
            resources: resources(context, spec, host.resources),
            log: task.spec.log_driver.as_ref().map(log).unwrap_or_default(),
            init: spec.init,
            leased: task.needs_lease(),
            class: task.spec.class.clone(),
            volume_classes: task.spec.volume_classes.clone(),
            written: RawDockerConfig { mounts: written, ..host.written },
            ..host
        },
        networks: network_endpoints(&task.networks_attachments, &task.spec.networks),
        image_id: Some(spec.image_id.clone()).filter(|id| !id.is_empty()),
        platform: None,
        anonymous_volumes: None,
        files: files::files(context, spec, &values)?,
    })
}

/// Placeholder for another service's container in an [`outline`].
pub const COMPANION: &str = "(companion)";

/// Builds a partial container spec from a task template. The result includes only the settings that affect
/// the host. `{{…}}` placeholders are not expanded.
///
/// # Errors
///
/// Fails if the host options, the seccomp profile or a mount are invalid.
pub fn outline(template: &TaskSpec, spec: &ContainerSpec) -> Result<Spec, SpecError> {
    let mut host = match &spec.host {
        Some(options) => gantry_api::config::host_options(
            &options.with_containers(|_| Ok::<_, SpecError>(COMPANION.to_owned()))?,
        )?,
        None => Spec::default(),
    };
    for mount in spec.mounts.iter().filter(|mount| !mount.is_cluster()) {
        host.mounts.push(outline_of_mount(mount)?);
    }
    Ok(Spec {
        security: security(spec, host.security)?,
        oom_score_adj: spec.oom_score_adj,
        resources: Resources { ulimits: spec.ulimits.clone(), ..host.resources },
        log: template.log_driver.as_ref().map(log).unwrap_or_default(),
        ..host
    })
}

/// Converts a mount for an [`outline`], replacing a templated volume name with a placeholder.
///
/// # Errors
///
/// Fails if the mount's type, paths or options are invalid.
pub fn outline_of_mount(mount: &Mount) -> Result<ContainerMount, gantry_api::config::Invalid> {
    let is_template = matches!(mount.r#type.as_str(), "" | "volume") && mount.source.contains("{{");
    let source = if is_template { "template".to_owned() } else { mount.source.clone() };
    gantry_api::config::mount(&Mount { source, ..mount.clone() }, ReadOnlyDepth::All)
}

/// Describes a bind mount of a path that exists.
pub(crate) fn bind_mount(source: &Path, destination: &str, rw: bool) -> ContainerMount {
    let path = source.to_string_lossy().into_owned();
    ContainerMount {
        destination: destination.to_owned(),
        source: MountSource::Bind {
            path,
            create: false,
            non_recursive: false,
            read_only: ReadOnlyDepth::All,
        },
        rw,
        mode: String::new(),
        propagation: Propagation::default(),
        hidden: false,
    }
}

fn program(
    context: &TaskContext,
    spec: &ContainerSpec,
    values: &TaskValues,
) -> Result<ProcessConfig, SpecError> {
    let some = |words: &Vec<String>| (!words.is_empty()).then(|| words.clone());
    let mut labels = spec.labels.clone();
    labels.extend(system_labels(context));
    set_team(&mut labels, team_of(&context.task.service_labels));
    // Whole seconds, rounded up, so that a grace period of 500 ms does not become zero.
    let seconds = |nanos: i64| Duration::from_secs(nanos.max(0).unsigned_abs().div_ceil(1_000_000_000));
    // Proxies discover an application's port from the container's exposed ports.
    let expected = spec.ready_ports.iter().map(|number| Port { number: *number, protocol: Transport::Tcp });
    let of_run = context.task.work.iter().flat_map(|work| work.environment(&context.task.service_name));
    let of_member = context.task.member.iter().flat_map(|member| member.environment(context.task.slot));
    Ok(ProcessConfig {
        user: spec.user.clone(),
        env: spec
            .env
            .iter()
            .map(|text| values.expand(text))
            .chain(
                of_run
                    .chain(of_member)
                    .chain(crate::generic_resources::environment(&context.task.assigned_generic_resources))
                    .map(Ok),
            )
            .collect::<Result<_, _>>()?,
        entrypoint: some(&spec.command),
        cmd: some(&spec.args),
        working_dir: spec.dir.clone(),
        exposed_ports: host_ports(context).into_keys().chain(expected).collect(),
        labels,
        stop_signal: Some(spec.stop_signal.clone()).filter(|signal| !signal.is_empty()),
        stop_timeout: spec.stop_grace_period.map(|nanos| StopTimeout::After(seconds(nanos))),
        health: spec.healthcheck.as_ref().map(gantry_api::config::health).transpose()?,
        ..ProcessConfig::default()
    })
}

fn system_labels(context: &TaskContext) -> BTreeMap<String, String> {
    let task = &context.task;
    let labels = [
        ("com.docker.swarm.node.id", context.node_id.to_string()),
        (LABEL_SERVICE_ID, task.service_id.to_string()),
        (LABEL_SERVICE_NAME, task.service_name.clone()),
        ("com.docker.swarm.task", String::new()),
        (LABEL_TASK_ID, task.id.to_string()),
        (LABEL_TASK_NAME, task_name(context)),
    ];
    let mut labels: BTreeMap<String, String> =
        labels.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    labels.extend(task.run_id().map(|run| (LABEL_RUN.to_owned(), run.to_string())));
    labels.extend(
        (task.restart_count > 0).then(|| (LABEL_RESTART_COUNT.to_owned(), task.restart_count.to_string())),
    );
    // `docker compose` expects these labels on containers. They are kept out of the task template, or moving
    // the Compose file would replace all containers. The stack label lets one RBAC grant cover an application
    // and its containers.
    let compose =
        task.service_labels.iter().filter(|(key, _)| key.starts_with(LABELS_COMPOSE) || *key == LABEL_STACK);
    labels.extend(compose.map(|(key, value)| (key.clone(), value.clone())));
    if labels.contains_key(LABEL_HASH) {
        labels.insert("com.docker.compose.container-number".to_owned(), task.slot.max(1).to_string());
    }
    labels
}

/// Derives the network mode from the first attachment, defaulting to the bridge network.
fn first_network(attachments: &[NetworkAttachment]) -> NetworkMode {
    match attachments.first().map(|attachment| attachment.network_id.as_str()) {
        None => NetworkMode::default(),
        Some("host") => NetworkMode::Host,
        Some("none") => NetworkMode::None,
        Some(id) => NetworkMode::Named(known_here(id).to_owned()),
    }
}

/// Returns a network's local name or ID, without the node-local prefix.
fn known_here(id: &str) -> &str {
    id.strip_prefix(NetworkAttachmentConfig::NODE_LOCAL_PREFIX).unwrap_or(id)
}

fn host_ports(context: &TaskContext) -> BTreeMap<Port, Vec<HostPort>> {
    let mut map: BTreeMap<Port, Vec<HostPort>> = BTreeMap::new();
    for port in &context.task.host_ports {
        let place = HostPort { address: port.host_ip, ports: (port.published_port, port.published_port) };
        map.entry(Port { number: port.target_port, protocol: port.protocol }).or_default().push(place);
    }
    map
}

fn dns(config: &DnsConfig) -> Result<Dns, SpecError> {
    let server = |text: &String| text.parse().map_err(|_| SpecError::Nameserver(text.clone()));
    Ok(Dns {
        servers: config.nameservers.iter().map(server).collect::<Result<_, _>>()?,
        search: config.search.clone(),
        options: config.options.clone(),
    })
}

/// Parses a service's hosts entry of the form `address name…`.
fn hosts(line: &str) -> Result<Vec<(String, HostAddress)>, SpecError> {
    let mut words = line.split_whitespace();
    let Some(address) = words.next() else { return Ok(Vec::new()) };
    let address: HostAddress = address.parse()?;
    Ok(words.map(|name| (name.to_owned(), address)).collect())
}

fn log(driver: &LogDriver) -> Log {
    Log { driver: driver.name.clone(), options: driver.options.clone() }
}

/// Merges the service's security settings with the settings from the `host` options. On conflict, the
/// service's settings take precedence.
fn security(spec: &ContainerSpec, host: Security) -> Result<Security, SpecError> {
    let asked = spec.privileges.clone().unwrap_or_default();
    let seccomp = match asked.seccomp {
        Some(filter) if filter.mode == "unconfined" => Some(Seccomp::Unconfined),
        Some(filter) if filter.mode == "custom" => {
            let bytes = base64::engine::general_purpose::STANDARD.decode(&filter.profile).ok();
            let profile = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
            Some(Seccomp::Profile(profile.ok_or(SpecError::SeccompProfile)?))
        }
        _ => None,
    };
    let no_new_privileges = asked.no_new_privileges.then_some(true).or(host.options.no_new_privileges);
    let seccomp = seccomp.or(host.options.seccomp);
    let is_unconfined = asked.app_armor.is_some_and(|wish| wish.mode == "disabled");
    let apparmor = is_unconfined.then(|| "unconfined".to_owned()).or(host.options.apparmor);
    let label = asked.selinux_context.map_or(host.options.label, |wish| LabelOptions {
        disable: wish.disable,
        user: wish.user,
        role: wish.role,
        process_type: wish.r#type,
        file_type: String::new(),
        level: wish.level,
    });
    Ok(Security {
        cap_add: spec.capability_add.clone(),
        cap_drop: spec.capability_drop.clone(),
        options: SecurityOptions { no_new_privileges, seccomp, apparmor, label, ..host.options },
        readonly_rootfs: spec.read_only,
        ..host
    })
}

fn resources(context: &TaskContext, spec: &ContainerSpec, host: Resources) -> Resources {
    let wanted = &context.task.spec.resources;
    let limits = wanted.limits.clone().unwrap_or_default();
    let reserved = wanted.reservations.clone().unwrap_or_default();
    Resources {
        memory: limits.memory_bytes,
        // The host options can set a soft limit without reserving memory.
        memory_reservation: if reserved.memory_bytes > 0 {
            reserved.memory_bytes
        } else {
            host.memory_reservation
        },
        // A container's swap limit includes its memory, whereas a service's does not.
        memory_swap: match wanted.swap_bytes {
            Some(bytes @ 0..) => limits.memory_bytes.saturating_add(bytes),
            Some(_) => -1,
            None => host.memory_swap,
        },
        memory_swappiness: wanted.memory_swappiness.or(host.memory_swappiness),
        nano_cpus: limits.nano_cpus,
        pids_limit: Some(limits.pids).filter(|pids| *pids > 0),
        ulimits: spec.ulimits.clone(),
        ..host
    }
}

/// Builds the container's endpoint spec for each attached network.
fn network_endpoints(
    attachments: &[NetworkAttachment],
    asked: &[NetworkAttachmentConfig],
) -> BTreeMap<String, EndpointSpec> {
    let of_cluster =
        |attachment: &&NetworkAttachment| !matches!(attachment.network_id.as_str(), "host" | "none");
    // The routing mesh and default route use the first non-internal network, so earlier networks get a higher
    // priority.
    let priorities = (0..=100i64).rev().chain(std::iter::repeat(0));
    attachments
        .iter()
        .filter(of_cluster)
        .zip(priorities)
        .map(|(attachment, priority)| {
            let options = asked.iter().find(|asked| asked.target == attachment.network_id.as_str());
            // Managers do not allocate addresses on node-local networks.
            let asked = options.map(|asked| &asked.addresses).filter(|_| attachment.addresses.is_empty());
            let given = attachment.addresses.iter().chain(asked.into_iter().flatten());
            let mut options = options.map(|asked| asked.driver_opts.clone()).unwrap_or_default();
            // For manager-allocated addresses, other nodes expect the MAC address derived from the IP.
            let mac = attachment
                .addresses
                .is_empty()
                .then(|| options.remove(NetworkAttachmentConfig::OPTION_MAC))
                .flatten();
            let local = options.remove(NetworkAttachmentConfig::OPTION_LINK_LOCAL).unwrap_or_default();
            let wanted = EndpointSpec {
                mac,
                link_local: local.split(',').filter_map(link_local).collect(),
                addresses: given.filter_map(|cidr| cidr.split('/').next()?.parse().ok()).collect(),
                aliases: attachment.aliases.clone(),
                priority,
                options,
                ..EndpointSpec::default()
            };
            (known_here(attachment.network_id.as_str()).to_owned(), wanted)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::id::{NetworkId, NodeId, SecretId, ServiceId, TaskId};
    use gantry_model::secret::{DataSpec, Secret};
    use gantry_model::service::{FileTarget, PortConfig, SecretReference, TaskResources};
    use gantry_model::task::Task;

    fn context() -> TaskContext {
        let spec = ContainerSpec {
            image: "web:1".into(),
            args: vec!["serve".into()],
            env: vec!["SLOT={{.Task.Slot}}".into()],
            hostname: "{{.Service.Name}}-{{.Task.Slot}}".into(),
            hosts: vec!["10.0.0.9 db db2".into()],
            stop_grace_period: Some(1_500_000_000),
            secrets: vec![SecretReference {
                file: Some(FileTarget {
                    name: "key".into(),
                    uid: "7".into(),
                    mode: 0o400,
                    ..FileTarget::default()
                }),
                secret_id: gantry_model::id::SecretId::parse("s1").unwrap(),
                secret_name: "key".into(),
            }],
            ..ContainerSpec::default()
        };
        let mut task = Task {
            id: TaskId::parse("t1").unwrap(),
            service_id: ServiceId::parse("sv").unwrap(),
            service_name: "web".into(),
            slot: 2,
            spec: TaskSpec { container_spec: Some(spec), ..TaskSpec::default() }.into(),
            ..Task::default()
        };
        task.spec.resources.limits =
            Some(TaskResources { memory_bytes: 1 << 20, ..TaskResources::default() });
        task.networks_attachments = vec![NetworkAttachment {
            network_id: NetworkId::parse("net1").unwrap(),
            addresses: vec!["10.0.1.7/24".into()],
            aliases: vec!["w".into()],
        }];
        task.host_ports = vec![PortConfig { target_port: 80, published_port: 8080, ..PortConfig::default() }];
        let data = DataSpec { name: "key".into(), data: "c2VjcmV0".into(), ..DataSpec::default() };
        let secret = Secret { id: SecretId::parse("s1").unwrap(), spec: data, ..Secret::default() };
        TaskContext {
            task: task.into(),
            node_id: NodeId::parse("n1").unwrap(),
            hostname: "host1".into(),
            secrets: vec![secret],
            configs: vec![],
        }
    }

    fn alone(service: &str) -> Result<String, SpecError> {
        Err(SpecError::Alone(service.to_owned()))
    }

    #[test]
    fn a_task_becomes_a_container() {
        let request = request(&context(), None, alone).unwrap();
        assert_eq!(request.name.as_deref(), Some("web.2.t1"));
        assert_eq!(request.spec.hostname, "web-2");
        assert_eq!(request.spec.program.env, ["SLOT=2"]);
        let two = StopTimeout::After(Duration::from_secs(2));
        assert_eq!(request.spec.program.stop_timeout, Some(two));
        assert_eq!(request.spec.program.entrypoint, None);
        assert_eq!(request.spec.program.labels[LABEL_TASK_ID], "t1");
        assert_eq!(request.spec.network, NetworkMode::Named("net1".to_owned()));
        let names: Vec<&str> = request.spec.hosts.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["db", "db2"]);
        assert_eq!(request.spec.resources.memory, 1 << 20);
        assert_eq!(request.spec.published[&"80/tcp".parse().unwrap()][0].ports, (8080, 8080));
        let endpoint = &request.networks["net1"];
        assert_eq!(endpoint.addresses, [std::net::IpAddr::from([10, 0, 1, 7])]);
        assert_eq!(endpoint.priority, 100);
        let file = &request.files[0];
        assert_eq!((file.path.as_str(), file.uid, file.mode), ("/run/secrets/key", 7, 0o400));
        assert_eq!(file.data, b"secret");
    }

    #[test]
    fn a_missing_secret_is_named() {
        let mut context = context();
        context.secrets.clear();
        assert_eq!(
            request(&context, None, alone).unwrap_err().to_string(),
            "secret key is not available to this task"
        );
    }
}
