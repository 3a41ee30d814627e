//! Admission control for services and jobs. All permissions are checked when the spec is submitted, because
//! the tasks start later on other nodes, where the client's identity is not available.

use super::{Admission, LocalNode, Refusals, application, container, http_ingress, image, volume};
use crate::Authorizer;
use crate::Principal;
use crate::resource::{Resource, kind_of_service};
use gantry_http_server::ApiError;
use gantry_model::container::{MountSource, Port, Spec};
use gantry_model::http_ingress::all_labels;
use gantry_model::id::ServiceId;
use gantry_model::overlay::Transport;
use gantry_model::service::{
    ContainerSpec, GenericResource, LABEL_PROJECT, NetworkAttachmentConfig, PublishMode, Service,
    ServiceMode, ServiceSpec,
};
use gantry_model::task_volume::{NamePattern, Replica};
use gantry_model::team::{CONFINED_LABEL, Claim, SCHEDULER_LABEL, TEAM_LABEL, team_labels, team_of};
use gantry_planner::settings::ServiceSettings;
use gantry_planner::validate::ValidationError;
use gantry_planner::{State, find};
use gantry_rbac::{Kind, Labels, Operation, Verb};
use gantry_resources::application::{LABEL_STACK, is_part_of};
use gantry_resources::backup_config::repository_path;
use gantry_resources::backup_history::BackupHistory;

fn refused(error: ValidationError) -> ApiError {
    gantry_cluster::Error::from(error).into()
}

/// Admits a new service or an updated spec.
///
/// # Errors
///
/// Returns 403 if the principal may not write the service or use something that it references. Also fails if
/// the spec is invalid, a referenced object is missing, or the cluster state is unavailable.
pub async fn write(
    authorizer: &Authorizer,
    principal: &Principal,
    spec: &mut ServiceSpec,
    old: Option<&Service>,
) -> Result<(), ApiError> {
    let cluster = &authorizer.node.cluster;
    // Without users, only the dashboard's hostnames are checked. That should not cost a round trip.
    let state = match cluster.known_state().filter(|_| principal.is_alone()) {
        Some(state) => state,
        None => cluster.state().await?,
    };
    admit(authorizer, principal, &state, spec, old)
}

/// Like [`write()`], but checks against `state` instead of the current cluster state.
///
/// # Errors
///
/// Fails if a permission is missing, the spec is invalid, or a referenced object is not in `state`.
pub fn write_in(
    authorizer: &Authorizer,
    principal: &Principal,
    state: &State,
    spec: &mut ServiceSpec,
    old: Option<&Service>,
) -> Result<(), ApiError> {
    admit(authorizer, principal, state, spec, old)
}

/// Decides every write of a service, whichever client or controller it comes from.
pub(super) fn admit(
    node: &dyn LocalNode,
    principal: &Principal,
    state: &State,
    spec: &mut ServiceSpec,
    old: Option<&Service>,
) -> Result<(), ApiError> {
    if own(principal, spec, old)? == Verb::Operate {
        return Ok(());
    }
    http_ingress::check_not_dashboard(state, spec)?;
    if principal.is_alone() {
        return Ok(());
    }
    contents(node, principal, state, spec, old)
}

/// Requires permission to create, update or operate the service itself, and returns which one that is.
fn own(principal: &Principal, spec: &mut ServiceSpec, old: Option<&Service>) -> Result<Verb, ApiError> {
    let old = old.map(|old| (Resource::service(old), &old.spec));
    if let Some((resource, before)) = &old {
        let verb = if is_only_operated(before, spec) { Verb::Operate } else { Verb::Update };
        principal.audit_event.is_about(verb.as_str(), resource.kind.as_str(), &resource.name);
        if !principal.may(&resource.operation(Verb::Update)) {
            principal.require(&resource.operation(verb))?;
        }
        if verb == Verb::Operate {
            return Ok(verb);
        }
    }
    principal.own(
        kind_of_service(spec),
        &spec.name,
        &mut spec.labels,
        old.as_ref().map(|(it, _)| &it.labels),
    )?;
    let Some(container) = &mut spec.task_template.container_spec else { return Ok(Verb::Update) };
    if container.labels.get(TEAM_LABEL).is_some_and(|team| team != team_of(&spec.labels)) {
        return Err(ApiError::bad_request(format!(
            "a service's containers belong to its team. Set {TEAM_LABEL} on the service, or x-gantry.team in a Compose file"
        )));
    }
    // A grant that selects a service by a label covers its containers too. Nodes add the other two labels.
    let keys =
        if principal.is_unlimited() { Default::default() } else { principal.permissions.deciding_keys() };
    let selected = keys.into_iter().filter(|key| ![TEAM_LABEL, LABEL_STACK].contains(key));
    container.labels.extend(selected.filter_map(|key| Some((key.to_owned(), spec.labels.get(key)?.clone()))));
    Ok(Verb::Update)
}

/// Requires permission for everything that the spec references.
fn contents(
    node: &dyn LocalNode,
    principal: &Principal,
    state: &State,
    spec: &mut ServiceSpec,
    old: Option<&Service>,
) -> Result<(), ApiError> {
    let old = old.map(|old| &old.spec);
    if let Some(name) =
        spec.labels.get(LABEL_STACK).filter(|name| old.is_none_or(|old| !is_part_of(&old.labels, name)))
    {
        application::check_team(principal, state, name, team_of(&spec.labels))?;
        application::require_to_join(principal, state, name).map_err(|mut refusal| {
            refusal.message +=
                &format!(". You need this permission because the label {LABEL_STACK} would add this service to the application {name}");
            refusal
        })?;
    }
    if let Some(other) =
        state.service_named(&spec.name).filter(|it| team_of(&it.spec.labels) != team_of(&spec.labels))
    {
        return Err(principal.name_in_use("service", &spec.name, &other.spec.labels));
    }
    check_ports(principal, state, spec)?;
    let (labels, refusals) = (spec.labels.clone(), Refusals::default());
    let host = Admission::on(node, principal, &labels).collecting(&refusals);
    let checked = http_ingress::admit(host, state, spec, old)
        .and_then(|()| admit_directives(host, state, spec, old))
        .and_then(|()| admit_backups(host, state, spec, old))
        .and_then(|()| {
            let ports = spec.ports().iter().filter(|it| it.protocol == Transport::Tcp);
            host.published_ports(state, ports.map(|it| it.published_port..=it.published_port))
        })
        .and_then(|()| admit_template(host, state, spec));
    refusals.finish(checked)?;
    if principal.policy.has_teams() {
        check_claims(principal, state, spec, old)?;
        check_volume_names(node, principal, state, spec)?;
    }
    Ok(())
}

/// Checks that a service does not take the Compose project or a port of another team's standalone containers,
/// which would get a part of its traffic, nor the project of another team's application.
fn check_claims(
    principal: &Principal,
    state: &State,
    spec: &ServiceSpec,
    old: Option<&ServiceSpec>,
) -> Result<(), ApiError> {
    let claims = |spec: &ServiceSpec| {
        let project = spec.task_template.container_spec.as_ref().and_then(|it| it.labels.get(LABEL_PROJECT));
        let ports = spec.ports().iter().filter(|it| it.publish_mode == PublishMode::Ingress);
        let ports = ports.map(|it| Claim::Port(Port { number: it.published_port, protocol: it.protocol }));
        Vec::from_iter(ports.chain(project.cloned().map(Claim::Project)))
    };
    let (team, kept) = (team_of(&spec.labels), old.map(claims).unwrap_or_default());
    for claim in claims(spec).into_iter().filter(|claim| !kept.contains(claim)) {
        let subject = match &claim {
            Claim::Project(name) if gantry_planner::application::owner_labels(state, name).is_some() => {
                application::check_team(principal, state, name, team)?;
                continue;
            }
            Claim::Project(name) => format!("the name of Compose project {name}"),
            Claim::Port(port) => format!("port '{}'", port.number),
        };
        let mut all = state.nodes().iter().flat_map(|node| node.claims.iter().map(move |it| (node, it)));
        if let Some((node, (owner, _))) = all.find(|(_, (owner, own))| *owner != team && own.contains(&claim))
        {
            let labels = team_labels(owner);
            let mut holder = principal.describe_team(&labels);
            if principal.is_unlimited() {
                holder += &format!(", in a container on node {}", node.description.hostname);
            }
            return Err(ApiError::conflict(format!(
                "{subject} is already in use by {holder}. Choose another one"
            )));
        }
    }
    Ok(())
}

/// Checks that no other team's service has a new volume of `spec`, which may be on another node. The service
/// could not mount it, but would keep it from being moved or removed.
fn check_volume_names(
    node: &dyn LocalNode,
    principal: &Principal,
    state: &State,
    spec: &ServiceSpec,
) -> Result<(), ApiError> {
    let fits = |pattern: &NamePattern, name: &String| !pattern.matches(&[name.clone()].into()).is_empty();
    let old = state.service_named(&spec.name);
    let kept = old.map(|old| bound_volumes(&old.id, &old.spec)).unwrap_or_default();
    for (name, pattern) in &bound_volumes(&old.map(|it| it.id.clone()).unwrap_or_default(), spec) {
        if kept.iter().any(|(_, it)| it == pattern) {
            continue;
        }
        let has = |other: &Service| {
            bound_volumes(&other.id, &other.spec)
                .iter()
                .any(|(first, all)| fits(all, name) || fits(pattern, first))
        };
        let may_use = |user: &ServiceSpec, owner: &Labels| {
            principal
                .policy
                .team_may(team_of(&user.labels), &Operation::new(Verb::Use, Kind::Volume, name, owner))
        };
        let local = node.volume_labels(name, Some(state));
        let is_shared = |other: &ServiceSpec| {
            may_use(spec, &other.labels) || may_use(other, local.as_ref().unwrap_or(&spec.labels))
        };
        let users = Vec::from_iter(state.services().iter().filter(|it| has(it)).map(|it| &it.spec));
        if let Some(other) = users.first().filter(|_| !users.iter().any(|it| is_shared(it))) {
            return Err(principal.name_in_use("volume", name, &other.labels));
        }
    }
    Ok(())
}

/// Returns the name that each node-bound volume has in a service's first slot, and its pattern for all slots.
fn bound_volumes(service_id: &ServiceId, spec: &ServiceSpec) -> Vec<(String, NamePattern)> {
    let slot = u64::from(!spec.mode.is_by_node());
    let first = Replica { service_id, service_name: &spec.name, labels: &spec.labels, slot };
    let mounts = spec.task_template.mounts().iter();
    mounts.filter_map(|it| first.bound_volume(it).zip(first.pattern(it, "", ""))).collect()
}

/// Checks that no other team publishes one of the ports. Validation would name the service that does.
fn check_ports(principal: &Principal, state: &State, spec: &ServiceSpec) -> Result<(), ApiError> {
    let own = state.service_named(&spec.name).map(|it| &it.id);
    for port in spec.ports().iter().filter(|port| port.published_port != 0) {
        let holder = state.holder_of(port, own).and_then(|(id, _)| state.service(&id));
        if let Some(other) = holder.filter(|it| team_of(&it.spec.labels) != team_of(&spec.labels)) {
            let team = principal.describe_team(&other.spec.labels);
            return Err(ApiError::conflict(format!(
                "port '{}' is already in use by {team}. Choose another one",
                port.published_port
            )));
        }
    }
    Ok(())
}

/// Checks that the service may use its backup repository, which is found by name and outlives its service.
fn admit_backups(
    host: Admission<'_>,
    state: &State,
    spec: &ServiceSpec,
    old: Option<&ServiceSpec>,
) -> Result<(), ApiError> {
    let repository =
        |spec: &ServiceSpec| spec.enables(gantry_model::backup::LABEL).then(|| repository_path(spec));
    let path = repository(spec).filter(|path| old.and_then(repository).as_ref() != Some(path));
    match path.and_then(|path| state.resources().get::<BackupHistory>(&path)) {
        Some(history) if team_of(&history.metadata.labels) != host.team() => {
            Err(ApiError::conflict(format!(
                "cannot back up service {}: an earlier service with this name has backups, which belong to {}. Choose \
             another name",
                spec.name,
                host.principal.describe_team(&history.metadata.labels)
            )))
        }
        _ => Ok(()),
    }
}

/// Checks permissions for the service and container labels that the managers act on, such as the scheduler
/// and job labels.
fn admit_directives(
    host: Admission<'_>,
    state: &State,
    spec: &ServiceSpec,
    old: Option<&ServiceSpec>,
) -> Result<(), ApiError> {
    let principal = host.principal;
    if all_labels(spec).any(|(key, _)| key == SCHEDULER_LABEL) {
        principal.require_all()?;
    }
    let settings = settings(spec)?;
    // The pattern is exhaustive, so that a new group of settings does not compile until it is classified. The
    // images of plans are checked with the template, and the scheduler ignores the affinity rules that name
    // another team.
    let ServiceSettings { job: _, autoscaling: _, function: _, stateful: _, plans: _, affinity: _ } =
        &settings;
    for followed in settings.valid_job().iter().flat_map(|job| &job.after) {
        match state.service_named(&followed.job) {
            Some(other) if team_of(&other.spec.labels) != host.team() => {
                return Err(ApiError::conflict(format!(
                    "job {} belongs to {}, and a job can only follow those of its own team",
                    followed.job,
                    principal.describe_team(&other.spec.labels)
                )));
            }
            Some(other) => host.require(&Resource::service(other).operation(Verb::Read))?,
            None => host.require(&Operation::new(Verb::Read, Kind::Job, &followed.job, host.labels))?,
        }
    }
    // The leader requests these URLs from its host network.
    let is_known = |address| old.is_some_and(|old| addresses(&ServiceSettings::parse(old)).contains(address));
    if !addresses(&settings).iter().all(is_known) {
        host.part(Kind::HostNetwork, "download")?;
    }
    Ok(())
}

/// Parses the settings of a request. A group that does not parse could not be authorized.
fn settings(spec: &ServiceSpec) -> Result<ServiceSettings, ApiError> {
    let settings = ServiceSettings::parse(spec);
    match settings.error() {
        Some(error) => Err(ApiError::bad_request(error.to_string())),
        None => Ok(settings),
    }
}

/// Returns the job webhook URL and the autoscaler metric URL, if set.
fn addresses(settings: &ServiceSettings) -> Vec<String> {
    let webhook = settings.valid_job().map(|job| job.webhook.clone()).filter(|address| !address.is_empty());
    webhook.into_iter().chain(settings.valid_autoscaling().and_then(|policy| policy.metric.clone())).collect()
}

/// Admits a rollback to the previous spec, which is restored unmodified.
///
/// # Errors
///
/// Fails if the principal may not update the service, or the previous spec does not pass admission.
pub async fn roll_back(
    authorizer: &Authorizer,
    principal: &Principal,
    service: &Service,
) -> Result<(), ApiError> {
    let resource = Resource::service(service);
    principal.audit_event.is_about(Verb::Update.as_str(), resource.kind.as_str(), &resource.name);
    principal.require(&resource.operation(Verb::Update))?;
    let Some(previous) = service.previous_spec.as_deref() else { return Ok(()) };
    principal.require(&Operation::new(
        Verb::Update,
        kind_of_service(previous),
        &previous.name,
        &previous.labels,
    ))?;
    // The previous spec may have been admitted with more permissions than this principal has.
    write(authorizer, principal, &mut previous.clone(), Some(service)).await
}

/// Returns whether an update only scales, stops, starts or force-restarts a service.
pub fn is_only_operated(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let mut new = new.clone();
    new.task_template.placement.is_stopped = old.task_template.placement.is_stopped;
    new.task_template.force_update = old.task_template.force_update;
    new.task_template.copy_derived_fields(&old.task_template);
    if let (ServiceMode::Replicated { .. }, ServiceMode::Replicated { .. }) = (old.mode, new.mode) {
        new.mode = old.mode;
    }
    *old == new
}

/// Admits a service's task template: its host access, networks, images, volumes, secrets and configs.
///
/// # Errors
///
/// Fails if the principal may not use one of them, a referenced object is missing, or the template is invalid
/// or has a reserved label.
pub fn template(
    authorizer: &Authorizer,
    principal: &Principal,
    state: &State,
    spec: &mut ServiceSpec,
) -> Result<(), ApiError> {
    let (labels, refusals) = (spec.labels.clone(), Refusals::default());
    let checked =
        admit_template(Admission::new(authorizer, principal, &labels).collecting(&refusals), state, spec);
    refusals.finish(checked)
}

fn admit_template(host: Admission<'_>, state: &State, spec: &mut ServiceSpec) -> Result<(), ApiError> {
    let Admission { node, principal, .. } = host;
    host.defer(super::confinement::check_service(principal, spec))?;
    parts_of_host(host, spec)?;
    let settings = settings(spec)?;
    let job_images = settings.valid_plans().into_iter().flat_map(|it| it.images());
    for network in spec.task_template.networks.iter_mut().chain(spec.networks.iter_mut().flatten()) {
        join(host, state, network)?;
    }
    let Some(container) = &mut spec.task_template.container_spec else { return Ok(()) };
    container::check_labels(principal, &container.labels)?;
    let use_image = |name: &str| {
        host.defer(
            image::require_grant(node, principal, Verb::Use, name)
                .and_then(|_| image::check_team(host, name)),
        )
    };
    // The name is only shown if the spec has an ID.
    let own = if container.image_id.is_empty() { &container.image } else { &container.image_id };
    host.defer(image::require_grant(node, principal, Verb::Use, &container.image).map(drop))?;
    host.defer(super::confinement::check_registry(principal, &container.image))?;
    container
        .init_images()
        .chain(job_images)
        .chain([own])
        .filter(|it| !it.is_empty())
        .try_for_each(|it| use_image(it))?;
    for mount in &mut container.mounts {
        if mount.is_cluster() {
            volume::mount_from_cluster(host, state, mount)?;
            continue;
        }
        match gantry_executor::outline_of_mount(mount)?.source {
            MountSource::Volume { driver, options, mut labels, .. } => {
                volume::driver(host, &driver, &options)?;
                let before = labels.clone();
                volume::mount(host, Some(state), &mount.source, &mut labels)?;
                // An external volume must not join the application, nor its tasks restart for another
                // deployer.
                labels.retain(|key, _| key != LABEL_STACK || before.contains_key(key));
                if labels != before {
                    mount.volume_options.get_or_insert_default().labels = labels;
                }
            }
            // A template could name any image.
            MountSource::Image { name, .. } if name.contains("{{") => {
                principal.require(&Operation::on_all(Verb::Use, Kind::Image))?
            }
            MountSource::Image { name, .. } => use_image(&name)?,
            MountSource::Bind { .. } | MountSource::Tmpfs { .. } => {}
        }
    }
    data(host, state, container)?;
    // A link exposes the linked container's environment.
    for link in container.host.iter().flat_map(|options| &options.links) {
        let name = link.split(':').next().and_then(|name| name.rsplit('/').next()).unwrap_or_default();
        host.require(&Operation::new(Verb::Read, Kind::Container, name, host.labels))?;
    }
    if !container.container_name.is_empty() {
        admit_container_name(host, &container.container_name)?;
    }
    admit_companions(host, state, container)
}

/// A grant that selects by name must cover the name that a service gives its container.
fn admit_container_name(host: Admission<'_>, name: &str) -> Result<(), ApiError> {
    let may = |kind| host.principal.may(&Operation::new(Verb::Create, kind, name, host.labels));
    let may_update = host.principal.may(&Operation::new(Verb::Update, Kind::Service, "", host.labels));
    match may(Kind::Service) || may(Kind::Job) || may_update {
        true => Ok(()),
        false => host.require(&Operation::new(Verb::Create, Kind::Container, name, host.labels)),
    }
}

/// Admits the services whose namespaces or volumes a container shares.
fn admit_companions(
    host: Admission<'_>,
    state: &State,
    container: &mut ContainerSpec,
) -> Result<(), ApiError> {
    let mut have_host_access = Vec::new();
    for name in container.host.iter().flat_map(|options| options.companions()) {
        let other = match state.service_named(name) {
            Some(other) => other,
            None if host.principal.is_unlimited() => continue,
            None => return Err(ApiError::not_found(format!("service {name} not found"))),
        };
        // A user who may update the other service could already run the same code in it.
        host.principal.require(&Resource::service(other).operation(Verb::Update))?;
        if team_of(&other.spec.labels) != host.team() {
            return Err(host.principal.name_in_use("service", name, &other.spec.labels));
        }
        host.defer(host.check_team(&Resource::service(other).operation(Verb::Read)))?;
        parts_of_host(host, &other.spec)?;
        let mounts = other.spec.task_template.mounts();
        have_host_access.push(
            outline(&other.spec)?.is_some_and(|it| it.has_host_access())
                || mounts.iter().any(|it| it.is_cluster())
                || other.spec.effective_networks().iter().any(|it| it.target == "host"),
        );
    }
    container.labels.remove(CONFINED_LABEL);
    if !host.principal.is_unlimited() && !have_host_access.is_empty() && !have_host_access.contains(&true) {
        container.labels.insert(CONFINED_LABEL.to_owned(), "true".to_owned());
    }
    Ok(())
}

/// Returns the spec that a service's containers would have.
fn outline(service: &ServiceSpec) -> Result<Option<Spec>, ApiError> {
    let template = &service.task_template;
    let outline =
        template.container_spec.as_ref().map(|container| gantry_executor::outline(template, container));
    outline.transpose().map_err(|error| ApiError::bad_request(gantry_model::error::chain(&error)))
}

/// Requires permission for the host access that a service's containers would have.
fn parts_of_host(host: Admission<'_>, service: &ServiceSpec) -> Result<(), ApiError> {
    let Some((container, spec)) = service.task_template.container_spec.as_ref().zip(outline(service)?) else {
        return Ok(());
    };
    host.confinement(&spec)?;
    if container.init_containers().iter().any(|init| init.privileged) {
        let mut privileged = spec.clone();
        privileged.security.privileged = true;
        host.confinement(&privileged)?;
    }
    host.log(&spec.log)?;
    spec.mounts.iter().try_for_each(|mount| host.mount(mount))?;
    let reserved =
        service.task_template.resources.reservations.iter().flat_map(|wanted| &wanted.generic_resources);
    reserved
        .map(GenericResource::kind)
        .try_for_each(|kind| host.part(Kind::Device, &kind.to_ascii_lowercase()))?;
    if container
        .hooks
        .iter()
        .flat_map(|hooks| hooks.post_start.iter().chain(&hooks.pre_stop))
        .any(|hook| hook.privileged)
    {
        host.part(Kind::Privileged, "mode")?;
    }
    if container.host.as_ref().is_some_and(|options| !options.api_sockets.is_empty()) {
        host.part(Kind::Privileged, "api-socket")?;
    }
    let mut networks = service.task_template.networks.iter().chain(service.networks.iter().flatten());
    if networks.any(|network| network.target == "host") {
        host.part(Kind::HostNetwork, "host")?;
    }
    // A container name can only be resolved on the task's node, where it might be a privileged container.
    let names_containers = spec.joined_containers().any(|name| name != gantry_executor::COMPANION);
    if names_containers { host.principal.require_all() } else { Ok(()) }
}

fn join(host: Admission<'_>, state: &State, config: &mut NetworkAttachmentConfig) -> Result<(), ApiError> {
    match config.target.as_str() {
        "bridge" | "none" => Ok(()),
        "host" => host.part(Kind::HostNetwork, "host"),
        // On another node, this name could match the ID of the host network.
        own if own.starts_with(NetworkAttachmentConfig::NODE_LOCAL_PREFIX) => {
            host.part(Kind::HostNetwork, "host")
        }
        reference => {
            let resource = Resource::network(&find::network(state, reference).map_err(refused)?.network);
            host.require(&resource.operation(Verb::Use))?;
            config.target = resource.id;
            Ok(())
        }
    }
}

/// Requires permission to use each secret and config that the container references. Stores each object's ID
/// in the reference, so that the task gets exactly the object that was checked.
fn data(host: Admission<'_>, state: &State, container: &mut ContainerSpec) -> Result<(), ApiError> {
    for reference in &mut container.secrets {
        let secret = find::referenced_secret(state, reference).map_err(refused)?;
        let mut resource = Resource::data(Kind::Secret, "", &secret.spec);
        // A generated password has no label of its application, or `docker stack rm` would remove it.
        resource.labels.extend(secret.application.clone().map(|name| (LABEL_STACK.to_owned(), name)));
        host.require(&resource.operation(Verb::Use))?;
        reference.secret_id = secret.id.clone();
    }
    for reference in &mut container.configs {
        let config = find::referenced_config(state, reference).map_err(refused)?;
        host.data(Kind::Config, &config.spec)?;
        reference.config_id = config.id.clone();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_omits_derived_fields_only_scales_a_singleton() {
        let sent = ServiceSpec { mode: ServiceMode::Replicated { replicas: 0 }, ..ServiceSpec::default() };
        let mut stored = ServiceSpec { mode: ServiceMode::Replicated { replicas: 1 }, ..sent.clone() };
        stored.task_template.singleton = true;
        assert!(is_only_operated(&stored, &sent));
        stored.labels.insert("gantry.singleton".to_owned(), "true".to_owned());
        assert!(!is_only_operated(&stored, &sent));
    }

    #[test]
    fn stopping_a_global_service_is_the_only_change_of_constraints_that_operates_it() {
        let global = |constraints: &[&str], is_stopped| {
            let mut spec = ServiceSpec { mode: ServiceMode::Global, ..ServiceSpec::default() };
            spec.task_template.placement.constraints =
                constraints.iter().map(|it| (*it).to_owned()).collect();
            spec.task_template.placement.is_stopped = is_stopped;
            spec
        };
        let running = global(&["node.role==worker"], false);
        let stopped = global(&["node.role==worker"], true);
        assert!(is_only_operated(&running, &stopped) && is_only_operated(&stopped, &running));
        assert!(!is_only_operated(&running, &global(&[], true)));
    }
}
