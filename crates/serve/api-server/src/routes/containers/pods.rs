//! A read-only list of the containers of Kubernetes pods, which Docker's endpoints do not show.

use crate::daemon::Shared;
use gantry_auth::Principal;
use gantry_endpoints::node::{ListPodContainers, PodContainer};
use gantry_engine::ContainerView;
use gantry_engine::pod::{CONTAINER_LABEL, NAMESPACE_LABEL, POD_LABEL};
use gantry_http_server::ApiError;

pub(super) async fn list(
    daemon: Shared,
    principal: Principal,
    _: ListPodContainers,
) -> Result<Vec<PodContainer>, ApiError> {
    // Pause containers have no labels.
    let describe = |mut view: ContainerView| {
        let labels = &mut view.spec.program.labels;
        Some(PodContainer {
            id: view.id.to_string(),
            namespace: labels.remove(NAMESPACE_LABEL)?,
            pod: labels.remove(POD_LABEL)?,
            name: labels.remove(CONTAINER_LABEL)?,
            image: view.spec.image,
            state: view.state.status.as_str().to_owned(),
        })
    };
    // Grants cannot refer to pods.
    let all = if principal.is_unlimited() { daemon.engine.pods.containers.list() } else { Vec::new() };
    Ok(all.into_iter().filter_map(describe).collect())
}
