//! Endpoints that Gantry does not support yet. They say so clearly, instead of "page not found".

use crate::daemon::Daemon;
use crate::http::ApiError;
use axum::Router;
use axum::routing::any;
use std::sync::Arc;

/// The endpoints.
pub(super) fn routes() -> Router<Arc<Daemon>> {
    Router::new()
        .route("/containers/{id}/checkpoints", any(checkpoints))
        .route("/containers/{id}/checkpoints/{name}", any(checkpoints))
}

async fn checkpoints() -> ApiError {
    ApiError::not_implemented("checkpoints are not supported")
}
