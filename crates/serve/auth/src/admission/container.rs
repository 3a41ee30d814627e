//! Container admission.

use super::{Admission, Refusals, application, image, network, volume};
use crate::Authorizer;
use crate::Principal;
use crate::resource::Resource;
use gantry_engine::{ContainerView, CreateRequest, CreateResult};
use gantry_http_server::ApiError;
use gantry_model::container::{IpcMode, MountSource, NetworkMode, PidMode, Spec};
use gantry_model::overlay::Transport;
use gantry_model::service::LABEL_PROJECT;
use gantry_model::team::team_of;
use gantry_rbac::{Kind, Labels, Limit, Verb};

/// Admits and creates a container.
///
/// # Errors
///
/// Returns 403 if the principal may not create the container, or use a resource or host feature that it
/// references. Also fails if a referenced resource is missing or the engine cannot create the container.
pub async fn create(
    authorizer: &Authorizer,
    principal: &Principal,
    mut request: CreateRequest,
) -> Result<CreateResult, ApiError> {
    admit(authorizer, principal, &mut request).await?;
    let is_unnamed = request.name.is_none();
    let created = authorizer.node.engine.containers.create(request).await?;
    // Record the generated name in the audit log.
    if let Some(view) = (is_unnamed && !principal.policy.entries().is_empty())
        .then(|| authorizer.node.engine.containers.get(created.id.as_str()).ok())
        .flatten()
    {
        principal.audit_event.is_about(Verb::Create.as_str(), Kind::Container.as_str(), &view.name);
    }
    Ok(created)
}

async fn admit(
    authorizer: &Authorizer,
    principal: &Principal,
    request: &mut CreateRequest,
) -> Result<(), ApiError> {
    let name = request.name.as_deref().unwrap_or_default().trim_start_matches('/');
    principal.own(Kind::Container, name, &mut request.spec.program.labels, None)?;
    if principal.is_alone() {
        return Ok(());
    }
    let (labels, refusals) = (request.spec.program.labels.clone(), Refusals::default());
    super::check_name_is_free(authorizer, principal, Kind::Container, name, &labels)?;
    check_labels(principal, &labels)?;
    check_project(authorizer, principal, &labels)?;
    let checked =
        contents(authorizer, Admission::new(authorizer, principal, &labels).collecting(&refusals), request)
            .await;
    refusals.finish(checked)
}

async fn contents(
    authorizer: &Authorizer,
    host: Admission<'_>,
    request: &mut CreateRequest,
) -> Result<(), ApiError> {
    let spec = &mut request.spec;
    host.check_another(Limit::Objects, "standalone containers on this node", || {
        let all = authorizer.node.engine.containers.each().map(|it| it.spec.program.labels.clone());
        all.filter(|labels| !labels.contains_key(gantry_executor::LABEL_TASK_ID))
    })?;
    host.confinement(spec)?;
    host.log(&spec.log)?;
    let published = spec.published.iter().filter(|(port, _)| port.protocol == Transport::Tcp);
    let ranges = published.flat_map(|(_, bindings)| bindings).map(|it| it.ports.0..=it.ports.1);
    host.published_ports(&authorizer.node.cluster.known_state().unwrap_or_default(), ranges)?;
    volume::driver(host, &spec.volume_driver, &Labels::new())?;
    for mount in &mut spec.mounts {
        host.mount(mount)?;
        match &mut mount.source {
            MountSource::Volume { name, driver, options, labels, .. } => {
                volume::driver(host, driver, options)?;
                volume::check_no_reservation(host.principal, labels, options)?;
                volume::mount(host, None, name, labels)?;
            }
            MountSource::Image { name, .. } => *name = image::run(authorizer, host, name)?,
            MountSource::Bind { .. } | MountSource::Tmpfs { .. } => {}
        }
    }
    neighbours(authorizer, host, spec)?;
    if let NetworkMode::Named(name) = &mut spec.network {
        *name = network::join(authorizer, host, name).await?;
    }
    for (name, endpoint) in std::mem::take(&mut request.networks) {
        request.networks.insert(network::join(authorizer, host, &name).await?, endpoint);
    }
    request.image_id =
        Some(image::run(authorizer, host, request.image_id.as_ref().unwrap_or(&request.spec.image))?);
    Ok(())
}

/// Checks that a container does not join the Compose project of another team. Compose finds containers by
/// this label, so an administrator's `compose exec` or `compose cp` would otherwise reach the wrong one.
fn check_project(authorizer: &Authorizer, principal: &Principal, labels: &Labels) -> Result<(), ApiError> {
    let Some(project) = labels.get(LABEL_PROJECT).filter(|_| principal.policy.has_teams()) else {
        return Ok(());
    };
    let state = authorizer.node.cluster.known_state().unwrap_or_default();
    // After a transfer, containers of the former team may be left.
    if gantry_planner::application::owner_labels(&state, project).is_some() {
        return application::check_team(principal, &state, project, team_of(labels));
    }
    let is_other =
        |other: &Labels| other.get(LABEL_PROJECT) == Some(project) && team_of(other) != team_of(labels);
    let containers = &authorizer.node.engine.containers;
    match containers.each().map(|it| it.spec.program.labels).find(is_other) {
        Some(other) => Err(principal.name_in_use("Compose project", project, &other)),
        None => Ok(()),
    }
}

/// Rejects reserved labels, which would let a container impersonate a task or inherit its state.
///
/// # Errors
///
/// Returns 403 if any label is reserved for task containers.
pub fn check_labels(principal: &Principal, labels: &Labels) -> Result<(), ApiError> {
    match labels.keys().find(|key| gantry_engine::is_own_label(key) && !principal.is_unlimited()) {
        Some(key) => Err(ApiError::denied(format!(
            "the label {key} is reserved for containers that run a service's tasks"
        ))),
        None => Ok(()),
    }
}

/// Requires access to every container that the new container references through links, shared namespaces or
/// shared volumes.
fn neighbours(authorizer: &Authorizer, host: Admission<'_>, spec: &mut Spec) -> Result<(), ApiError> {
    let principal = host.principal;
    // Avoid a 404, which would make clients pull the image.
    let invalid = |error: ApiError| {
        if error.status == http::StatusCode::NOT_FOUND { ApiError::bad_request(error.message) } else { error }
    };
    let joined = [
        if let NetworkMode::Container(other) = &mut spec.network { Some(other) } else { None },
        if let PidMode::Container(other) = &mut spec.pid { Some(other) } else { None },
        if let Some(IpcMode::Container(other)) = &mut spec.ipc { Some(other) } else { None },
    ];
    for other in
        joined.into_iter().flatten().chain(spec.volumes_from.iter_mut().map(|from| &mut from.container))
    {
        *other = enter(authorizer, principal, other).map_err(invalid)?.id.to_string();
    }
    // On the default bridge, a link exposes the other container's environment. On other networks it is only
    // an alias.
    let is_bridge = |name: &String| {
        authorizer.node.networks.inspect(name).is_ok_and(|network| network.spec.name == NetworkMode::BRIDGE)
    };
    let is_on_bridge =
        matches!(&spec.network, NetworkMode::Named(name) if name == NetworkMode::BRIDGE || is_bridge(name));
    for link in spec.links.iter_mut().filter(|_| is_on_bridge) {
        let other = Resource::container(
            &authorizer.node.engine.containers.get(&link.container).map_err(|error| invalid(error.into()))?,
        );
        principal.require(&other.operation(Verb::Read))?;
        link.container = other.id;
    }
    Ok(())
}

/// Requires permission to exec into a container. A process in the container inherits the container's access
/// to the host, so the principal also needs permission for that host access.
///
/// # Errors
///
/// Returns 404 if the container does not exist, and 403 if the principal lacks `exec` or any host access that
/// the container has.
pub fn enter(
    authorizer: &Authorizer,
    principal: &Principal,
    reference: &str,
) -> Result<ContainerView, ApiError> {
    let view = authorizer.node.engine.containers.get(reference)?;
    principal.require(&Resource::container(&view).operation(Verb::Exec))?;
    if principal.is_unlimited() {
        return Ok(view);
    }
    let host =
        Admission { is_existing: true, ..Admission::new(authorizer, principal, &view.spec.program.labels) };
    let inherits = |mut refusal: ApiError| {
        refusal.message += &format!(
            ". You need this permission to access container {} because the container uses it",
            view.name
        );
        refusal
    };
    host.confinement(&view.spec).map_err(inherits)?;
    // A cluster volume is a bind mount of the path at which its driver has published it.
    let is_cluster = |target: &str| {
        view.spec.written.mounts.iter().any(|it| it.is_cluster() && it.target.trim_end_matches('/') == target)
    };
    for mount in view.mounts.iter().filter(|mount| mount.r#type == "bind" && !is_cluster(&mount.destination))
    {
        host.path(&mount.source, mount.rw).map_err(inherits)?;
    }
    if let NetworkMode::Container(other) = &view.spec.network
        && authorizer
            .node
            .engine
            .containers
            .get(other)
            .is_ok_and(|other| other.spec.network == NetworkMode::Host)
    {
        host.part(Kind::HostNetwork, "host").map_err(inherits)?;
    }
    // The recursion terminates, because a container can only join the PID namespace of an older one.
    if let PidMode::Container(other) = &view.spec.pid {
        enter(authorizer, principal, other)?;
    }
    Ok(view)
}
