//! The endpoints through which a node rollout upgrades and reboots this node.

use crate::daemon::Shared;
use crate::routing::{Params, Routes};
use axum::body::Body;
use gantry_endpoints::cluster::{RunHostAction, UploadPackage};
use gantry_executor::host_actions::HostActionError;
use gantry_http_server::{ApiError, Reply, body, stream};
use gantry_model::digest::Digest;
use gantry_model::error::chain;
use gantry_resources::node_rollout::ActionState;
use http::StatusCode;

pub(super) fn routes() -> Routes {
    Routes::default().raw_endpoint::<UploadPackage, _>(upload).endpoint(run)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, HostActionError> + Send + 'static,
) -> Result<T, ApiError> {
    let done =
        gantry_task::spawn_blocking(work).await.map_err(|error| ApiError::unavailable(chain(&error)))?;
    done.map_err(|error| match error {
        HostActionError::Io(..) => ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, chain(&error)),
        _ => ApiError::bad_request(chain(&error)),
    })
}

async fn upload(daemon: Shared, Params(request): Params<UploadPackage>, package: Body) -> Reply {
    let digest = Digest::parse(&request.digest).map_err(|error| ApiError::bad_request(error.to_string()))?;
    let content = body::blocking(body::reader(package));
    blocking(move || daemon.host_actions.store_package(&digest, content)).await?;
    stream::empty(StatusCode::NO_CONTENT)
}

async fn run(daemon: Shared, request: RunHostAction) -> Result<ActionState, ApiError> {
    let action = request.body.ok_or_else(|| ApiError::bad_request("the request names no action"))?;
    blocking(move || daemon.host_actions.run(&request.id, &action)).await
}
