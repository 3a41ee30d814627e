//! Reconciles manager membership in two steps. First, the Raft membership is updated to match the nodes'
//! roles. Then, each node's manager status is updated to match the Raft membership.

use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::{ManagerStatus, NodeRole, Reachability};
use std::collections::{BTreeMap, BTreeSet};

/// Membership state that a leader keeps during its term.
#[derive(Debug)]
pub struct Membership {
    own: NodeId,
    /// Nodes that currently have a manager status. Caching the set avoids scanning all nodes. The cache stays
    /// accurate because only the leader writes the manager status.
    listed: BTreeSet<NodeId>,
}

/// The store's view of its members.
#[derive(Debug)]
pub struct Members {
    /// The address of each member.
    pub addresses: BTreeMap<NodeId, String>,
    /// The voting members.
    pub voters: BTreeSet<NodeId>,
    /// The members that respond to the leader.
    pub reachable: BTreeSet<NodeId>,
    /// Whether the leader has quorum but is unreachable from most nodes.
    pub is_cut_off: bool,
}

/// A membership action for the leader to perform.
#[derive(Debug)]
pub enum Action {
    /// Removes a demoted or deleted manager from the store's members.
    Remove(NodeId),
    /// Writes a node's manager status.
    SetStatus(NodeId, Option<ManagerStatus>),
    /// Transfers leadership to another manager.
    HandOver,
}

impl Membership {
    /// Creates the state for a new term of leader `own`.
    pub fn new(state: &State, own: NodeId) -> Self {
        let listed = state.nodes().iter().filter(|node| node.manager_status.is_some());
        Self { own, listed: listed.map(|node| node.id.clone()).collect() }
    }

    /// Returns the actions that update the Raft membership to match the nodes' roles, and update the nodes'
    /// manager status to match the membership.
    pub fn plan(&mut self, state: &State, members: &Members) -> Vec<Action> {
        let is_unwanted =
            |id: &&NodeId| state.node(id).is_none_or(|node| node.spec.role != NodeRole::Manager);
        let mut actions: Vec<Action> =
            members.addresses.keys().filter(is_unwanted).cloned().map(Action::Remove).collect();
        self.listed.extend(members.voters.iter().cloned());
        for node in self.listed.iter().filter_map(|id| state.node(id)) {
            let is_voter = members.voters.contains(&node.id);
            let addr = match is_voter {
                true => members.addresses.get(&node.id),
                // A repair or restore dropped this manager. It may lead a separate store generation, so keep
                // its address.
                false if node.spec.role == NodeRole::Manager => {
                    node.manager_status.as_ref().map(|it| &it.addr)
                }
                false => None,
            };
            let wanted = addr.map(|addr| ManagerStatus {
                leader: node.id == self.own,
                reachability: Some(match is_voter && members.reachable.contains(&node.id) {
                    true => Reachability::Reachable,
                    false => Reachability::Unreachable,
                }),
                addr: addr.clone(),
            });
            if node.manager_status != wanted {
                actions.push(Action::SetStatus(node.id.clone(), wanted));
            }
        }
        actions.extend(members.is_cut_off.then_some(Action::HandOver));
        actions
    }
}
