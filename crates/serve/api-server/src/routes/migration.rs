//! The endpoints below `/gantry/migration`; [`gantry_api::migration`] lists them.

use crate::daemon::Shared;
use crate::routing::{Routes, get, post};
use gantry_api::migration::Request;
use gantry_http_server::{ApiError, Json, Reply, RequestContext, progress, stream};

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/migration", get(status).post(switch))
        .route("/gantry/migration/plan", post(plan))
        .route("/gantry/migration/back", post(back))
        .route("/gantry/migration/finish", post(finish))
}

async fn status(daemon: Shared) -> Reply {
    stream::json(&daemon.migrations.status().map_err(api_error)?)
}

async fn plan(daemon: Shared, Json(request): Json<Request>) -> Reply {
    stream::json(&daemon.migrations.plan(&request).await.map_err(api_error)?)
}

async fn switch(daemon: Shared, Json(request): Json<Request>) -> Reply {
    progress::run(
        |reports| async move { daemon.migrations.switch(request, reports).await.map_err(api_error) },
    )
    .await
}

async fn back(daemon: Shared, call: RequestContext) -> Reply {
    let force = call.query.flag("force");
    progress::run(|reports| async move { daemon.migrations.back(force, reports).await.map_err(api_error) })
        .await
}

async fn finish(daemon: Shared) -> Reply {
    progress::run(|reports| async move { daemon.migrations.finish(reports).await.map_err(api_error) }).await
}

fn api_error(error: gantry_migration::Error) -> ApiError {
    match error {
        gantry_migration::Error::Refused(reason) => ApiError::conflict(reason),
        error => ApiError::internal(gantry_model::error::chain(&error)),
    }
}
