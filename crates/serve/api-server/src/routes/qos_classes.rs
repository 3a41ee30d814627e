//! The endpoints below `/gantry/classes`.

use crate::daemon::{Daemon, Shared};
use crate::routing::{Routes, get};
use axum::extract::Path;
use gantry_cluster::{RegistryAuthFrom, Rollback};
use gantry_http_server::{ApiError, Json, Reply, stream};
use gantry_model::qos_class::{QosClass, QosClassSpec};
use gantry_planner::qos_class;
use http::StatusCode;
use serde_json::json;

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/classes", get(list).post(create))
        .route("/gantry/classes/{name}", get(inspect).put(update).delete(remove))
}

async fn all(daemon: &Daemon) -> Result<Vec<QosClassSpec>, ApiError> {
    Ok(if daemon.cluster.is_inactive() {
        QosClassSpec::built_in().collect()
    } else {
        qos_class::all(&*daemon.cluster.state().await?)
    })
}

async fn find(daemon: &Daemon, name: &str) -> Result<QosClassSpec, ApiError> {
    all(daemon)
        .await?
        .into_iter()
        .find(|spec| spec.name == name)
        .ok_or_else(|| ApiError::not_found(format!("no such class: {name}")))
}

async fn list(daemon: Shared) -> Reply {
    stream::json(&all(&daemon).await?)
}

async fn inspect(daemon: Shared, Path(name): Path<String>) -> Reply {
    stream::json(&find(&daemon, &name).await?)
}

fn checked(spec: &QosClassSpec) -> Result<QosClass, ApiError> {
    spec.to_qos_class().map_err(|error| ApiError::bad_request(error.to_string()))
}

async fn create(daemon: Shared, Json(spec): Json<QosClassSpec>) -> Reply {
    checked(&spec)?;
    if all(&daemon).await?.iter().any(|known| known.name == spec.name) {
        return Err(ApiError::conflict(format!("a class named {} is there: update it", spec.name)));
    }
    daemon.cluster.create_config(qos_class::config(&spec)).await?;
    stream::empty(StatusCode::CREATED)
}

/// Replaces the settings, and updates the services that have other numbers. So after an interruption, the same request does the rest.
async fn update(daemon: Shared, Path(name): Path<String>, Json(spec): Json<QosClassSpec>) -> Reply {
    let spec = QosClassSpec { settings: spec.settings, ..find(&daemon, &name).await? };
    let (numbers, cluster) = (checked(&spec)?, &daemon.cluster);
    match qos_class::definition(&*cluster.state().await?, &name) {
        Some(old) => cluster.update_config(old.id.as_str(), old.version, qos_class::config(&spec)).await?,
        None => drop(cluster.create_config(qos_class::config(&spec)).await?),
    }
    let (state, mut updated) = (cluster.state().await?, Vec::new());
    for service in qos_class::behind(&state, &numbers).cloned().collect::<Vec<_>>() {
        let (id, own) = (service.id.as_str(), &service.spec.name);
        let sent = cluster
            .update_service(id, service.version, service.spec.clone(), RegistryAuthFrom::Spec, Rollback::No)
            .await;
        sent.map_err(|error| {
            ApiError::conflict(format!(
                "class {name} is changed, but not yet service {own}: {error}; try again"
            ))
        })?;
        updated.push(own.clone());
    }
    stream::json(&json!({ "Services": updated }))
}

/// A built-in class gets its first settings back.
async fn remove(daemon: Shared, Path(name): Path<String>) -> Reply {
    if find(&daemon, &name).await?.is_built_in {
        return Err(ApiError::forbidden(format!("class {name} is built in, and can only be updated")));
    }
    if let Some(config) = qos_class::definition(&*daemon.cluster.state().await?, &name) {
        daemon.cluster.remove_config(config.id.as_str()).await?;
    }
    stream::empty(StatusCode::NO_CONTENT)
}
