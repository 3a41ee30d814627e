//! Decides which managers leave the store's membership, and which manager status each node shows.

use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::{ManagerStatus, NodeRole, Reachability};
use std::collections::{BTreeMap, BTreeSet};

/// What one leader remembers about the managers.
#[derive(Debug)]
pub struct Membership {
    own: NodeId,
    /// The nodes that have a manager status. Only the leader writes it, so other nodes need not be checked.
    listed: BTreeSet<NodeId>,
}

/// The store's view of its members.
#[derive(Debug)]
pub struct Members {
    /// The address of each member.
    pub addresses: BTreeMap<NodeId, String>,
    /// The members that may lead.
    pub voters: BTreeSet<NodeId>,
    /// The members that answer.
    pub reachable: BTreeSet<NodeId>,
    /// Whether the leader reaches the store, but most nodes do not reach the leader.
    pub is_cut_off: bool,
}

/// What the leader does about the membership.
#[derive(Debug)]
pub enum Action {
    /// Removes a demoted or deleted manager from the store's members.
    Remove(NodeId),
    /// Writes a node's manager status.
    SetStatus(NodeId, Option<ManagerStatus>),
    /// Lets another manager lead.
    HandOver,
}

impl Membership {
    /// Starts the term of the leader `own`.
    pub fn new(state: &State, own: NodeId) -> Self {
        let listed = state.nodes().iter().filter(|node| node.manager_status.is_some());
        Self { own, listed: listed.map(|node| node.id.clone()).collect() }
    }

    /// Returns what makes the members match the nodes' roles, and the nodes' statuses match the members.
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
                // A repair or a restore has left it behind. It may lead a generation of its own, so its address must stay known.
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
