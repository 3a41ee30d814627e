//! Keeps the store's membership as the operator wants it, and publishes it: removes demoted and deleted managers,
//! and records who is reachable. Promoted nodes ask to be added themselves ([`crate::manager::control`]).

use super::Term;
use crate::manager::Manager;
use gantry_model::id::NodeId;
use gantry_model::node::{ManagerStatus, NodeRole, NodeState, Reachability};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often to check without a change in the store, which does not know the reachability.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub async fn run(term: Term) {
    let mut changes = term.manager.store.watch();
    // Only the leader writes a node's status as manager. So the other nodes need not be looked at again.
    let mut listed: BTreeSet<NodeId> = {
        let state = term.manager.store.read();
        state
            .nodes()
            .iter()
            .filter(|node| node.manager_status.is_some())
            .map(|node| node.id.clone())
            .collect()
    };
    loop {
        changes.borrow_and_update();
        reconcile(&term.manager, &mut listed).await;
        if is_cut_off(&term) {
            tracing::warn!(
                "this manager reaches etcd, but most nodes do not reach it; another one is to lead"
            );
            drop(term.manager.store.hand_over().await);
            term.pause(POLL_INTERVAL).await;
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = term.end.cancelled() => return,
        }
    }
}

/// A lease in etcd says nothing about the way to this manager. If it went on, it would declare all other nodes down.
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

async fn reconcile(manager: &Manager, listed: &mut BTreeSet<NodeId>) {
    let members: BTreeMap<NodeId, String> =
        manager.store.members().into_iter().map(|member| (member.node_id, member.addr)).collect();
    for id in members.keys() {
        let wanted = manager.store.read().node(id).map(|node| node.spec.role);
        if wanted != Some(NodeRole::Manager) {
            remove(manager, id).await;
        }
    }
    let (voters, reachable) = (manager.store.voters(), manager.store.reachable());
    let state = manager.store.read();
    listed.extend(voters.iter().cloned());
    for node in listed.iter().filter_map(|id| state.node(id)) {
        let is_voter = voters.contains(&node.id);
        let addr = match is_voter {
            true => members.get(&node.id),
            // A repair or a restore has left it behind. It may lead a generation of its own, so its address must stay known.
            false if node.spec.role == NodeRole::Manager => node.manager_status.as_ref().map(|it| &it.addr),
            false => None,
        };
        let wanted = addr.map(|addr| ManagerStatus {
            leader: node.id == *manager.store.id(),
            reachability: Some(match is_voter && reachable.contains(&node.id) {
                true => Reachability::Reachable,
                false => Reachability::Unreachable,
            }),
            addr: addr.clone(),
        });
        if node.manager_status == wanted {
            continue;
        }
        let reachability = |status: &Option<ManagerStatus>| status.as_ref()?.reachability;
        match (reachability(&node.manager_status), reachability(&wanted)) {
            (Some(old), Some(new)) if old != new && new == Reachability::Reachable => {
                tracing::info!(node = %node.id, hostname = %node.description.hostname, "a manager is reachable again");
            }
            (Some(old), Some(new)) if old != new => {
                tracing::warn!(node = %node.id, hostname = %node.description.hostname, "a manager is {new}");
            }
            _ => {}
        }
        let changed = manager.change_node(&node.id, |node| {
            let change = node.manager_status != wanted;
            node.manager_status.clone_from(&wanted);
            change
        });
        if let Err(error) = changed.await {
            tracing::debug!(%error, node = %node.id, "noting a manager's reachability failed; trying again");
        }
    }
}

async fn remove(manager: &Manager, id: &NodeId) {
    let _membership = manager.membership().await;
    // The node may be in the middle of joining. The lock makes us wait for that, and then its role is read
    // again.
    let still = manager.store.read().node(id).is_none_or(|node| node.spec.role != NodeRole::Manager);
    if !still {
        return;
    }
    let result = if id == manager.store.id() {
        manager.store.hand_over().await
    } else if !manager.store.can_lose(id) && manager.store.voters().contains(id) {
        return tracing::debug!(node = %id, "a demoted manager stays in Raft until a majority without it can be reached");
    } else {
        manager.store.remove_member(id).await
    };
    match result {
        Ok(()) => tracing::info!(node = %id, "a node is no manager any more"),
        Err(error) => tracing::warn!(node = %id, %error, "removing a manager from Raft failed; trying again"),
    }
}
