//! The `/gantry/quotas` endpoints.

use super::settings::{self, state};
use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_endpoints::resources::{CreateQuota, InspectQuota, ListQuotas, RemoveQuota, UpdateQuota};
use gantry_http_server::ApiError;
use gantry_model::team::QuotaStatus;
use gantry_planner::kinds::PutMode;
use gantry_planner::team::{self, Quota};

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(list).endpoint(create).endpoint(inspect).endpoint(update).endpoint(remove)
}

async fn list(daemon: Shared, _: ListQuotas) -> Result<Vec<QuotaStatus>, ApiError> {
    Ok(team::quota_statuses(&*state(&daemon).await?))
}

async fn inspect(daemon: Shared, InspectQuota { owner }: InspectQuota) -> Result<QuotaStatus, ApiError> {
    team::quota_status(&*state(&daemon).await?, &owner).ok_or_else(|| settings::missing::<Quota>(&owner))
}

async fn create(daemon: Shared, CreateQuota { body: wanted }: CreateQuota) -> Result<(), ApiError> {
    settings::create::<Quota>(&daemon, wanted).await
}

async fn update(daemon: Shared, UpdateQuota { owner, body: wanted }: UpdateQuota) -> Result<(), ApiError> {
    settings::replace::<Quota>(
        &daemon,
        &owner,
        &settings::required::<Quota>(&owner, wanted)?,
        PutMode::Update,
    )
    .await
}

async fn remove(daemon: Shared, RemoveQuota { owner }: RemoveQuota) -> Result<(), ApiError> {
    settings::remove::<Quota>(&daemon, &owner).await
}
