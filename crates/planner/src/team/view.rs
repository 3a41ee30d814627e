//! Owners as clients see them: the quota beside the use.

use super::admission::asked;
use super::{Amounts, KIND, Ledger, Resource};
use crate::settings::{self, Settings};
use crate::state::State;
use serde::Serialize;
use std::collections::BTreeMap;

/// How an owner stands (`GET /gantry/quotas`).
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Standing {
    /// The name of the owner.
    pub name: String,
    /// Whether it has a quota. Otherwise only services name it.
    pub has_quota: bool,
    /// The quota as it was written.
    pub settings: Settings,
    /// The same as numbers; `None` means no limit.
    pub limits: Figures<Option<i64>>,
    /// What its tasks hold now.
    pub used: Figures<i64>,
    /// What the steady tasks of its services ask for.
    pub asked: Figures<i64>,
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
pub struct Figures<T> {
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

impl<T> Figures<T> {
    fn new(figure: impl Fn(Resource) -> T, services: T) -> Self {
        let [nano_cpus, memory_bytes, storage_bytes] = Resource::ALL.map(figure);
        Self { nano_cpus, memory_bytes, storage_bytes, services }
    }
}

/// How one owner stands, if it has a quota or a service.
pub fn standing(state: &State, owner: &str) -> Option<Standing> {
    standings(state).into_iter().find(|standing| standing.name == owner)
}

/// All owners that have a quota or a service, by name.
pub fn standings(state: &State) -> Vec<Standing> {
    let (accounts, ledger) = (&state.indexes.accounts, Ledger::new(state));
    let names = accounts.all().map(|account| &account.owner).chain(accounts.quotas().keys());
    let mut all: BTreeMap<&str, (Standing, Amounts)> = names
        .filter(|name| !name.is_empty())
        .map(|name| (name.as_str(), (figures(state, &ledger, name), Amounts::default())))
        .collect();
    for (name, settings) in
        state.configs().iter().filter_map(|config| settings::of_config(KIND, &config.spec))
    {
        if let Some((standing, _)) = all.get_mut(name.as_str()) {
            (standing.has_quota, standing.settings) = (true, settings);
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
    let finish = |(mut standing, sum): (Standing, Amounts)| {
        standing.unbounded.sort();
        Standing { asked: Figures::new(|resource| sum.figure(resource), standing.used.services), ..standing }
    };
    all.into_values().map(finish).collect()
}

/// What the indexes know of an owner.
fn figures(state: &State, ledger: &Ledger, owner: &str) -> Standing {
    let (quota, used) = (state.indexes.accounts.quota(owner), ledger.used(state, owner));
    let services = state.indexes.accounts.of(owner).map_or(0, |account| account.services);
    let narrow = |number: i128| i64::try_from(number).unwrap_or(i64::MAX);
    Standing {
        name: owner.to_owned(),
        limits: Figures::new(
            |resource| quota.limit(resource).map(narrow),
            quota.services.map(|most| narrow(most.into())),
        ),
        used: Figures::new(|resource| used.figure(resource), narrow(services.into())),
        weight: quota.weight,
        share: ledger.share(state, owner, Amounts::default()) * f64::from(quota.weight),
        ..Standing::default()
    }
}
