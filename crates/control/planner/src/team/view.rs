//! Owners as clients see them: the quota beside the use.

use super::Ledger;
use super::admission::asked;
use crate::amounts::{Amounts, Resource};
use crate::quota::Quota;
use crate::state::State;
use gantry_resources::{Settings, from_value};
use serde::Serialize;
use std::collections::BTreeMap;

/// How an owner stands (`GET /gantry/quotas`).
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct QuotaStatus {
    /// The name of the owner.
    pub name: String,
    /// Whether it has a quota. Otherwise only services name it.
    pub has_quota: bool,
    /// The quota as it was written.
    pub settings: Settings,
    /// The same as numbers; `None` means no limit.
    pub limits: QuotaValues<Option<i64>>,
    /// What its tasks hold now.
    pub used: QuotaValues<i64>,
    /// What the steady tasks of its services ask for.
    pub asked: QuotaValues<i64>,
    /// Its weight.
    pub weight: u32,
    /// Its part of the cluster's processors or memory, whichever is larger, from 0 to 1.
    pub share: f64,
    /// How many of its tasks wait for the quota or for a node.
    pub waiting: u64,
    /// Its services from before the quota that lack a limit.
    pub unbounded: Vec<String>,
}

/// One figure for each thing that a quota limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct QuotaValues<T> {
    /// Billionths of a CPU.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: T,
    /// Bytes.
    pub memory_bytes: T,
    /// Bytes.
    pub storage_bytes: T,
    /// Services and jobs.
    pub services: T,
}

impl<T> QuotaValues<T> {
    fn new(figure: impl Fn(Resource) -> T, services: T) -> Self {
        let [nano_cpus, memory_bytes, storage_bytes] = Resource::ALL.map(figure);
        Self { nano_cpus, memory_bytes, storage_bytes, services }
    }
}

/// How one owner stands, if it has a quota or a service.
pub fn quota_status(state: &State, owner: &str) -> Option<QuotaStatus> {
    quota_statuses(state).into_iter().find(|standing| standing.name == owner)
}

/// All owners that have a quota or a service, by name.
pub fn quota_statuses(state: &State) -> Vec<QuotaStatus> {
    let (accounts, ledger) = (&state.indexes.accounts, Ledger::new(state));
    let names = accounts.all().map(|account| &account.owner).chain(accounts.quotas().keys());
    let mut all: BTreeMap<&str, (QuotaStatus, Amounts)> = names
        .filter(|name| !name.is_empty())
        .map(|name| (name.as_str(), (status_from_indexes(state, &ledger, name), Amounts::default())))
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
            asked: QuotaValues::new(|resource| sum.api_value(resource), standing.used.services),
            ..standing
        }
    };
    all.into_values().map(finish).collect()
}

/// What the indexes know of an owner.
fn status_from_indexes(state: &State, ledger: &Ledger, owner: &str) -> QuotaStatus {
    let (quota, used) = (state.indexes.accounts.quota(owner), ledger.used(state, owner));
    let services = state.indexes.accounts.get(owner).map_or(0, |account| account.services);
    let narrow = |number: i128| i64::try_from(number).unwrap_or(i64::MAX);
    QuotaStatus {
        name: owner.to_owned(),
        limits: QuotaValues::new(
            |resource| quota.limit(resource).map(narrow),
            quota.services.map(|most| narrow(most.into())),
        ),
        used: QuotaValues::new(|resource| used.api_value(resource), narrow(services.into())),
        weight: quota.weight,
        share: ledger.share(state, owner, Amounts::default()) * f64::from(quota.weight),
        ..QuotaStatus::default()
    }
}
