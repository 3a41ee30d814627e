//! What clients need to run applications beside the API of services.
//!
//! `POST /gantry/applications/NAME/lock`: only one client at a time changes an application.
//!
//! The client has the lock for as long as it reads the answer. So a client that is killed lets go of it. On a
//! cluster, clients ask the leader's node.

use crate::daemon::Shared;
use crate::routing::{Routes, post};
use axum::extract::Path;
use bytes::Bytes;
use futures_util::{StreamExt, future, stream as streams};
use gantry_api::container::{CreateBody, CreateResponse};
use gantry_auth::{Principal, admission};
use gantry_engine::CreateRequest;
use gantry_http_server::{ApiError, Json, Reply, RequestContext, stream};
use gantry_model::container::ReadOnlyDepth;
use gantry_model::service::ServiceSpec;
use gantry_rbac::{Kind, Verb};
use http::StatusCode;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/applications/{name}/lock", post(lock))
        .route("/gantry/services/containers", post(create))
}

/// Body of `POST /gantry/services/containers`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct OneOffBody {
    /// The service whose containers this one is like.
    service: ServiceSpec,
    /// What differs, as in `POST /containers/create`.
    container: CreateBody,
    /// Whether it has the service's names in its networks, too.
    use_aliases: bool,
}

/// Creates a container that is like those of a service, but belongs to no task.
async fn create(
    daemon: Shared,
    principal: Principal,
    call: RequestContext,
    Json(mut body): Json<OneOffBody>,
) -> Reply {
    if !body.use_aliases {
        body.service.task_template.networks.iter_mut().for_each(|network| network.aliases.clear());
    }
    let CreateBody { config, host_config, .. } = body.container;
    let asked = CreateRequest {
        name: call.query.text("name").map(str::to_owned),
        image_id: None,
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
    let request = gantry_executor::single(&daemon.engine, body.service, asked, &state, &daemon.name);
    let request = request.map_err(|error| ApiError::bad_request(error.to_string()))?;
    let created = admission::container::create(&daemon.authorizer, &principal, request).await?;
    let answer = CreateResponse { id: created.id.to_string(), warnings: created.warnings };
    stream::with_status(StatusCode::CREATED, &answer)
}

/// Answers with an empty line as soon as the client has the lock. Without `wait=1`, it is refused if another client has
/// it.
async fn lock(daemon: Shared, principal: Principal, Path(name): Path<String>, call: RequestContext) -> Reply {
    if !principal.is_unlimited() {
        admission::release::application(&principal, &*daemon.cluster.state().await?, &name, Verb::Operate)?;
    }
    let lock = daemon.state.applications.get(&name);
    let taken = Arc::clone(&lock).try_lock_owned();
    if taken.is_err() && !call.query.flag("wait") {
        return Err(ApiError::conflict(format!("somebody else is changing the application {name}")));
    }
    let line = || Ok(Bytes::from_static(b"\n"));
    let got = async move {
        match taken {
            Ok(guard) => guard,
            Err(_) => lock.lock_owned().await,
        }
    };
    // The end of the connection drops the stream, and with it the guard.
    let held = streams::once(got).flat_map(move |guard| {
        streams::iter([line()]).chain(streams::once(async move {
            let _guard = guard;
            future::pending().await
        }))
    });
    Ok(stream::chunks("text/plain", held))
}
