//! Leases: why a singleton never runs twice at a time.
//!
//! Each answer to a heartbeat gives a node a lease, counted from the moment when it *sent* the heartbeat. The node kills the
//! tasks of singletons when the lease runs out. The leader counts from the moment when it *got* the heartbeat, or from the
//! beginning of its term, and a little longer. Then it fences the node: it gives up these tasks, so that others may start. Both
//! sides only measure durations, so their clocks need not agree.

use crate::change::Change;
use crate::object::Object;
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::Node;
use gantry_model::task::{Task, TaskState, TaskStatus};
use jiff::Timestamp;
use std::time::Duration;

/// How long singletons keep running after a node's last heartbeat. An election or a daemon restart takes less. It is
/// not a setting, because a new leader must know what the old one has promised.
pub const LEASE_DURATION: Duration = Duration::from_secs(15);
/// The time that a node has to kill its singletons when its lease has run out.
const FENCE_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Whether the singletons of a silent node have certainly stopped. `since_renewal` is the time since this leader last
/// gave the node a lease, and `term_age` the time since it became the leader.
pub fn has_expired(since_renewal: Option<Duration>, term_age: Duration, election_timeout: Duration) -> bool {
    // The previous leader gave out leases until it noticed that it had no majority.
    let inherited = term_age.saturating_sub(election_timeout * 2);
    since_renewal.unwrap_or(inherited).min(inherited) > LEASE_DURATION + FENCE_GRACE_PERIOD
}

/// The nodes that do not answer, or were removed.
pub fn silent(state: &State) -> impl Iterator<Item = &NodeId> {
    state.indexes.silent.iter()
}

/// The changes that give up the singletons of a silent node whose lease has run out. Empty if it has none.
pub fn fence(state: &State, node: &NodeId, now: Timestamp) -> Vec<Change> {
    let held =
        state.tasks_of_node(node).filter(|task| task.spec.singleton && !task.status.state.is_terminal());
    let status = TaskStatus {
        timestamp: Some(now.into()),
        state: TaskState::Orphaned,
        message: "orphaned".to_owned(),
        err: "its node does not answer, and the lease has run out".to_owned(),
        ..TaskStatus::default()
    };
    // A container that a user has stopped stays stopped.
    let changes = held.map(|task| Change::Status {
        task: task.id.clone(),
        status: TaskStatus { condition: task.status.condition, ..status.clone() },
    });
    let mut changes: Vec<Change> = changes.collect();
    if let Some(node) = state.node(node).filter(|_| !changes.is_empty()) {
        // A node that comes back changes its version before it gets a lease. Then the store refuses all of this.
        changes.push(Change::replace(Object::Node(Box::new(Node::clone(node)))));
    }
    changes
}

/// Why a singleton's task must not get a node yet: one of the same name may still run, which no slot and no run knows any more. Its
/// service was removed, has become a job, or has ceased to be one.
pub(crate) fn predecessor(state: &State, task: &Task) -> Option<String> {
    let mut leaving = state.listed(task.spec.singleton.then_some(&state.indexes.leaving_singletons));
    let is_other_kind =
        |old: &Task| old.service_id != task.service_id || old.work.is_some() || task.work.is_some();
    let old = leaving.find(|old| old.service_name == task.service_name && is_other_kind(old))?;
    Some(format!("its predecessor {} has not ended yet", old.container_name()))
}
