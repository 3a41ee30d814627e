//! Leases that guarantee that at most one instance of a singleton runs at a time.
//!
//! Each heartbeat response grants the node a lease. The node counts the lease from the time it *sent* the
//! heartbeat. When the lease expires, the node kills its singleton tasks.
//!
//! The leader counts the lease from the time it *received* the heartbeat, or from the start of its term, and
//! adds a grace period. The lease therefore expires later on the leader than on the node. At that point, the
//! leader marks the node's singleton tasks as orphaned so that replacements can start. This step is called
//! fencing.
//!
//! Both sides measure only durations, so their clocks do not have to agree.

use crate::change::Change;
use crate::index::{OUTLIVES_RESTORE_LABEL, holds_resources, is_live, outlives_restore};
use crate::object::Object;
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::Node;
use gantry_model::task::{Task, TaskState, TaskStatus};
use jiff::Timestamp;
use std::sync::Arc;
use std::time::Duration;

/// How long singleton tasks may keep running after their node's last heartbeat. The lease is long enough to
/// survive an election or a daemon restart. The duration is fixed because a new leader must know when the
/// leases granted by the previous leader expire.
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
        state.tasks_of_node(node).filter(|task| task.needs_lease() && !task.status.state.is_terminal());
    let status = TaskStatus {
        timestamp: Some(now.into()),
        state: TaskState::Orphaned,
        message: "orphaned".to_owned(),
        err: "the task's node is not responding, and the node's lease has expired".to_owned(),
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

/// Returns the tasks to write into a restored state, so that singletons, members and the users of cluster
/// volumes still wait for each other. A task that the backup does not know is kept until it has stopped. A
/// task that has ended since the backup is not started again, because only its replacement would wait.
pub(crate) fn after_restore(restored: &State, present: &State) -> Vec<Task> {
    let is_exclusive = |task: &Task| {
        let service = restored.service_named(&task.service_name).filter(|_| task.operation.is_none());
        task.needs_lease()
            || !task.cluster_volumes.is_empty()
            || service.is_some_and(|it| it.spec.task_template.singleton || !it.members.is_empty())
    };
    let holds = |task: &Task| holds_resources(task) && is_exclusive(task);
    let only_in = |one: &State, other: &State| -> Vec<Task> {
        let is_in_other = |task: &Task| other.task(&task.id).is_some_and(|it| holds(it));
        one.tasks()
            .iter()
            .filter(|task| holds(task) && !is_in_other(task))
            .map(|it| Task::clone(it))
            .collect()
    };
    let (mut ended, mut started) = (only_in(restored, present), only_in(present, restored));
    // Another restore may follow, of a backup in which their service is exclusive.
    let is_unknown = |task: &&Arc<Task>| {
        let is_replica = !task.is_attachment() && !task.borrows_container();
        is_replica && holds_resources(task) && !is_exclusive(task) && restored.task(&task.id).is_none()
    };
    started.extend(present.tasks().iter().filter(is_unknown).map(|task| Task::clone(task)));
    for task in &mut ended {
        (task.status.state, task.status.message) = (TaskState::Orphaned, "orphaned".to_owned());
        "the task ended after the backup that was restored".clone_into(&mut task.status.err);
    }
    for task in &mut started {
        task.desired_state = TaskState::Remove;
        task.service_labels.insert(OUTLIVES_RESTORE_LABEL.to_owned(), String::new());
        // The restored state may lack these networks, or have given the addresses to other tasks.
        task.networks_attachments.clear();
    }
    // These were allowed to start when their slot was empty, which it may no longer be.
    let pending =
        restored.unplaced().filter(|task| task.spec.singleton && !task.is_in_run() && is_live(task));
    let pending = pending.map(|task| Task { desired_state: TaskState::Ready, ..Task::clone(task) });
    pending.chain(ended).chain(started).collect()
}

/// If an old task with the same service name may still be running, returns a message explaining why `task`, a
/// singleton or a member, must wait. Such an old task can exist after the service was removed and recreated,
/// was converted to or from a job, or was restored from a backup.
pub(crate) fn predecessor(state: &State, task: &Task) -> Option<String> {
    let is_member = || state.service(&task.service_id).is_some_and(|it| it.member(task.slot).is_some());
    let mut leaving = state.listed((task.spec.singleton || is_member()).then_some(&state.indexes.leaving));
    let is_in_the_way = |old: &Task| match outlives_restore(old) {
        // The old task may have no lease, and no user has confirmed that its node is off.
        true => task.spec.singleton || [0, task.slot].contains(&old.slot),
        false => {
            task.spec.singleton && (old.service_id != task.service_id || old.is_in_run() || task.is_in_run())
        }
    };
    let old = leaving.find(|old| old.service_name == task.service_name && is_in_the_way(old))?;
    let reason = format!("its predecessor {} has not exited yet", old.container_name());
    Some(match state.indexes.silent.contains(&old.node_id) && !old.needs_lease() {
        true => {
            format!("{reason}. If node {0} is off, run `gantry node rm {0}`", state.hostname(&old.node_id))
        }
        false => reason,
    })
}
