//! Which nodes have the images of services.

use crate::daemon::Shared;
use gantry_auth::Principal;
use gantry_auth::resource::sees_service;
use gantry_endpoints::images::{ListDistributedImages, PullServiceImage};
use gantry_http_server::ApiError;
use gantry_model::error::chain;
use gantry_model::image_transfer::DistributedImage;
use gantry_planner::find;

pub(super) async fn list(
    daemon: Shared,
    principal: Principal,
    request: ListDistributedImages,
) -> Result<Vec<DistributedImage>, ApiError> {
    let state = daemon.cluster.state().await?;
    let mut images = daemon.cluster.distributed_images(request.application).await?;
    if !principal.is_unlimited() {
        let is_visible =
            |name: &String| state.service_named(name).is_some_and(|it| sees_service(&principal, &it.spec));
        images.iter_mut().for_each(|image| image.services.retain(is_visible));
        images.retain(|image| !image.services.is_empty());
    }
    Ok(images)
}

pub(super) async fn pull(daemon: Shared, _: Principal, request: PullServiceImage) -> Result<(), ApiError> {
    let state = daemon.cluster.state().await?;
    let service = find::service(&state, &request.id).map_err(gantry_cluster::Error::from)?;
    let Some(container) = &service.spec.task_template.container_spec else { return Ok(()) };
    daemon.puller.ensure_all(container).await.map_err(|error| ApiError::unavailable(chain(&error)))
}
