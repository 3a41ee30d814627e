//! Leases that guarantee at most one running instance of a singleton.
//!
//! Each heartbeat response grants the node a lease, measured from when the node *sent* the heartbeat. The
//! node kills its singleton tasks when the lease expires. The leader measures from when it *received* the
//! heartbeat, or from the start of its term, and adds a grace period. It then fences the node by marking
//! those tasks as orphaned, so that replacements can start. Both sides measure only durations, so their
//! clocks need not agree.

use crate::change::Change;
use crate::object::Object;
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::Node;
use gantry_model::task::{Task, TaskState, TaskStatus};
use jiff::Timestamp;
use std::time::Duration;

/// Time for which singletons keep running after a node's last heartbeat. Long enough to outlast an election
/// or daemon restart. Not configurable, because a new leader must know the duration that its predecessor
/// granted.
pub const LEASE_DURATION: Duration = Duration::from_secs(15);
/// Time allowed for a node to kill its singletons after its lease expires.
const FENCE_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Returns whether an unresponsive node's singletons are guaranteed to have stopped. `since_renewal` is the
/// time since this leader last renewed the node's lease, and `term_age` is the time since the election.
pub fn has_expired(since_renewal: Option<Duration>, term_age: Duration, election_timeout: Duration) -> bool {
    // The previous leader may have granted leases until it noticed the loss of quorum.
    let inherited = term_age.saturating_sub(election_timeout * 2);
    since_renewal.unwrap_or(inherited).min(inherited) > LEASE_DURATION + FENCE_GRACE_PERIOD
}

/// Returns the nodes that are unresponsive or removed.
pub fn silent(state: &State) -> impl Iterator<Item = &NodeId> {
    state.indexes.silent.iter()
}

/// Returns the changes that orphan the singleton tasks on a node whose lease has expired.
pub fn fence(state: &State, node: &NodeId, now: Timestamp) -> Vec<Change> {
    let held =
        state.tasks_of_node(node).filter(|task| task.spec.singleton && !task.status.state.is_terminal());
    let status = TaskStatus {
        timestamp: Some(now.into()),
        state: TaskState::Orphaned,
        message: "orphaned".to_owned(),
        err: "its node is not responding and the lease has expired".to_owned(),
        ..TaskStatus::default()
    };
    // Containers stopped by a user remain stopped.
    let changes = held.map(|task| Change::Status {
        task: task.id.clone(),
        status: TaskStatus { condition: task.status.condition, ..status.clone() },
    });
    let mut changes: Vec<Change> = changes.collect();
    if let Some(node) = state.node(node).filter(|_| !changes.is_empty()) {
        // A returning node bumps its version before it gets a lease, so this no-op write makes the store
        // reject the batch.
        changes.push(Change::replace(Object::Node(Box::new(Node::clone(node)))));
    }
    changes
}

/// Returns why a singleton task must stay unscheduled while an untracked task of the same service name may
/// still be running. This happens after the service is removed or converted to or from a job.
pub(crate) fn predecessor(state: &State, task: &Task) -> Option<String> {
    let mut leaving = state.listed(task.spec.singleton.then_some(&state.indexes.leaving_singletons));
    let is_other_kind =
        |old: &Task| old.service_id != task.service_id || old.work.is_some() || task.work.is_some();
    let old = leaving.find(|old| old.service_name == task.service_name && is_other_kind(old))?;
    Some(format!("its predecessor {} has not exited yet", old.container_name()))
}
