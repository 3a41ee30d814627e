//! What the endpoints of quotas, QoS classes and maintenance windows share.

use crate::daemon::Daemon;
use gantry_http_server::{ApiError, Reply, stream};
use gantry_model::nullable;
use gantry_planner::State;
use gantry_planner::kinds::PutMode;
use gantry_resources::{RawResource, Resource, ResourceKey, Settings};
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;

/// The body of a request that creates or replaces settings.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct NamedSettings {
    /// Only a creation reads it.
    pub name: String,
    #[serde(deserialize_with = "nullable")]
    pub settings: Settings,
}

/// The cluster's state; an empty one on a node outside clusters.
pub(super) async fn state(daemon: &Daemon) -> Result<Arc<State>, ApiError> {
    Ok(if daemon.cluster.is_inactive() { Arc::default() } else { daemon.cluster.state().await? })
}

pub(super) fn missing<R: Resource>(name: &str) -> ApiError {
    ApiError::not_found(format!("no such {}: {name}", R::NOUN))
}

pub(super) async fn create<R: Resource>(daemon: &Daemon, wanted: &NamedSettings) -> Reply {
    daemon
        .cluster
        .put_resource(RawResource::new(R::KIND, &wanted.name, &wanted.settings), PutMode::Create)
        .await?;
    stream::empty(StatusCode::CREATED)
}

pub(super) async fn replace<R: Resource>(daemon: &Daemon, name: &str, wanted: &Settings) -> Reply {
    daemon.cluster.put_resource(RawResource::new(R::KIND, name, wanted), PutMode::Update).await?;
    stream::empty(StatusCode::NO_CONTENT)
}

pub(super) async fn remove<R: Resource>(daemon: &Daemon, name: &str) -> Reply {
    if daemon.cluster.is_inactive() {
        return Err(missing::<R>(name));
    }
    daemon.cluster.remove_resource(ResourceKey::new(R::KIND, name)).await?;
    stream::empty(StatusCode::NO_CONTENT)
}
