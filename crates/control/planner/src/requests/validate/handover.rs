//! Validation of socket and state handover settings.

use super::{ValidationError, spec};
use crate::settings::ServiceSettings;
use gantry_model::handover::{Handover, LABEL, SOCKETS_LABEL};
use gantry_model::service::ServiceSpec;

/// Validates the handover labels and copies their values into the task template.
pub(super) fn check(wanted: &mut ServiceSpec, settings: &ServiceSettings) -> Result<(), ValidationError> {
    let handover = Handover::from_spec(wanted).or_else(spec)?;
    if !handover.is_empty() {
        check_kind(wanted, settings, &handover)?;
    }
    wanted.task_template.handover = handover;
    Ok(())
}

fn check_kind(
    wanted: &ServiceSpec,
    settings: &ServiceSettings,
    handover: &Handover,
) -> Result<(), ValidationError> {
    let label = if handover.state.is_some() { LABEL } else { SOCKETS_LABEL };
    let host = wanted.task_template.container_spec.as_ref().and_then(|container| container.host.as_ref());
    if wanted.mode.is_job() || settings.job.is_some() {
        spec(format!("label {label}: handover is not supported for jobs"))
    } else if settings.function.is_some() {
        spec(format!(
            "label {label}: handover is not supported for functions, which use a new container for each call"
        ))
    } else if handover.state.is_some() && wanted.task_template.singleton {
        spec(format!(
            "label {label}: a singleton cannot hand over state because its old and new tasks never run at \
             the same time"
        ))
    } else if !handover.sockets.is_empty() && host.is_some_and(|host| !host.network_mode.is_empty()) {
        spec(format!(
            "label {SOCKETS_LABEL}: not supported for a service that shares another container's network"
        ))
    } else {
        Ok(())
    }
}
