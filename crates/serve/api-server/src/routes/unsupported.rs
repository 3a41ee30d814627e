//! Endpoints that Gantry does not support yet. They return an explicit error instead of "page not found".

use crate::routing::{Routes, any};
use gantry_http_server::ApiError;

pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/containers/{id}/checkpoints", any(checkpoints))
        .route("/containers/{id}/checkpoints/{name}", any(checkpoints))
}

async fn checkpoints() -> ApiError {
    ApiError::not_implemented("checkpoints are not supported")
}
