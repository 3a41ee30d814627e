//! The task counts that lists show for a service, and whether a task serves requests and matches its service.

use crate::draft::template_of;
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::NodeState;
use gantry_model::service::{Service, ServiceMode, ServiceStatus};
use gantry_model::task::{Task, TaskState};
use std::collections::BTreeMap;

/// Whether a node answers, as far as the managers know. Tasks on nodes that do not answer get no requests.
pub(crate) fn answers(state: &State, node: &NodeId) -> bool {
    state.node(node).is_some_and(|node| matches!(node.status.state, NodeState::Ready | NodeState::Unknown))
}

/// Whether a task runs and accepts requests, as far as the managers know.
pub fn serves(state: &State, task: &Task) -> bool {
    task.status.state == TaskState::Running
        && task.status.condition.is_none()
        && task.desired_state <= TaskState::Complete
        && answers(state, &task.node_id)
}

/// Counts the tasks of a service.
pub fn service_status(state: &State, service: &Service) -> ServiceStatus {
    let mut status = ServiceStatus::default();
    for task in state.tasks_of_service(&service.id) {
        let wanted = task.desired_state <= TaskState::Complete;
        status.running_tasks += u64::from(serves(state, task));
        status.completed_tasks += u64::from(task.status.state == TaskState::Complete);
        // For a global service, this is the number of suitable nodes.
        status.desired_tasks += u64::from(wanted && !task.status.state.is_terminal());
    }
    match service.spec.mode {
        ServiceMode::Replicated { replicas } => {
            status.desired_tasks = service.replicas().unwrap_or(replicas);
            status.finished_tasks = status.desired_tasks.min(finished_tasks(state, service).len() as u64);
        }
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
            status.desired_tasks = max_concurrent;
            if status.completed_tasks >= total_completions {
                status.finished_tasks = max_concurrent;
            }
        }
        ServiceMode::Global | ServiceMode::GlobalJob => {}
    }
    status
}

/// Returns the newest task of each slot of a service, without the slots that are being removed.
pub fn latest_tasks<'s>(state: &'s State, service: &Service) -> Vec<&'s Task> {
    let mut slots: BTreeMap<(u64, Option<&NodeId>), &Task> = BTreeMap::new();
    for task in state.tasks_of_service(&service.id).filter(|task| task.desired_state < TaskState::Remove) {
        let task: &Task = task;
        let node = service.spec.mode.is_by_node().then_some(&task.node_id);
        let latest = slots.entry((task.slot, node)).or_insert(task);
        if task.created_at > latest.created_at {
            *latest = task;
        }
    }
    slots.into_values().collect()
}

/// Returns the tasks of a service that have succeeded and will not be restarted.
pub fn finished_tasks<'s>(state: &'s State, service: &Service) -> Vec<&'s Task> {
    // A restart sets the desired state and creates the successor in one batch.
    let has_succeeded =
        |task: &Task| task.status.state == TaskState::Complete && task.desired_state == TaskState::Shutdown;
    // Most services have no such task, and need no grouping by slot.
    if !state.tasks_of_service(&service.id).any(|task| has_succeeded(task)) {
        return Vec::new();
    }
    let mut tasks = latest_tasks(state, service);
    tasks.retain(|task| has_succeeded(task) && is_up_to_date(service, task) && !service.has_stopped(task));
    tasks
}

/// Whether a task matches its service's present specification. An update that does not change the template
/// keeps the tasks, which then have an older version number. Without the comparison, clients that wait for an
/// update by this filter would wait for ever.
pub fn is_up_to_date(service: &Service, task: &Task) -> bool {
    service.spec_version == task.spec_version || *task.spec == *template_of(service)
}
