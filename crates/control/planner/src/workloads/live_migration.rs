//! Live migration of a running task, with its memory and addresses, to another node
//! (docs/guides/live-updates.md).
//!
//! A task never changes nodes, so a migration creates a target task with the same addresses. The target is
//! prepared but occupies no slot and receives no traffic. After a manager transfers the memory, one batch
//! stops the source task and starts the target. Until then, the migration can be aborted, and the source is
//! only paused temporarily.

use crate::change::Change;
use crate::draft::Draft;
use crate::find;
use crate::index::is_live;
use crate::object::Object;
use crate::scheduler;
use crate::state::State;
use crate::validate::ValidationError;
use gantry_model::id::{ServiceId, TaskId};
use gantry_model::service::Service;
use gantry_model::task::{MigrationOrigin, Task, TaskState, TaskStatus};
use gantry_resources::footprint::Footprint;
use jiff::Timestamp;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for the target node to prepare the new task.
pub const PREPARE_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Maximum time for which the source task may be frozen.
pub const MAX_FREEZE_DURATION: Duration = Duration::from_secs(10 * 60);
/// Maximum duration of a live migration. After this time, the planner assumes that the manager performing the
/// migration has died, and aborts the migration.
const ABANDONED_AFTER: Duration = Duration::from_secs(20 * 60);

/// Returns whether a task is the target of a migration in progress.
pub fn arrives(task: &Task) -> bool {
    task.moved_from.is_some() && task.desired_state <= TaskState::Ready
}

/// Returns a migration's source task if it still holds the addresses.
pub(crate) fn holder<'s>(state: &'s State, task: &Task) -> Option<&'s Arc<Task>> {
    state.task(&task.moved_from.as_ref()?.task).filter(|old| is_live(old))
}

/// Finds the task to migrate by ID, name, slot (`web.2`), or the name of a single-task service.
///
/// # Errors
///
/// Fails if no task or more than one matches.
pub fn find_task(state: &State, name: &str) -> Result<Arc<Task>, ValidationError> {
    let numbered =
        name.rsplit_once('.').and_then(|(service, slot)| Some((service, slot.parse::<u64>().ok()?)));
    let Some(service) = state.service_named(numbered.map_or(name, |(service, _)| service)) else {
        return find::task(state, name);
    };
    let fits = |task: &&Arc<Task>| {
        is_live(task) && !arrives(task) && numbered.is_none_or(|(_, slot)| slot == task.slot)
    };
    match state.tasks_of_service(&service.id).filter(fits).collect::<Vec<_>>()[..] {
        [task] => Ok(Arc::clone(task)),
        [] => Err(ValidationError::NotFound { kind: "task", name: name.to_owned() }),
        ref all => {
            Err(ValidationError::Ambiguous { kind: "task", name: name.to_owned(), matches: all.len() })
        }
    }
}

/// Returns the changes that start a migration with `fresh` as the target task's ID. Aborts any earlier
/// migration of the same task.
///
/// # Errors
///
/// Fails if the task or node cannot be found, the task cannot be migrated, or the node cannot run it.
pub fn begin(
    state: &State,
    task: &TaskId,
    node: &str,
    fresh: TaskId,
    now: Timestamp,
) -> Result<Vec<Change>, ValidationError> {
    let (old, node) = (find::task(state, task.as_str())?, find::node(state, node)?);
    let reason = match state.service(&old.service_id) {
        None => Some("it does not belong to a service".to_owned()),
        Some(_) if old.node_id == node.id => Some("it is already running on that node".to_owned()),
        Some(service) => obstacle(state, service, &old),
    };
    if let Some(reason) = reason.or_else(|| scheduler::why_not(state, &old, &node)) {
        return Err(ValidationError::Precondition(reason));
    }
    let earlier =
        state.tasks_of_service(&old.service_id).filter(|other| arrives(other) && other.slot == old.slot);
    let earlier = earlier.map(|other| Change::Desire { task: other.id.clone(), state: TaskState::Remove });
    let new = Task { id: fresh, node_id: node.id.clone(), ..successor(&old, now) };
    Ok(earlier.chain([Change::create(Object::Task(Box::new(new)))]).collect())
}

fn obstacle(state: &State, service: &Service, task: &Task) -> Option<String> {
    if let Err(obstacle) = Footprint::from_task(service, task).may_migrate() {
        return Some(obstacle.to_string());
    }
    let is_rival = |other: &Arc<Task>| {
        other.slot == task.slot && other.id != task.id && is_live(other) && !arrives(other)
    };
    let reason = match () {
        () if state.settings(&service.id).function.is_some() => "a function has no state to migrate",
        () if !is_live(task) || task.status.state != TaskState::Running => "it is not running",
        () if state.tasks_of_service(&service.id).any(is_rival) => "it is being replaced",
        () => return None,
    };
    Some(reason.to_owned())
}

fn successor(old: &Task, now: Timestamp) -> Task {
    let container = old.status.container_status.iter().flat_map(|container| container.names());
    let hostname = container.map(str::to_owned).next().unwrap_or_default();
    // Tasks in a slot are ordered by creation time, so the new task must be strictly later.
    let later = old.created_at.map(|created| created.after(Duration::from_nanos(1)));
    Task {
        created_at: later.max(Some(now.into())),
        spec: old.spec.clone(),
        spec_version: old.spec_version,
        service_id: old.service_id.clone(),
        service_name: old.service_name.clone(),
        service_labels: old.service_labels.clone(),
        slot: old.slot,
        status: TaskStatus {
            timestamp: Some(now.into()),
            message: "created".to_owned(),
            ..TaskStatus::default()
        },
        desired_state: TaskState::Ready,
        networks_attachments: old.networks_attachments.clone(),
        host_ports: old.host_ports.clone(),
        moved_from: Some(Box::new(MigrationOrigin { task: old.id.clone(), hostname })),
        ..Task::default()
    }
}

/// Returns the changes that complete a migration after the memory has been transferred.
///
/// # Errors
///
/// Returns [`ValidationError::Precondition`] if the target task is not ready or either task has been stopped.
pub fn finish(state: &State, task: &TaskId) -> Result<Vec<Change>, ValidationError> {
    let new = state.task(task).filter(|new| arrives(new) && new.status.state == TaskState::Ready);
    let Some(old) = new.and_then(|new| holder(state, new)) else {
        return Err(ValidationError::Precondition(
            "the source or target task was stopped by an update or another migration".to_owned(),
        ));
    };
    Ok(vec![
        Change::Desire { task: old.id.clone(), state: TaskState::Shutdown },
        Change::Desire { task: task.clone(), state: TaskState::Running },
    ])
}

/// Returns the changes that abort a migration.
///
/// # Errors
///
/// Returns [`ValidationError::Precondition`] if the migration has already completed.
pub fn abort(state: &State, task: &TaskId) -> Result<Vec<Change>, ValidationError> {
    match state.task(task).filter(|new| new.moved_from.is_some()) {
        Some(new) if arrives(new) => {
            Ok(vec![Change::Desire { task: task.clone(), state: TaskState::Remove }])
        }
        Some(new) if holder(state, new).is_none() && new.desired_state < TaskState::Remove => {
            Err(ValidationError::Precondition("the migration has already completed".to_owned()))
        }
        _ => Ok(Vec::new()),
    }
}

/// Aborts a service's migrations that can no longer complete.
pub(crate) fn reconcile(draft: &mut Draft<'_>, service: &ServiceId) {
    let all: Vec<Arc<Task>> =
        draft.state.tasks_of_service(service).filter(|task| arrives(task)).cloned().collect();
    for new in all {
        if holder(&draft.state, &new).is_none() || draft.passed(new.created_at, ABANDONED_AFTER) {
            draft.desire(&new, TaskState::Remove);
        }
    }
}
