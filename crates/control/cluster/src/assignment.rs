//! Assignments: the tasks and related objects that the leader sends to each node. The first message of a
//! session contains the full assignment, and later messages contain deltas.

mod change;

pub use change::AssignmentChange;

use gantry_model::id::NodeId;
use gantry_model::task::{Task, TaskState};
use gantry_planner::{AffectedNodes, Assigner, Assignment, Revision, State};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;

/// An assignment and its revision.
type RevisedAssignment = (Revision, Assignment);

/// Computes the assignments of all nodes. Parts that several nodes share are computed once. A node's
/// assignment is recomputed only when it may have changed.
#[derive(Default)]
pub struct Assignments {
    assigner: Mutex<Option<Assigner>>,
}

impl Assignments {
    fn lock(&self) -> MutexGuard<'_, Option<Assigner>> {
        self.assigner.lock()
    }

    /// Updates the cached cluster state to `state`, unless the cached state is newer.
    ///
    /// Calls `tell` with the resulting store index and the nodes whose assignments may have changed. The lock
    /// is held during the call, so other callers cannot see the new state before `tell` returns.
    pub fn advance(&self, state: &Arc<State>, tell: impl FnOnce(u64, AffectedNodes)) {
        let mut assigner = self.lock();
        let concerned = assigner.as_mut().map_or(AffectedNodes::All, |assigner| assigner.advance(state));
        let assigner = assigner.get_or_insert_with(|| Assigner::new(Arc::clone(state)));
        tell(assigner.state().index(), concerned);
    }

    /// Returns the cached cluster state and the assignment for `node`. `known` is the assignment revision
    /// that the caller already has. If that revision is still current, the result omits the assignment. If
    /// this manager is no longer the leader, returns `None`.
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
