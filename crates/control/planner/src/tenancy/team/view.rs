//! API representation of each owner's quota and usage.

use super::Ledger;
use super::admission::{asked, reserved};
use crate::amounts::{Amounts, Resource};
use crate::quota::Quota;
use crate::state::State;
use gantry_model::team::{QuotaStatus, QuotaValues};
use gantry_resources::from_value;
use std::collections::BTreeMap;

fn quota_values<T>(value: impl Fn(Resource) -> T, services: T) -> QuotaValues<T> {
    let [nano_cpus, memory_bytes, storage_bytes] = Resource::ALL.map(value);
    QuotaValues { nano_cpus, memory_bytes, storage_bytes, services }
}

/// Returns an owner's quota status, or `None` if it has neither a quota nor a service.
pub fn quota_status(state: &State, owner: &str) -> Option<QuotaStatus> {
    quota_statuses(state).into_iter().find(|standing| standing.name == owner)
}

/// Returns the status of every owner with a quota or a service, sorted by name.
pub fn quota_statuses(state: &State) -> Vec<QuotaStatus> {
    let (accounts, ledger) = (&state.indexes.accounts, Ledger::new(state));
    let names = accounts.all().map(|account| &account.owner).chain(accounts.quotas().keys());
    let mut all: BTreeMap<&str, (QuotaStatus, Amounts)> = names
        .filter(|name| !name.is_empty())
        .map(|name| (name.as_str(), (status_from_indexes(state, &ledger, name), reserved(state, name))))
        .collect();
    for quota in state.resources().all::<Quota>() {
        if let Some((standing, _)) = all.get_mut(quota.metadata.name.as_str()) {
            (standing.has_quota, standing.settings) = (true, from_value(&quota.raw.spec).unwrap_or_default());
        }
    }
    for spec in state.services().iter().map(|service| &service.spec) {
        let template = &spec.task_template;
        let Some((standing, sum)) = all.get_mut(template.owner.as_str()) else { continue };
        *sum += asked(state, spec);
        let quota = accounts.quota(&template.owner);
        let lacks = |resource: Resource| {
            quota.limit(resource).is_some() && resource.missing_limit(template).is_some()
        };
        standing.unbounded.extend(Resource::ALL.into_iter().any(lacks).then(|| spec.name.clone()));
    }
    for task in state.unplaced() {
        if let Some((standing, _)) = all.get_mut(task.spec.owner.as_str()) {
            standing.waiting += 1;
        }
    }
    let finish = |(mut standing, sum): (QuotaStatus, Amounts)| {
        standing.unbounded.sort();
        QuotaStatus {
            asked: quota_values(|resource| sum.api_value(resource), standing.used.services),
            ..standing
        }
    };
    all.into_values().map(finish).collect()
}

/// Builds the status fields that the indexes provide without a scan.
fn status_from_indexes(state: &State, ledger: &Ledger, owner: &str) -> QuotaStatus {
    let (quota, used) = (state.indexes.accounts.quota(owner), ledger.used(state, owner));
    let services = state.indexes.accounts.get(owner).map_or(0, |account| account.services);
    let narrow = |number: i128| i64::try_from(number).unwrap_or(i64::MAX);
    QuotaStatus {
        name: owner.to_owned(),
        limits: quota_values(
            |resource| quota.limit(resource).map(narrow),
            quota.services.map(|most| narrow(most.into())),
        ),
        used: quota_values(|resource| used.api_value(resource), narrow(services.into())),
        weight: quota.weight,
        share: ledger.share(state, owner, Amounts::default()) * f64::from(quota.weight),
        ..QuotaStatus::default()
    }
}
