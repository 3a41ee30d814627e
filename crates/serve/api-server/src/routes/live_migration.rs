//! Moves of running tasks (docs/handover.md). `POST /gantry/tasks/{id}/move` asks a manager for one. That manager uses the
//! endpoints below `/gantry/moves` of the two nodes.

use crate::daemon::Shared;
use crate::routing::{Routes, get, post};
use axum::body::Body;
use axum::extract::Path;
use gantry_auth::PinnedId;
use gantry_http_server::{ApiError, Reply, RequestContext, body, stream};
use gantry_planner::live_migration::MAX_FREEZE_DURATION;
use http::StatusCode;
use std::time::Duration;

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/tasks/{id}/move", post(move_task))
        .route("/gantry/moves/{container}", get(check).post(depart).put(arrive).delete(resume))
}

/// The parameter `timeout`: how long the task may be frozen.
fn timeout(call: &RequestContext, most: Duration) -> Result<Duration, ApiError> {
    let text = call.query.required("timeout")?;
    let time = gantry_model::duration::parse(text).ok().filter(|time| !time.is_zero() && *time <= most);
    time.ok_or_else(|| ApiError::bad_request(format!("timeout {text:?} is no duration up to {most:?}")))
}

async fn move_task(daemon: Shared, PinnedId(task): PinnedId, call: RequestContext) -> Reply {
    let (node, timeout) = (call.query.required("node")?.to_owned(), timeout(&call, MAX_FREEZE_DURATION)?);
    // It goes on if the client is gone.
    let moved =
        gantry_task::spawn(
            async move { crate::live_migration::execute(&daemon, &task, &node, timeout).await },
        );
    stream::json(&moved.await.map_err(|error| ApiError::internal(format!("move a task: {error}")))??)
}

/// Answers with the id of the container's image.
async fn check(daemon: Shared, Path(container): Path<String>) -> Reply {
    daemon.engine.containers.check_live_migration(&container).await?;
    stream::json(&daemon.engine.containers.get(&container)?.image_id)
}

async fn depart(daemon: Shared, Path(container): Path<String>, call: RequestContext) -> Reply {
    let limit = timeout(&call, MAX_FREEZE_DURATION + crate::live_migration::FREEZE_MARGIN)?;
    let archive =
        daemon.engine.containers.depart(&container, call.query.required("move")?.to_owned(), limit).await?;
    Ok(stream::tar(tokio::fs::File::from_std(archive)))
}

async fn arrive(daemon: Shared, Path(container): Path<String>, archive: Body) -> Reply {
    daemon.engine.containers.arrive(&container, body::blocking(body::reader(archive))).await?;
    stream::empty(StatusCode::NO_CONTENT)
}

async fn resume(daemon: Shared, Path(container): Path<String>, call: RequestContext) -> Reply {
    daemon.engine.containers.resume(&container, Some(call.query.required("move")?.to_owned())).await?;
    stream::empty(StatusCode::NO_CONTENT)
}
