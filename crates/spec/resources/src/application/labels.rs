//! What a deployed service's spec records about its dependencies and its replica count.

use super::{Condition, Dependencies, Dependency, LABEL_NEEDS, LABEL_SCALE};
use gantry_model::http_ingress::is_scaled;
use gantry_model::service::{ServiceMode, ServiceSpec};

/// Reads a deployed service's dependencies from its labels. The labels do not record whether a dependency is
/// optional, so every dependency is treated as required.
pub fn stored_dependencies(spec: &ServiceSpec) -> Dependencies {
    let dependency = |entry: &str| {
        let mut parts = entry.split(':');
        let (name, condition) = (parts.next()?, Condition::from_compose(parts.next()?));
        Some((
            name.to_owned(),
            Dependency { condition, optional: false, restart: parts.next() == Some("true") },
        ))
    };
    spec.labels.get(LABEL_NEEDS).iter().flat_map(|label| label.split(',')).filter_map(dependency).collect()
}

/// Returns a service's config hash whose second half is from its image's digest, both in hexadecimal. The
/// managers can then give a service a new image, and the hash that the client would compute for it.
pub fn with_image_digest(hash: &str, digest: &str) -> String {
    format!("{hash:.32}{digest:.32}")
}

/// Changes a service spec so that the service runs no containers. If the service is replicated and not
/// autoscaled, sets its replica count to 0. For any other service, marks its placement as stopped.
pub fn take_containers(spec: &mut ServiceSpec) {
    let is_autoscaled = is_scaled(spec);
    match &mut spec.mode {
        ServiceMode::Replicated { replicas } if !is_autoscaled => *replicas = 0,
        _ => spec.task_template.placement.is_stopped = true,
    }
}

/// Reverts [`take_containers`]. The replica count comes from the service's `previous` spec.
pub fn give_containers(spec: &mut ServiceSpec, previous: Option<&ServiceSpec>) {
    spec.task_template.placement.is_stopped = false;
    // An autoscaled service may have 0 replicas without being stopped, and its default minimum depends on
    // that count.
    let fallback = u64::from(spec.is_stopped());
    if let ServiceMode::Replicated { replicas: replicas @ 0 } = &mut spec.mode {
        *replicas = match previous.map(|previous| previous.mode) {
            Some(ServiceMode::Replicated { replicas: earlier @ 1.. }) => earlier,
            _ => spec.labels.get(LABEL_SCALE).and_then(|planned| planned.parse().ok()).unwrap_or(fallback),
        };
    }
}
