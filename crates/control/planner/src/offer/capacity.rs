//! Capacity available to an owner. Accepted tasks count as using capacity even before they are scheduled.

use crate::amounts::Amounts;
use crate::eligibility::is_open;
use crate::state::State;
use crate::team::Ledger;
use gantry_model::id::NodeId;
use gantry_model::node::Node;
use gantry_model::task::Task;
use std::collections::HashMap;
use std::sync::Arc;

/// The node capacity and quota currently available to an owner.
pub struct Capacity<'s> {
    state: &'s State,
    owner: &'s str,
    /// For each node, the resources reserved by tasks that were accepted for that node but have not been
    /// scheduled yet.
    coming: HashMap<&'s NodeId, Amounts>,
    /// The owner's quota usage.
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

    /// Returns a node's free capacity, or `None` if it does not accept the owner's tasks.
    pub fn on(&self, node: &Node) -> Option<Amounts> {
        let load = self.state.load_of(&node.id).map(|load| Amounts::new(load.nano_cpus, load.memory_bytes));
        let taken = load.unwrap_or_default() + self.coming.get(&node.id).copied().unwrap_or_default();
        let is_allowed = node.owner().is_none_or(|owner| owner == self.owner);
        (is_open(node) && is_allowed).then(|| Amounts::of_node(node) - taken)
    }

    /// Returns the owner's remaining quota. Each launched task is a job and counts toward the owner's limit
    /// on the number of services. If the owner has reached that limit, the remaining quota is therefore zero.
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
