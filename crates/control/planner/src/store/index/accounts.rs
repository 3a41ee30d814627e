//! Per-owner resource accounting. The cost of an update is independent of the number of tasks.

use super::{holds_resources, is_live};
use crate::amounts::Amounts;
use crate::quota::Quota;
use crate::resource::StoredResource;
use crate::table::{Keyed, Table};
use gantry_model::service::Service;
use gantry_model::task::Task;
use gantry_resources::Resource;
use gantry_resources::reservation::Reservation;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The accounts and the quotas of all owners.
#[derive(Debug, Clone, Default)]
pub struct Accounts {
    owned: Table<Account>,
    /// Account for tasks without an owner. It takes part in fair sharing like any other account.
    unowned: Account,
    quotas: Arc<BTreeMap<String, Quota>>,
}

/// One owner's resource usage.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Account {
    pub owner: String,
    /// Number of services and jobs.
    pub services: u64,
    /// Quota usage of the assigned, non-terminal tasks and of the schedulers' reservations.
    pub held: Amounts,
    /// Reservations of the assigned tasks that are meant to run.
    pub reserved: Amounts,
    /// Number of job attempts in each preemption category, sorted from lowest to highest priority. An attempt
    /// is counted only if the attempt is assigned to a node and reserves resources.
    pub attempts: Arc<BTreeMap<Attempts, u64>>,
}

/// A preemption category. Job attempts in the same category are interchangeable when the scheduler chooses
/// which attempts to preempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Attempts {
    pub priority: i32,
    pub yields: bool,
    pub reserved: Amounts,
}

impl Keyed for Account {
    fn key(&self) -> &str {
        &self.owner
    }
}

/// Returns whether the scheduler may preempt `task` for fair sharing. The freed capacity goes to an owner
/// that uses a smaller share of the cluster than the task's owner does.
pub fn yields(task: &Task) -> bool {
    task.work.as_ref().is_some_and(|work| work.yields)
}

impl Accounts {
    /// Returns whether any service or task has an owner.
    pub(crate) fn are_used(&self) -> bool {
        !self.owned.is_empty()
    }

    /// Returns an owner's account. The empty name selects the account for unowned tasks.
    pub(crate) fn get(&self, owner: &str) -> Option<&Account> {
        if owner.is_empty() { Some(&self.unowned) } else { self.owned.get(owner).map(Arc::as_ref) }
    }

    /// Returns all accounts, including the one for unowned tasks.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Account> {
        self.owned.iter().map(Arc::as_ref).chain([&self.unowned])
    }

    /// Returns the quotas by owner.
    pub(crate) fn quotas(&self) -> &BTreeMap<String, Quota> {
        &self.quotas
    }

    /// Returns an owner's quota, which is unlimited by default.
    pub(crate) fn quota(&self, owner: &str) -> Quota {
        self.quotas.get(owner).copied().unwrap_or_default()
    }

    fn change(&mut self, owner: &str, change: impl FnOnce(&mut Account)) {
        if owner.is_empty() {
            return change(&mut self.unowned);
        }
        let account = self.owned.entry(owner, |owner| Account { owner, ..Account::default() });
        change(account);
        if account.services == 0 && account.held == Amounts::default() {
            self.owned.remove(owner);
        }
    }

    /// Adds a task to its owner's account if `sign` is 1, or subtracts it if `sign` is -1.
    pub(crate) fn task(&mut self, task: &Task, sign: i8) {
        let owner = &task.spec.owner;
        let is_plain =
            owner.is_empty() && task.spec.resources.reservations.is_none() && task.spec.class.is_none();
        if is_plain || !holds_resources(task) || task.reservation().is_some() {
            return;
        }
        let reserved = Amounts::reserved(&task.spec);
        self.change(owner, |account| {
            if !owner.is_empty() {
                account.held += Amounts::cost(&task.spec) * sign.into();
            }
            if is_live(task) {
                account.reserved += reserved * sign.into();
            }
            if let Some(work) = task.work.as_ref().filter(|_| reserved != Amounts::default()) {
                let kind = Attempts { priority: work.priority, yields: work.yields, reserved };
                let attempts = Arc::make_mut(&mut account.attempts);
                let count = attempts.remove(&kind).unwrap_or(0).saturating_add_signed(sign.into());
                attempts.extend((count > 0).then_some((kind, count)));
            }
        });
    }

    /// Updates the service counts after a change to a service.
    pub(crate) fn service(&mut self, old: Option<&Service>, new: Option<&Service>) {
        let [old, new] = [old, new].map(|one| one.map_or("", |service| &service.spec.task_template.owner));
        for (owner, sign) in [(new, 1), (old, -1)] {
            if old != new && !owner.is_empty() {
                self.change(owner, |account| account.services = account.services.saturating_add_signed(sign));
            }
        }
    }

    /// Adds a reservation to its owner's account if `sign` is 1, or subtracts it if `sign` is -1.
    pub(crate) fn reservation(&mut self, reservation: &Reservation, sign: i8) {
        let has = &reservation.resources;
        self.change(&reservation.owner, |account| {
            account.held += Amounts::of_reservation(has) * sign.into();
            account.reserved += Amounts::new(has.nano_cpus, has.memory_bytes) * sign.into();
        });
    }

    /// If a resource is a quota, adds it to the index if `sign` is 1, or removes it if `sign` is -1.
    pub(crate) fn resource(&mut self, stored: &StoredResource, sign: i8) {
        if stored.raw.kind == Quota::KIND
            && let Ok(quota) = stored.typed::<Quota>()
        {
            let quotas = Arc::make_mut(&mut self.quotas);
            quotas.remove(&quota.metadata.name);
            quotas.extend((sign > 0).then(|| (quota.metadata.name.clone(), *quota.spec)));
        }
    }
}
