//! Fault injection (docs/guides/fault-injection.md).
//!
//! A *fault* is a policy that consists of an effect, targets, a schedule and a disruption budget. Users
//! define it with [`Settings`], which are identical in the CLI, in files and in the API. A *round* is a
//! period during which the effect is applied. An *injection* applies the effect to one container or node, the
//! *victim*, for one round. The *record* logs the injections and the events observed during them.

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

/// Label that exempts a container, service or node from fault injection.
pub const EXEMPT_LABEL: &str = "gantry.fault.exempt";
/// Label on faults created from a Compose file. Its value is the project name.
pub const APPLICATION_LABEL: &str = "gantry.fault.application";
/// Maximum length of a fault name.
pub const MAX_NAME_LEN: usize = 50;

/// The user-supplied definition of a fault.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct FaultSpec {
    /// Unique name.
    pub name: String,
    /// User-defined key-value metadata.
    pub labels: BTreeMap<String, String>,
    /// Settings that define the effect, targets and schedule.
    pub settings: Settings,
}

impl FaultSpec {
    /// Validates the name and parses the settings into a policy.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid or [`Policy::from_settings`] rejects the settings.
    pub fn policy(&self) -> Result<Policy, InvalidFault> {
        crate::names::check_short_name(&self.name, MAX_NAME_LEN)
            .map_err(|reason| InvalidFault::new("name", reason))?;
        Policy::from_settings(&self.settings)
    }
}

string_enum! {
    /// The lifecycle state of a fault.
    FaultState, "fault state":
    /// The first round of fault injection has not started yet.
    Waiting = "waiting",
    /// Fault injection has started. This state includes the pauses between injection rounds.
    Running = "running",
    /// Fault injection has ended, and the services' recovery is being monitored.
    Recovering = "recovering",
    /// The fault ran to completion.
    Done = "done",
    /// The fault was stopped by a user.
    Stopped = "stopped",
}

impl FaultState {
    /// Returns whether the state is terminal.
    pub fn is_over(self) -> bool {
        matches!(self, Self::Done | Self::Stopped)
    }
}

#[expect(clippy::derivable_impls, reason = "`string_enum!` cannot mark a default variant")]
impl Default for FaultState {
    fn default() -> Self {
        Self::Waiting
    }
}

/// A fault, as returned by the API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Fault {
    /// Fault ID.
    #[serde(rename = "ID")]
    pub id: ResourceId,
    /// User-supplied definition.
    pub spec: FaultSpec,
    /// Creation time, from which the schedule is measured.
    #[schemars(with = "crate::time::Time")]
    pub created_at: Timestamp,
    /// Scheduled or actual end time.
    #[schemars(with = "crate::time::Time")]
    pub ends_at: Timestamp,
    /// Current lifecycle state.
    pub state: FaultState,
}

/// The result of a fault command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
#[schemars(rename = "FaultOutcome")]
pub struct Outcome {
    /// Names of the affected faults.
    pub faults: Vec<String>,
    /// Warnings to show to the user.
    pub warnings: Vec<String>,
}

#[cfg(test)]
mod tests;
