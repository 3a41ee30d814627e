//! Assignments: the tasks and related objects that the leader sends to each node. A session begins with an
//! empty assignment, and each update is a delta. The part that all nodes share is encoded once.

mod change;
mod shared_log;
mod update;

pub use change::{OwnChange, SharedChange};
pub use update::{Receiver, Update};

use gantry_model::id::NodeId;
use gantry_model::task::TaskState;
use gantry_planner::assignment::Audience;
use gantry_planner::{Affected, Assigner, Assignment, State};
use parking_lot::Mutex;
use shared_log::SharedLog;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;

/// Computes the updates of all nodes. A node's assignment is rebuilt only when it may have changed.
#[derive(Default)]
pub struct Assignments(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    assigner: Option<Assigner>,
    logs: HashMap<Audience, SharedLog>,
    /// Counts the calls of [`Assignments::clear`]. Revisions and versions are valid only between two of them.
    epoch: u64,
}

/// What a node has been sent in its session.
#[derive(Default)]
pub struct SentAssignment {
    epoch: Option<u64>,
    revision: Option<u64>,
    /// Without the shared state, so that a slow node keeps no old version of it alive.
    own: Assignment,
    shared: Option<(Audience, u64)>,
}

impl SentAssignment {
    /// Returns whether a running task has been asked to stop.
    pub fn has_stopping_task(&self) -> bool {
        self.own
            .tasks
            .iter()
            .any(|it| it.status.state == TaskState::Running && it.desired_state > TaskState::Complete)
    }
}

impl Assignments {
    /// Updates the cached cluster state to `state`, unless the cached state is newer. The first call reads
    /// the whole state, and so blocks.
    ///
    /// Calls `tell` with the resulting store index and the assignments that may have changed. The lock is
    /// held during the call, so other callers cannot see the new state before `tell` returns.
    pub fn advance(&self, state: &Arc<State>, tell: impl FnOnce(u64, Affected)) {
        let mut inner = self.0.lock();
        let assigner = inner.assigner.get_or_insert_with(|| Assigner::new(Arc::clone(state)));
        let affected = assigner.advance(state);
        tell(assigner.state().index(), affected);
    }

    /// Returns the cached cluster state, and the update that brings `node` to it from `sent`, which it then
    /// includes. Returns `None` if the term of the session is over.
    ///
    /// # Errors
    ///
    /// Fails if the update cannot be encoded. `sent` is then of no further use.
    pub fn update(
        &self,
        node: &NodeId,
        sent: &mut SentAssignment,
    ) -> io::Result<Option<(Arc<State>, Update)>> {
        let mut inner = self.0.lock();
        let Inner { assigner: Some(assigner), logs, epoch } = &mut *inner else { return Ok(None) };
        if sent.epoch.get_or_insert(*epoch) != epoch {
            return Ok(None);
        }
        let audience = assigner.audience(node);
        let known = sent.shared.filter(|(old, _)| *old == audience).map(|(_, version)| version);
        let (version, shared) = logs.entry(audience).or_default().read(assigner.shared(audience), known)?;
        sent.shared = Some((audience, version));
        let revision = Some(assigner.revision(node));
        let own =
            (std::mem::replace(&mut sent.revision, revision) != revision).then(|| assigner.assignment(node));
        let state = Arc::clone(assigner.state());
        drop(inner);

        let mut update = Update { shared: shared.into(), ..Update::default() };
        if let Some(own) = own {
            let change = OwnChange::between(&sent.own, &own);
            sent.own = Assignment { shared: Default::default(), ..own };
            if !change.is_empty() {
                update.own = shared_log::encode(&change)?;
            }
        }
        Ok(Some((state, update)))
    }

    /// Drops the cached state after this manager loses leadership.
    pub fn clear(&self) {
        let mut inner = self.0.lock();
        *inner = Inner { epoch: inner.epoch + 1, ..Inner::default() };
    }
}
