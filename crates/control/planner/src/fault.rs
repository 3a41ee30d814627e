//! Faults on purpose: whom they hit now, and what their records say (docs/game-day.md).
//!
//! The store holds each fault as a config. Everything else follows from the time and from what the nodes report, so a new
//! leader goes on where the old one was. [`decide`] gives all injections that should exist now.

mod report;
mod selection;
mod snapshot;
#[cfg(test)]
mod tests;

pub use report::report;
pub use selection::{Decision, decide};
pub use snapshot::ClusterSnapshot;

use crate::State;
use gantry_model::fault::{
    Fault, FaultSpec, FaultState, InvalidFault, LABEL, Policy, ROUND_LABEL, STOPPED_LABEL, SchedulePhase,
};
use gantry_model::id::ConfigId;
use gantry_model::secret::{Config, DataSpec};
use jiff::Timestamp;
use std::time::Duration;

/// A fault in the store.
#[derive(Debug, Clone, PartialEq)]
pub struct StoredFault {
    /// The id of its config.
    pub id: ConfigId,
    /// What was asked for.
    pub spec: FaultSpec,
    /// What that means.
    pub policy: Policy,
    /// Its schedule counts from here.
    pub created_at: Timestamp,
    /// When it was stopped.
    pub stopped_at: Option<Timestamp>,
    /// The last round in which it has done something that can't be taken back.
    pub last_round: u64,
}

/// The config that holds a fault.
pub fn config(spec: &FaultSpec) -> DataSpec {
    DataSpec {
        name: format!("gantry.fault.{}", spec.name),
        labels: [(LABEL.to_owned(), spec.name.clone())].into(),
        // Maps with texts as keys can always be written.
        data: DataSpec::encoded(&serde_json::to_vec(spec).unwrap_or_default()),
        ..DataSpec::default()
    }
}

/// All faults, the oldest first.
pub fn all(state: &State) -> Vec<StoredFault> {
    let mut all: Vec<StoredFault> =
        state.configs().iter().filter_map(|config| StoredFault::from_config(config)).collect();
    all.sort_by(|a, b| (a.created_at, &a.id).cmp(&(b.created_at, &b.id)));
    all
}

/// Refuses names of services and nodes that the cluster does not have. Such a fault would do nothing.
pub fn check(state: &State, policy: &Policy) -> Result<(), InvalidFault> {
    let is_node = |name: &&String| {
        state.nodes().iter().any(|node| node.description.hostname == **name || node.id.as_str() == *name)
    };
    for (key, selector) in
        [("target", &policy.target)].into_iter().chain(policy.peer.iter().map(|peer| ("peer", peer)))
    {
        if let Some(name) = selector.services.iter().find(|name| state.service_named(name).is_none()) {
            return Err(InvalidFault::new(key, format!("there is no service {name}")));
        }
        if let Some(name) = selector.nodes.iter().find(|name| !is_node(name)) {
            return Err(InvalidFault::new(key, format!("there is no node {name}")));
        }
    }
    Ok(())
}

impl StoredFault {
    /// `None` for other configs, and for a fault that this release does not understand.
    fn from_config(config: &Config) -> Option<Self> {
        let label = |key: &str| config.spec.labels.get(key);
        label(LABEL)?;
        let spec: FaultSpec = serde_json::from_slice(&config.spec.content()?).ok()?;
        let created_at = config.created_at?.timestamp();
        Some(Self {
            id: config.id.clone(),
            policy: spec.policy().ok()?,
            spec,
            created_at,
            stopped_at: label(STOPPED_LABEL).map(|time| time.parse().unwrap_or(created_at)),
            last_round: label(ROUND_LABEL).and_then(|round| round.parse().ok()).unwrap_or(0),
        })
    }

    /// Where it is in its schedule, and for how long it stays there.
    pub fn at(&self, now: Timestamp) -> (SchedulePhase, Duration) {
        if self.stopped_at.is_some() {
            return (SchedulePhase::Over, Duration::ZERO);
        }
        self.policy.schedule.at(now.duration_since(self.created_at).try_into().unwrap_or_default())
    }

    /// As the API shows it.
    pub fn view(&self, now: Timestamp) -> Fault {
        let state = match self.at(now).0 {
            SchedulePhase::Over if self.stopped_at.is_some() => FaultState::Stopped,
            SchedulePhase::Over => FaultState::Done,
            SchedulePhase::Before => FaultState::Waiting,
            SchedulePhase::Round(_) | SchedulePhase::Between => FaultState::Running,
            SchedulePhase::Recovery => FaultState::Recovering,
        };
        let ends_at = self.stopped_at.unwrap_or(later(self.created_at, self.policy.schedule.whole()));
        Fault { id: self.id.clone(), spec: self.spec.clone(), created_at: self.created_at, ends_at, state }
    }
}

fn later(time: Timestamp, span: Duration) -> Timestamp {
    time.checked_add(span).unwrap_or(Timestamp::MAX)
}
