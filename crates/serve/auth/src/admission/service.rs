//! Admission control for services and jobs. All permissions are checked when the spec is submitted, because
//! the tasks start later on other nodes, where the client's identity is not available.

use super::host::HostAdmission;
use super::{application, container, http_ingress, image, volume};
use crate::Authorizer;
use crate::Principal;
use crate::resource::{Resource, kind_of_service};
use gantry_engine::{LABEL_SAME, LABEL_SAME_IMAGE};
use gantry_http_server::ApiError;
use gantry_model::container::{IpcMode, MountSource, NetworkMode, PidMode, Spec};
use gantry_model::http_ingress::all_labels;
use gantry_model::service::{
    ContainerSpec, GenericResource, NetworkAttachmentConfig, Service, ServiceMode, ServiceSpec,
};
use gantry_model::team::{SCHEDULER_LABEL, named_owner};
use gantry_planner::settings::ServiceSettings;
use gantry_planner::validate::ValidationError;
use gantry_planner::{State, find};
use gantry_rbac::{Kind, Labels, Operation, Verb};
use gantry_resources::application::{LABEL_STACK, is_part_of};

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
    let checks = own(principal, spec, old)?;
    if checks == RemainingChecks::Nothing {
        return Ok(());
    }
    checks.run(authorizer, principal, &*authorizer.node.cluster.state().await?, spec, old)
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
    own(principal, spec, old)?.run(authorizer, principal, state, spec, old)
}

/// The admission checks that remain after the service itself is authorized.
#[derive(PartialEq, Eq)]
enum RemainingChecks {
    Nothing,
    /// Only those that also apply to administrators.
    Routes,
    All,
}

impl RemainingChecks {
    fn run(
        self,
        authorizer: &Authorizer,
        principal: &Principal,
        state: &State,
        spec: &mut ServiceSpec,
        old: Option<&Service>,
    ) -> Result<(), ApiError> {
        match self {
            Self::Nothing => return Ok(()),
            Self::Routes => {}
            Self::All => contents(authorizer, principal, state, spec, old)?,
        }
        http_ingress::check_backend_owners(state, spec, old.map(|old| &old.spec))
    }
}

/// Requires permission to create, update or operate the service itself.
fn own(
    principal: &Principal,
    spec: &mut ServiceSpec,
    old: Option<&Service>,
) -> Result<RemainingChecks, ApiError> {
    let old = old.map(|old| (Resource::service(old), &old.spec));
    if let Some((resource, before)) = &old {
        let verb = if is_only_operated(before, spec) { Verb::Operate } else { Verb::Update };
        principal.audit_event.is_about(verb.as_str(), resource.kind.as_str(), &resource.name);
        if !principal.may(&resource.operation(Verb::Update)) {
            principal.require(&resource.operation(verb))?;
        }
        if verb == Verb::Operate {
            return Ok(RemainingChecks::Nothing);
        }
    }
    let before = old.as_ref().map(|(resource, _)| &resource.labels);
    principal.own(kind_of_service(spec), &spec.name, &mut spec.labels, before)?;
    propagate_labels(principal, spec, before);
    Ok(match principal.is_unlimited() {
        true if gantry_model::http_ingress::labels(spec).is_empty() => RemainingChecks::Nothing,
        true => RemainingChecks::Routes,
        false => RemainingChecks::All,
    })
}

/// Requires permission for everything that the spec references.
fn contents(
    authorizer: &Authorizer,
    principal: &Principal,
    state: &State,
    spec: &mut ServiceSpec,
    old: Option<&Service>,
) -> Result<(), ApiError> {
    let old = old.map(|old| &old.spec);
    // Otherwise one team could block another's deployments by adding a service to its application.
    if let Some(name) =
        spec.labels.get(LABEL_STACK).filter(|name| old.is_none_or(|old| !is_part_of(&old.labels, name)))
    {
        application::require_to_join(principal, state, name).map_err(|mut refusal| {
            refusal.message +=
                &format!(". You need this permission because the label {LABEL_STACK} would add this service to the application {name}");
            refusal
        })?;
    }
    let host = HostAdmission { authorizer, principal, labels: &spec.labels };
    http_ingress::admit(host, state, spec, old)?;
    admit_directives(host, state, spec, old)?;
    admit_backups(principal, spec, old)?;
    template(authorizer, principal, state, spec)
}

/// Checks that the principal may use the service's backup repository. The repository is found by name and
/// outlives its service, so a grant that selects by label does not show that the backups are the principal's.
fn admit_backups(
    principal: &Principal,
    spec: &ServiceSpec,
    old: Option<&ServiceSpec>,
) -> Result<(), ApiError> {
    let repository = |spec: &ServiceSpec| {
        spec.enables(gantry_model::backup::LABEL)
            .then(|| (spec.name.clone(), spec.labels.get(LABEL_STACK).cloned()))
    };
    if repository(spec).is_none() || repository(spec) == old.and_then(repository) {
        return Ok(());
    }
    principal.require(&Operation::named(Verb::Update, Kind::Service, &spec.name)).map_err(|mut refusal| {
        refusal.message += ". To enable backups, you need a grant that selects the service by name";
        refusal
    })
}

/// Checks permissions for the service and container labels that the managers act on, such as the scheduler,
/// owner and job labels.
fn admit_directives(
    host: HostAdmission<'_>,
    state: &State,
    spec: &ServiceSpec,
    old: Option<&ServiceSpec>,
) -> Result<(), ApiError> {
    let principal = host.principal;
    if all_labels(spec).any(|(key, _)| key == SCHEDULER_LABEL) {
        principal.require_all()?;
    }
    let owner = named_owner(spec).map_err(|error| ApiError::bad_request(error.to_string()))?;
    if !owner.is_empty() && old.is_none_or(|old| old.task_template.owner != owner) {
        principal.require_owner(
            &Operation::named(
                if old.is_some() { Verb::Update } else { Verb::Create },
                kind_of_service(spec),
                &spec.name,
            ),
            &owner,
        )?;
    }
    let settings = settings(spec)?;
    for followed in settings.valid_job().iter().flat_map(|job| &job.after) {
        let unknown = || principal.require(&Operation::on_all(Verb::Read, Kind::Job));
        state.service_named(&followed.job).map_or_else(unknown, |other| {
            principal.require(&Resource::service(other).operation(Verb::Read))
        })?;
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
/// Fails if the principal may not update the service, the previous spec does not pass admission, or its
/// volumes lack the principal's ownership labels.
pub async fn roll_back(
    authorizer: &Authorizer,
    principal: &Principal,
    service: &Service,
) -> Result<(), ApiError> {
    let resource = Resource::service(service);
    principal.audit_event.is_about(Verb::Update.as_str(), resource.kind.as_str(), &resource.name);
    principal.require(&resource.operation(Verb::Update))?;
    let Some(previous) = service.previous_spec.as_deref() else { return Ok(()) };
    if principal.is_unlimited() {
        let state = authorizer.node.cluster.state().await?;
        return http_ingress::check_backend_owners(&state, previous, Some(&service.spec));
    }
    principal.require(&Operation::new(
        Verb::Update,
        kind_of_service(previous),
        &previous.name,
        &previous.labels,
    ))?;
    // The previous spec may have been admitted with more permissions than this principal has.
    let mut admitted = previous.clone();
    write(authorizer, principal, &mut admitted, Some(service)).await?;
    let mounts = |spec: &ServiceSpec| {
        spec.task_template.container_spec.as_ref().map(|container| container.mounts.clone())
    };
    if mounts(&admitted) == mounts(previous) {
        return Ok(());
    }
    Err(ApiError::denied(format!(
        "cannot roll back: the previous spec of {} has volumes without the labels that {} is required to \
         set. Update the service instead of rolling it back",
        resource.name,
        principal.name()
    )))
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

/// Copies a service label to the container spec if an RBAC grant uses that label in its selector. The copy is
/// needed because access to a task's container depends on the container's labels, not on the service's
/// labels.
fn propagate_labels(principal: &Principal, spec: &mut ServiceSpec, before: Option<&Labels>) {
    let Some(container) = &mut spec.task_template.container_spec else { return };
    let own = principal.permissions.deciding_keys();
    for key in principal.policy.deciding_keys() {
        let (old, new) = (before.and_then(|before| before.get(key)), spec.labels.get(key));
        let has_followed = old != new && container.labels.get(key).is_none_or(|value| Some(value) == old);
        match new {
            _ if !has_followed && (principal.is_unlimited() || !own.contains(key.as_str())) => {}
            Some(value) => drop(container.labels.insert(key.clone(), value.clone())),
            None if has_followed => drop(container.labels.remove(key)),
            None => {}
        }
    }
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
    parts_of_host(authorizer, principal, spec)?;
    let settings = settings(spec)?;
    let job_images: Vec<&String> = settings.valid_plans().into_iter().flat_map(|it| it.images()).collect();
    let host = HostAdmission { authorizer, principal, labels: &spec.labels };
    for network in spec.task_template.networks.iter_mut().chain(spec.networks.iter_mut().flatten()) {
        join(host, state, network)?;
    }
    let Some(container) = &mut spec.task_template.container_spec else { return Ok(()) };
    container.labels.retain(|key, _| !key.starts_with(LABEL_SAME));
    container::check_labels(&container.labels)?;
    add_label_guards(principal, container, &job_images)?;
    let images = container.init_images().chain(job_images).chain([&container.image, &container.image_id]);
    for name in images.filter(|name| !name.is_empty()) {
        image::require_grant(authorizer, principal, Verb::Use, name)?;
    }
    for mount in &mut container.mounts {
        if mount.is_cluster() {
            volume::mount_from_cluster(principal, state, mount)?;
            continue;
        }
        match gantry_executor::outline_of_mount(mount)?.source {
            MountSource::Volume { driver, options, mut labels, .. } => {
                volume::driver(host, &driver, &options)?;
                volume::mount(authorizer, principal, &mount.source, &mut labels)?;
                if !labels.is_empty() {
                    mount.volume_options.get_or_insert_default().labels = labels;
                }
            }
            // A template could name any image.
            MountSource::Image { name, .. } if name.contains("{{") => {
                principal.require(&Operation::on_all(Verb::Use, Kind::Image))?
            }
            MountSource::Image { name, .. } => {
                drop(image::require_grant(authorizer, principal, Verb::Use, &name)?)
            }
            MountSource::Bind { .. } | MountSource::Tmpfs { .. } => {}
        }
    }
    data(principal, state, container)?;
    for name in container.host.iter().flat_map(|options| options.companions()) {
        // A user who may update the other service could already run the same code in it.
        let other = state
            .service_named(name)
            .ok_or_else(|| ApiError::not_found(format!("service {name} not found")))?;
        principal.require(&Resource::service(other).operation(Verb::Update))?;
        parts_of_host(authorizer, principal, &other.spec)?;
    }
    Ok(())
}

/// Adds labels that make the task's node reject other teams' images and containers. The check runs on the
/// node because only the node can resolve image and container names.
fn add_label_guards(
    principal: &Principal,
    container: &mut ContainerSpec,
    job_images: &[&String],
) -> Result<(), ApiError> {
    let keys: Vec<&str> = principal
        .permissions
        .deciding_keys()
        .into_iter()
        .filter(|key| container.labels.contains_key(*key))
        .collect();
    // No grant selects this value, so only a grant without label selectors matches.
    let foreign: Labels = keys.iter().map(|key| ((*key).to_owned(), "\0".to_owned())).collect();
    let mounted = container.mounts.iter().filter(|mount| mount.r#type == "image").map(|mount| &mount.source);
    let is_free = |name: &String| principal.may(&Operation::new(Verb::Use, Kind::Image, name, &foreign));
    let has_any_image = mounted
        .chain(container.init_images())
        .chain(job_images.iter().copied())
        .chain([&container.image, &container.image_id])
        .filter(|name| !name.is_empty())
        .all(is_free);
    // A link exposes the linked container's environment.
    for link in container.host.iter().flat_map(|options| &options.links) {
        let name = link.split(':').next().and_then(|name| name.rsplit('/').next()).unwrap_or_default();
        principal.require(&Operation::new(Verb::Read, Kind::Container, name, &container.labels))?;
    }
    container.labels.insert(LABEL_SAME.to_owned(), keys.join(","));
    container.labels.extend((!has_any_image).then(|| (LABEL_SAME_IMAGE.to_owned(), keys.join(","))));
    Ok(())
}

/// Requires permission for the host access that a service's containers would have.
fn parts_of_host(
    authorizer: &Authorizer,
    principal: &Principal,
    service: &ServiceSpec,
) -> Result<(), ApiError> {
    let host = HostAdmission { authorizer, principal, labels: &service.labels };
    let Some(container) = &service.task_template.container_spec else { return Ok(()) };
    let spec = gantry_executor::outline(&service.task_template, container)
        .map_err(|error| ApiError::bad_request(gantry_model::error::chain(&error)))?;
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
    if names_containers(&spec) { principal.require_all() } else { Ok(()) }
}

/// Returns whether the spec references a container directly rather than through a service.
fn names_containers(spec: &Spec) -> bool {
    let joined = [
        if let NetworkMode::Container(other) = &spec.network { Some(other) } else { None },
        if let PidMode::Container(other) = &spec.pid { Some(other) } else { None },
        if let Some(IpcMode::Container(other)) = &spec.ipc { Some(other) } else { None },
    ];
    let mut named = joined.into_iter().flatten().chain(spec.volumes_from.iter().map(|from| &from.container));
    named.any(|name| name != gantry_executor::COMPANION)
}

fn join(
    host: HostAdmission<'_>,
    state: &State,
    config: &mut NetworkAttachmentConfig,
) -> Result<(), ApiError> {
    match config.target.as_str() {
        "bridge" | "none" => Ok(()),
        "host" => host.part(Kind::HostNetwork, "host"),
        // On another node, this name could match any team's network or the host network's ID.
        own if own.starts_with(NetworkAttachmentConfig::NODE_LOCAL_PREFIX) => {
            host.part(Kind::HostNetwork, "host")
        }
        reference => {
            let resource = Resource::network(&find::network(state, reference).map_err(refused)?.network);
            host.principal.require(&resource.operation(Verb::Use))?;
            config.target = resource.id;
            Ok(())
        }
    }
}

/// Requires permission to use each secret and config that the container references. Stores each object's ID
/// in the reference, so that the task gets exactly the object that was checked.
fn data(principal: &Principal, state: &State, container: &mut ContainerSpec) -> Result<(), ApiError> {
    for reference in &mut container.secrets {
        let secret = find::referenced_secret(state, reference).map_err(refused)?;
        principal.require(&Resource::data(Kind::Secret, "", &secret.spec).operation(Verb::Use))?;
        reference.secret_id = secret.id.clone();
    }
    for reference in &mut container.configs {
        let config = find::referenced_config(state, reference).map_err(refused)?;
        principal.require(&Resource::data(Kind::Config, "", &config.spec).operation(Verb::Use))?;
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
