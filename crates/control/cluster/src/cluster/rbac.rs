//! This node's view of the RBAC policy. Managers read the policy from the store, and workers read it from
//! their assignment, so no RPC is needed.

use super::Cluster;
use gantry_planner::assignment::RbacRecords;
use gantry_planner::table::Table;
use gantry_rbac::Policy;
use gantry_rbac::record::Entry;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// Polling interval for detecting that this node has joined a cluster or changed role.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The last compiled policy and its source records.
#[derive(Default)]
pub(super) struct PolicyCache(Mutex<Option<(Source, Arc<Policy>)>>);

enum Source {
    Store(Table<Entry>),
    Assignment(RbacRecords),
}

impl Source {
    fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Store(one), Self::Store(other)) => one.changes(other).is_empty(),
            (Self::Assignment(one), Self::Assignment(other)) => one.entries.is_same(&other.entries),
            _ => false,
        }
    }

    fn policy(&self) -> Policy {
        match self {
            Self::Store(table) => Policy::new(table.iter().cloned()),
            Self::Assignment(rights) => {
                Policy::new(rights.entries.iter().map(|entry| Arc::new(Entry::clone(entry))))
            }
        }
    }
}

impl Cluster {
    /// Returns the RBAC policy, or `None` if the node is outside a cluster, is locked or has no assignment
    /// yet.
    pub fn policy(&self) -> Option<Arc<Policy>> {
        let node = self.inside().ok()?;
        let assigned = node
            .agent()
            .assignment()
            .borrow()
            .as_ref()
            .map(|received| received.assignment.shared.rbac.clone());
        // A starting manager replays its log from an old snapshot. Tokens revoked since then must not become
        // valid again.
        let known = assigned.as_ref().map_or(0, |rights| rights.index);
        let state = node.manager().map(|manager| manager.store.read());
        let source = match state.filter(|state| state.cluster().is_some() && state.index() >= known) {
            Some(state) => Source::Store(state.rbac().clone()),
            None => Source::Assignment(assigned?),
        };
        let mut compiled = self.shared.policy.0.lock();
        let policy = match compiled.take() {
            Some((old, policy)) if source.is(&old) => policy,
            _ => Arc::new(source.policy()),
        };
        *compiled = Some((source, Arc::clone(&policy)));
        Some(policy)
    }

    /// Returns whether the leader has sent an assignment since the node started. Until then, the policy is
    /// the one on disk, which may lack the last changes before a crash.
    pub fn is_policy_confirmed(&self) -> bool {
        self.inside()
            .is_ok_and(|node| node.agent().assignment().borrow().as_ref().is_some_and(|it| it.index > 0))
    }

    /// Waits until [`Cluster::policy`] differs from `known` and returns the new policy.
    pub async fn next_policy(&self, known: Option<&Arc<Policy>>) -> Option<Arc<Policy>> {
        loop {
            let node = self.inside().ok();
            let mut assignment = node.as_ref().map(|node| node.agent().assignment());
            let mut applied = node.and_then(|node| node.manager()).map(|manager| manager.store.watch());
            let policy = self.policy();
            if policy.as_ref().map(Arc::as_ptr) != known.map(Arc::as_ptr) {
                return policy;
            }
            tokio::select! {
                Some(()) = async { assignment.as_mut()?.changed().await.ok() } => {}
                Some(()) = async { applied.as_mut()?.changed().await.ok() } => {}
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    }
}
