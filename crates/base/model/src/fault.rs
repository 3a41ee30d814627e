//! Faults on purpose (docs/game-day.md).
//!
//! A *fault* is a policy: what to do, to whom, when, and within which budget. Users write it as [`Settings`], which are the same on the
//! command line, in files and in the API. An *injection* is one fault's effect on one container or node, for a limited time. The *record* says
//! what was done, and what happened meanwhile.

mod effect;
mod injection;
mod policy;
mod record;
mod selector;
mod settings;

pub use effect::{Direction, DnsAnswer, Effect, Pressure};
pub use injection::{Injection, InjectionRequest, NodeInventory, ObservedAddress, ObservedContainer, Victim};
pub use policy::{Budget, Expectations, Limit, Policy, Probe, Schedule, SchedulePhase};
pub use record::{Entry, FaultEvent, HealthRow, Report, RequestCounts, RequestRow};
pub use selector::Selector;
pub use settings::{InvalidFault, KEYS, Key, Settings};

use crate::id::ResourceId;
use crate::string_enum::string_enum;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Containers, services and nodes with this label are never chosen.
pub const EXEMPT_LABEL: &str = "gantry.fault.exempt";
/// The label of faults that a Compose file has made, with the name of its project.
pub const APPLICATION_LABEL: &str = "gantry.fault.application";
/// The longest name.
pub const MAX_NAME_LEN: usize = 50;

/// A fault as users give it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct FaultSpec {
    /// Unique name.
    pub name: String,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// What it does.
    pub settings: Settings,
}

impl FaultSpec {
    /// Checks the name, and reads the settings.
    pub fn policy(&self) -> Result<Policy, InvalidFault> {
        crate::names::check_short_name(&self.name, MAX_NAME_LEN)
            .map_err(|reason| InvalidFault::new("name", reason))?;
        Policy::from_settings(&self.settings)
    }
}

string_enum! {
    /// How far a fault has come.
    FaultState, "state of a fault":
    /// Its first round is yet to come.
    Waiting = "waiting",
    /// It is in a round, or between two.
    Running = "running",
    /// Its last round is over, and it watches the services come back.
    Recovering = "recovering",
    /// It has reached its end.
    Done = "done",
    /// Somebody has stopped it.
    Stopped = "stopped",
}

impl FaultState {
    /// Whether nothing more will happen.
    pub fn is_over(self) -> bool {
        matches!(self, Self::Done | Self::Stopped)
    }
}

#[expect(clippy::derivable_impls, reason = "the macro of words derives nothing for one variant")]
impl Default for FaultState {
    fn default() -> Self {
        Self::Waiting
    }
}

/// A fault as the API shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Fault {
    /// Id.
    #[serde(rename = "ID")]
    pub id: ResourceId,
    /// What was asked for.
    pub spec: FaultSpec,
    /// Its schedule counts from here.
    #[schemars(with = "crate::time::Time")]
    pub created_at: Timestamp,
    /// When it ends or has ended.
    #[schemars(with = "crate::time::Time")]
    pub ends_at: Timestamp,
    /// How far it has come.
    pub state: FaultState,
}

/// What a command has done.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
#[schemars(rename = "FaultOutcome")]
pub struct Outcome {
    /// The names of the faults.
    pub faults: Vec<String>,
    /// What the user should know.
    pub warnings: Vec<String>,
}

#[cfg(test)]
mod tests;
