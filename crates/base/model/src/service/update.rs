//! Rolling update settings and progress.

use crate::duration::nanos;
use crate::string_enum::string_enum;
use crate::time::Time;
use crate::{empty_as_none, nullable};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

string_enum! {
    /// The action to take when too many updated tasks fail.
    #[derive(Default)]
    FailureAction, "failure action":
    /// Pause the update.
    #[default]
    Pause = "pause",
    /// Continue the update.
    Continue = "continue",
    /// Roll back to the previous spec.
    Rollback = "rollback",
}

string_enum! {
    /// The order of operations when a task is replaced.
    #[derive(Default)]
    UpdateOrder, "update order":
    /// Stop the old task before starting the new one.
    #[default]
    StopFirst = "stop-first",
    /// Start the new task before stopping the old one.
    StartFirst = "start-first",
}

string_enum! {
    /// The progress of an update.
    #[derive(Default)]
    UpdateState, "update state":
    /// Tasks are being replaced.
    #[default]
    Updating = "updating",
    /// The update is paused after failures, until the service is updated again.
    Paused = "paused",
    /// All tasks were replaced.
    Completed = "completed",
    /// The service is rolling back to its previous spec.
    RollbackStarted = "rollback_started",
    /// The rollback is paused after failures.
    RollbackPaused = "rollback_paused",
    /// The rollback is complete.
    RollbackCompleted = "rollback_completed",
}

impl UpdateState {
    /// Returns whether this is a rollback state.
    pub const fn is_rollback(self) -> bool {
        matches!(self, Self::RollbackStarted | Self::RollbackPaused | Self::RollbackCompleted)
    }

    /// Returns whether tasks are still being replaced.
    pub const fn is_going_on(self) -> bool {
        matches!(self, Self::Updating | Self::RollbackStarted)
    }

    /// Returns whether all tasks have been replaced.
    pub const fn is_completed(self) -> bool {
        matches!(self, Self::Completed | Self::RollbackCompleted)
    }

    /// Returns whether the update or rollback is paused. The pause lasts until the service is changed again.
    pub const fn is_paused(self) -> bool {
        matches!(self, Self::Paused | Self::RollbackPaused)
    }
}

/// Settings for a rolling update or rollback.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct UpdateConfig {
    /// Maximum number of tasks to replace at once; 0 means unlimited.
    #[serde(deserialize_with = "nullable")]
    pub parallelism: u64,
    /// Delay between batches in nanoseconds.
    #[serde(deserialize_with = "nullable")]
    pub delay: i64,
    /// Action to take when too many tasks fail. Defaults to `pause`.
    #[serde(with = "empty_as_none")]
    #[schemars(with = "crate::empty_as_none::OrEmpty<FailureAction>")]
    pub failure_action: Option<FailureAction>,
    /// Time to monitor each new task for failure, in nanoseconds; 0 means 5 s.
    #[serde(deserialize_with = "nullable")]
    pub monitor: i64,
    /// Fraction of tasks that may fail before the failure action applies.
    #[serde(deserialize_with = "nullable")]
    pub max_failure_ratio: f64,
    /// Task replacement order. Defaults to `stop-first`.
    #[serde(with = "empty_as_none")]
    #[schemars(with = "crate::empty_as_none::OrEmpty<UpdateOrder>")]
    pub order: Option<UpdateOrder>,
}

impl UpdateConfig {
    /// Default monitoring period for a new task.
    const DEFAULT_MONITOR: Duration = Duration::from_secs(5);

    /// Returns the default update settings, which replace one task at a time. Every field is set explicitly.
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

    /// Returns how long each new task is monitored for failure.
    pub fn monitor(&self) -> Duration {
        if self.monitor > 0 { nanos(self.monitor) } else { Self::DEFAULT_MONITOR }
    }

    /// Returns the delay between batches.
    pub fn delay(&self) -> Duration {
        nanos(self.delay)
    }

    /// Returns the failure action, or the default if unset.
    pub fn failure_action(&self) -> FailureAction {
        self.failure_action.unwrap_or_default()
    }

    /// Returns the task replacement order, or the default if unset.
    pub fn order(&self) -> UpdateOrder {
        self.order.unwrap_or_default()
    }
}

/// Progress of an update.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UpdateStatus {
    /// Current state of the update or rollback.
    pub state: UpdateState,
    /// Start time.
    #[serde(with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// Completion time.
    #[serde(with = "empty_as_none", skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<Time>,
    /// Human-readable status message.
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
