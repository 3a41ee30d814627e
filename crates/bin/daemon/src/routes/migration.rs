//! The endpoints below `/gantry/migration`; [`gantry_api::migration`] lists them.

use crate::daemon::Shared;
use crate::http::routing::{Routes, get, post};
use crate::http::{Json, Reply, RequestContext, progress, stream};
use gantry_api::migration::Request;

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/migration", get(status).post(switch))
        .route("/gantry/migration/plan", post(plan))
        .route("/gantry/migration/back", post(back))
        .route("/gantry/migration/finish", post(finish))
}

async fn status(daemon: Shared) -> Reply {
    stream::json(&daemon.migrations.status()?)
}

async fn plan(daemon: Shared, Json(request): Json<Request>) -> Reply {
    stream::json(&daemon.migrations.plan(&request).await?)
}

async fn switch(daemon: Shared, Json(request): Json<Request>) -> Reply {
    progress::run(|reports| async move { Ok(daemon.migrations.switch(request, reports).await?) }).await
}

async fn back(daemon: Shared, call: RequestContext) -> Reply {
    let force = call.query.flag("force");
    progress::run(|reports| async move { Ok(daemon.migrations.back(force, reports).await?) }).await
}

async fn finish(daemon: Shared) -> Reply {
    progress::run(|reports| async move { Ok(daemon.migrations.finish(reports).await?) }).await
}
