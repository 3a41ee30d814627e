//! Endpoints that Gantry does not support yet. They return an explicit error instead of "page not found".

use crate::routing::Routes;
use gantry_endpoints::docker;
use gantry_http_server::ApiError;

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<docker::ListCheckpoints, _>(checkpoints)
        .raw_endpoint::<docker::CreateCheckpoint, _>(checkpoints)
        .raw_endpoint::<docker::RemoveCheckpoint, _>(checkpoints)
}

async fn checkpoints() -> ApiError {
    ApiError::not_implemented("checkpoints are not supported")
}
