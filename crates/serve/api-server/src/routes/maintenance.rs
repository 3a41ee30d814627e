//! The `/gantry/maintenance` endpoints.

use super::settings::{self, state};
use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_endpoints::resources::{CreateWindow, InspectWindow, ListWindows, RemoveWindow, UpdateWindow};
use gantry_http_server::ApiError;
use gantry_model::node::WindowView;
use gantry_planner::kinds::PutMode;
use gantry_planner::maintenance::{self, Window};

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(list).endpoint(create).endpoint(inspect).endpoint(update).endpoint(remove)
}

async fn list(daemon: Shared, _: ListWindows) -> Result<Vec<WindowView>, ApiError> {
    Ok(maintenance::views(&*state(&daemon).await?, daemon.cluster.now()))
}

async fn inspect(daemon: Shared, InspectWindow { name }: InspectWindow) -> Result<WindowView, ApiError> {
    let all = maintenance::views(&*state(&daemon).await?, daemon.cluster.now());
    all.into_iter().find(|window| window.name == name).ok_or_else(|| settings::missing::<Window>(&name))
}

async fn create(daemon: Shared, CreateWindow { body: wanted }: CreateWindow) -> Result<(), ApiError> {
    settings::create::<Window>(&daemon, wanted).await
}

async fn update(daemon: Shared, UpdateWindow { name, body: wanted }: UpdateWindow) -> Result<(), ApiError> {
    settings::replace::<Window>(
        &daemon,
        &name,
        &settings::required::<Window>(&name, wanted)?,
        PutMode::Update,
    )
    .await
}

async fn remove(daemon: Shared, RemoveWindow { name }: RemoveWindow) -> Result<(), ApiError> {
    settings::remove::<Window>(&daemon, &name).await
}
