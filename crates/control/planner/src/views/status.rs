//! Service task counts, and predicates for whether a task is serving and up to date.

use crate::draft::template_of;
use crate::eligibility::is_open;
use crate::state::State;
use gantry_model::http_ingress::uses_http_ingress;
use gantry_model::id::NodeId;
use gantry_model::load::ServiceLoad;
use gantry_model::node::NodeState;
use gantry_model::service::{Service, ServiceMode, ServiceStatus};
use gantry_model::task::{Task, TaskState};
use gantry_resources::application::{LABEL_NEEDS, LABEL_STACK, service_key};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Uptime after which a task is considered healthy. If the task fails after this time, the failure does not
/// count as part of an earlier crash loop.
const HEALTHY_RUN: Duration = Duration::from_secs(10 * 60);

/// Returns whether the managers consider a node responsive. Tasks on unresponsive nodes receive no requests.
pub(crate) fn answers(state: &State, node: &NodeId) -> bool {
    state.node(node).is_some_and(|node| matches!(node.status.state, NodeState::Ready | NodeState::Unknown))
}

/// Returns whether the managers consider a task running and able to accept requests.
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
        status.running_tasks += u64::from(serves(state, task) && !service.is_candidate(task));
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
        ServiceMode::Global => {
            // A node whose task failed permanently still counts toward the desired number.
            let is_missing = |task: &&Task| {
                task.status.state.is_terminal()
                    && (task.status.state == TaskState::Failed || task.is_stopped_by_user())
                    && is_up_to_date(service, task)
                    && !service.has_stopped(task)
                    && state.node(&task.node_id).is_some_and(|node| is_open(node))
            };
            status.desired_tasks +=
                latest_tasks(state, service).into_iter().filter(is_missing).count() as u64;
        }
        ServiceMode::GlobalJob => {}
    }
    status
}

/// Returns `loads` without the memory usage of tasks that await promotion. Each added replica adds such a
/// task, so counting them would scale the service to its maximum.
pub fn without_candidate_memory(
    state: &State,
    service: &Service,
    loads: &[(NodeId, Timestamp, ServiceLoad)],
) -> Vec<(NodeId, Timestamp, ServiceLoad)> {
    let mut loads = loads.to_vec();
    for usage in loads.iter_mut().flat_map(|(.., load)| &mut load.tasks) {
        if state.task(&usage.task).is_some_and(|task| service.is_candidate(task)) {
            usage.memory = 0;
        }
    }
    loads
}

/// Returns the newest task in each of a service's slots, skipping slots that are being removed.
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
    // Fast path: most services have no successfully completed task, so skip grouping by slot.
    if !state.tasks_of_service(&service.id).any(|task| has_succeeded(task)) || is_server(state, service) {
        return Vec::new();
    }
    let mut tasks = latest_tasks(state, service);
    tasks.retain(|task| has_succeeded(task) && is_up_to_date(service, task) && !service.has_stopped(task));
    tasks
}

/// Returns whether a service is expected to keep running. Such a service counts as down even if it exits
/// successfully.
///
/// A service is expected to keep running if it has a published port or an HTTP route, unless another service
/// waits for it to complete.
fn is_server(state: &State, Service { spec, .. }: &Service) -> bool {
    let awaited = format!("{}:service_completed_successfully", service_key(spec));
    let others = spec.labels.get(LABEL_STACK).into_iter().flat_map(|name| state.services_of_stack(name));
    let mut dependencies =
        others.filter_map(|other| other.spec.labels.get(LABEL_NEEDS)).flat_map(|it| it.split(','));
    !spec.mode.is_job()
        && (!spec.ports().is_empty() || uses_http_ingress(spec))
        && !dependencies.any(|entry| entry.starts_with(&awaited))
}

/// Returns the first task in the current failure streak of `task`'s slot.
pub fn first_failure<'s>(state: &'s State, service: &Service, task: &Task) -> Option<&'s Task> {
    let is_by_node = service.spec.mode.is_by_node();
    let in_slot =
        |other: &&Arc<Task>| other.slot == task.slot && (!is_by_node || other.node_id == task.node_id);
    let mut slot: Vec<&Arc<Task>> = state.tasks_of_service(&service.id).filter(in_slot).collect();
    slot.sort_by_key(|task| task.created_at);
    streak_start(slot.into_iter())
}

/// Returns the first task in a slot's current streak of failures. `slot` must yield the oldest task first. A
/// streak ends when a task succeeds, a task runs for a long time, or the service is updated.
pub(crate) fn streak_start<'s>(slot: impl DoubleEndedIterator<Item = &'s Arc<Task>>) -> Option<&'s Task> {
    let (mut first, mut version): (Option<&'s Task>, Option<u64>) = (None, None);
    for task in slot.rev() {
        if *version.get_or_insert(task.spec_version) != task.spec_version
            || task.status.state == TaskState::Complete
        {
            break;
        }
        if matches!(task.status.state, TaskState::Failed | TaskState::Rejected) {
            first = Some(&**task);
        }
        if task.running_at.zip(task.ended_at).is_some_and(|(began, ended)| ended >= began.after(HEALTHY_RUN))
        {
            break;
        }
    }
    first
}

/// Returns whether a task matches its service's current spec.
///
/// A task from an older spec version also matches if its template is the same, because an update does not
/// replace such tasks. If only versions were compared, clients that poll for up-to-date tasks would wait
/// forever.
pub fn is_up_to_date(service: &Service, task: &Task) -> bool {
    service.spec_version == task.spec_version || *task.spec == *template_of(service)
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::task::TaskStatus;
    use gantry_model::time::Time;

    /// Returns the index at which the streak starts, given each task's state, minutes of runtime and spec
    /// version.
    fn start(tasks: &[(TaskState, u64, u64)]) -> Option<u64> {
        let began = Time::from(Timestamp::UNIX_EPOCH);
        let task = |(slot, &(state, minutes, spec_version)): (u64, &(TaskState, u64, u64))| {
            Arc::new(Task {
                slot,
                spec_version,
                running_at: Some(began),
                ended_at: state.is_terminal().then(|| began.after(Duration::from_secs(minutes * 60))),
                status: TaskStatus { state, ..TaskStatus::default() },
                ..Task::default()
            })
        };
        let tasks: Vec<Arc<Task>> = (0..).zip(tasks).map(task).collect();
        streak_start(tasks.iter()).map(|task| task.slot)
    }

    #[test]
    fn a_streak_of_failures_begins_after_a_success_a_long_run_or_an_update() {
        use TaskState::{Complete, Failed, Running, Shutdown};
        assert_eq!(start(&[(Failed, 0, 1), (Shutdown, 0, 1), (Failed, 0, 1), (Running, 0, 1)]), Some(0));
        assert_eq!(start(&[(Failed, 0, 1), (Complete, 0, 1), (Failed, 0, 1)]), Some(2));
        assert_eq!(start(&[(Failed, 0, 1), (Failed, 60, 1), (Failed, 0, 1)]), Some(1));
        assert_eq!(start(&[(Failed, 0, 1), (Failed, 0, 2), (Failed, 0, 2)]), Some(1));
        assert_eq!(start(&[(Failed, 0, 1), (Running, 0, 2)]), None);
    }
}
