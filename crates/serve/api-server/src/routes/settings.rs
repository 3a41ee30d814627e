//! What the endpoints of quotas, QoS classes and maintenance windows share.

use crate::daemon::Daemon;
use gantry_endpoints::resources::NamedSettings;
use gantry_http_server::ApiError;
use gantry_planner::State;
use gantry_planner::kinds::PutMode;
use gantry_resources::{RawResource, Resource, ResourceKey, Settings};
use std::sync::Arc;

/// The cluster's state; an empty one on a node outside clusters.
pub(super) async fn state(daemon: &Daemon) -> Result<Arc<State>, ApiError> {
    Ok(if daemon.cluster.is_inactive() { Arc::default() } else { daemon.cluster.state().await? })
}

pub(super) fn missing<R: Resource>(name: &str) -> ApiError {
    ApiError::not_found(format!("no such {}: {name}", R::NOUN))
}

pub(super) async fn create<R: Resource>(daemon: &Daemon, wanted: &NamedSettings) -> Result<(), ApiError> {
    daemon
        .cluster
        .put_resource(RawResource::new(R::KIND, &wanted.name, &wanted.settings), PutMode::Create)
        .await?;
    Ok(())
}

pub(super) async fn replace<R: Resource>(
    daemon: &Daemon,
    name: &str,
    wanted: &Settings,
) -> Result<(), ApiError> {
    daemon.cluster.put_resource(RawResource::new(R::KIND, name, wanted), PutMode::Update).await?;
    Ok(())
}

pub(super) async fn remove<R: Resource>(daemon: &Daemon, name: &str) -> Result<(), ApiError> {
    if daemon.cluster.is_inactive() {
        return Err(missing::<R>(name));
    }
    daemon.cluster.remove_resource(ResourceKey::new(R::KIND, name)).await?;
    Ok(())
}
