//! Holds an update back until its images are prefetched. See [`crate::image_distribution`].

use crate::index::is_live;
use crate::state::State;
use gantry_model::id::ServiceId;
use gantry_model::service::{ContainerSpec, Service, TaskSpec};
use gantry_model::task::{Task, TaskState};
use std::collections::{BTreeMap, BTreeSet};

/// The spec versions whose prefetch has ended, by service.
pub type Prefetched = BTreeMap<ServiceId, u64>;

/// The planner's side of prefetching.
#[derive(Debug, Clone, Default)]
pub(crate) struct Gate {
    /// `None` if there is no tracker, so that updates do not wait.
    pub prefetched: Option<Prefetched>,
    /// The services whose update waits.
    pub waiting: BTreeSet<ServiceId>,
}

impl Gate {
    /// Returns whether a service's update must wait, and notes it if so.
    pub fn holds(&mut self, state: &State, service: &Service) -> bool {
        let is_due =
            self.prefetched.as_ref().is_some_and(|all| all.get(&service.id) != Some(&service.spec_version));
        let holds = is_due && outdated(state, service).next().is_some();
        self.waiting.extend(holds.then(|| service.id.clone()));
        holds
    }
}

fn images(template: &TaskSpec) -> impl Iterator<Item = &str> {
    template.container_spec.iter().flat_map(ContainerSpec::images)
}

/// Returns a service's running tasks that have other images than its spec.
pub(crate) fn outdated<'s>(state: &'s State, service: &'s Service) -> impl Iterator<Item = &'s Task> {
    let tasks = state.tasks_of_service(&service.id).map(|task| &**task);
    tasks.filter(|task| {
        is_live(task)
            && task.status.state == TaskState::Running
            && task.operation.is_none()
            && images(&task.spec).ne(images(&service.spec.task_template))
    })
}
