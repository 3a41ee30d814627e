//! Update strategies. They are set with labels, because Docker's clients drop spec fields that they do not
//! know.
//!
//! Blue-green and canary updates are *staged*: the *stable* version keeps running next to the *candidate*
//! until a user promotes or aborts the update.

use crate::http_ingress::all_labels;
use crate::service::{Service, ServiceSpec};
use crate::string_enum::string_enum;
use crate::task::Task;

/// Prefix of the labels that configure the update strategy.
pub const PREFIX: &str = "gantry.update.";
/// Label that sets [`UpdateStrategy::kind`].
pub const STRATEGY_LABEL: &str = "gantry.update.strategy";
/// Label that sets [`UpdateStrategy::weight`].
pub const WEIGHT_LABEL: &str = "gantry.update.weight";
/// Label that sets [`UpdateStrategy::preview`].
pub const PREVIEW_LABEL: &str = "gantry.update.preview";

string_enum! {
    /// The way in which a new version replaces the old one.
    StrategyKind, "update strategy":
    /// Tasks are replaced a few at a time.
    Rolling = "rolling",
    /// A full set of new tasks runs without traffic until it is promoted.
    BlueGreen = "blue-green",
    /// A few new tasks get a share of the traffic until they are promoted.
    Canary = "canary",
}

/// A service's update strategy and its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpdateStrategy {
    /// The strategy.
    pub kind: StrategyKind,
    /// Percentage of requests that a canary receives, from 1 to 100.
    pub weight: u8,
    /// Whether HTTP clients may select the candidate with a request header.
    pub preview: bool,
}

impl Default for UpdateStrategy {
    fn default() -> Self {
        Self { kind: StrategyKind::Rolling, weight: 10, preview: false }
    }
}

/// The error for an invalid `gantry.update.*` label.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid label {key}={value}: expected {expected}")]
pub struct InvalidStrategy {
    key: String,
    value: String,
    expected: &'static str,
}

impl UpdateStrategy {
    /// Parses a service's `gantry.update.*` labels.
    ///
    /// # Errors
    ///
    /// Fails if a label is unknown or has an invalid value. Ignoring a typo would release an untested
    /// version.
    pub fn from_spec(spec: &ServiceSpec) -> Result<Self, InvalidStrategy> {
        let mut strategy = Self::default();
        for (key, value) in all_labels(spec).filter(|(key, _)| key.starts_with(PREFIX)) {
            let invalid = |expected| InvalidStrategy { key: key.clone(), value: value.clone(), expected };
            match key.as_str() {
                STRATEGY_LABEL => {
                    strategy.kind = value.parse().map_err(|_| invalid("rolling, blue-green or canary"))?;
                }
                WEIGHT_LABEL => {
                    let weight = value.strip_suffix('%').unwrap_or(value).parse::<u8>().ok();
                    let weight = weight.filter(|weight| (1..=100).contains(weight));
                    strategy.weight = weight.ok_or_else(|| invalid("a percentage from 1 to 100"))?;
                }
                PREVIEW_LABEL => strategy.preview = value.parse().map_err(|_| invalid("true or false"))?,
                _ => return Err(invalid("the key to end in strategy, weight or preview")),
            }
        }
        Ok(strategy)
    }
}

impl Service {
    /// Returns whether a staged update is paused because its candidate is ready, and not because it failed.
    pub fn awaits_promotion(&self) -> bool {
        self.staged_update.as_ref().is_some_and(|staged| staged.awaits_promotion)
    }

    /// Returns whether `task` runs a version that has not been promoted.
    pub fn is_candidate(&self, task: &Task) -> bool {
        self.staged_update.as_ref().is_some_and(|staged| task.spec_version > staged.stable_version)
    }
}
