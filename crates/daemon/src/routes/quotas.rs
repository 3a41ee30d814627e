//! The endpoints below `/gantry/quotas`.

use super::settings::{Kind, Named, state};
use crate::daemon::Shared;
use crate::http::routing::{Routes, get};
use crate::http::{Json, Reply, stream};
use axum::extract::Path;
use gantry_planner::team;

const QUOTA: Kind = Kind { label: team::KIND, noun: "quota" };

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/quotas", get(list).post(create))
        .route("/gantry/quotas/{owner}", get(inspect).put(update).delete(remove))
}

async fn list(daemon: Shared) -> Reply {
    stream::json(&team::standings(&*state(&daemon).await?))
}

async fn inspect(daemon: Shared, Path(owner): Path<String>) -> Reply {
    stream::json(&team::standing(&*state(&daemon).await?, &owner).ok_or_else(|| QUOTA.missing(&owner))?)
}

async fn create(daemon: Shared, Json(wanted): Json<Named>) -> Reply {
    QUOTA.create(&daemon, &wanted).await
}

async fn update(daemon: Shared, Path(owner): Path<String>, Json(wanted): Json<Named>) -> Reply {
    QUOTA.replace(&daemon, &owner, &wanted.settings).await
}

async fn remove(daemon: Shared, Path(owner): Path<String>) -> Reply {
    QUOTA.remove(&daemon, &owner).await
}
