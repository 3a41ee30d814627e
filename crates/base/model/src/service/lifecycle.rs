//! Whether the containers of a service behave as in Docker Swarm or as under Docker Compose.

use super::{Service, ServiceSpec};
use crate::handover::Handover;
use crate::http_ingress::all_labels;
use crate::string_enum::{UnknownVariant, string_enum};
use crate::task::Task;
use crate::{function, job};

/// The service label that sets the [`Lifecycle`].
pub const LIFECYCLE_LABEL: &str = "gantry.lifecycle";

string_enum! {
    /// Which rules apply to a container that is unhealthy, was stopped, or belongs to a failed update.
    #[derive(Default)]
    Lifecycle, "lifecycle":
    /// Unhealthy and stopped containers are replaced, and a failed update is rolled back as configured.
    #[default]
    Swarm = "swarm",
    /// Unhealthy containers keep running, and stopped ones stay stopped. An update is not rolled back once the new
    /// version may have written data. A container that is lost with its node is replaced under any restart policy.
    Compose = "compose",
    /// Like `compose`, but a container that is lost with its node is not replaced.
    Once = "once",
}

impl Lifecycle {
    /// Reads the label. Jobs, functions and services that hand over state have their own rules for ending containers,
    /// which build on Swarm's.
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

    /// Whether Compose's rules apply.
    pub fn is_compose(self) -> bool {
        self != Self::Swarm
    }
}

impl Service {
    /// The lifecycle of its current spec.
    pub fn lifecycle(&self) -> Lifecycle {
        self.spec.task_template.lifecycle
    }

    /// Whether a task is from before the service was stopped. It is kept only for its log.
    pub fn has_stopped(&self, task: &Task) -> bool {
        task.spec_version < self.start_version || self.spec.is_stopped()
    }
}
