//! The `/containers` endpoints for listing, inspecting and creating containers. Submodules implement the
//! rest.

mod applications;
mod archive;
mod attach;
mod lifecycle;
pub(super) mod logs;
mod mesh;
mod pods;
mod process;
mod view;
mod volumes;

use crate::daemon::{Daemon, Shared};
use crate::routing::Routes;
use axum::extract::Path;
use gantry_api::config::{EndpointSettings, Invalid};
use gantry_api::container::{ContainersPruned, CreateBody, CreateResponse, UpdateBody, WarningsResponse};
use gantry_auth::resource::Resource;
use gantry_auth::{PinnedId, Principal, admission};
use gantry_endpoints::docker;
use gantry_engine::{CreateRequest, UpdateRequest};
use gantry_executor::LABEL_TASK_ID;
use gantry_http_server::{ApiError, JsonWithWarnings, Reply, RequestContext, stream};
use gantry_model::container::{ContainerStatus, ReadOnlyDepth, Resources, StopTimeout};
use gantry_rbac::{Kind, Operation, Verb};
use http::StatusCode;
use std::collections::BTreeSet;

pub(super) use lifecycle::size as lifecycle_size;
pub(super) use view::{STORAGE_DRIVER, summary};

/// The maximum stop timeout, in seconds, that a caller with only the `operate` permission may set. A longer
/// timeout could prevent other users from stopping the container.
const MAX_OPERATOR_STOP_TIMEOUT: i64 = 600;

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<docker::ListContainers, _>(list)
        .raw_endpoint::<docker::CreateContainer, _>(create)
        .raw_endpoint::<docker::PruneContainers, _>(prune)
        .raw_endpoint::<docker::RemoveContainer, _>(lifecycle::remove)
        .raw_endpoint::<docker::RemoveLink, _>(lifecycle::remove_link)
        .raw_endpoint::<docker::InspectContainer, _>(inspect)
        .raw_endpoint::<docker::InspectLink, _>(inspect_link)
        .raw_endpoint::<docker::UpdateContainer, _>(update)
        .raw_endpoint::<docker::RenameContainer, _>(rename)
        .raw_endpoint::<docker::StartContainer, _>(lifecycle::start)
        .raw_endpoint::<docker::StopContainer, _>(lifecycle::stop)
        .raw_endpoint::<docker::RestartContainer, _>(lifecycle::restart)
        .raw_endpoint::<docker::KillContainer, _>(lifecycle::kill)
        .raw_endpoint::<docker::PauseContainer, _>(lifecycle::pause)
        .raw_endpoint::<docker::UnpauseContainer, _>(lifecycle::unpause)
        .raw_endpoint::<docker::WaitContainer, _>(lifecycle::wait)
        .raw_endpoint::<docker::ResizeContainer, _>(lifecycle::resize)
        .raw_endpoint::<docker::AttachContainer, _>(attach::attach)
        .raw_endpoint::<docker::AttachWebSocket, _>(attach::websocket)
        .raw_endpoint::<docker::ContainerLogs, _>(logs::logs)
        .raw_endpoint::<docker::TopContainer, _>(process::top)
        .raw_endpoint::<docker::ContainerStats, _>(process::stats)
        .raw_endpoint::<docker::ContainerChanges, _>(archive::changes)
        .raw_endpoint::<docker::ExportContainer, _>(archive::export)
        .endpoint(archive::bundle)
        .endpoint(pods::list)
        .raw_endpoint::<docker::PutArchive, _>(archive::put)
        .raw_endpoint::<docker::GetArchive, _>(archive::get)
        .raw_endpoint::<docker::StatArchive, _>(archive::head)
}

async fn list(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let mut filters = call.query.filters()?;
    // Old clients send these filters as separate query parameters.
    for name in ["before", "since"] {
        if let Some(value) = call.query.text(name) {
            filters.add(name, value);
        }
    }
    let limit =
        call.query.number::<i64>("limit")?.and_then(|limit| usize::try_from(limit).ok()).filter(|n| *n > 0);
    let all = call.query.flag("all") || limit.is_some();
    let mut found = daemon.engine.containers.list_filtered(&filters.to_lists(), all, None)?;
    found
        .retain(|container| principal.sees(Kind::Container, &container.name, &container.spec.program.labels));
    if applications::is_from_compose(&filters) {
        found.retain(|container| !applications::is_replaced(&daemon, container));
    }
    found.truncate(limit.unwrap_or(usize::MAX));
    let links =
        daemon.engine.containers.link_names(|name, labels| principal.sees(Kind::Container, name, labels));
    let mut answer = Vec::with_capacity(found.len());
    for container in &found {
        let mut item = summary(&daemon, container);
        item.names.extend(links.get(&item.id).into_iter().flatten().map(|name| format!("/{name}")));
        mesh::add_to_summary(&daemon, container, &mut item);
        item.health = call.since(52).then(|| view::health_summary(container));
        if !call.since(46) {
            item.host_config.annotations.clear();
        }
        if call.query.flag("size") {
            // A container that was just removed or cannot be measured must not fail the whole list.
            match daemon.engine.containers.size(container.id.as_str()).await {
                Ok(size) => (item.size_rw, item.size_root_fs) = (Some(size.rw), Some(size.root_fs)),
                Err(error) => {
                    tracing::warn!(
                        container = container.name,
                        error = error.full_message(),
                        "failed to compute the container size"
                    )
                }
            }
        }
        answer.push(item);
    }
    stream::json(&answer)
}

async fn inspect(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let container = daemon.engine.containers.get(&id)?;
    let mut answer = view::inspect(&container);
    mesh::add_to_inspection(&daemon, &container, &mut answer);
    if call.since(52) {
        answer.config.mac_address.clear();
    } else {
        view::add_legacy_fields(&container, &mut answer);
    }
    if !call.since(45) {
        view::add_old_aliases(&mut answer);
    }
    if call.query.flag("size") {
        let size = daemon.engine.containers.size(container.id.as_str()).await?;
        (answer.size_rw, answer.size_root_fs) = (Some(size.rw), Some(size.root_fs));
    }
    stream::json(&answer)
}

/// Handles `docker inspect CONTAINER/ALIAS` by inspecting the linked container.
///
/// If the caller may not see one of the two containers, returns 404 instead of 403. The client also tries
/// this route for an image name such as `team/app`. After a 403, the client would give up without looking for
/// the image.
async fn inspect_link(
    daemon: Shared,
    principal: Principal,
    Path((parent, alias)): Path<(String, String)>,
    call: RequestContext,
) -> Reply {
    let containers = &daemon.engine.containers;
    let seen = |reference: &str| {
        let found = containers.get(reference).ok();
        found
            .filter(|it| principal.sees(Kind::Container, &it.name, &it.spec.program.labels))
            .map(|it| it.id.to_string())
    };
    let linked = seen(&parent).and_then(|parent| seen(&containers.linked_as(&parent, &alias)?));
    let linked = linked.ok_or_else(|| ApiError::not_found(format!("No such container: {parent}/{alias}")))?;
    inspect(daemon, PinnedId(linked), call).await
}

async fn create(
    daemon: Shared,
    principal: Principal,
    call: RequestContext,
    JsonWithWarnings(mut body, ignored): JsonWithWarnings<CreateBody>,
) -> Reply {
    if body.config == Default::default() {
        return Err(ApiError::bad_request("config cannot be empty in order to create a container"));
    }
    for_older_clients(&daemon, &call, &mut body)?;
    choose_network(&mut body);
    let mut warnings = ignored;
    if !body.host_config.cgroup.is_empty() {
        warnings.push("Cgroup has no effect: use CgroupParent".to_owned());
    }
    // Since API 1.44, `ro` also applies to submounts.
    let read_only = if call.since(44) { ReadOnlyDepth::All } else { ReadOnlyDepth::Top };
    let endpoints = body.networking_config.endpoints_config.into_iter();
    let read = |(network, settings): (String, Option<EndpointSettings>)| {
        Ok((network, gantry_api::config::endpoint(settings.unwrap_or_default())?))
    };
    let request = CreateRequest {
        name: call.query.text("name").map(str::to_owned),
        image_id: None,
        anonymous_volumes: None,
        platform: call.query.text("platform").map(str::to_owned),
        spec: gantry_api::config::spec(body.config, body.host_config, read_only)?,
        networks: endpoints.map(read).collect::<Result<_, Invalid>>()?,
        files: Vec::new(),
    };
    warnings.extend(volumes::check(&daemon, &principal, &request.spec).await?);
    warnings.extend(super::diagnostics::blocked_container_ports(&daemon, &request.spec));
    let created = admission::container::create(&daemon.authorizer, &principal, request).await?;
    let warnings = created.warnings.into_iter().chain(warnings).collect();
    let answer = CreateResponse { id: created.id.to_string(), warnings };
    stream::with_status(StatusCode::CREATED, &answer)
}

/// If the request uses the default network mode and has no links, sets the network mode to the first network
/// in `EndpointsConfig`. Without this step, the container would also join the default network. A container
/// meant only for an internal network would then have a route to the outside.
fn choose_network(body: &mut CreateBody) {
    let (mode, endpoints) = (&mut body.host_config.network_mode, &body.networking_config.endpoints_config);
    let is_mode =
        |name: &String| matches!(name.as_str(), "default" | "bridge" | "host") || name.contains(':');
    if matches!(mode.as_str(), "" | "default")
        && body.host_config.links.is_empty()
        && !endpoints.keys().any(is_mode)
        && let Some(first) = endpoints.keys().next()
    {
        mode.clone_from(first);
    }
}

/// Applies the defaults and restrictions of older API versions.
fn for_older_clients(daemon: &Daemon, call: &RequestContext, body: &mut CreateBody) -> Result<(), ApiError> {
    if !call.since(44) && body.networking_config.endpoints_config.len() > 1 {
        return Err(ApiError::bad_request("Container cannot be created with multiple network endpoints"));
    }
    if !call.since(40) && body.host_config.ipc_mode.is_empty() {
        "shareable".clone_into(&mut body.host_config.ipc_mode);
    }
    if !call.since(41) && body.host_config.cgroupns_mode.is_empty() && daemon.host.cgroup_version == 1 {
        "host".clone_into(&mut body.host_config.cgroupns_mode);
    }
    Ok(())
}

async fn rename(daemon: Shared, principal: Principal, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let name = call
        .query
        .text("name")
        .ok_or_else(|| ApiError::bad_request("Neither old nor new names may be empty"))?;
    if !principal.is_unlimited() {
        let labels = &daemon.engine.containers.get(&id)?.spec.program.labels;
        principal.require(&Operation::new(
            Verb::Update,
            Kind::Container,
            name.trim_start_matches('/'),
            labels,
        ))?;
    }
    daemon.engine.containers.rename(&id, name).await?;
    stream::empty(StatusCode::NO_CONTENT)
}

async fn update(
    daemon: Shared,
    principal: Principal,
    Path(reference): Path<String>,
    call: RequestContext,
    JsonWithWarnings(mut body, ignored): JsonWithWarnings<UpdateBody>,
) -> Reply {
    if !call.since(40) {
        // Before API 1.40, an update could not change the PID limit.
        body.resources.pids_limit = None;
    }
    let container = daemon.engine.containers.get(&reference)?;
    let resource = Resource::container(&container);
    // `gantry compose stop --timeout` sets the timeout first, because the managers stop the container.
    let is_only_timeout =
        body.stop_timeout.is_some_and(|seconds| (0..=MAX_OPERATOR_STOP_TIMEOUT).contains(&seconds))
            && body.restart_policy.is_none()
            && body.resources == Resources::default();
    let verb = if is_only_timeout && !principal.may(&resource.operation(Verb::Update)) {
        Verb::Operate
    } else {
        Verb::Update
    };
    principal.audit_event.is_about(verb.as_str(), resource.kind.as_str(), &resource.name);
    principal.require(&resource.operation(verb))?;
    if admission::host::has_priority(&body.resources) {
        admission::Admission::new(&daemon.authorizer, &principal, &resource.labels)
            .part(Kind::Privileged, "priority")?;
    }
    if !principal.is_unlimited() && body.resources != Default::default() {
        // Quotas are computed from the service spec, so a direct update would bypass them.
        let labels = &container.spec.program.labels;
        // An init container has only the ID of its service.
        let service_id = labels.get(gantry_executor::LABEL_SERVICE_ID);
        if let Some(service) = labels.get(gantry_executor::LABEL_SERVICE_NAME).or(service_id) {
            return Err(ApiError::denied(format!(
                "cannot update the resources of container {} because it belongs to service {service}. Use \
                 `gantry service update {service}` instead",
                container.name
            )));
        }
    }
    let policy = body.restart_policy.filter(|policy| !policy.name.is_empty());
    let restart = policy.as_ref().map(gantry_api::config::restart_policy).transpose()?;
    let stop_timeout = body.stop_timeout.map(StopTimeout::from_seconds);
    let update = UpdateRequest { resources: body.resources, restart, stop_timeout };
    let mut warnings = daemon.engine.containers.update(&resource.id, update).await?;
    warnings.extend(ignored);
    stream::json(&WarningsResponse { warnings })
}

async fn prune(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let filters = call.query.filters()?.only(&["until", "label", "label!"])?;
    // Spare task containers that have not started yet. They may be waiting, for example for their predecessor
    // to stop.
    let ended_tasks: BTreeSet<String> = daemon
        .engine
        .containers
        .list()
        .iter()
        .filter(|view| matches!(view.state.status, ContainerStatus::Exited | ContainerStatus::Dead))
        .filter_map(|view| view.spec.program.labels.get(LABEL_TASK_ID).cloned())
        // A finished init container records that its step need not be repeated.
        .filter(|label| gantry_executor::task_id(label) == label)
        .collect();
    let pruned = daemon
        .engine
        .containers
        .prune_among(&filters.to_lists(), |name, labels| {
            labels.get(LABEL_TASK_ID).is_none_or(|task| ended_tasks.contains(task))
                && principal.may(&Operation::new(Verb::Delete, Kind::Container, name, labels))
        })
        .await?;
    let containers_deleted = (!pruned.removed.is_empty()).then_some(pruned.removed);
    stream::json(&ContainersPruned { containers_deleted, space_reclaimed: pruned.space_reclaimed })
}
