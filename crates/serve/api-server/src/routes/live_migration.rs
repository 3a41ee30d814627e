//! Live migration endpoints (docs/guides/live-updates.md). A client sends `POST /gantry/tasks/{id}/move` to a
//! manager, which then calls `/gantry/moves` on the source and target nodes.

use crate::daemon::Shared;
use crate::routing::{Params, Routes};
use axum::body::Body;
use axum::extract::Path;
use gantry_auth::PinnedId;
use gantry_endpoints::applications::{LiveMigrationResult, MoveTask};
use gantry_endpoints::internal::{
    CheckLiveMigration, CheckpointContainer, RestoreContainer, ResumeContainer,
};
use gantry_http_server::{ApiError, Reply, body, stream};
use gantry_planner::live_migration::MAX_FREEZE_DURATION;
use http::StatusCode;
use std::time::Duration;

pub(super) fn routes() -> Routes {
    Routes::default()
        .endpoint(move_task)
        .endpoint(check)
        .raw_endpoint::<CheckpointContainer, _>(depart)
        .raw_endpoint::<RestoreContainer, _>(arrive)
        .endpoint(resume)
}

/// Parses the `timeout` parameter, which limits how long the task is frozen.
fn timeout(text: &str, most: Duration) -> Result<Duration, ApiError> {
    let time = gantry_model::duration::parse(text).ok().filter(|time| !time.is_zero() && *time <= most);
    time.ok_or_else(|| {
        ApiError::bad_request(format!(
            "invalid timeout {text:?}: expected a positive duration of at most {most:?}"
        ))
    })
}

async fn move_task(
    daemon: Shared,
    PinnedId(task): PinnedId,
    request: MoveTask,
) -> Result<LiveMigrationResult, ApiError> {
    let (node, timeout) = (request.node, timeout(&request.timeout, MAX_FREEZE_DURATION)?);
    // Spawn a task, so that the migration continues if the client disconnects.
    let moved =
        gantry_task::spawn(
            async move { crate::live_migration::execute(&daemon, &task, &node, timeout).await },
        );
    moved.await.map_err(|error| ApiError::internal(format!("failed to move the task: {error}")))?
}

/// Checks that the container can be migrated, and returns its image ID.
async fn check(
    daemon: Shared,
    CheckLiveMigration { container }: CheckLiveMigration,
) -> Result<String, ApiError> {
    daemon.engine.containers.check_live_migration(&container).await?;
    Ok(daemon.engine.containers.get(&container)?.image_id.map(|id| id.to_string()).unwrap_or_default())
}

async fn depart(daemon: Shared, Params(request): Params<CheckpointContainer>) -> Reply {
    let limit = timeout(&request.timeout, MAX_FREEZE_DURATION + crate::live_migration::FREEZE_MARGIN)?;
    let archive = daemon.engine.containers.depart(&request.container, request.migration, limit).await?;
    Ok(stream::tar(tokio::fs::File::from_std(archive)))
}

async fn arrive(daemon: Shared, Path(container): Path<String>, archive: Body) -> Reply {
    daemon.engine.containers.arrive(&container, body::blocking(body::reader(archive))).await?;
    stream::empty(StatusCode::NO_CONTENT)
}

async fn resume(
    daemon: Shared,
    ResumeContainer { container, migration }: ResumeContainer,
) -> Result<(), ApiError> {
    daemon.engine.containers.resume(&container, Some(migration)).await?;
    Ok(())
}
