//! The assignment of one node as a manager sends it. The first message has all of it, and later ones
//! only the changes.

mod change;

pub use change::AssignmentChange;

use gantry_model::id::NodeId;
use gantry_model::task::{Task, TaskState};
use gantry_planner::{AffectedNodes, Assigner, Assignment, Revision, State};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;

/// An assignment, and what identifies it.
type RevisedAssignment = (Revision, Assignment);

/// Makes the assignments of all nodes. Common parts are made once, and a node's assignment only if it may
/// have changed.
#[derive(Default)]
pub struct Assignments {
    assigner: Mutex<Option<Assigner>>,
}

impl Assignments {
    fn lock(&self) -> MutexGuard<'_, Option<Assigner>> {
        self.assigner.lock()
    }

    /// Moves on to a state, unless it has a newer one. `tell` gets the index of the present state and the nodes that the step
    /// concerns, before anybody sees it.
    pub fn advance(&self, state: &Arc<State>, tell: impl FnOnce(u64, AffectedNodes)) {
        let mut assigner = self.lock();
        let concerned = assigner.as_mut().map_or(AffectedNodes::All, |assigner| assigner.advance(state));
        let assigner = assigner.get_or_insert_with(|| Assigner::new(Arc::clone(state)));
        tell(assigner.state().index(), concerned);
    }

    /// The present state, and a node's assignment in it unless the node knows that already. `None` if this manager does not
    /// lead any more.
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

    /// Forgets the state, because this manager no longer leads.
    pub fn clear(&self) {
        *self.lock() = None;
    }
}

/// Whether a task that accepts requests is told to stop.
pub fn stops_serving(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.desired_state > TaskState::Complete
}
