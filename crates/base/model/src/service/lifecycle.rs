//! Service lifecycles, which select Docker Swarm or Docker Compose semantics for containers.

use super::Service;
use crate::string_enum::string_enum;

/// The service label that sets the [`Lifecycle`].
pub const LIFECYCLE_LABEL: &str = "gantry.lifecycle";

string_enum! {
    /// Determines how a service handles unhealthy containers, stopped containers and failed updates.
    #[derive(Default)]
    Lifecycle, "lifecycle":
    /// Unhealthy and stopped containers are replaced, and a failed update is rolled back as configured.
    #[default]
    Swarm = "swarm",
    /// Unhealthy containers keep running, and stopped containers stay stopped. If an update fails and the new
    /// version may already have written data, the update is not rolled back. If a node is lost, its
    /// containers are replaced regardless of the restart policy.
    Compose = "compose",
    /// Like `compose`, but a container that has started may finish on its node, even if the node is drained.
    OneOff = "one-off",
    /// Like `one-off`, but containers on a lost node are not replaced.
    Once = "once",
}

impl Lifecycle {
    /// Returns whether Compose semantics apply.
    pub fn is_compose(self) -> bool {
        self != Self::Swarm
    }

    /// Returns whether moving a container would repeat work that is meant to be done once.
    pub fn is_one_off(self) -> bool {
        matches!(self, Self::OneOff | Self::Once)
    }
}

impl Service {
    /// Returns the lifecycle in the current spec.
    pub fn lifecycle(&self) -> Lifecycle {
        self.spec.task_template.lifecycle
    }
}
