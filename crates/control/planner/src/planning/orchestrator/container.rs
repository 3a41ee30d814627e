//! Decides whether a slot's next task runs in the container of an earlier one.
//!
//! Docker Compose stops, starts and restarts a container without replacing it. A task runs only once, so
//! under the Compose lifecycle, it passes its container on.

use crate::draft::{Draft, host_ports, template_of};
use crate::eligibility::is_lost;
use crate::index::is_live;
use crate::state::State;
use gantry_model::service::{Service, TaskSpec};
use gantry_model::task::{InheritedContainer, Task, TaskState};
use std::sync::Arc;

/// Returns the task among those of a slot whose container was in use last. After a rollback, that need not be
/// the newest.
pub(super) fn last_user<'t>(slot: impl IntoIterator<Item = &'t Arc<Task>>) -> Option<&'t Arc<Task>> {
    let users = slot.into_iter().filter(|task| task.container_id().is_some());
    users.max_by_key(|task| (!task.status.state.is_terminal(), task.ended_at, task.created_at))
}

/// Returns whether another container has taken the place of a task's container for good.
pub fn is_container_replaced(state: &State, task: &Task) -> bool {
    let is_in_slot = |other: &&Arc<Task>| other.slot_key() == task.slot_key();
    let last = last_user(state.tasks_of_service(&task.service_id).filter(is_in_slot));
    task.desired_state >= TaskState::Remove || last.is_some_and(|it| it.container_id() != task.container_id())
}

/// Returns the container that the next task in `slot` takes over if it is assigned to the same node.
pub(super) fn inherited(
    draft: &mut Draft<'_>,
    service: &Service,
    slot: &[Arc<Task>],
) -> Option<Box<InheritedContainer>> {
    // The plan may have stopped the task since the slot was read.
    let old = Arc::clone(draft.state.task(&last_user(slot)?.id)?);
    let container_id = old.container_id().filter(|_| fits(service, &old))?.clone();
    let is_free = !is_live(&old) || is_lost(draft, &old.node_id);
    let (task_id, node_id) = (old.id.clone(), old.node_id.clone());
    is_free.then(|| Box::new(InheritedContainer { container_id, task_id, node_id }))
}

/// Returns whether an update only restarts the container of `old`.
pub(super) fn is_restarted(service: &Service, old: &Task) -> bool {
    old.spec.force_update != service.spec.task_template.force_update
        && service.staged_update.is_none()
        && fits(service, old)
}

/// Returns whether a task only continues a container that was working until the managers stopped it. There is
/// then no new version to monitor.
pub(super) fn is_proven(state: &State, task: &Task) -> bool {
    task.reused_container().and_then(|it| state.task(&it.task_id)).is_some_and(|old| {
        (old.status.state, old.status.condition, old.restart_count) == (TaskState::Shutdown, None, 0)
            && old.running_at.is_some()
            && old.spec.container_spec == task.spec.container_spec
    })
}

/// Returns whether the service's current spec describes the container of `old`.
fn fits(service: &Service, old: &Task) -> bool {
    let new = template_of(service);
    let restarts = old.spec.force_update.abs_diff(new.force_update);
    // Docker Compose bind-mounts secrets and configs, so a container that starts sees their new content.
    let reloads_files = restarts > 0 || service.has_stopped(old);
    let essentials = |spec: &TaskSpec| {
        let mut spec = TaskSpec { force_update: 0, ..spec.clone() };
        if let Some(container) = &mut spec.container_spec {
            container.pull_auth = None;
            if reloads_files {
                (container.secrets, container.configs) = Default::default();
            }
        }
        spec
    };
    // Members and handovers rely on containers that start without leftovers, or side by side.
    service.lifecycle().is_compose()
        && !service.spec.is_stateful()
        && new.handover.is_empty()
        && restarts <= service.restarts
        && old.host_ports == host_ports(service)
        && essentials(&old.spec) == essentials(&new)
}
