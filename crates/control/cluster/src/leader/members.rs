//! Reconciles store membership with node roles: removes demoted and deleted managers and records manager
//! reachability. Promoted nodes request membership themselves ([`crate::manager::control`]).

use crate::controller::{Controller, Step, Term, Watched};
use crate::error::Result;
use crate::manager::Manager;
use gantry_model::id::NodeId;
use gantry_model::node::{ManagerStatus, NodeRole, NodeState, Reachability};
use gantry_planner::State;
use gantry_planner::membership::{Action, Members, Membership};
use jiff::Timestamp;
use std::time::Duration;

/// Polling interval, needed because reachability changes produce no store events.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub struct MembershipController(Membership);

impl MembershipController {
    pub fn new(term: &Term) -> Self {
        Self(Membership::new(&term.state(), term.manager.store.id().clone()))
    }
}

impl Controller for MembershipController {
    const NAME: &'static str = "membership";
    type Observation = Members;
    type Effect = Action;

    async fn observe(&mut self, term: &Term) -> Result<Members> {
        let store = &term.manager.store;
        Ok(Members {
            addresses: store.members().into_iter().map(|member| (member.node_id, member.addr)).collect(),
            voters: store.voters(),
            reachable: store.reachable(),
            is_cut_off: is_cut_off(term),
        })
    }

    fn plan(&mut self, state: &State, members: Members, now: Timestamp) -> Step<Action> {
        Step::polling(self.0.plan(state, &members), now, POLL_INTERVAL)
    }

    async fn apply(&mut self, term: &Term, actions: Vec<Action>) -> Result<()> {
        let mut result = Ok(());
        for action in actions {
            match action {
                Action::Remove(id) => remove(&term.manager, &id).await,
                Action::SetStatus(id, wanted) => {
                    result = result.and(set_status(&term.manager, &id, wanted).await)
                }
                Action::HandOver => {
                    tracing::warn!(
                        "transferring leadership because most nodes cannot reach this manager, even though \
                         this manager can still reach etcd"
                    );
                    drop(term.manager.store.hand_over().await);
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        }
        result
    }

    fn watches(&self) -> &'static [Watched] {
        &[Watched::Nodes]
    }
}

async fn set_status(manager: &Manager, id: &NodeId, wanted: Option<ManagerStatus>) -> Result<()> {
    let reachability = |status: &Option<ManagerStatus>| status.as_ref()?.reachability;
    if let Some(node) = manager.store.read().node(id) {
        let hostname = &node.description.hostname;
        match (reachability(&node.manager_status), reachability(&wanted)) {
            (Some(old), Some(new)) if old != new && new == Reachability::Reachable => {
                tracing::info!(node = %id, %hostname, "a manager is reachable again");
            }
            (Some(old), Some(new)) if old != new => {
                tracing::warn!(node = %id, %hostname, "a manager is {new}")
            }
            _ => {}
        }
    }
    manager
        .change_node(id, |node| std::mem::replace(&mut node.manager_status, wanted.clone()) != wanted)
        .await
        .map_err(Into::into)
}

/// Returns whether this leader can reach etcd but cannot reach most of the nodes. Such a leader keeps its
/// etcd lease, so it would stay the leader and wrongly mark the unreachable nodes as down.
fn is_cut_off(term: &Term) -> bool {
    if term.manager.store.embedded().is_some() {
        return false;
    }
    let (manager, span) = (&term.manager, term.manager.heartbeat() * 2);
    let mut others = manager.store.reachable();
    others.remove(manager.store.id());
    let is_heard = |id: &NodeId| manager.sessions.last_heard(id).unwrap_or(term.since).elapsed() < span;
    if others.is_empty() || others.iter().any(is_heard) {
        return false;
    }
    let state = manager.store.read();
    let ready = || state.nodes().iter().filter(|node| node.status.state == NodeState::Ready);
    ready().filter(|node| is_heard(&node.id)).count() * 2 < ready().count()
}

async fn remove(manager: &Manager, id: &NodeId) {
    let _membership = manager.membership().await;
    // The node may have been joining while we waited for the lock, so recheck its role.
    let still = manager.store.read().node(id).is_none_or(|node| node.spec.role != NodeRole::Manager);
    if !still {
        return;
    }
    let result = if id == manager.store.id() {
        manager.store.hand_over().await
    } else if !manager.store.can_lose(id) && manager.store.voters().contains(id) {
        return tracing::debug!(node = %id, "cannot remove a demoted manager from Raft yet, because the remaining managers would not have a quorum");
    } else {
        manager.store.remove_member(id).await
    };
    match result {
        Ok(()) => tracing::info!(node = %id, "node is no longer a manager"),
        Err(error) => tracing::warn!(node = %id, %error, "failed to remove a manager from Raft; retrying"),
    }
}
