//! One-off containers, as created by `compose run`. They use a service's configuration but do not belong to a
//! task.
//!
//! A one-off container must run on the node that holds the service's data, which may be a worker. The manager
//! admits the service and resolves its secrets, and the target node then admits the container for the same
//! client.

use crate::daemon::{Daemon, Shared};
use crate::routing::Routes;
use gantry_api::container::CreateBody;
use gantry_api::error::ErrorBody;
use gantry_auth::{Principal, admission, forwarded_identity};
use gantry_endpoints::Endpoint;
use gantry_endpoints::applications::{CreateOneOffContainer, OneOffContainer, OneOffCreated};
use gantry_endpoints::internal::{CreateForwardedContainer, EnsureImages};
use gantry_engine::CreateRequest;
use gantry_executor::OneOffData;
use gantry_http_server::{ApiError, Json, Reply, stream};
use gantry_model::container::ReadOnlyDepth;
use gantry_model::error::chain;
use gantry_model::node::{Node, NodeState};
use gantry_model::service::ContainerSpec;
use gantry_model::service::LABEL_STACK;
use gantry_model::team::{TEAM_LABEL, team_of};
use gantry_planner::volume::Location;
use gantry_planner::volume::pin::locate_one_off;
use gantry_rbac::Kind;
use gantry_resources::volume::Volume;
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tokio::net::UnixStream;

/// The maximum size in bytes of a node's response, which contains only an ID and warnings.
const MAX_RESPONSE_SIZE: usize = 1 << 20;

pub(super) fn routes() -> Routes {
    Routes::default()
        .endpoint(create)
        .raw_endpoint::<EnsureImages, _>(ensure_images)
        .raw_endpoint::<CreateForwardedContainer, _>(create_forwarded)
}

/// Everything that a node needs to create the container.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Resolved {
    name: Option<String>,
    body: OneOffContainer,
    data: OneOffData,
}

async fn create(
    daemon: Shared,
    principal: Principal,
    CreateOneOffContainer { name, mut body }: CreateOneOffContainer,
) -> Result<OneOffCreated, ApiError> {
    if !body.use_aliases {
        body.service.task_template.networks.iter_mut().for_each(|network| network.aliases.clear());
    }
    let state = daemon.cluster.state().await?;
    principal.own(Kind::Container, name.as_deref().unwrap_or_default(), &mut body.service.labels, None)?;
    let team = team_of(&body.service.labels).to_owned();
    // The node would otherwise choose among the teams of a user again.
    body.container.config.labels.insert(TEAM_LABEL.to_owned(), team.clone());
    if !principal.is_alone() {
        if let Some(application) = body.service.labels.get(LABEL_STACK) {
            admission::application::check_team(&principal, &state, application, &team)?;
        }
        admission::service::template(&daemon.authorizer, &principal, &state, &mut body.service)?;
    }
    let operation = format!("cannot create a container for service {}", body.service.name);
    let here = daemon.cluster.info().node_id;
    let location = locate_one_off(&state, &body.service, &here, daemon.cluster.now())
        .map_err(|reason| ApiError::conflict(format!("{operation}: {reason}")))?;
    let data = OneOffData::resolve(&state, &mut body.service);
    let resolved = Resolved { name, body, data };
    let Some(Location { node, volume }) = location.filter(|location| location.node.id != here) else {
        return create_here(&daemon, &principal, resolved).await;
    };
    let host = &node.description.hostname;
    if node.status.state != NodeState::Ready {
        let data = Volume::describe(&volume);
        return Err(ApiError::conflict(format!(
            "{operation}: {data} is on node {host}, which is down. Try again when the node is back up"
        )));
    }
    forward(&daemon, &principal, &node, &resolved).await.map_err(|error| {
        ApiError::new(error.status, format!("{operation} on node {host}: {}", error.message))
            .of_kind(error.kind)
    })
}

async fn create_here(
    daemon: &Daemon,
    principal: &Principal,
    Resolved { name, body, data }: Resolved,
) -> Result<OneOffCreated, ApiError> {
    gantry_executor::check_volume_owners(&daemon.engine, body.service.task_template.mounts())
        .map_err(|error| ApiError::conflict(error.to_string()))?;
    let user = admission::build::tenant(principal).id();
    if let Some((user, container)) = user.zip(body.service.task_template.container_spec.as_ref()) {
        daemon.puller.share_with(container, &user).map_err(|error| ApiError::unavailable(chain(&error)))?;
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
    let request = gantry_executor::single(&daemon.engine, body.service, asked, data, &daemon.name);
    let request = request.map_err(|error| ApiError::bad_request(error.to_string()))?;
    let created = admission::container::create(&daemon.authorizer, principal, request).await?;
    Ok(OneOffCreated { id: created.id.to_string(), warnings: created.warnings, node_id: None })
}

/// Creates the container on another node. That node uses the cluster's permissions to fetch the images, as it
/// does for a service task. It then uses the client's permissions to create the container.
async fn forward(
    daemon: &Daemon,
    principal: &Principal,
    node: &Node,
    resolved: &Resolved,
) -> Result<OneOffCreated, ApiError> {
    if let Some(container) = &resolved.body.service.task_template.container_spec {
        daemon.cluster.grant_images(node.id.clone(), container.clone()).await?;
        let connection = daemon.cluster.connect(node.id.as_str()).await?;
        post::<()>(connection, EnsureImages::OPERATION.path, encode(container)?).await?;
    }
    let mut connection = daemon.cluster.connect(node.id.as_str()).await?;
    forwarded_identity::forward_identity(&daemon.authorizer, principal, &mut connection).await?;
    let created: OneOffCreated =
        post(connection, CreateForwardedContainer::OPERATION.path, encode(resolved)?).await?;
    Ok(OneOffCreated { node_id: Some(node.id.clone()), ..created })
}

fn encode(body: &impl Serialize) -> Result<Vec<u8>, ApiError> {
    serde_json::to_vec(body).map_err(|error| failed(&error))
}

fn failed(error: &(impl std::error::Error + 'static)) -> ApiError {
    ApiError::unavailable(format!("failed to forward the request: {}", chain(error)))
}

/// Sends a `POST` request to a node, preserving the status and kind of an error response.
async fn post<T: DeserializeOwned>(connection: UnixStream, path: &str, body: Vec<u8>) -> Result<T, ApiError> {
    let called = gantry_http_client::call_over(connection, Method::POST, path, body, MAX_RESPONSE_SIZE).await;
    let (status, bytes) = called.map_err(|error| failed(&error))?;
    if status.is_success() {
        return serde_json::from_slice(&bytes).map_err(|error| failed(&error));
    }
    let refusal: ErrorBody = serde_json::from_slice(&bytes).map_err(|error| failed(&error))?;
    Err(ApiError::new(status, refusal.message).of_kind(refusal.kind))
}

async fn ensure_images(daemon: Shared, Json(container): Json<ContainerSpec>) -> Reply {
    daemon.puller.ensure_all(&container).await.map_err(|error| ApiError::unavailable(chain(&error)))?;
    stream::json(&())
}

async fn create_forwarded(daemon: Shared, principal: Principal, Json(resolved): Json<Resolved>) -> Reply {
    let created = create_here(&daemon, &principal, resolved).await?;
    stream::with_status(StatusCode::CREATED, &created)
}
