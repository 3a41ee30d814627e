//! The endpoints below `/gantry/classes`.

use super::settings::{self, NamedSettings};
use crate::daemon::{Daemon, Shared};
use crate::routing::{Routes, get};
use axum::extract::Path;
use gantry_http_server::{ApiError, Json, Reply, stream};
use gantry_model::qos_class::QosClassSpec;
use gantry_planner::kinds::PutMode;
use gantry_planner::qos_class::{self, Class};
use gantry_resources::{RawResource, Resource};
use serde_json::json;

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/classes", get(list).post(create))
        .route("/gantry/classes/{name}", get(inspect).put(update).delete(remove))
}

async fn all(daemon: &Daemon) -> Result<Vec<QosClassSpec>, ApiError> {
    Ok(qos_class::all(&*settings::state(daemon).await?))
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

async fn create(daemon: Shared, Json(wanted): Json<NamedSettings>) -> Reply {
    if QosClassSpec::built_in().any(|class| class.name == wanted.name) {
        return Err(ApiError::conflict(format!("class {} already exists", wanted.name)));
    }
    settings::create::<Class>(&daemon, &wanted).await
}

/// Replaces the settings. Responds with the services that were updated with them.
async fn update(daemon: Shared, Path(name): Path<String>, Json(wanted): Json<NamedSettings>) -> Reply {
    let class = QosClassSpec { settings: wanted.settings, ..find(&daemon, &name).await? };
    let values = class.to_qos_class().map_err(|error| ApiError::bad_request(error.to_string()))?;
    let before = daemon.cluster.state().await?;
    // A built-in class has no resource until its first update.
    daemon
        .cluster
        .put_resource(RawResource::new(Class::KIND, &name, &class.settings), PutMode::Apply)
        .await?;
    let updated: Vec<&String> =
        qos_class::behind(&before, &values).map(|service| &service.spec.name).collect();
    stream::json(&json!({ "Services": updated }))
}

async fn remove(daemon: Shared, Path(name): Path<String>) -> Reply {
    if find(&daemon, &name).await?.is_built_in {
        return Err(ApiError::forbidden(format!("class {name} is built in, and can only be updated")));
    }
    settings::remove::<Class>(&daemon, &name).await
}
