//! The `/services` endpoints.

mod conflicts;
pub(super) mod deploy;
mod dry_run;
mod extensions;
pub(super) mod image_updates;
mod objects;
mod one_off;
pub(super) mod operations;
mod passwords;
mod ports;
mod preflight;
pub(super) mod removal;

use super::swarm::version;
use super::tasks::log_stream;
use crate::daemon::{Daemon, Shared};
use crate::routing::Routes;
use gantry_api::config::host_options;
use gantry_api::filters::Filters;
use gantry_auth::resource::{Resource, sees_service};
use gantry_auth::{PinnedId, Principal, admission};
use gantry_cluster::{ErrorKind, RegistryAuthFrom, Rollback};
use gantry_endpoints::applications::{AbortServiceUpdate, PromoteService, WaitUntilSettled};
use gantry_endpoints::docker;
use gantry_endpoints::internal::CheckTask;
use gantry_http_server::{ApiError, JsonWithWarnings, Reply, RequestContext, stream};
use gantry_model::container::Log;
use gantry_model::http_ingress;
use gantry_model::service::{LogDriver, Service, ServiceSpec, TaskRestartPolicy, UpdateConfig};
use gantry_model::{function, job, team};
use gantry_planner::status::service_status;
use gantry_planner::volume::change;
use gantry_rbac::{Kind, Verb};
use gantry_telemetry::span;
use http::StatusCode;
use serde_json::json;

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<docker::ListServices, _>(list)
        .raw_endpoint::<docker::CreateService, _>(create)
        .raw_endpoint::<docker::InspectService, _>(inspect)
        .raw_endpoint::<docker::RemoveService, _>(remove)
        .raw_endpoint::<docker::UpdateService, _>(update)
        .raw_endpoint::<docker::ServiceLogs, _>(logs)
        .raw_endpoint::<CheckTask, _>(preflight::answer)
        .endpoint(settled)
        .endpoint(promote)
        .endpoint(abort)
        .merge(one_off::routes())
}

/// How many random names are tried for a service before the last error is returned.
const NAME_ATTEMPTS: u32 = 200;
/// The filters that `GET /services` accepts.
const FILTERS: [&str; 5] = ["id", "label", "mode", "name", "runtime"];

async fn list(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let filters = call.query.filters()?.only(&FILTERS)?;
    let mut found = daemon.cluster.services().await?;
    found.retain(|service| matches(&filters, service) && sees_service(&principal, &service.spec));
    if call.query.strict_flag("status")? {
        let state = daemon.cluster.state().await?;
        for service in &mut found {
            service.service_status = Some(service_status(&state, service));
        }
    }
    stream::json(&found)
}

fn matches(filters: &Filters, service: &Service) -> bool {
    filters.prefix("id", service.id.as_str())
        && filters.prefix("name", &service.spec.name)
        && filters.exact("mode", service.spec.mode.as_str())
        && filters.exact("runtime", "container")
        && filters.labels(&service.spec.labels)
}

async fn inspect(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let mut service = daemon.cluster.service(&id).await?;
    if call.query.strict_flag("insertDefaults")? {
        insert_defaults(&mut service.spec);
    } else if !call.is_own_client {
        extensions::show_scale(&mut service);
    }
    stream::json(&service)
}

/// Fills unset spec fields with the managers' defaults.
fn insert_defaults(spec: &mut ServiceSpec) {
    if !spec.mode.is_job() {
        spec.update_config.get_or_insert_with(UpdateConfig::standard);
        spec.rollback_config.get_or_insert_with(UpdateConfig::standard);
    }
    spec.task_template.restart_policy.get_or_insert_with(TaskRestartPolicy::standard);
    if let Some(container) = &mut spec.task_template.container_spec {
        container.stop_grace_period.get_or_insert(10_000_000_000);
    }
}

/// Copies the client's registry credentials into the container spec, where nodes read them.
fn take_auth(spec: &mut ServiceSpec, call: &RequestContext) {
    if let (Some(container), Some(auth)) = (&mut spec.task_template.container_spec, call.raw_auth()) {
        container.pull_auth = Some(auth);
    }
}

/// Validates and completes a new service's spec before it is sent to the leader.
pub(super) async fn prepare(
    daemon: &Daemon,
    call: &RequestContext,
    spec: &mut ServiceSpec,
) -> Result<(), ApiError> {
    clean(spec);
    check_host(daemon, spec)?;
    ports::settle(daemon, spec, None).await?;
    take_auth(spec, call);
    Ok(())
}

async fn create(
    daemon: Shared,
    principal: Principal,
    call: RequestContext,
    JsonWithWarnings(mut spec, mut ignored): JsonWithWarnings<ServiceSpec>,
) -> Reply {
    admission::service::write(&daemon.authorizer, &principal, &mut spec, None).await?;
    prepare(&daemon, &call, &mut spec).await?;
    ignored.extend(without_effect(&spec));
    ignored.extend(routing_warnings(&daemon, &spec));
    ignored.extend(check_data(&daemon, &principal, &spec).await?);
    let named = !spec.name.is_empty();
    let mut attempt = 0;
    let cluster = daemon.cluster.on_behalf_of(span::current());
    let (id, warnings) = loop {
        if !named {
            spec.name = made_up_name(attempt)?;
        }
        match cluster.create_service(spec.clone()).await {
            // Another service already has this random name.
            Err(error) if !named && error.kind == ErrorKind::AlreadyExists && attempt < NAME_ATTEMPTS => {
                attempt += 1;
            }
            other => break other?,
        }
    };
    ignored.extend(warnings);
    let warnings = (!ignored.is_empty()).then_some(ignored);
    stream::with_status(StatusCode::CREATED, &json!({ "ID": id, "Warnings": warnings }))
}

/// Refuses a new service that is probably a renamed writer, and warns about data that it does not inherit.
async fn check_data(
    daemon: &Daemon,
    principal: &Principal,
    spec: &ServiceSpec,
) -> Result<Option<String>, ApiError> {
    let Some(known) = daemon.cluster.known_state() else { return Ok(None) };
    // This manager may not know yet that `--prune` has removed the other service.
    if change::rename_refusal(&known, spec).is_some()
        && let Some(reason) = change::rename_refusal(&*daemon.cluster.state().await?, spec)
    {
        return Err(ApiError::conflict(reason));
    }
    // The volume or the other service may be another team's.
    let warning =
        || change::second_writer_warning(&known, spec).or_else(|| change::leftover_warning(&known, spec));
    Ok(principal.is_unlimited().then(warning).flatten())
}

/// Returns warnings for settings that nodes accept but ignore.
fn without_effect(spec: &ServiceSpec) -> Vec<String> {
    let Some(container) = &spec.task_template.container_spec else { return Vec::new() };
    let privileges = container.privileges.as_ref();
    let given = [
        ("Isolation", !matches!(container.isolation.as_str(), "" | "default")),
        (
            "CredentialSpec",
            privileges.is_some_and(|p| p.credential_spec.as_ref().is_some_and(|c| *c != Default::default())),
        ),
    ];
    let given =
        given.iter().filter(|(_, given)| *given).map(|(name, _)| format!("{name} has no effect on Linux"));
    given.collect()
}

/// Returns warnings for unknown `gantry.*` labels, for labels that the reverse proxy does not support, and
/// for ports that this node's firewall blocks.
fn routing_warnings(daemon: &Daemon, spec: &ServiceSpec) -> Vec<String> {
    let state = daemon.cluster.known_state().unwrap_or_default();
    let blocked = super::diagnostics::blocked_service_ports(daemon, spec);
    [unknown_labels(spec), super::ingress_config::label_warnings(&state, &[spec]), blocked].concat()
}

fn unknown_labels(spec: &ServiceSpec) -> Vec<String> {
    let is_unknown = |key: &&String| {
        key.starts_with("gantry.")
            && !gantry_compose::labels::is_service_label(key)
            && !key.starts_with("gantry.http.")
            && !key.starts_with(http_ingress::SCALE_PREFIX)
            && *key != gantry_compose::application::LABEL_SCALE
            && !function::is_label(key)
            && !gantry_model::handover::is_label(key)
            && !key.starts_with(job::PREFIX)
            && !key.starts_with(gantry_model::update_strategy::PREFIX)
            && ![team::TEAM_LABEL, team::SCHEDULER_LABEL].contains(&key.as_str())
            && ![
                gantry_model::service::LIFECYCLE_LABEL,
                job::SINGLETON_LABEL,
                gantry_model::qos_class::LABEL,
                gantry_model::fault::EXEMPT_LABEL,
            ]
            .contains(&key.as_str())
    };
    spec.labels
        .keys()
        .filter(is_unknown)
        .map(|key| format!("label {key} is not recognized by Gantry"))
        .collect()
}

/// Generates a random name for an unnamed service or socket.
pub(super) fn made_up_name(attempt: u32) -> Result<String, ApiError> {
    let mut random = [0u8; 2];
    getrandom::fill(&mut random)
        .map_err(|error| ApiError::internal(format!("failed to generate a name: {error}")))?;
    Ok(gantry_model::names::pick(random, attempt))
}

/// Validates a service's host and log options up front, so that invalid options produce an error instead of a
/// task that never starts.
fn check_host(daemon: &Daemon, spec: &ServiceSpec) -> Result<(), ApiError> {
    let container = spec.task_template.container_spec.as_ref();
    container.and_then(|container| container.host.as_deref()).map(host_options).transpose()?;
    if let Some(LogDriver { name, options }) = spec.task_template.log_driver.clone() {
        gantry_engine::check_log_options(&Log { driver: name, options }, daemon.engine.config())?;
    }
    Ok(())
}

/// Removes fields that only the managers may write.
fn clean(spec: &mut ServiceSpec) {
    if let Some(container) = &mut spec.task_template.container_spec {
        container.pull_auth = None;
    }
}

async fn update(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    call: RequestContext,
    JsonWithWarnings(mut spec, mut ignored): JsonWithWarnings<ServiceSpec>,
) -> Reply {
    clean(&mut spec);
    check_host(&daemon, &spec)?;
    // This probes host ports, so skip it for callers without update permission, who can only scale.
    if [Kind::Service, Kind::Job].into_iter().any(|kind| principal.permissions.reach(Verb::Update, kind)) {
        ports::settle(&daemon, &mut spec, Some(&id)).await?;
    }
    let rollback = match call.query.text("rollback") {
        // Newer clients always send this parameter.
        None | Some("none") => Rollback::No,
        Some("previous") => Rollback::Previous,
        Some(other) => return Err(ApiError::bad_request(format!("unrecognized rollback option {other}"))),
    };
    let old = daemon.cluster.service(&id).await?;
    let may_update = principal.may(&Resource::service(&old).operation(Verb::Update));
    if !call.since(52) {
        extensions::keep_swap(&mut spec, &old);
    }
    // A rollback ignores the spec.
    if !call.is_own_client && rollback == Rollback::No {
        ignored.extend(extensions::complete(&mut spec, &old)?);
        // A user who may only restart the service must not change its image.
        if may_update {
            let resolve = |name: &str| daemon.images.resolve(name).ok().map(|id| id.to_string());
            ignored.extend(extensions::follow_tag(&mut spec, &old, resolve));
        }
    }
    match rollback {
        Rollback::No => {
            admission::service::write(&daemon.authorizer, &principal, &mut spec, Some(&old)).await?
        }
        Rollback::Previous => admission::service::roll_back(&daemon.authorizer, &principal, &old).await?,
    }
    // The admission decision holds only for this version of the service.
    if !principal.is_unlimited() && !old.was_read_at(version(&call)?) {
        return Err(gantry_cluster::Error::out_of_sequence().into());
    }
    let id = old.id.to_string();
    // A user who may only scale the service must not replace its registry credentials.
    if may_update {
        take_auth(&mut spec, &call);
    }
    ignored.extend(without_effect(&spec));
    ignored.extend(routing_warnings(&daemon, &spec));
    let from = match call.query.text("registryAuthFrom") {
        None | Some("spec") => RegistryAuthFrom::Spec,
        Some("previous-spec") if !may_update => RegistryAuthFrom::Spec,
        Some("previous-spec") => RegistryAuthFrom::PreviousSpec,
        Some(other) => {
            return Err(ApiError::bad_request(format!("unsupported registryAuthFrom value: {other}")));
        }
    };
    let cluster = daemon.cluster.on_behalf_of(span::current());
    let warnings = cluster.update_service(&id, version(&call)?, spec, from, rollback).await?;
    ignored.extend(warnings);
    let warnings = (!ignored.is_empty()).then_some(ignored);
    stream::json(&json!({ "Warnings": warnings }))
}

async fn promote(daemon: Shared, PinnedId(id): PinnedId, _: PromoteService) -> Result<(), ApiError> {
    Ok(daemon.cluster.promote_service(&id).await?)
}

/// Rolls a service back, but only if its update has not been promoted.
async fn abort(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    _: AbortServiceUpdate,
) -> Result<(), ApiError> {
    let service = daemon.cluster.service(&id).await?;
    if service.staged_update.is_none() {
        return Err(ApiError::bad_request(format!(
            "cannot abort the update of service {0}: it has no blue-green or canary update in progress. To \
             revert any other update, run `gantry service rollback {0}`",
            service.spec.name
        )));
    }
    admission::service::roll_back(&daemon.authorizer, &principal, &service).await?;
    let Service { id, version, spec, .. } = service;
    let cluster = daemon.cluster.on_behalf_of(span::current());
    cluster.update_service(id.as_str(), version, spec, RegistryAuthFrom::Spec, Rollback::Previous).await?;
    Ok(())
}

/// Handles `POST /gantry/settled`, which waits until published ports and DNS names route to the currently
/// running tasks.
async fn settled(daemon: Shared, _: WaitUntilSettled) -> Result<(), ApiError> {
    daemon.cluster.settle().await?;
    Ok(())
}

async fn remove(daemon: Shared, PinnedId(id): PinnedId) -> Reply {
    daemon.cluster.remove_service(&id).await?;
    stream::empty(StatusCode::OK)
}

async fn logs(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let service = daemon.cluster.service(&id).await?;
    let tty = service.spec.task_template.container_spec.as_ref().is_some_and(|container| container.tty);
    let (options, shape) = log_stream(&call, tty)?;
    let messages = daemon.cluster.service_logs(service.id.as_str(), options).await?;
    Ok(shape.respond(messages, &call))
}
