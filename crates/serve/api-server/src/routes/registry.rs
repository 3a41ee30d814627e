//! The endpoints for the node's own registry.

use crate::daemon::{Daemon, Shared};
use crate::routing::Routes;
use gantry_endpoints::images::{
    BlobUsage, InspectRegistry, PruneRegistry, PrunedBlobs, RegistryInfo, Repository,
};
use gantry_http_server::ApiError;
use gantry_model::error::chain;
use gantry_registry::{Options, Registry};

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(show).endpoint(prune)
}

async fn show(daemon: Shared, _: InspectRegistry) -> Result<RegistryInfo, ApiError> {
    let address = daemon.settings.registry_address.map(|address| address.to_string());
    let (tags, usage, reclaimable) = ask(&daemon, "failed to inspect the registry", |registry| {
        Ok((registry.tags()?, registry.usage()?, registry.reclaimable(Options::default().blob_grace)?))
    })
    .await?;
    Ok(RegistryInfo {
        address,
        directory: daemon.settings.registry_dir.to_string_lossy().into_owned(),
        repositories: tags.into_iter().map(|(name, tags)| Repository { name, tags }).collect(),
        usage: BlobUsage { blobs: usage.blobs as u64, size: usage.bytes },
        reclaimable: BlobUsage { blobs: reclaimable.blobs, size: reclaimable.bytes },
    })
}

async fn prune(daemon: Shared, _: PruneRegistry) -> Result<PrunedBlobs, ApiError> {
    let grace = Options::default().blob_grace;
    let done = ask(&daemon, "failed to prune the registry", move |registry| registry.collect(grace)).await?;
    Ok(PrunedBlobs { blobs: done.blobs, space_reclaimed: done.bytes })
}

/// Runs a registry operation on a blocking thread. `operation` is the prefix for error messages.
async fn ask<T: Send + 'static>(
    daemon: &Daemon,
    operation: &str,
    work: impl FnOnce(&Registry) -> Result<T, gantry_registry::problem::Problem> + Send + 'static,
) -> Result<T, ApiError> {
    let registry = daemon.registry.clone().ok_or_else(|| {
        ApiError::not_found("this node has no registry. To enable the registry, start the daemon with `gantry daemon --registry-listen ADDRESS`")
    })?;
    let done = gantry_task::spawn_blocking(move || work(&registry)).await;
    let done = done.map_err(|error| ApiError::internal(format!("{operation}: {error}")))?;
    done.map_err(|error| ApiError::internal(format!("{operation}: {}", chain(&error))))
}
