//! The endpoints below `/gantry/maintenance`.

use super::settings::{self, NamedSettings, state};
use crate::daemon::Shared;
use crate::routing::{Routes, get};
use axum::extract::Path;
use gantry_http_server::{Json, Reply, stream};
use gantry_planner::maintenance::{self, Window};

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
    stream::json(
        all.iter().find(|window| window.name == name).ok_or_else(|| settings::missing::<Window>(&name))?,
    )
}

async fn create(daemon: Shared, Json(wanted): Json<NamedSettings>) -> Reply {
    settings::create::<Window>(&daemon, &wanted).await
}

async fn update(daemon: Shared, Path(name): Path<String>, Json(wanted): Json<NamedSettings>) -> Reply {
    settings::replace::<Window>(&daemon, &name, &wanted.settings).await
}

async fn remove(daemon: Shared, Path(name): Path<String>) -> Reply {
    settings::remove::<Window>(&daemon, &name).await
}
