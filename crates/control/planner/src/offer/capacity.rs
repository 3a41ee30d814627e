//! The room that is free for an owner. Tasks that were accepted and wait for the next plan have theirs already.

use crate::amounts::Amounts;
use crate::eligibility::is_open;
use crate::state::State;
use crate::team::Ledger;
use gantry_model::id::NodeId;
use gantry_model::node::Node;
use gantry_model::task::Task;
use std::collections::HashMap;
use std::sync::Arc;

/// What an owner can have now.
pub struct Capacity<'s> {
    state: &'s State,
    owner: &'s str,
    /// What waiting tasks ask of the one node that they can have.
    coming: HashMap<&'s NodeId, Amounts>,
    /// What counts in the owner's quota.
    pub used: Amounts,
}

impl<'s> Capacity<'s> {
    pub fn new(state: &'s State, owner: &'s str) -> Self {
        let (mut coming, mut used) = (HashMap::new(), Ledger::new(state).used(state, owner));
        let is_accepted =
            |task: &&Arc<Task>| !task.node_id.is_empty() && task.work.is_some() && task.status.err.is_empty();
        for task in state.unplaced().filter(is_accepted) {
            *coming.entry(&task.node_id).or_default() += Amounts::reserved(&task.spec);
            if task.spec.owner == owner {
                used += Amounts::cost(&task.spec);
            }
        }
        Self { state, owner, coming, used }
    }

    /// What is free on a node; `None` if it takes no task of the owner.
    pub fn on(&self, node: &Node) -> Option<Amounts> {
        let load = self.state.load_of(&node.id).map(|load| Amounts::new(load.nano_cpus, load.memory_bytes));
        let taken = load.unwrap_or_default() + self.coming.get(&node.id).copied().unwrap_or_default();
        let is_allowed = node.owner().is_none_or(|owner| owner == self.owner);
        (is_open(node) && is_allowed).then(|| Amounts::of_node(node) - taken)
    }

    /// What the quota leaves. Each task is a job, so nothing is left without room for another service.
    pub fn allowed(&self) -> Amounts {
        let accounts = &self.state.indexes.accounts;
        let (quota, has) =
            (accounts.quota(self.owner), accounts.get(self.owner).map_or(0, |account| account.services));
        if quota.services.is_some_and(|most| has >= most) {
            Amounts::default()
        } else {
            quota.left(self.used)
        }
    }
}
