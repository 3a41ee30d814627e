//! The node's own registry.
//!
//! `GET /gantry/registry`: what it holds, and what cleaning would free. `POST /gantry/registry/prune`: cleans it now, as its
//! timer does each hour.

use crate::daemon::{Daemon, Shared};
use crate::routing::{Routes, get, post};
use gantry_http_server::{ApiError, Reply, stream};
use gantry_model::error::chain;
use gantry_registry::{Options, Registry};
use serde_json::{Value, json};

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default().route("/gantry/registry", get(show)).route("/gantry/registry/prune", post(prune))
}

async fn show(daemon: Shared) -> Reply {
    let address = daemon.settings.registry_address.map(|address| address.to_string());
    let (tags, usage, waste) = ask(&daemon, "look at the registry", |registry| {
        Ok((registry.tags()?, registry.usage()?, registry.reclaimable(Options::default().blob_grace)?))
    })
    .await?;
    let repositories: Vec<Value> =
        tags.into_iter().map(|(name, tags)| json!({"Name": name, "Tags": tags})).collect();
    stream::json(&json!({
        "Address": address,
        "Folder": daemon.settings.registry_dir.to_string_lossy(),
        "Repositories": repositories,
        "Blobs": usage.blobs,
        "Size": usage.bytes,
        "Waste": {"Blobs": waste.blobs, "Size": waste.bytes},
    }))
}

async fn prune(daemon: Shared) -> Reply {
    let grace = Options::default().blob_grace;
    let done = ask(&daemon, "clean the registry", move |registry| registry.collect(grace)).await?;
    stream::json(&json!({"Blobs": done.blobs, "SpaceReclaimed": done.bytes}))
}

/// Does something with the registry that blocks.
async fn ask<T: Send + 'static>(
    daemon: &Daemon,
    operation: &str,
    work: impl FnOnce(&Registry) -> Result<T, gantry_registry::problem::Problem> + Send + 'static,
) -> Result<T, ApiError> {
    let registry = daemon.registry.clone().ok_or_else(|| {
        ApiError::not_found("this node has no registry: `gantry daemon --registry-listen ADDRESS` starts one")
    })?;
    let done = gantry_task::spawn_blocking(move || work(&registry)).await;
    let done = done.map_err(|error| ApiError::internal(format!("{operation}: {error}")))?;
    done.map_err(|error| ApiError::internal(format!("{operation}: {}", chain(&error))))
}
