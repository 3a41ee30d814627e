//! The endpoints below `/gantry/maintenance`.

use super::jobs::refused;
use super::settings::{Kind, NamedSettings, state};
use crate::daemon::{Daemon, Shared};
use crate::routing::{Routes, get};
use axum::extract::Path;
use gantry_http_server::{ApiError, Json, Reply, stream};
use gantry_planner::maintenance;
use gantry_planner::settings::Settings;

const WINDOW: Kind = Kind { label: maintenance::KIND, noun: "maintenance window" };

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/maintenance", get(list).post(create))
        .route("/gantry/maintenance/{name}", get(inspect).put(update).delete(remove))
}

async fn list(daemon: Shared) -> Reply {
    stream::json(&maintenance::views(&*state(&daemon).await?, daemon.cluster.now()))
}

async fn inspect(daemon: Shared, Path(name): Path<String>) -> Reply {
    let all = maintenance::views(&*state(&daemon).await?, daemon.cluster.now());
    stream::json(all.iter().find(|window| window.name == name).ok_or_else(|| WINDOW.missing(&name))?)
}

async fn check(daemon: &Daemon, name: &str, wanted: &Settings) -> Result<(), ApiError> {
    maintenance::check_request(&*daemon.cluster.state().await?, name, wanted, daemon.cluster.now())
        .map_err(refused)
}

async fn create(daemon: Shared, Json(wanted): Json<NamedSettings>) -> Reply {
    check(&daemon, &wanted.name, &wanted.settings).await?;
    WINDOW.create(&daemon, &wanted).await
}

async fn update(daemon: Shared, Path(name): Path<String>, Json(wanted): Json<NamedSettings>) -> Reply {
    check(&daemon, &name, &wanted.settings).await?;
    WINDOW.replace(&daemon, &name, &wanted.settings).await
}

async fn remove(daemon: Shared, Path(name): Path<String>) -> Reply {
    WINDOW.remove(&daemon, &name).await
}
