//! The `/gantry/quotas` endpoints.

use super::settings::{self, state};
use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_auth::Principal;
use gantry_auth::resource::sees_quota;
use gantry_endpoints::resources::{CreateQuota, InspectQuota, ListQuotas, RemoveQuota, UpdateQuota};
use gantry_http_server::ApiError;
use gantry_model::team::QuotaStatus;
use gantry_planner::kinds::PutMode;
use gantry_planner::team::{self, Quota};

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(list).endpoint(create).endpoint(inspect).endpoint(update).endpoint(remove)
}

async fn list(daemon: Shared, principal: Principal, _: ListQuotas) -> Result<Vec<QuotaStatus>, ApiError> {
    let mut all = team::quota_statuses(&*state(&daemon).await?);
    all.retain(|it| sees_quota(&principal, &it.name));
    Ok(all)
}

async fn inspect(
    daemon: Shared,
    principal: Principal,
    InspectQuota { owner }: InspectQuota,
) -> Result<QuotaStatus, ApiError> {
    team::quota_status(&*state(&daemon).await?, &owner)
        .filter(|_| sees_quota(&principal, &owner))
        .ok_or_else(|| settings::missing::<Quota>(&owner))
}

async fn create(
    daemon: Shared,
    principal: Principal,
    CreateQuota { body: wanted }: CreateQuota,
) -> Result<(), ApiError> {
    // A mistyped name would leave the real team without a quota.
    if principal.policy.has_teams() {
        principal.check_team(&wanted.name)?;
    }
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
