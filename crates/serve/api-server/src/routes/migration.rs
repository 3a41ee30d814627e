//! The `/gantry/migration` endpoints; [`gantry_api::migration`] lists them.

use crate::daemon::Shared;
use crate::routing::{Params, Routes};
use gantry_api::migration::{Plan, Request, Status};
use gantry_endpoints::node::{
    FinishMigration, InspectMigration, PlanMigration, RevertMigration, StartMigration,
};
use gantry_http_server::{ApiError, Json, Reply, progress};

pub(super) fn routes() -> Routes {
    Routes::default()
        .endpoint(status)
        .endpoint(plan)
        .raw_endpoint::<StartMigration, _>(switch)
        .raw_endpoint::<RevertMigration, _>(back)
        .raw_endpoint::<FinishMigration, _>(finish)
}

async fn status(daemon: Shared, _: InspectMigration) -> Result<Option<Status>, ApiError> {
    daemon.migrations.status().map_err(api_error)
}

async fn plan(daemon: Shared, PlanMigration { body: request }: PlanMigration) -> Result<Plan, ApiError> {
    daemon.migrations.plan(&request).await.map_err(api_error)
}

async fn switch(daemon: Shared, Json(request): Json<Request>) -> Reply {
    progress::run(
        |reports| async move { daemon.migrations.switch(request, reports).await.map_err(api_error) },
    )
    .await
}

async fn back(daemon: Shared, Params(RevertMigration { force }): Params<RevertMigration>) -> Reply {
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
