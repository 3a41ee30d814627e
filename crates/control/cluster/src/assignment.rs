//! Per-node assignments as sent by the leader. The first message of a session is complete, and later ones are
//! deltas.

mod change;

pub use change::AssignmentChange;

use gantry_model::id::NodeId;
use gantry_model::task::{Task, TaskState};
use gantry_planner::{AffectedNodes, Assigner, Assignment, Revision, State};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;

/// An assignment and its revision.
type RevisedAssignment = (Revision, Assignment);

/// Computes assignments for all nodes. Shared parts are computed once, and a node's assignment only when it
/// may have changed.
#[derive(Default)]
pub struct Assignments {
    assigner: Mutex<Option<Assigner>>,
}

impl Assignments {
    fn lock(&self) -> MutexGuard<'_, Option<Assigner>> {
        self.assigner.lock()
    }

    /// Advances to `state` unless the current state is newer. Calls `tell` with the resulting index and the
    /// affected nodes before the state becomes visible to other callers.
    pub fn advance(&self, state: &Arc<State>, tell: impl FnOnce(u64, AffectedNodes)) {
        let mut assigner = self.lock();
        let concerned = assigner.as_mut().map_or(AffectedNodes::All, |assigner| assigner.advance(state));
        let assigner = assigner.get_or_insert_with(|| Assigner::new(Arc::clone(state)));
        tell(assigner.state().index(), concerned);
    }

    /// Returns the current state and, if its revision differs from `known`, the node's assignment. Returns
    /// `None` if this manager is no longer the leader.
    pub fn for_node(
        &self,
        node: &NodeId,
        known: Option<&Revision>,
    ) -> Option<(Arc<State>, Option<RevisedAssignment>)> {
        let mut assigner = self.lock();
        let assigner = assigner.as_mut()?;
        let revision = Some(assigner.revision(node)).filter(|revision| known != Some(revision));
        let news = revision.map(|revision| (revision, assigner.assignment(node)));
        Some((Arc::clone(assigner.state()), news))
    }

    /// Drops the cached state after this manager loses leadership.
    pub fn clear(&self) {
        *self.lock() = None;
    }
}

/// Returns whether a running task has been asked to stop.
pub fn stops_serving(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.desired_state > TaskState::Complete
}
