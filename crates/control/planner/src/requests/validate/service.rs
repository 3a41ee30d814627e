//! Service validation.

use super::{ValidationError, check_dns_name, handover, job, spec, stateful, update_strategy};
use crate::allocator::{is_of_node, network_of};
use crate::constraint::{Constraints, is_spread};
use crate::encryption::can_wake_through;
use crate::settings::ServiceSettings;
use crate::state::State;
use crate::volume;
use crate::{find, index, reserved_ports, team};
use gantry_model::cluster_volume::GROUP_PREFIX;
use gantry_model::container::{Mount, VolumeOptions};
use gantry_model::reference::Reference;
use gantry_model::service::UpdateOrder;
use gantry_model::service::{
    ContainerSpec, EndpointMode, EndpointSpec, NetworkAttachmentConfig, PortConfig, PublishMode, Service,
    ServiceMode, ServiceSpec, TaskResources, TaskRuntime, TaskSpec, UpdateConfig,
};
use gantry_model::service::{LIFECYCLE_LABEL, Lifecycle, ResourceRequirements};
use gantry_model::task_template;
use gantry_model::task_volume::PIN_LABEL;
use gantry_model::task_volume::SIZE_LABEL;
use gantry_model::team::named_owner;
use gantry_resources::footprint::{Footprint, Obstacle};
use std::collections::BTreeSet;
use std::collections::HashMap;
use std::net::IpAddr;

/// Minimum CPU limit or reservation in nano-CPUs: 0.001 CPU, as in Docker.
const MIN_CPU: i64 = 1_000_000;
/// The smallest memory limit or reservation, in bytes.
const MIN_MEMORY: i64 = 4 << 20;
/// Maximum number of tasks per service. This is a sanity limit, far above any realistic count.
const MAX_TASKS: u64 = 10_000_000;

/// Validates and normalizes the spec of a new service, or of an update to `existing`.
///
/// # Errors
///
/// Fails if a field or label is invalid, the name or a published port is taken, a referenced network, secret,
/// config or QoS class does not exist, the update would separate replicas from their data, or the owner's
/// quota would be exceeded.
pub fn service_spec(
    state: &State,
    wanted: ServiceSpec,
    existing: Option<&Service>,
) -> Result<ServiceSpec, ValidationError> {
    check_spec(state, wanted, existing, existing)
}

/// Like [`service_spec`], for a spec that replaces `existing` without a staged update. The two versions need
/// not be able to run side by side.
pub(crate) fn restored_spec(
    state: &State,
    wanted: ServiceSpec,
    existing: &Service,
) -> Result<ServiceSpec, ValidationError> {
    check_spec(state, wanted, Some(existing), None)
}

/// `stable` is the service that keeps running if the update is staged.
fn check_spec(
    state: &State,
    mut wanted: ServiceSpec,
    existing: Option<&Service>,
    stable: Option<&Service>,
) -> Result<ServiceSpec, ValidationError> {
    check_dns_name(&wanted.name)?;
    check_name_is_free(state, &wanted, existing)?;
    check_mode(wanted.mode)?;
    let settings = ServiceSettings::parse(&wanted);
    settings.error().map_or(Ok(()), spec)?;
    job::check(state, &mut wanted, &settings)?;
    crate::qos_class::resolve(state, &mut wanted)?;
    wanted.task_template.owner = named_owner(&wanted).or_else(spec)?;
    let function =
        settings.function.iter().flatten().next().filter(|_| !wanted.task_template.owner.is_empty());
    let calls = function.map_or(0, |function| function.at_once + function.warm);
    wanted.task_template.calls = u16::try_from(calls).unwrap_or(u16::MAX);
    handover::check(&mut wanted, &settings)?;
    if let Some(value) =
        wanted.labels.get(PIN_LABEL).filter(|value| !matches!(value.as_str(), "true" | "false"))
    {
        return spec(format!("label {PIN_LABEL}: expected true or false, found {value:?}"));
    }
    wanted.task_template.lifecycle =
        Lifecycle::from_spec(&wanted).or_else(|error| spec(format!("label {LIFECYCLE_LABEL}: {error}")))?;
    stateful::check(state, &mut wanted, &settings, existing)?;
    // Keep the networks in the field that the client used, top-level or template, because it reads them back
    // from there.
    wanted.networks = wanted.networks.filter(|networks| !networks.is_empty());
    if let Some(networks) = &mut wanted.networks {
        check_networks(state, networks)?;
    }
    forget_other_image(&mut wanted, existing);
    check_template(state, &mut wanted.task_template)?;
    check_templates(&wanted)?;
    check_single(&wanted)?;
    check_update(wanted.update_config.as_ref())?;
    check_update(wanted.rollback_config.as_ref())?;
    if let Some(endpoint) = &mut wanted.endpoint_spec {
        check_endpoint(endpoint)?;
    }
    check_ports_are_free(state, &wanted, existing)?;
    check_mesh_reaches(&wanted)?;
    crate::reservation::check_service(state, &wanted)?;
    update_strategy::check(&wanted, stable)?;
    existing.map_or(Ok(()), |existing| check_keeps_restore(&wanted, existing))?;
    existing.map_or(Ok(()), |existing| check_keeps_volume(state, &wanted, existing))?;
    team::admit(state, &wanted, existing)?;
    team::limits::check_service(state, &wanted, &settings, existing)?;
    Ok(wanted)
}

/// Rejects the removal of replicas whose restore could not be undone afterward.
fn check_keeps_restore(wanted: &ServiceSpec, existing: &Service) -> Result<(), ValidationError> {
    let is_fewer = matches!(wanted.mode, ServiceMode::Replicated { replicas: new @ 1.. } if Some(new) < existing.replicas());
    if is_fewer && crate::plan_status::is_restoring(existing) {
        return Err(ValidationError::Precondition(format!(
            "cannot scale service {0} down while it is being restored. Wait, or run `gantry plan cancel {0} restore`",
            wanted.name
        )));
    }
    Ok(())
}

/// Rejects an update that would, as a side effect, separate replicas from their data. An example is an update
/// that spreads replicas across nodes although the replicas share a volume.
fn check_keeps_volume(
    state: &State,
    wanted: &ServiceSpec,
    existing: &Service,
) -> Result<(), ValidationError> {
    if let Some(reason) = volume::change::refusal(state, existing, wanted) {
        return spec(reason);
    }
    let (old, new) = (Footprint::from_service(existing), Footprint::from_spec(wanted));
    let had_own = |shared: &&str| old.is_one_per_node() && volume::has_own_copy(state, existing, shared);
    if let Some(shared) = new.shared_volume().filter(had_own) {
        return spec(format!(
            "this update would make all replicas write to the first replica's volume. Currently each \
             replica runs on a separate node and has its own volume {shared}. The update removes the \
             setting that keeps the replicas on separate nodes (a per-node replica limit or a fixed host \
             port). To apply the update anyway, scale the service to 1 first"
        ));
    }
    let is_spread = matches!(wanted.mode, ServiceMode::Replicated { replicas: 2.. }) && new.is_one_per_node();
    let is_lost = |shared: &&str| {
        is_spread
            && wanted.task_template.mounts().iter().any(|mount| mount.source == *shared)
            && !volume::has_own_copy(state, existing, shared)
    };
    match old.shared_volume().filter(is_lost) {
        Some(shared) => spec(format!(
            "the replicas share the volume {shared}, so the replicas must run on the same node. A limit of \
             one replica per node or a fixed host port would force the replicas onto separate nodes. To \
             apply the update anyway, scale the service to 1 first. Each replica that you add afterward \
             gets its own empty volume"
        )),
        None => Ok(()),
    }
}

fn check_cluster_mount(mount: &Mount) -> Result<(), ValidationError> {
    let Mount { source, target, .. } = mount;
    // Admission control uses the labels to record whose volume the mount is for.
    let has_more_than_labels =
        |it: &VolumeOptions| *it != VolumeOptions { labels: it.labels.clone(), ..VolumeOptions::default() };
    let problem = if source.is_empty() || source == GROUP_PREFIX {
        "needs the name of a volume or group:NAME as its source"
    } else if [".Node.", ".Task.ID", ".Task.Name"].iter().any(|field| source.contains(field)) {
        "cannot have a source that depends on the node or the task. Use {{.Task.Slot}}"
    } else if !target.starts_with('/') {
        "needs an absolute path as its target"
    } else if mount.bind_options.is_some() || mount.volume_options.as_ref().is_some_and(has_more_than_labels)
    {
        "takes no volume or bind options"
    } else {
        return Ok(());
    };
    spec(format!("ContainerSpec: the cluster mount at {target} {problem}"))
}

/// Rejects a static address or a fixed container name if the service has multiple replicas, because only one
/// replica could use it.
fn check_single(wanted: &ServiceSpec) -> Result<(), ValidationError> {
    let ServiceMode::Replicated { replicas: replicas @ 2.. } = wanted.mode else { return Ok(()) };
    let template = &wanted.task_template;
    let addresses = template.networks.iter().flat_map(|network| &network.addresses);
    let names = template.container_spec.iter().map(|container| &container.container_name);
    let names = names.filter(|name| !name.is_empty() && !name.contains("{{"));
    match addresses.map(|address| ("address", address)).chain(names.map(|name| ("name", name))).next() {
        Some((what, one)) => spec(format!(
            "{replicas} containers cannot share the {what} {one}. Either remove the fixed {what}, or scale \
             the service to 1 replica"
        )),
        None => Ok(()),
    }
}

/// If an update changes the image name but not the pinned image ID, clears the ID. The ID is a
/// Gantry-specific field that clients send back unchanged. If the old ID were kept, the service would keep
/// running the old image.
fn forget_other_image(wanted: &mut ServiceSpec, existing: Option<&Service>) {
    let Some(old) = existing.filter(|old| old.spec.labels == wanted.labels) else { return };
    let old = old.spec.task_template.container_spec.as_ref();
    if let (Some(new), Some(old)) = (&mut wanted.task_template.container_spec, old)
        && new.image != old.image
        && new.image_id == old.image_id
    {
        new.image_id.clear();
    }
}

/// Rejects ingress ports for a service on the `host` or `none` network. Its tasks could not join the routing
/// mesh, so nodes would reject every task.
fn check_mesh_reaches(wanted: &ServiceSpec) -> Result<(), ValidationError> {
    let alone =
        wanted.effective_networks().iter().find(|config| matches!(config.target.as_str(), "host" | "none"));
    let meshed = wanted.ports().iter().find(|port| port.publish_mode == PublishMode::Ingress);
    let (Some(network), Some(port)) = (alone, meshed) else { return Ok(()) };
    let (network, port) = (&network.target, port.target_port);
    let hint =
        if network == "host" { ". Either publish the port with mode=host, or remove the port" } else { "" };
    spec(format!(
        "EndpointSpec: port {port} cannot be published in the routing mesh because the service uses \
         network {network}{hint}"
    ))
}

/// Checks that a service can still be rolled back to its previous spec.
///
/// # Errors
///
/// Fails if one of its ports is no longer free, its settings are no longer valid (for
/// example, its jobs form a dependency cycle), or the owner's quota no longer admits it.
pub fn returned_spec(
    state: &State,
    previous: &ServiceSpec,
    service: &Service,
) -> Result<(), ValidationError> {
    let settings = ServiceSettings::parse(previous);
    settings.error().map_or(Ok(()), spec)?;
    job::check(state, &mut previous.clone(), &settings)?;
    team::admit(state, previous, Some(service))?;
    team::limits::check_service(state, previous, &settings, Some(service))?;
    check_ports_are_free(state, previous, Some(service))
}

fn check_name_is_free(
    state: &State,
    wanted: &ServiceSpec,
    existing: Option<&Service>,
) -> Result<(), ValidationError> {
    if let Some(existing) = existing {
        if existing.spec.name != wanted.name {
            return spec("renaming services is not supported");
        }
    } else if !state.indexes.service_names.get(&wanted.name).is_empty() {
        return Err(ValidationError::NameConflict { kind: "service", name: wanted.name.clone() });
    }
    Ok(())
}

fn check_mode(mode: ServiceMode) -> Result<(), ValidationError> {
    match mode {
        ServiceMode::Replicated { replicas } if replicas > MAX_TASKS => {
            spec(format!("invalid number of replicas {replicas}: must be at most {MAX_TASKS}"))
        }
        ServiceMode::ReplicatedJob { max_concurrent, total_completions }
            if max_concurrent.max(total_completions) > MAX_TASKS =>
        {
            spec(format!("invalid number of job tasks: must be at most {MAX_TASKS}"))
        }
        _ => Ok(()),
    }
}

fn check_template(state: &State, template: &mut TaskSpec) -> Result<(), ValidationError> {
    if template.runtime == Some(TaskRuntime::Attachment) {
        return spec("RuntimeSpec: unimplemented runtime \"attachment\" in service spec");
    }
    let Some(container) = &mut template.container_spec else {
        return spec("ContainerSpec: missing in service spec");
    };
    check_container(container)?;
    container.mounts.iter().filter(|it| it.is_cluster()).try_for_each(check_cluster_mount)?;
    for mount in container.mounts.iter().filter(|it| it.is_volume()) {
        crate::cluster_volume::check_local_name(state, &mount.source)?;
    }
    check_secrets(state, container)?;
    check_configs(state, container)?;
    check_resources(template.resources.limits.as_ref())?;
    check_resources(template.resources.reservations.as_ref())?;
    check_swap(&mut template.resources)?;
    check_restart(template)?;
    Constraints::parse(&template.placement.constraints)
        .map_err(|bad| ValidationError::Spec(bad.to_string()))?;
    check_networks(state, &mut template.networks)
}

fn check_container(container: &ContainerSpec) -> Result<(), ValidationError> {
    if container.image.is_empty() {
        return spec("ContainerSpec: image reference must be provided");
    }
    if container.image.parse::<Reference>().is_err() {
        return spec(format!("ContainerSpec: {:?} is not a valid repository/tag", container.image));
    }
    if let Some(image) = container.init_images().find(|image| image.parse::<Reference>().is_err()) {
        return spec(format!("GantryHooks.PreStart: {image:?} is not a valid repository/tag"));
    }
    let mut targets = BTreeSet::new();
    for mount in &container.mounts {
        let kind = mount.r#type.to_ascii_lowercase();
        if !mount.is_cluster() && !matches!(kind.as_str(), "" | "volume" | "bind" | "tmpfs" | "image") {
            return spec(format!(
                "ContainerSpec: the mount at {} has the unsupported type {:?}. Use volume, bind, tmpfs, image or cluster",
                mount.target, mount.r#type
            ));
        }
        let size = mount.volume_options.as_ref().and_then(|options| options.labels.get(SIZE_LABEL));
        if let Some(Err(error)) = size.map(|text| gantry_model::size::parse(text)) {
            return spec(format!(
                "ContainerSpec: label {SIZE_LABEL} of the volume at {}: {error}",
                mount.target
            ));
        }
        if !targets.insert(mount.target.as_str()) {
            return spec(format!("ContainerSpec: duplicate mount point: {}", mount.target));
        }
    }
    if let Some(health) = &container.healthcheck {
        for (name, value) in [
            ("interval", health.interval),
            ("timeout", health.timeout),
            ("startPeriod", health.start_period),
            ("startInterval", health.start_interval),
        ] {
            if value != 0 && value < 1_000_000 {
                return spec(format!("ContainerSpec: {name} in HealthConfig cannot be less than 1ms"));
            }
        }
        if health.retries < 0 {
            return spec("ContainerSpec: Retries in HealthConfig cannot be negative");
        }
    }
    if container.stop_grace_period.is_some_and(|period| period < 0) {
        return spec("ContainerSpec: stop-grace-period cannot be negative");
    }
    Ok(())
}

/// Validates `{{…}}` templates up front, so that the user gets an error instead of a task that never starts.
fn check_templates(wanted: &ServiceSpec) -> Result<(), ValidationError> {
    let Some(container) = &wanted.task_template.container_spec else { return Ok(()) };
    task_template::check(wanted, container)
        .map_err(|e| ValidationError::Spec(format!("ContainerSpec: {e}: {}", e.source)))
}

fn check_resources(resources: Option<&TaskResources>) -> Result<(), ValidationError> {
    let Some(resources) = resources else { return Ok(()) };
    if resources.nano_cpus != 0 && resources.nano_cpus < MIN_CPU {
        let value = resources.nano_cpus as f64 / 1e9;
        return spec(format!("invalid cpu value {value}: Must be at least 0.001"));
    }
    if resources.memory_bytes != 0 && resources.memory_bytes < MIN_MEMORY {
        return spec(format!("invalid memory value {}: Must be at least 4MiB", resources.memory_bytes));
    }
    if resources.pids < 0 {
        return spec(format!("invalid pids limit {}: must not be negative", resources.pids));
    }
    if let Some(bad) = resources.generic_resources.iter().find(|one| one.kind().is_empty() || one.count() < 0)
    {
        let (kind, value) = (bad.kind(), bad.value());
        return spec(format!(
            "invalid generic resource {kind}={value}: a kind and a non-negative value are required"
        ));
    }
    Ok(())
}

fn check_swap(resources: &mut ResourceRequirements) -> Result<(), ValidationError> {
    resources.memory_swappiness.take_if(|value| *value == -1);
    if let Some(value) = resources.memory_swappiness.filter(|value| !(0..=100).contains(value)) {
        return spec(format!("invalid memory swappiness {value}: must be 0 to 100, or -1 for the default"));
    }
    if resources.limits.as_ref().is_none_or(|limits| limits.memory_bytes == 0) {
        // Without a memory limit, swap is already unlimited.
        resources.swap_bytes.take_if(|bytes| *bytes == -1);
        if resources.swap_bytes.is_some() {
            return spec("a swap limit needs a memory limit: set --limit-memory, or use --memory-swap=-1");
        }
    }
    match resources.swap_bytes {
        Some(bytes @ ..-1) => {
            spec(format!("invalid swap limit {bytes}: must be a size, or -1 for unlimited"))
        }
        _ => Ok(()),
    }
}

fn check_restart(template: &TaskSpec) -> Result<(), ValidationError> {
    let Some(policy) = &template.restart_policy else { return Ok(()) };
    if policy.delay.is_some_and(|delay| delay < 0) {
        return spec("TaskSpec: restart-delay cannot be negative");
    }
    if policy.window.is_some_and(|window| window < 0) {
        return spec("TaskSpec: restart-window cannot be negative");
    }
    Ok(())
}

/// Returns warnings about ineffective or risky settings in a validated spec.
pub fn service_warnings(state: &State, wanted: &ServiceSpec) -> Vec<String> {
    let settings = ServiceSettings::parse(wanted);
    let preferences = &wanted.task_template.placement.preferences;
    let descriptors = preferences.iter().map(|preference| {
        preference.spread.as_ref().map(|spread| spread.spread_descriptor.as_str()).unwrap_or_default()
    });
    let preferences = descriptors.filter(|descriptor| !is_spread(descriptor)).map(|descriptor| {
        format!("placement preference {descriptor:?} has no effect: tasks can only be spread by node.labels.* or engine.labels.*")
    });
    let networks = unanswered_ports(state, wanted)
        .into_iter()
        .chain(settings.scales_to_zero(wanted).then(|| wake_warning(state, wanted)).flatten());
    let data = data_warning(wanted).into_iter().chain(volume::change::sharing_warning(state, wanted));
    preferences
        .chain(networks)
        .chain(data)
        .chain(fencing_warning(wanted))
        .chain(volume::local_path::warning(state, wanted))
        .chain(job::warnings(state, &settings))
        .chain(stateful::warnings(state, wanted, &settings))
        .collect()
}

/// Warns if connections on one of its networks cannot wake a service that scales to zero.
fn wake_warning(state: &State, wanted: &ServiceSpec) -> Option<String> {
    let mut networks = wanted.effective_networks().iter().filter_map(|it| network_of(state, &it.target));
    let name = &networks.find(|network| !can_wake_through(state, network))?.network.spec.name;
    Some(format!(
        "connections on the encrypted network {name} are refused while the service is scaled to zero, because \
         waking it would send them through the unencrypted routing mesh. Set a minimum of 1 replica, or encrypt \
         the ingress network (docs/guides/encryption.md)"
    ))
}

/// Warns if a volume on shared storage has one writer, but nothing stops that writer on a lost node.
fn fencing_warning(wanted: &ServiceSpec) -> Option<String> {
    let is_undecided =
        !wanted.is_stopped() && !wanted.labels.contains_key(gantry_model::job::SINGLETON_LABEL);
    let is_shared = |mount: &&Mount| {
        let options = mount.volume_options.iter().flat_map(|it| &it.driver_config).map(|it| &it.options);
        // Whether a host path is on shared storage is known only on the node.
        mount.is_volume() && !options.filter_map(|it| it.get("o")).any(|flags| flags.contains("bind"))
    };
    let Mount { source, .. } =
        Footprint::from_spec(wanted).unfenced_mounts().find(is_shared).filter(|_| is_undecided)?;
    Some(format!(
        "if the task's node is cut off, the task and its replacement can both write to the volume {source}. Set \
         the label gantry.singleton=true to prevent that, or gantry.singleton=false to accept it"
    ))
}

/// Warns if the update order is overridden, or if the replicas write to the same volume.
fn data_warning(wanted: &ServiceSpec) -> Option<String> {
    let starts_first =
        wanted.update_config.as_ref().is_some_and(|config| config.order() == UpdateOrder::StartFirst);
    let footprint = Footprint::from_spec(wanted);
    if let Some(obstacle) = footprint.may_overlap().err().filter(|_| starts_first) {
        let remedy = match obstacle {
            Obstacle::ExclusiveData(_) => ". If the service only reads from it, make the mount read-only",
            _ => "",
        };
        return Some(format!("update order start-first has no effect, because {obstacle}{remedy}"));
    }
    let shared = footprint.shared_volume()?;
    Some(format!(
        "all replicas write to the volume {shared}, so all replicas run on the node that stores the \
         volume. To give each replica a new, empty volume of its own, name the volume \
         {shared}-{{{{.Task.Slot}}}}"
    ))
}

/// Returns a warning if the service publishes ports and is attached to a node-local network. The ports may
/// not respond, because a container with a LAN address sends replies directly to the client instead of
/// through the node that received the request.
fn unanswered_ports(state: &State, wanted: &ServiceSpec) -> Option<String> {
    if wanted.ports().is_empty() {
        return None;
    }
    let mut networks =
        wanted.effective_networks().iter().filter_map(|config| network_of(state, &config.target));
    let name = &networks.find(|network| network.is_of_nodes())?.network.spec.name;
    Some(format!(
        "published ports may not respond. Tasks on network {name} send replies directly over the LAN, so \
         the replies bypass the node that received the request. Connect to the task addresses instead of \
         the published ports"
    ))
}

fn check_networks(state: &State, networks: &mut Vec<NetworkAttachmentConfig>) -> Result<(), ValidationError> {
    for config in networks.iter_mut().filter(|config| !is_of_node(&config.target)) {
        let network = find::network(state, &config.target)?;
        if network.network.spec.ingress {
            let name = &network.network.spec.name;
            return spec(format!("Service cannot be explicitly attached to the ingress network {name:?}"));
        }
        config.target = network.network.id.to_string();
    }
    // A network may be listed twice, by name and ID or with different aliases. Merge the entries so that a
    // task joins it once.
    let mut once: Vec<NetworkAttachmentConfig> = Vec::with_capacity(networks.len());
    for config in networks.drain(..) {
        match once.iter_mut().find(|other| other.target == config.target) {
            Some(other) => {
                other.aliases.extend(config.aliases);
                other.addresses.extend(config.addresses);
                other.driver_opts.extend(config.driver_opts);
            }
            None => once.push(config),
        }
    }
    *networks = once;
    Ok(())
}

/// Resolves secret references, which may omit the ID, and checks their targets.
fn check_secrets(state: &State, container: &mut ContainerSpec) -> Result<(), ValidationError> {
    let mut targets: HashMap<String, String> = HashMap::new();
    for reference in &mut container.secrets {
        let found = find::referenced_secret(state, reference)?;
        reference.secret_id = found.id.clone();
        reference.secret_name.clone_from(&found.spec.name);
        let target = match &reference.file {
            Some(file) if file.name.is_empty() => {
                return spec("malformed file secret reference, invalid secret target file provided");
            }
            Some(file) => file.name.clone(),
            None => found.spec.name.clone(),
        };
        if let Some(other) = targets.insert(target.clone(), found.spec.name.clone()) {
            let name = &found.spec.name;
            return spec(format!(
                "secret references '{other}' and '{name}' have a conflicting target: '{target}'"
            ));
        }
    }
    Ok(())
}

fn check_configs(state: &State, container: &mut ContainerSpec) -> Result<(), ValidationError> {
    let mut targets: HashMap<String, String> = HashMap::new();
    for reference in &mut container.configs {
        let found = find::referenced_config(state, reference)?;
        reference.config_id = found.id.clone();
        reference.config_name.clone_from(&found.spec.name);
        let target = match (&reference.file, &reference.runtime) {
            (_, Some(_)) => continue,
            (Some(file), None) if file.name.is_empty() => {
                return spec("malformed config reference, either File or Runtime should be set");
            }
            (Some(file), None) => file.name.clone(),
            (None, None) => found.spec.name.clone(),
        };
        if let Some(other) = targets.insert(target.clone(), found.spec.name.clone()) {
            let name = &found.spec.name;
            return spec(format!(
                "config references '{other}' and '{name}' have a conflicting target: '{target}'"
            ));
        }
    }
    Ok(())
}

fn check_update(config: Option<&UpdateConfig>) -> Result<(), ValidationError> {
    let Some(config) = config else { return Ok(()) };
    if config.delay < 0 {
        return spec("TaskSpec: update-delay cannot be negative");
    }
    if config.monitor < 0 {
        return spec("TaskSpec: update-monitor cannot be negative");
    }
    if !(0.0..=1.0).contains(&config.max_failure_ratio) {
        return spec("TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1");
    }
    Ok(())
}

fn check_endpoint(endpoint: &mut EndpointSpec) -> Result<(), ValidationError> {
    let mode = *endpoint.mode.get_or_insert_default();
    for port in &mut endpoint.ports {
        // Conflicts are found by comparing addresses, so each must have only one spelling.
        port.host_ip = port.host_ip.map(|ip| ip.to_canonical()).filter(|ip| !ip.is_unspecified());
    }
    let mut published: Vec<&PortConfig> = Vec::new();
    // A port may be published at several addresses. In the routing mesh, they all have the same target.
    let meets = |a: &PortConfig, b: &PortConfig| {
        (a.protocol, a.published_port) == (b.protocol, b.published_port)
            && (a.shares_address_with(b) || a.competes_with(b) && a.target_port != b.target_port)
    };
    for port in &endpoint.ports {
        if let Some(IpAddr::V6(ip)) = port.host_ip
            && ip.is_unicast_link_local()
        {
            return spec(format!("EndpointSpec: a port cannot be published on the link-local address {ip}"));
        }
        if port.target_port == 0 {
            return spec("EndpointSpec: a published port needs a target port");
        }
        if port.publish_mode == PublishMode::Ingress && mode == EndpointMode::RoundRobin {
            return spec("EndpointSpec: port published with ingress mode can't be used with dnsrr mode");
        }
        if port.published_port != 0 && published.iter().any(|other| meets(other, port)) {
            return spec("EndpointSpec: duplicate published ports provided");
        }
        published.push(port);
    }
    Ok(())
}

/// Checks that every requested port is free.
fn check_ports_are_free(
    state: &State,
    wanted: &ServiceSpec,
    existing: Option<&Service>,
) -> Result<(), ValidationError> {
    let binding = |port: &PortConfig| (port.protocol, port.published_port, port.host_ip, port.publish_mode);
    for port in wanted.ports().iter().filter(|port| port.published_port != 0) {
        // A service keeps a port that was reserved later, or else it could not even be scaled.
        // Other constraints may take a host-mode port to other nodes.
        let constraints = &wanted.task_template.placement.constraints;
        let unmoved = existing.filter(|it| {
            port.publish_mode != PublishMode::Host
                || it.spec.task_template.placement.constraints == *constraints
        });
        if !unmoved.into_iter().flat_map(index::published).any(|had| binding(had) == binding(port)) {
            reserved_ports::check(state, wanted, port)?;
        }
        if let Some((id, mode)) = state.holder_of(port, existing.map(|existing| &existing.id)) {
            return Err(ValidationError::PortInUse {
                port: port.published_port,
                service: state.service(&id).map(|service| service.spec.name.clone()).unwrap_or_default(),
                id: id.to_string(),
                mode: if mode == PublishMode::Host { "a host-published" } else { "an ingress" },
            });
        }
    }
    Ok(())
}
