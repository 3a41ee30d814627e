//! Updates of a service: how tasks are replaced after a change of the specification, and the progress of
//! this.

use crate::duration::nanos;
use crate::string_enum::string_enum;
use crate::time::Time;
use crate::{empty_as_none, nullable};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

string_enum! {
    /// What happens if too many new tasks fail.
    #[derive(Default)]
    FailureAction, "failure action":
    /// The update stops.
    #[default]
    Pause = "pause",
    /// The update continues.
    Continue = "continue",
    /// The service returns to its previous specification.
    Rollback = "rollback",
}

string_enum! {
    /// The order when one task replaces another.
    #[derive(Default)]
    UpdateOrder, "update order":
    /// The old one ends before the new one starts.
    #[default]
    StopFirst = "stop-first",
    /// The new one starts before the old one ends.
    StartFirst = "start-first",
}

string_enum! {
    /// The progress of an update.
    #[derive(Default)]
    UpdateState, "update state":
    /// Tasks are being replaced.
    #[default]
    Updating = "updating",
    /// The update stopped after failures. It waits for the next update.
    Paused = "paused",
    /// All tasks were replaced.
    Completed = "completed",
    /// The service is returning to its previous specification.
    RollbackStarted = "rollback_started",
    /// The roll-back stopped after failures.
    RollbackPaused = "rollback_paused",
    /// The roll-back is complete.
    RollbackCompleted = "rollback_completed",
}

impl UpdateState {
    /// Whether this is a roll-back.
    pub const fn is_rollback(self) -> bool {
        matches!(self, Self::RollbackStarted | Self::RollbackPaused | Self::RollbackCompleted)
    }

    /// Whether tasks are still being replaced.
    pub const fn is_going_on(self) -> bool {
        matches!(self, Self::Updating | Self::RollbackStarted)
    }

    /// Whether all tasks were replaced.
    pub const fn is_completed(self) -> bool {
        matches!(self, Self::Completed | Self::RollbackCompleted)
    }

    /// Whether it waits until somebody changes the service.
    pub const fn is_paused(self) -> bool {
        matches!(self, Self::Paused | Self::RollbackPaused)
    }
}

/// How to replace tasks after a change of the specification.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct UpdateConfig {
    /// How many tasks to replace at the same time; 0 means all.
    #[serde(deserialize_with = "nullable")]
    pub parallelism: u64,
    /// Delay between batches in nanoseconds.
    #[serde(deserialize_with = "nullable")]
    pub delay: i64,
    /// What happens if too many tasks fail; `None` means pause.
    #[serde(with = "empty_as_none")]
    #[schemars(with = "crate::empty_as_none::OrEmpty<FailureAction>")]
    pub failure_action: Option<FailureAction>,
    /// How long a new task is monitored, in nanoseconds; 0 means 5 s.
    #[serde(deserialize_with = "nullable")]
    pub monitor: i64,
    /// The share of tasks that may fail.
    #[serde(deserialize_with = "nullable")]
    pub max_failure_ratio: f64,
    /// The order; `None` means stop-first.
    #[serde(with = "empty_as_none")]
    #[schemars(with = "crate::empty_as_none::OrEmpty<UpdateOrder>")]
    pub order: Option<UpdateOrder>,
}

impl UpdateConfig {
    /// Default time for which a new task is monitored.
    const DEFAULT_MONITOR: Duration = Duration::from_secs(5);

    /// The explicit form of the defaults, for a service without settings: one task at a time.
    pub fn standard() -> Self {
        Self {
            parallelism: 1,
            delay: 0,
            failure_action: Some(FailureAction::default()),
            monitor: i64::try_from(Self::DEFAULT_MONITOR.as_nanos()).unwrap_or(i64::MAX),
            max_failure_ratio: 0.0,
            order: Some(UpdateOrder::default()),
        }
    }

    /// How long a new task is monitored.
    pub fn monitor(&self) -> Duration {
        if self.monitor > 0 { nanos(self.monitor) } else { Self::DEFAULT_MONITOR }
    }

    /// Delay between batches.
    pub fn delay(&self) -> Duration {
        nanos(self.delay)
    }

    /// What happens if too many new tasks fail.
    pub fn failure_action(&self) -> FailureAction {
        self.failure_action.unwrap_or_default()
    }

    /// The order when one task replaces another.
    pub fn order(&self) -> UpdateOrder {
        self.order.unwrap_or_default()
    }
}

/// Progress of an update.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UpdateStatus {
    /// The state.
    pub state: UpdateState,
    /// Start time.
    #[serde(with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When all tasks had been replaced.
    #[serde(with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<Time>,
    /// A sentence about the state.
    pub message: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_standard_is_what_holds_without_a_word() {
        let (standard, silent) =
            (UpdateConfig::standard(), UpdateConfig { parallelism: 1, ..UpdateConfig::default() });
        assert_eq!(standard.monitor(), silent.monitor());
        assert_eq!((standard.failure_action(), standard.order()), (silent.failure_action(), silent.order()));
        let text =
            r#"{"Parallelism":1,"Delay":0,"FailureAction":"","Monitor":0,"MaxFailureRatio":0.0,"Order":""}"#;
        assert_eq!(serde_json::to_string(&silent).expect("JSON"), text, "what is silent stays so");
    }
}
