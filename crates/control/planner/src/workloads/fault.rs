//! Target selection and reports for fault injection (docs/guides/fault-injection.md).
//!
//! Each fault is a stored resource. Everything else is derived from the time and the node inventories, so a
//! new leader can resume a running fault. [`decide`] returns the injections that should currently be active.

mod report;
mod selection;
mod snapshot;
#[cfg(test)]
mod tests;

pub use report::report;
pub use selection::{Decision, decide};
pub use snapshot::ClusterSnapshot;

use crate::State;
use crate::resource::Typed;
use gantry_model::fault::{Fault, FaultSpec, FaultState, InvalidFault, NodeInventory, Policy, SchedulePhase};
use gantry_model::id::{NodeId, ResourceId};
use gantry_resources::{FieldError, Metadata, RawResource, Resource, from_value};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// A fault in the store.
#[derive(Debug, Clone, PartialEq)]
pub struct StoredFault {
    /// The fault's resource ID.
    pub id: ResourceId,
    /// The spec as submitted.
    pub spec: FaultSpec,
    /// The policy parsed from the spec.
    pub policy: Policy,
    /// Creation time, from which the schedule is measured.
    pub created_at: Timestamp,
    /// Time at which the fault was stopped early, if it was.
    pub stopped_at: Option<Timestamp>,
    /// The last round in which the fault took an irreversible action.
    pub last_round: u64,
}

/// A fault spec and its parsed policy.
#[derive(Debug)]
pub struct FaultPolicy {
    pub(crate) spec: FaultSpec,
    /// The policy parsed from the spec.
    pub policy: Policy,
}

/// Fault progress that persists across leader changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct FaultStatus {
    /// Time at which the fault was stopped early, if it was.
    #[schemars(with = "Option<gantry_model::time::Time>")]
    pub stopped_at: Option<Timestamp>,
    /// The last round in which the fault took an irreversible action.
    pub last_round: u64,
}

impl Resource for FaultPolicy {
    const KIND: &'static str = "fault";
    const DESCRIPTION: &'static str = "Faults that are injected into containers and nodes";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Fault;
    type Spec = gantry_model::fault::Settings;
    type Status = FaultStatus;

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        let spec = FaultSpec {
            name: metadata.name.clone(),
            labels: metadata.labels.clone(),
            settings: from_value(spec)?,
        };
        let policy = spec.policy().map_err(|error| FieldError::new(&error.key, error.reason))?;
        Ok(Self { spec, policy })
    }
}

/// Returns the resource for a fault.
pub fn resource(spec: &FaultSpec) -> RawResource {
    let mut resource = RawResource::new(FaultPolicy::KIND, &spec.name, &spec.settings);
    resource.metadata.labels.clone_from(&spec.labels);
    resource
}

/// Returns all faults, oldest first.
pub fn all(state: &State) -> Vec<StoredFault> {
    let mut all: Vec<StoredFault> = state.resources().all().map(StoredFault::new).collect();
    all.sort_by(|a, b| (a.created_at, &a.id).cmp(&(b.created_at, &b.id)));
    all
}

/// Returns the faults that the store lists as unfinished. Sets `stopped_at` on any fault that a node reports
/// as stopped. The caller must persist that change.
pub fn active(
    state: &State,
    inventories: &BTreeMap<NodeId, NodeInventory>,
    now: Timestamp,
) -> Vec<StoredFault> {
    let mut faults = all(state);
    faults.retain(|fault| fault.at(now).0 != SchedulePhase::Over);
    for fault in &mut faults {
        if inventories.values().any(|inventory| inventory.stopped.contains(&fault.id)) {
            fault.stopped_at = Some(now);
        }
    }
    faults
}

/// Checks that the policy's selectors name existing objects. A fault with an unknown target would do nothing.
///
/// # Errors
///
/// Fails if the target or peer selector names an unknown service or node.
pub fn check(state: &State, policy: &Policy) -> Result<(), InvalidFault> {
    let is_node = |name: &&String| {
        state.nodes().iter().any(|node| node.description.hostname == **name || node.id.as_str() == *name)
    };
    for (key, selector) in
        [("target", &policy.target)].into_iter().chain(policy.peer.iter().map(|peer| ("peer", peer)))
    {
        if let Some(name) = selector.services.iter().find(|name| state.service_named(name).is_none()) {
            return Err(InvalidFault::new(key, format!("no such service: {name}")));
        }
        if let Some(name) = selector.nodes.iter().find(|name| !is_node(name)) {
            return Err(InvalidFault::new(key, format!("no such node: {name}")));
        }
    }
    Ok(())
}

impl StoredFault {
    fn new(fault: Typed<'_, FaultPolicy>) -> Self {
        Self {
            id: fault.metadata.id.clone(),
            spec: fault.spec.spec.clone(),
            policy: fault.spec.policy.clone(),
            created_at: fault.metadata.created_at.map_or(Timestamp::UNIX_EPOCH, |time| time.timestamp()),
            stopped_at: fault.status.stopped_at,
            last_round: fault.status.last_round,
        }
    }

    /// Returns whether the fault still exists in `state` with the same ID.
    pub fn is_in(&self, state: &State) -> bool {
        state
            .resources()
            .get::<FaultPolicy>(&self.spec.name)
            .is_some_and(|stored| stored.metadata.id == self.id)
    }

    /// Returns the schedule phase at `now` and the time remaining in it.
    pub fn at(&self, now: Timestamp) -> (SchedulePhase, Duration) {
        if self.stopped_at.is_some() {
            return (SchedulePhase::Over, Duration::ZERO);
        }
        self.policy.schedule.at(now.duration_since(self.created_at).try_into().unwrap_or_default())
    }

    /// Returns the fault's API representation.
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
