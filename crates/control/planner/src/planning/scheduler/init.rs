//! Init containers that run once per service, such as database migrations.
//!
//! The first task to be assigned runs them, and the other tasks with the same template stay pending. Once it
//! is running, the others are assigned and skip these containers. If it fails, another task takes its place.

use super::{PendingStatus, wait};
use crate::draft::Draft;
use crate::table::Handle;
use gantry_model::task::{Task, TaskState};

/// Returns whether the task may be assigned now. If not, records in its status that it is waiting.
pub(super) fn admits(draft: &mut Draft<'_>, handle: Handle) -> bool {
    let Some(task) = draft.state.tasks.at(handle).filter(|task| needs_init(task)) else { return true };
    let is_assigned = |other: &Task| {
        (TaskState::Assigned..=TaskState::Running).contains(&other.status.state)
            && other.desired_state <= TaskState::Running
            && (other.spec_version == task.spec_version || other.spec == task.spec)
    };
    let others = || draft.state.tasks_of_service(&task.service_id).filter(|other| is_assigned(other));
    if others().any(|other| other.status.state == TaskState::Running || other.service_initialized) {
        let task = Task { service_initialized: true, ..Task::clone(task) };
        draft.put_task(task);
    } else if others().next().is_some() {
        // A reason would mark the task as unschedulable, which fails a deployment.
        let message = "pending init containers of another task";
        wait(draft, handle, PendingStatus { message, ..PendingStatus::held_back("") }, Vec::new());
        return false;
    }
    true
}

/// The tasks of a job are independent of each other, so each of them runs all init containers.
fn needs_init(task: &Task) -> bool {
    let mut containers = task.spec.container_spec.iter().flat_map(|spec| spec.init_containers());
    containers.any(|init| !init.per_replica) && !task.service_initialized && !task.is_job()
}
