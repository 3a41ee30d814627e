//! The task reaper, which deletes terminal tasks beyond the cluster's history retention limit.

use super::container;
use super::restart::history_needed;
use super::slot::{slots_of, slots_of_version};
use crate::draft::Draft;
use crate::index::is_placed;
use crate::object::ObjectRef;
use crate::staging::stable_service;
use crate::status::streak_start;
use gantry_model::id::ServiceId;
use gantry_model::service::Service;
use gantry_model::task::{Task, TaskState};
use std::sync::Arc;
use std::time::Duration;

/// Default number of tasks kept per slot, including the running one. Matches Docker.
const DEFAULT_HISTORY_LIMIT: i64 = 5;
/// Time that a node can be down before its tasks are orphaned.
const ORPHANED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

/// Marks tasks as orphaned if their node was removed or has been down for a day. Such a node will never
/// report that the tasks exited. Tasks with a lease are handled by [`crate::lease`] instead.
pub fn mark_orphans(draft: &mut Draft<'_>) {
    let mut gone = Vec::new();
    for id in Arc::clone(&draft.state.indexes.silent).iter() {
        let since = draft.state.node(id).map(|node| node.status.since);
        let has_tasks = draft.state.tasks_of_node(id).next().is_some();
        if has_tasks && since.is_none_or(|since| draft.passed(since, ORPHANED_AFTER)) {
            gone.push(id.clone());
        }
    }
    for node in gone {
        let tasks: Vec<Arc<Task>> = draft.state.tasks_of_node(&node).cloned().collect();
        for task in tasks.iter().filter(|task| !task.status.state.is_terminal() && !task.needs_lease()) {
            draft.observe(
                &task.id,
                TaskState::Orphaned,
                "orphaned",
                "the task's node was removed or has been down too long",
            );
        }
    }
}

/// Deletes terminated tasks that are marked for removal or that exceed the history limit. In a crash loop,
/// keeps the first task that failed, because often only that task's log shows the cause.
pub fn reap_history(draft: &mut Draft<'_>, service: &Service) {
    remove_ended(draft, &service.id);
    let limit = draft
        .state
        .cluster()
        .and_then(|record| record.cluster.spec.orchestration.task_history_retention_limit);
    let Ok(limit) = usize::try_from(limit.unwrap_or(DEFAULT_HISTORY_LIMIT)) else { return };
    let stable = service.staged_update.as_ref().map(|staged| stable_service(service, staged));
    let limit = limit.max(history_needed(service)).max(stable.as_ref().map_or(1, history_needed));
    // Fast path: most services have nothing to delete, so avoid sorting their tasks into slots.
    let (mut tasks, mut surplus) = (0, false);
    for task in draft.state.tasks_of_service(&service.id) {
        tasks += 1;
        surplus |= is_history(task);
    }
    if !surplus || tasks <= limit {
        return;
    }
    let versions = match &stable {
        // Restart decisions need each version's own history.
        Some(stable) => vec![slots_of_version(draft, stable), slots_of_version(draft, service)],
        None => vec![slots_of(draft, &service.id)],
    };
    for slot in versions.iter().flat_map(|slots| slots.values()).filter(|slot| slot.tasks().len() > limit) {
        let mut surplus = slot.tasks().len() - limit;
        // A limit of one disables the history entirely.
        let first_failure = streak_start(slot.tasks().iter()).filter(|_| limit > 1);
        // Deleting a task removes its container, which the next task may have yet to take over.
        let holder = container::last_user(slot.tasks()).filter(|_| service.lifecycle().is_compose());
        for task in slot.earlier() {
            if surplus > 0 && is_history(task) {
                if first_failure.is_none_or(|it| it.id != task.id) && holder.is_none_or(|it| it.id != task.id)
                {
                    draft.delete(ObjectRef::Task(task.id.clone()));
                }
                surplus -= 1;
            }
        }
    }
}

/// Removes the tasks of a deleted service.
pub fn reap_removed_service(draft: &mut Draft<'_>, service: &ServiceId) {
    remove(draft, service, |_| true);
}

/// Removes the tasks that a service had before it became a transient job.
pub fn reap_persistent(draft: &mut Draft<'_>, service: &ServiceId) {
    remove(draft, service, |task| !task.is_in_run());
}

fn remove(draft: &mut Draft<'_>, service: &ServiceId, which: fn(&Task) -> bool) {
    let tasks: Vec<Arc<Task>> =
        draft.state.tasks_and_calls(service).filter(|task| which(task)).cloned().collect();
    for task in tasks {
        draft.desire(&task, TaskState::Remove);
    }
    remove_ended(draft, service);
}

/// Deletes terminal network attachment tasks.
pub fn reap_attachments(draft: &mut Draft<'_>) {
    let ended: Vec<Arc<Task>> = draft.state.attachments().filter(|task| has_ended(task)).cloned().collect();
    for task in ended {
        draft.delete(ObjectRef::Task(task.id.clone()));
    }
}

fn remove_ended(draft: &mut Draft<'_>, service: &ServiceId) {
    let done: Vec<Arc<Task>> = draft
        .state
        .tasks_and_calls(service)
        .filter(|task| task.desired_state == TaskState::Remove && has_ended(task))
        .cloned()
        .collect();
    for task in done {
        draft.delete(ObjectRef::Task(task.id.clone()));
    }
}

/// Returns whether a task is retained only as history.
fn is_history(task: &Task) -> bool {
    has_ended(task) && task.desired_state > TaskState::Complete
}

fn has_ended(task: &Task) -> bool {
    task.status.state.is_terminal() || (!is_placed(task) && task.desired_state > TaskState::Complete)
}
