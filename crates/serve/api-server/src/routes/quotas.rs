//! The endpoints below `/gantry/quotas`.

use super::settings::{self, NamedSettings, state};
use crate::daemon::Shared;
use crate::routing::{Routes, get};
use axum::extract::Path;
use gantry_http_server::{Json, Reply, stream};
use gantry_planner::team::{self, Quota};

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/quotas", get(list).post(create))
        .route("/gantry/quotas/{owner}", get(inspect).put(update).delete(remove))
}

async fn list(daemon: Shared) -> Reply {
    stream::json(&team::quota_statuses(&*state(&daemon).await?))
}

async fn inspect(daemon: Shared, Path(owner): Path<String>) -> Reply {
    stream::json(
        &team::quota_status(&*state(&daemon).await?, &owner)
            .ok_or_else(|| settings::missing::<Quota>(&owner))?,
    )
}

async fn create(daemon: Shared, Json(wanted): Json<NamedSettings>) -> Reply {
    settings::create::<Quota>(&daemon, &wanted).await
}

async fn update(daemon: Shared, Path(owner): Path<String>, Json(wanted): Json<NamedSettings>) -> Reply {
    settings::replace::<Quota>(&daemon, &owner, &wanted.settings).await
}

async fn remove(daemon: Shared, Path(owner): Path<String>) -> Reply {
    settings::remove::<Quota>(&daemon, &owner).await
}
