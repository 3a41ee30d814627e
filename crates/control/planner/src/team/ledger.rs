//! A ledger: the accounts as they count during one decision.
//!
//! A task on a node that does not answer never reports its end. It counts in the quota until the managers give it up, because its
//! node may come back. It does not count in the share, because its node's room does not count either.

use crate::amounts::{Amounts, Resource};
use crate::eligibility::is_open;
use crate::index::{holds_resources, is_live};
use crate::state::State;
use gantry_model::service::TaskSpec;
use std::collections::HashMap;

/// Corrections to the accounts, and the size of the cluster.
pub struct Ledger {
    /// What to add to the cost and to the room of an owner.
    corrections: HashMap<String, (Amounts, Amounts)>,
    capacity: Amounts,
}

impl Ledger {
    /// Looks at all nodes, and at the tasks of those that do not answer.
    pub fn new(state: &State) -> Self {
        let open = state.nodes().iter().filter(|node| is_open(node));
        let mut ledger =
            Self { corrections: HashMap::new(), capacity: open.map(|node| Amounts::of_node(node)).sum() };
        let away = state.indexes.silent.iter().flat_map(|node| state.tasks_of_node(node));
        for task in away.filter(|task| holds_resources(task)) {
            let (held, capacity) = ledger.corrections.entry(task.spec.owner.clone()).or_default();
            if is_live(task) {
                *capacity = *capacity - Amounts::reserved(&task.spec);
            } else {
                *held = *held - Amounts::cost(&task.spec);
            }
        }
        ledger
    }

    /// Counts a task that has no node yet, but will get one.
    pub fn add_pending(&mut self, spec: &TaskSpec) {
        let (held, capacity) = self.corrections.entry(spec.owner.clone()).or_default();
        *held += Amounts::cost(spec);
        *capacity += Amounts::reserved(spec);
    }

    /// What counts in the quota of an owner.
    pub fn used(&self, state: &State, owner: &str) -> Amounts {
        let held = state.indexes.accounts.get(owner).map(|account| account.held);
        held.unwrap_or_default() + self.corrections.get(owner).map(|(held, _)| *held).unwrap_or_default()
    }

    /// Whether the quota has room for one more task.
    pub fn allows(&self, state: &State, spec: &TaskSpec) -> bool {
        Amounts::cost(spec)
            .fits(state.indexes.accounts.quota(&spec.owner).left(self.used(state, &spec.owner)))
    }

    /// The dominant share that an owner would have with `more`: its part of the cluster's processors or of its memory, whichever is
    /// larger, divided by its weight (Ghodsi et al., Dominant Resource Fairness, NSDI 2011).
    pub fn share(&self, state: &State, owner: &str, more: Amounts) -> f64 {
        let accounts = &state.indexes.accounts;
        let capacity = accounts.get(owner).map(|account| account.reserved).unwrap_or_default()
            + self.corrections.get(owner).map(|(_, capacity)| *capacity).unwrap_or_default()
            + more;
        let weight = i128::from(accounts.quota(owner).weight);
        // One division, so that equal shares are equal numbers.
        let part =
            |resource| capacity[resource].max(0) as f64 / (self.capacity[resource].max(1) * weight) as f64;
        part(Resource::Cpu).max(part(Resource::Memory))
    }

    /// A number that sorts owners by their present shares.
    pub fn rank(&self, state: &State, owner: &str) -> u64 {
        // The bits of numbers that are not negative have the order of the numbers.
        self.share(state, owner, Amounts::default()).to_bits()
    }
}
