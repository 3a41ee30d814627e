//! Shared helpers for the quota, QoS class and maintenance window endpoints.

use crate::daemon::Daemon;
use gantry_endpoints::resources::NamedSettings;
use gantry_http_server::ApiError;
use gantry_planner::State;
use gantry_planner::kinds::PutMode;
use gantry_resources::{RawResource, Resource, ResourceKey, Settings};
use std::sync::Arc;

/// Returns the cluster state, or an empty state if this node is not in a cluster.
pub(super) async fn state(daemon: &Daemon) -> Result<Arc<State>, ApiError> {
    Ok(if daemon.cluster.is_inactive() { Arc::default() } else { daemon.cluster.state().await? })
}

pub(super) fn missing<R: Resource>(name: &str) -> ApiError {
    ApiError::not_found(format!("no such {}: {name}", R::NOUN))
}

pub(super) async fn create<R: Resource>(daemon: &Daemon, wanted: NamedSettings) -> Result<(), ApiError> {
    let resource = RawResource::new(R::KIND, &wanted.name, &wanted.settings.unwrap_or_default());
    daemon.cluster.put_resource(resource, PutMode::Create).await?;
    Ok(())
}

/// Extracts the settings from the body of an update request. Fails if the `Settings` field is missing.
/// Treating a missing field as empty would let a client remove all limits by accident.
pub(super) fn required<R: Resource>(name: &str, body: NamedSettings) -> Result<Settings, ApiError> {
    body.settings.ok_or_else(|| {
        ApiError::bad_request(format!("cannot update {} {name}: Settings: the field is missing", R::NOUN))
    })
}

/// Replaces the spec of a resource, and keeps its labels.
pub(super) async fn replace<R: Resource>(
    daemon: &Daemon,
    name: &str,
    wanted: &Settings,
    mode: PutMode,
) -> Result<(), ApiError> {
    let mut resource = RawResource::new(R::KIND, name, wanted);
    if let Some(old) = daemon.cluster.state().await?.resources().raw(&resource.key()) {
        resource.metadata.labels.clone_from(&old.metadata.labels);
    }
    daemon.cluster.put_resource(resource, mode).await?;
    Ok(())
}

pub(super) async fn remove<R: Resource>(daemon: &Daemon, name: &str) -> Result<(), ApiError> {
    if daemon.cluster.is_inactive() {
        return Err(missing::<R>(name));
    }
    daemon.cluster.remove_resource(ResourceKey::new(R::KIND, name)).await?;
    Ok(())
}
