//! Predicates on nodes: whether a node can accept a new task, and whether a task can stay on its node.

use crate::constraint::{Constraints, architecture};
use crate::draft::Draft;
use crate::index::is_placed;
use gantry_model::duration::nanos;
use gantry_model::id::NodeId;
use gantry_model::node::{Availability, EnginePlugin, Node, NodePlatform, NodeState};
use gantry_model::service::Service;
use gantry_model::task::Task;
use std::time::Duration;

/// Heartbeat period to use if the cluster spec does not set a period. After a node goes down, the planner
/// waits one heartbeat period before treating the node's tasks as lost.
const DEFAULT_HEARTBEAT_PERIOD: Duration = Duration::from_secs(5);

/// Returns whether a node accepts new tasks.
pub fn is_open(node: &Node) -> bool {
    node.status.state == NodeState::Ready
        && node.availability() == Availability::Active
        && !node.data_path_down
}

/// Returns whether a node matches any entry in `platforms`. An empty list matches every node. Within an
/// entry, an empty OS or architecture matches any value.
pub fn runs_platform(node: &Node, platforms: &[NodePlatform]) -> bool {
    let here = &node.description.platform;
    platforms.is_empty()
        || platforms.iter().any(|platform| {
            (platform.os.is_empty() || platform.os.eq_ignore_ascii_case(&here.os))
                && (platform.architecture.is_empty()
                    || architecture(&platform.architecture.to_ascii_lowercase())
                        == architecture(&here.architecture))
        })
}

/// Returns whether `name` refers to `plugin`. The tag defaults to `latest`.
pub fn is_named(plugin: &EnginePlugin, name: &str) -> bool {
    plugin.name == name || plugin.name.strip_suffix(":latest") == Some(name)
}

/// A node's eligibility for a global service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Eligibility {
    /// The node should run a task.
    Open,
    /// The node is paused or unresponsive. Tasks that are already on the node stay there, but no new tasks
    /// are assigned to the node.
    Kept,
    /// The node must not run a task of the service.
    Closed,
}

/// Returns a node's eligibility for a global service.
pub fn eligibility(node: &Node, service: &Service, constraints: &Constraints) -> Eligibility {
    let platforms = &service.spec.task_template.placement.platforms;
    if node.availability() == Availability::Drain
        || !constraints.met_by(node)
        || !runs_platform(node, platforms)
        || !node.is_for(&service.spec.task_template.owner)
    {
        return Eligibility::Closed;
    }
    if is_open(node) { Eligibility::Open } else { Eligibility::Kept }
}

/// Whether a task can stay on its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fitness {
    /// The task can stay, or is not scheduled yet.
    Fit,
    /// The node has been unresponsive for longer than the grace period.
    Lost,
    /// The node is drained or no longer meets the constraints.
    Unwanted,
}

/// Returns whether a node has been down for longer than its grace period. The grace period is one heartbeat
/// interval, or zero if the node is confirmed dead.
pub fn is_lost(draft: &mut Draft<'_>, node: &NodeId) -> bool {
    let Some(node) = draft.state.node(node).cloned() else { return true };
    match node.status.state {
        NodeState::Ready | NodeState::Unknown => false,
        NodeState::Disconnected => true,
        NodeState::Down if node.status.gone => true,
        NodeState::Down => {
            let period =
                draft.state.cluster().map_or(0, |record| record.cluster.spec.dispatcher.heartbeat_period);
            let grace = if period > 0 { nanos(period) } else { DEFAULT_HEARTBEAT_PERIOD };
            draft.passed(node.status.since, grace)
        }
    }
}

/// Determines whether a task can stay on its node.
pub fn fitness(draft: &mut Draft<'_>, task: &Task, constraints: &Constraints) -> Fitness {
    if !is_placed(task) {
        return Fitness::Fit;
    }
    let Some(node) = draft.state.node(&task.node_id) else { return Fitness::Lost };
    let is_wanted = node.availability() != Availability::Drain && constraints.met_by(node);
    if node.status.state != NodeState::Ready && is_lost(draft, &task.node_id) {
        Fitness::Lost
    } else if is_wanted {
        Fitness::Fit
    } else {
        Fitness::Unwanted
    }
}
