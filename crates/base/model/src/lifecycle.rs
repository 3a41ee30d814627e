//! Determines a service's [`Lifecycle`], and identifies the tasks left over from before the service was
//! stopped.

use crate::handover::Handover;
use crate::http_ingress::all_labels;
use crate::service::{LIFECYCLE_LABEL, Lifecycle, Service, ServiceSpec};
use crate::string_enum::UnknownVariant;
use crate::task::Task;
use crate::{function, job};

impl Lifecycle {
    /// Parses the service's lifecycle label. Jobs, functions and services that hand over state always use the
    /// Swarm lifecycle, whichever lifecycle the label selects. The rules for shutting down their tasks depend
    /// on the Swarm lifecycle.
    ///
    /// # Errors
    ///
    /// Fails if the label has an unknown value.
    pub fn from_spec(spec: &ServiceSpec) -> Result<Self, UnknownVariant> {
        let Some(label) = spec.labels.get(LIFECYCLE_LABEL) else { return Ok(Self::Swarm) };
        let has_own_rules = spec.mode.is_job()
            || job::is_job(spec)
            || all_labels(spec).any(|(key, _)| function::is_label(key))
            || Handover::from_spec(spec).is_ok_and(|handover| handover.state.is_some());
        label.parse().map(|lifecycle| if has_own_rules { Self::Swarm } else { lifecycle })
    }
}

impl Service {
    /// Returns whether `task` was created before the service was last stopped. Such tasks are retained only
    /// for their logs.
    pub fn has_stopped(&self, task: &Task) -> bool {
        task.spec_version < self.start_version || self.spec.is_stopped()
    }
}
