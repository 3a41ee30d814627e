//! Moves: a running task goes to another node with its memory and its addresses (docs/handover.md).
//!
//! A task never changes its node, so a move makes a second task with the same addresses. That one *arrives*: it is prepared, but
//! belongs to no slot, and gets no packet. A manager carries the memory over. Then one batch tells the old task to stop and the
//! new one to run. Until then the move can be given up, and the old task has noticed nothing but a pause.

use crate::change::Change;
use crate::draft::Draft;
use crate::find;
use crate::index::is_live;
use crate::object::Object;
use crate::scheduler;
use crate::state::State;
use crate::validate::ValidationError;
use gantry_model::id::{ServiceId, TaskId};
use gantry_model::job;
use gantry_model::service::{Service, ServiceMode};
use gantry_model::task::{MigrationOrigin, Task, TaskState, TaskStatus};
use jiff::Timestamp;
use std::sync::Arc;
use std::time::Duration;

/// How long the other node may take to prepare the new task, …
pub const PREPARE_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// … and the longest time for which the old one may be frozen.
pub const MAX_FREEZE_DURATION: Duration = Duration::from_secs(10 * 60);
/// After this time the manager that carries the move out is certainly dead.
const ABANDONED_AFTER: Duration = Duration::from_secs(20 * 60);

/// Whether a task is the new one of a move that is neither finished nor given up.
pub fn arrives(task: &Task) -> bool {
    task.moved_from.is_some() && task.desired_state <= TaskState::Ready
}

/// The task from which this one has moved, if that still has the addresses.
pub(crate) fn holder<'s>(state: &'s State, task: &Task) -> Option<&'s Arc<Task>> {
    state.task(&task.moved_from.as_ref()?.task).filter(|old| is_live(old))
}

/// Finds the task to move: by its id or name, as `web.2`, or by the name of a service with one task.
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

/// Begins a move, whose new task gets the id `fresh`. An earlier move of the same task is given up.
pub fn begin(
    state: &State,
    task: &TaskId,
    node: &str,
    fresh: TaskId,
    now: Timestamp,
) -> Result<Vec<Change>, ValidationError> {
    let (old, node) = (find::task(state, task.as_str())?, find::node(state, node)?);
    let reason = match state.service(&old.service_id) {
        None => Some("it belongs to no service".to_owned()),
        Some(_) if old.node_id == node.id => Some("it runs there already".to_owned()),
        Some(service) => obstacle(state, service, &old).map(str::to_owned),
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

fn obstacle(state: &State, service: &Service, task: &Task) -> Option<&'static str> {
    let is_rival = |other: &Arc<Task>| {
        other.slot == task.slot && other.id != task.id && is_live(other) && !arrives(other)
    };
    Some(match () {
        () if !matches!(service.spec.mode, ServiceMode::Replicated { .. }) || job::is_job(&service.spec) => {
            "only tasks of replicated services move, and none of jobs"
        }
        () if state.labels(&service.id).function.is_some() => "a function has no memory to move",
        () if task.spec.singleton => "a singleton never runs on two nodes, not even for a moment",
        () if !task.spec.handover.is_empty() => {
            "its sockets and the folder of its hand-overs belong to its node"
        }
        () if !is_live(task) || task.status.state != TaskState::Running => "it does not run",
        () if state.tasks_of_service(&service.id).any(is_rival) => "it is being replaced",
        () => return None,
    })
}

fn successor(old: &Task, now: Timestamp) -> Task {
    let container = old.status.container_status.iter().flat_map(|container| container.names());
    let hostname = container.map(str::to_owned).next().unwrap_or_default();
    // The tasks of a slot are ordered by this time.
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

/// Finishes a move whose new task has the memory.
pub fn finish(state: &State, task: &TaskId) -> Result<Vec<Change>, ValidationError> {
    let new = state.task(task).filter(|new| arrives(new) && new.status.state == TaskState::Ready);
    let Some(old) = new.and_then(|new| holder(state, new)) else {
        return Err(ValidationError::Precondition(
            "an update or another move has stopped one of the two tasks".to_owned(),
        ));
    };
    Ok(vec![
        Change::Desire { task: old.id.clone(), state: TaskState::Shutdown },
        Change::Desire { task: task.clone(), state: TaskState::Running },
    ])
}

/// Gives a move up. It is an error if it is finished.
pub fn abort(state: &State, task: &TaskId) -> Result<Vec<Change>, ValidationError> {
    match state.task(task).filter(|new| new.moved_from.is_some()) {
        Some(new) if arrives(new) => {
            Ok(vec![Change::Desire { task: task.clone(), state: TaskState::Remove }])
        }
        Some(new) if holder(state, new).is_none() && new.desired_state < TaskState::Remove => {
            Err(ValidationError::Precondition("the move is finished".to_owned()))
        }
        _ => Ok(Vec::new()),
    }
}

/// Gives up the moves of a service that can't be finished any more.
pub(crate) fn reconcile(draft: &mut Draft<'_>, service: &ServiceId) {
    let all: Vec<Arc<Task>> =
        draft.state.tasks_of_service(service).filter(|task| arrives(task)).cloned().collect();
    for new in all {
        if holder(&draft.state, &new).is_none() || draft.passed(new.created_at, ABANDONED_AFTER) {
            draft.desire(&new, TaskState::Remove);
        }
    }
}
