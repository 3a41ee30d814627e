//! The `/gantry/classes` endpoints.

use super::settings;
use crate::daemon::{Daemon, Shared};
use crate::routing::Routes;
use gantry_endpoints::resources::{
    CreateQosClass, InspectQosClass, ListQosClasses, RemoveQosClass, UpdateQosClass, UpdatedServices,
};
use gantry_http_server::ApiError;
use gantry_model::qos_class::QosClassSpec;
use gantry_planner::kinds::PutMode;
use gantry_planner::qos_class::{self, Class};

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(list).endpoint(create).endpoint(inspect).endpoint(update).endpoint(remove)
}

async fn all(daemon: &Daemon) -> Result<Vec<QosClassSpec>, ApiError> {
    Ok(qos_class::all(&*settings::state(daemon).await?))
}

async fn find(daemon: &Daemon, name: &str) -> Result<QosClassSpec, ApiError> {
    all(daemon)
        .await?
        .into_iter()
        .find(|spec| spec.name == name)
        .ok_or_else(|| ApiError::not_found(format!("no such QoS class: {name}")))
}

async fn list(daemon: Shared, _: ListQosClasses) -> Result<Vec<QosClassSpec>, ApiError> {
    all(&daemon).await
}

async fn inspect(
    daemon: Shared,
    InspectQosClass { name }: InspectQosClass,
) -> Result<QosClassSpec, ApiError> {
    find(&daemon, &name).await
}

async fn create(daemon: Shared, CreateQosClass { body: wanted }: CreateQosClass) -> Result<(), ApiError> {
    if QosClassSpec::built_in().any(|class| class.name == wanted.name) {
        return Err(ApiError::conflict(format!("QoS class {} already exists", wanted.name)));
    }
    settings::create::<Class>(&daemon, wanted).await
}

/// Replaces a QoS class's settings, and returns the services that were updated as a result.
async fn update(
    daemon: Shared,
    UpdateQosClass { name, body: wanted }: UpdateQosClass,
) -> Result<UpdatedServices, ApiError> {
    let class =
        QosClassSpec { settings: settings::required::<Class>(&name, wanted)?, ..find(&daemon, &name).await? };
    let values = class.to_qos_class().map_err(|error| ApiError::bad_request(error.to_string()))?;
    let before = daemon.cluster.state().await?;
    // A built-in class has no resource until its first update.
    settings::replace::<Class>(&daemon, &name, &class.settings, PutMode::Apply).await?;
    let services = qos_class::behind(&before, &values).map(|service| service.spec.name.clone()).collect();
    Ok(UpdatedServices { services })
}

async fn remove(daemon: Shared, RemoveQosClass { name }: RemoveQosClass) -> Result<(), ApiError> {
    if find(&daemon, &name).await?.is_built_in {
        return Err(ApiError::forbidden(format!(
            "QoS class {name} is built in, so it can be updated but not removed"
        )));
    }
    settings::remove::<Class>(&daemon, &name).await
}
