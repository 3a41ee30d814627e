//! Upgrades and reboots nodes one at a time (docs/guides/upgrades.md, docs/guides/maintenance.md).
//!
//! ```text
//! waiting ─► draining ─► running ─► recovering ─► next node
//!         (reboot only)
//! ```
//!
//! A step that fails or times out ends the rollout. The drain is derived from the status by
//! [`crate::maintenance`], so a rollout that ends or is removed leaves no node drained. A drain respects
//! disruption budgets, and an upgrade stops no tasks.

use crate::constraint::Constraints;
use crate::draft::Plan;
use crate::eligibility::{Eligibility, eligibility};
use crate::index::holds_resources;
use crate::state::State;
use crate::status::{serves, service_status};
use crate::{Change, member};
use gantry_model::duration;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::node::{MaintenanceCause, Node, NodeRole, NodeState, Reachability};
use gantry_model::operation_status::OperationState;
use gantry_model::service::ServiceMode;
use gantry_model::task::Task;
use gantry_model::time::Time;
use gantry_resources::node_rollout::{
    ActionState, NAME, NodeAction, NodeProgress, NodeRollout, NodeRolloutStatus, NodeStep,
};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const FINALIZER: &str = "node";
const RECOVERY_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A request to start an action on a node, or else to report its state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The node.
    pub node: NodeId,
    /// The ID of the rollout. A node runs the action only once for each ID.
    pub id: String,
    /// The action.
    pub action: NodeAction,
}

/// Returns the request that the leader must repeat until the node reports a result.
pub fn request(state: &State) -> Option<Request> {
    let rollout = state.resources().get::<NodeRollout>(NAME)?;
    let current = rollout.status.active().filter(|current| current.step == NodeStep::Running)?;
    let (id, action) = (rollout.metadata.id.to_string(), rollout.spec.action.clone());
    Some(Request { node: current.node_id.clone(), id, action })
}

/// Advances the rollout by at most one step. `report` is the node's latest answer to [`request`].
pub fn plan(state: &State, report: Option<&ActionState>, now: Timestamp) -> Plan {
    let rollout = state.resources().get::<NodeRollout>(NAME);
    let rollout =
        rollout.filter(|it| it.status.state == OperationState::Running && !it.metadata.is_finalized());
    let Some(rollout) = rollout else {
        return Plan::default();
    };
    let mut status = rollout.status.clone();
    advance(state, rollout.spec, &mut status, report, now.into());
    let wake_at = status.active().map(|it| match it.step {
        // Nothing is written when a task's monitor period ends.
        NodeStep::Recovering => Time::from(now).after(RECOVERY_POLL_INTERVAL).timestamp(),
        _ => it.since.after(rollout.spec.timeout()).timestamp(),
    });
    // A canceled rollout stays until its node is back. Otherwise the next one could stop a second manager.
    let is_busy = status.active().is_some_and(NodeProgress::has_started);
    let mut raw = rollout.raw.with_status(&status);
    raw.metadata.set_finalizer(FINALIZER, is_busy);
    let write = (status != *rollout.status).then(|| Change::write(raw));
    Plan { changes: Vec::from_iter(write), wake_at }
}

fn advance(
    state: &State,
    spec: &NodeRollout,
    status: &mut NodeRolloutStatus,
    report: Option<&ActionState>,
    now: Time,
) {
    status.message.clear();
    if let Some(current) =
        status.current.as_ref().filter(|it| it.has_started() && state.node(&it.node_id).is_none())
    {
        status.message = format!("node {} was removed during its {}", current.node_id, spec.action.name());
        status.state = OperationState::Failed;
        return;
    }
    // A node that was removed before its turn needs nothing.
    let Some((node, current)) = status.current.as_mut().and_then(|it| Some((state.node(&it.node_id)?, it)))
    else {
        let (step, services) = (NodeStep::Waiting, BTreeMap::new());
        let next = next_node(state, spec, &status.done);
        status.current = next.map(|node_id| NodeProgress { node_id, step, since: now, services });
        if status.current.is_none() {
            status.state = OperationState::Succeeded;
        }
        return;
    };
    let name = &node.description.hostname;
    let obstacle = match (current.step, report) {
        (NodeStep::Waiting, _) => unready(node).or_else(|| quorum_obstacle(state, node)),
        // Another manager may have failed during the drain.
        (NodeStep::Draining, _) => remaining_task(state, node).or_else(|| quorum_obstacle(state, node)),
        (NodeStep::Running, None) => Some(format!("starting the {}", spec.action.name())),
        (NodeStep::Running, Some(ActionState::Running(reason))) => Some(reason.clone()),
        (NodeStep::Running, Some(ActionState::Succeeded)) => None,
        (NodeStep::Running, Some(ActionState::Failed(reason))) => {
            (status.state, status.message) = (OperationState::Failed, format!("node {name}: {reason}"));
            return;
        }
        (NodeStep::Recovering, _) => unready(node).or_else(|| degraded_service(state, node, current, now)),
    };
    if let Some(reason) = obstacle {
        status.message = format!("node {name}: {reason}");
        if now >= current.since.after(spec.timeout()) {
            status.state = OperationState::Failed;
            status.message += &format!(" (timed out after {})", duration::format(spec.timeout()));
        }
        return;
    }
    current.since = now;
    current.step = match current.step {
        NodeStep::Waiting => {
            current.services = healthy_tasks(state, node);
            if spec.action == NodeAction::Reboot { NodeStep::Draining } else { NodeStep::Running }
        }
        NodeStep::Draining => NodeStep::Running,
        NodeStep::Running => NodeStep::Recovering,
        NodeStep::Recovering => {
            status.done.push(node.id.clone());
            status.current = None;
            return;
        }
    };
}

/// Workers go first, so that a broken package does not cost a manager. The leader goes last, so that there is
/// only one election.
fn next_node(state: &State, spec: &NodeRollout, done: &[NodeId]) -> Option<NodeId> {
    let done: BTreeSet<&NodeId> = done.iter().collect();
    let remaining = spec.nodes.iter().filter(|id| !done.contains(id)).filter_map(|id| state.node(id));
    let next = remaining
        .min_by_key(|node| (node.manager_status.as_ref().map(|it| it.leader), &node.description.hostname));
    next.map(|node| node.id.clone())
}

fn is_reachable(node: &Node) -> bool {
    node.manager_status.as_ref().is_some_and(|it| it.reachability == Some(Reachability::Reachable))
}

fn unready(node: &Node) -> Option<String> {
    match node.status.state {
        _ if node.maintenance.as_ref().is_some_and(|it| it.cause == MaintenanceCause::Deletion) => {
            Some("its pool is deleting it".to_owned())
        }
        NodeState::Ready if node.spec.role == NodeRole::Manager && !is_reachable(node) => {
            Some("the leader cannot reach this manager".to_owned())
        }
        NodeState::Ready => None,
        other => Some(format!("its status is {other}")),
    }
}

/// One or two managers cannot keep a quorum without one of them, so there it is enough that all are up.
fn quorum_obstacle(state: &State, node: &Node) -> Option<String> {
    node.manager_status.as_ref()?;
    let others = state.nodes().iter().filter(|it| it.manager_status.is_some() && it.id != node.id);
    let (up, down): (Vec<_>, Vec<_>) = others.partition(|it| is_reachable(it));
    let lost = down.first().filter(|_| up.len() <= down.len() + 1)?;
    let lost = &lost.description.hostname;
    Some(format!("the cluster would lose its quorum, because manager {lost} is unreachable"))
}

fn remaining_task(state: &State, node: &Node) -> Option<String> {
    if node.maintenance.is_none() {
        return Some("draining".to_owned());
    }
    let tasks = state.tasks_of_node(&node.id).filter(|it| !it.is_attachment() && holds_resources(it));
    let task = tasks.min_by_key(|task| &task.id)?;
    let service = state.service(&task.service_id);
    let budget =
        service.and_then(|it| member::blocked_drains(state, it).find(|(slot, _)| *slot == task.slot));
    Some(budget.map_or_else(|| format!("draining: a task of {} is running", task.service_name), |it| it.1))
}

fn healthy_tasks(state: &State, node: &Node) -> BTreeMap<ServiceId, u64> {
    let tasks = state.tasks_of_node(&node.id).filter(|task| serves(state, task) && !task.is_in_run());
    let services = tasks.filter_map(|task| state.service(&task.service_id));
    let services = services.filter(|service| !service.spec.mode.is_job());
    services.map(|service| (service.id.clone(), service_status(state, service).running_tasks)).collect()
}

/// Returns a service that is worse off than before. One that was degraded all along does not block a rollout.
fn degraded_service(state: &State, node: &Node, progress: &NodeProgress, now: Time) -> Option<String> {
    if node.maintenance.as_ref().is_some_and(|it| it.cause == MaintenanceCause::Reboot) {
        return Some("ending the drain".to_owned());
    }
    progress.services.iter().find_map(|(id, before)| {
        let service = state.service(id).filter(|service| !service.spec.is_stopped())?;
        let counts = service_status(state, service);
        // A task in a crash loop runs for a moment too.
        let monitor = service.spec.update_config.clone().unwrap_or_default().monitor();
        let is_proven = |task: &Task| task.running_at.is_none_or(|at| now >= at.after(monitor));
        let tasks = state.tasks_of_service(id).filter(|task| serves(state, task) && is_proven(task));
        let mut tasks = tasks.filter(|task| !service.is_candidate(task));
        let is_degraded = if service.spec.mode == ServiceMode::Global {
            let constraints = Constraints::from_placement(&service.spec.task_template.placement).ok()?;
            eligibility(node, service, &constraints) == Eligibility::Open
                && !tasks.any(|task| task.node_id == node.id)
        } else {
            tasks.count() as u64 + counts.finished_tasks < counts.desired_tasks.min(*before)
        };
        is_degraded.then(|| format!("service {} has not recovered", service.spec.name))
    })
}
