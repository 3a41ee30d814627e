//! Per-owner resource accounts, adjusted for one scheduling decision.
//!
//! The adjustment concerns tasks on unresponsive nodes, which cannot report that they have exited. Such a
//! task counts toward its owner's quota until the managers abandon the task, because the node may return. The
//! task does not count toward its owner's fair share, because the node does not count toward the cluster's
//! capacity either.

use crate::amounts::{Amounts, Resource};
use crate::eligibility::is_open;
use crate::index::{holds_resources, is_live};
use crate::state::State;
use gantry_model::service::TaskSpec;
use std::collections::HashMap;

/// Adjustments to the accounts, and the cluster's schedulable capacity.
pub struct Ledger {
    /// Adjustments to each owner's quota usage and reservations.
    corrections: HashMap<String, (Amounts, Amounts)>,
    capacity: Amounts,
}

impl Ledger {
    /// Sums the schedulable capacity and adjusts for tasks on unresponsive nodes.
    pub fn new(state: &State) -> Self {
        let open = state.nodes().iter().filter(|node| is_open(node));
        let mut ledger =
            Self { corrections: HashMap::new(), capacity: open.map(|node| Amounts::of_node(node)).sum() };
        let away = state.indexes.silent.iter().flat_map(|node| state.tasks_of_node(node));
        for task in away.filter(|task| holds_resources(task) && task.reservation().is_none()) {
            let (held, capacity) = ledger.corrections.entry(task.spec.owner.clone()).or_default();
            if is_live(task) {
                *capacity = *capacity - Amounts::reserved(&task.spec);
            } else {
                *held = *held - Amounts::cost(&task.spec);
            }
        }
        ledger
    }

    /// Counts a pending task that is about to be scheduled.
    pub fn add_pending(&mut self, spec: &TaskSpec) {
        let (held, capacity) = self.corrections.entry(spec.owner.clone()).or_default();
        *held += Amounts::cost(spec);
        *capacity += Amounts::reserved(spec);
    }

    /// Returns an owner's quota usage.
    pub fn used(&self, state: &State, owner: &str) -> Amounts {
        let held = state.indexes.accounts.get(owner).map(|account| account.held);
        held.unwrap_or_default() + self.corrections.get(owner).map(|(held, _)| *held).unwrap_or_default()
    }

    /// Returns whether the quota allows one more task with this spec.
    pub fn allows(&self, state: &State, spec: &TaskSpec) -> bool {
        Amounts::cost(spec)
            .fits(state.indexes.accounts.quota(&spec.owner).left(self.used(state, &spec.owner)))
    }

    /// Returns the dominant share that `owner` would have after adding `more`. The share is max(CPU fraction,
    /// memory fraction) divided by the owner's weight. See Ghodsi et al., Dominant Resource Fairness,
    /// NSDI 2011.
    pub fn share(&self, state: &State, owner: &str, more: Amounts) -> f64 {
        let accounts = &state.indexes.accounts;
        let capacity = accounts.get(owner).map(|account| account.reserved).unwrap_or_default()
            + self.corrections.get(owner).map(|(_, capacity)| *capacity).unwrap_or_default()
            + more;
        let weight = i128::from(accounts.quota(owner).weight);
        // Divide only once, so that equal shares round identically.
        let part =
            |resource| capacity[resource].max(0) as f64 / (self.capacity[resource].max(1) * weight) as f64;
        part(Resource::Cpu).max(part(Resource::Memory))
    }

    /// Returns a sort key that orders owners by current share.
    pub fn rank(&self, state: &State, owner: &str) -> u64 {
        // Non-negative floats sort in the same order as their bit patterns.
        self.share(state, owner, Amounts::default()).to_bits()
    }
}
