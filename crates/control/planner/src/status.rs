//! The task counts that lists show for a service, and whether a task serves requests and matches its service.

use crate::draft::template_of;
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::NodeState;
use gantry_model::service::{Service, ServiceMode, ServiceStatus};
use gantry_model::task::{Task, TaskState};

/// Whether a node answers, as far as the managers know. Tasks on nodes that do not answer get no requests.
pub(crate) fn answers(state: &State, node: &NodeId) -> bool {
    state.node(node).is_some_and(|node| matches!(node.status.state, NodeState::Ready | NodeState::Unknown))
}

/// Whether a task runs and accepts requests, as far as the managers know.
pub fn serves(state: &State, task: &Task) -> bool {
    task.status.state == TaskState::Running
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
        ServiceMode::Replicated { replicas } => status.desired_tasks = service.replicas().unwrap_or(replicas),
        ServiceMode::ReplicatedJob { max_concurrent, .. } => status.desired_tasks = max_concurrent,
        ServiceMode::Global | ServiceMode::GlobalJob => {}
    }
    status
}

/// Whether a task matches its service's present specification. An update that does not change the template
/// keeps the tasks, which then have an older version number. Without the comparison, clients that wait for an
/// update by this filter would wait for ever.
pub fn is_up_to_date(service: &Service, task: &Task) -> bool {
    service.spec_version == task.spec_version || *task.spec == *template_of(service)
}
