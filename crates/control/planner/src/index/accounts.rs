//! Accounts: the index of what each owner has. A change costs the same however many tasks there are.

use super::{holds_resources, is_live};
use crate::amounts::Amounts;
use crate::quota::Quota;
use crate::resource::StoredResource;
use crate::table::{Keyed, Table};
use gantry_model::service::Service;
use gantry_model::task::Task;
use gantry_resources::{Resource, ResourceKey};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The accounts and the quotas of all owners.
#[derive(Debug, Clone, Default)]
pub struct Accounts {
    owned: Table<Account>,
    /// What belongs to nobody has a share, too.
    unowned: Account,
    quotas: Arc<BTreeMap<String, Quota>>,
}

/// What one owner has.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Account {
    pub owner: String,
    /// The number of its services and jobs.
    pub services: u64,
    /// The cost of its tasks that have a node and have not ended.
    pub held: Amounts,
    /// The reservations of those among them that are meant to run.
    pub reserved: Amounts,
    /// How many of them are attempts of each kind that reserve something, the least urgent first.
    pub attempts: Arc<BTreeMap<Attempts, u64>>,
}

/// A kind of attempts of jobs.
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

/// Whether a task may be stopped for an owner with a smaller share.
pub fn yields(task: &Task) -> bool {
    task.work.as_ref().is_some_and(|work| work.yields)
}

impl Accounts {
    /// Whether any service or task has an owner.
    pub(crate) fn are_used(&self) -> bool {
        !self.owned.is_empty()
    }

    /// The account of an owner. The empty name stands for nobody.
    pub(crate) fn get(&self, owner: &str) -> Option<&Account> {
        if owner.is_empty() { Some(&self.unowned) } else { self.owned.get(owner).map(Arc::as_ref) }
    }

    /// All accounts, with that of nobody.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Account> {
        self.owned.iter().map(Arc::as_ref).chain([&self.unowned])
    }

    /// The quotas by their owners.
    pub(crate) fn quotas(&self) -> &BTreeMap<String, Quota> {
        &self.quotas
    }

    /// The quota of an owner, or one without limits.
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

    /// Adds a task (1) or takes it away (-1).
    pub(crate) fn task(&mut self, task: &Task, sign: i8) {
        let owner = &task.spec.owner;
        let is_plain =
            owner.is_empty() && task.spec.resources.reservations.is_none() && task.spec.class.is_none();
        if is_plain || !holds_resources(task) {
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

    /// Follows a change to a service.
    pub(crate) fn service(&mut self, old: Option<&Service>, new: Option<&Service>) {
        let [old, new] = [old, new].map(|one| one.map_or("", |service| &service.spec.task_template.owner));
        for (owner, sign) in [(new, 1), (old, -1)] {
            if old != new && !owner.is_empty() {
                self.change(owner, |account| account.services = account.services.saturating_add_signed(sign));
            }
        }
    }

    /// Indexes a resource if it is a quota.
    pub(crate) fn add_resource(&mut self, stored: &StoredResource) {
        if stored.raw.kind == Quota::KIND
            && let Ok(quota) = stored.typed::<Quota>()
        {
            Arc::make_mut(&mut self.quotas).insert(quota.metadata.name.clone(), *quota.spec);
        }
    }

    /// Forgets a resource if it is a quota.
    pub(crate) fn remove_resource(&mut self, key: &ResourceKey) {
        if key.kind == Quota::KIND {
            Arc::make_mut(&mut self.quotas).remove(&key.name);
        }
    }
}
