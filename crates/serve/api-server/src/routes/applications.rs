//! The endpoints below `/gantry/applications`, and one-off containers of services.

use super::services::deploy;
use super::settings::{missing, state};
use crate::daemon::{Daemon, Shared};
use crate::routing::Routes;
use gantry_api::container::{CreateBody, CreateResponse};
use gantry_auth::{Principal, admission};
use gantry_endpoints::applications::{
    CancelDeployment, CreateOneOffContainer, GetSecretKey, InspectApplication,
};
use gantry_endpoints::internal::LockApplication;
use gantry_engine::CreateRequest;
use gantry_http_server::ApiError;
use gantry_model::container::ReadOnlyDepth;
use gantry_model::service::ServiceSpec;
use gantry_planner::State;
use gantry_planner::application;
use gantry_rbac::{Kind, Verb};
use gantry_resources::Resource;
use gantry_resources::application::{Application, ApplicationStatus, SecretKey};
use gantry_resources::volume::Volume;
use std::collections::BTreeMap;

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .endpoint(inspect)
        .endpoint(secret_key)
        .endpoint(deploy::check)
        .endpoint(deploy::submit)
        .endpoint(cancel)
        .endpoint(refuse_old_client)
        .endpoint(create)
}

/// Creates a container that is like those of a service, but belongs to no task.
async fn create(
    daemon: Shared,
    principal: Principal,
    CreateOneOffContainer { name, mut body }: CreateOneOffContainer,
) -> Result<CreateResponse, ApiError> {
    if !body.use_aliases {
        body.service.task_template.networks.iter_mut().for_each(|network| network.aliases.clear());
    }
    let CreateBody { config, host_config, .. } = body.container;
    let asked = CreateRequest {
        name,
        image_id: None,
        anonymous_volumes: None,
        platform: None,
        spec: gantry_api::config::spec(config, host_config, ReadOnlyDepth::All)?,
        networks: BTreeMap::new(),
        files: Vec::new(),
    };
    let state = daemon.cluster.state().await?;
    if !principal.is_unlimited() {
        principal.claim(
            Verb::Create,
            Kind::Container,
            asked.name.as_deref().unwrap_or_default(),
            &mut body.service.labels,
        )?;
        admission::service::template(&daemon.authorizer, &principal, &state, &mut body.service)?;
        // This container is made here and now, so its own admission sees all that it names.
        if let Some(container) = &mut body.service.task_template.container_spec {
            container.labels.retain(|key, _| !key.starts_with(gantry_engine::LABEL_SAME));
        }
    }
    check_volumes_are_here(&daemon, &state, &body.service)?;
    let request = gantry_executor::single(&daemon.engine, body.service, asked, &state, &daemon.name);
    let request = request.map_err(|error| ApiError::bad_request(error.to_string()))?;
    let created = admission::container::create(&daemon.authorizer, &principal, request).await?;
    let answer = CreateResponse { id: created.id.to_string(), warnings: created.warnings };
    Ok(answer)
}

/// Refuses to create an empty volume here if the service has its data on another node.
fn check_volumes_are_here(daemon: &Daemon, state: &State, service: &ServiceSpec) -> Result<(), ApiError> {
    for mount in service.task_template.mounts().iter().filter(|mount| mount.is_node_bound()) {
        let record = state.resources().get::<Volume>(&mount.source);
        let node = record.and_then(|record| state.node(&record.spec.node_id));
        if let Some(node) = node.map(|node| &node.description.hostname).filter(|node| **node != daemon.name) {
            return Err(ApiError::conflict(format!(
                "create a container of service {}: its volume {} is on node {node}. Use `gantry compose exec`, or `gantry --node {node} compose run` if that is a manager",
                service.name, mount.source
            )));
        }
    }
    Ok(())
}

/// Returns the status of the recent deployments.
async fn inspect(
    daemon: Shared,
    principal: Principal,
    InspectApplication { name }: InspectApplication,
) -> Result<ApplicationStatus, ApiError> {
    let state = state(&daemon).await?;
    let found = state.resources().get::<Application>(&name).ok_or_else(|| missing::<Application>(&name))?;
    admission::application::require(&principal, &state, &name, Verb::Read)?;
    Ok(application::with_progress(&state, found, daemon.cluster.now()))
}

async fn secret_key(
    daemon: Shared,
    principal: Principal,
    GetSecretKey { name }: GetSecretKey,
) -> Result<SecretKey, ApiError> {
    let state = state(&daemon).await?;
    principal.require_some(Verb::Create, Kind::Secret)?;
    admission::application::require(&principal, &state, &name, Verb::Update)?;
    Ok(application::secret_key(&state, &name))
}

/// Cancels the running deployment, if there is one.
async fn cancel(
    daemon: Shared,
    principal: Principal,
    CancelDeployment { name }: CancelDeployment,
) -> Result<(), ApiError> {
    principal.audit_event.is_about("cancel", Application::KIND, &name);
    admission::application::require(&principal, &*daemon.cluster.state().await?, &name, Verb::Operate)?;
    let user = principal.name();
    daemon.cluster.update_status::<Application>(&name, |_, status| status.cancel(&user)).await?;
    Ok(())
}

/// Clients of cluster feature version 0 deploy by themselves, and go on without a lock after a 404. They see no
/// releases here, so they would remove the secrets that those need.
async fn refuse_old_client(LockApplication { name }: LockApplication) -> Result<(), ApiError> {
    Err(ApiError::bad_request(format!(
        "change application {name}: this client is older than the cluster's leader: upgrade it"
    )))
}
