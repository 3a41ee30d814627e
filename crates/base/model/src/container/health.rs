//! Container health checks.

use super::HealthConfig;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A health check. If a field is `None`, the value from the image is used. If the image has no value either,
/// the engine's default is used.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthCheck {
    /// Command to run.
    pub test: Option<HealthTest>,
    /// Interval between two checks.
    pub interval: Option<Duration>,
    /// Timeout for a single check.
    pub timeout: Option<Duration>,
    /// Grace period after startup during which failures are not counted.
    pub start_period: Option<Duration>,
    /// Interval between two checks in the start period.
    pub start_interval: Option<Duration>,
    /// Number of consecutive failures after which the container is unhealthy.
    pub retries: Option<u32>,
}

/// The command that checks a container's health. Exit code 0 means healthy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthTest {
    /// Disables the health check, even if the image defines one.
    Off,
    /// A command that is executed directly.
    Exec(Vec<String>),
    /// A command line that is run by the container's shell.
    Shell(String),
}

impl From<&HealthCheck> for HealthConfig {
    fn from(check: &HealthCheck) -> Self {
        let nanos = |time: Option<Duration>| {
            time.map_or(0, |time| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX))
        };
        let words = |kind: &str, words: &[String]| {
            std::iter::once(kind.to_owned()).chain(words.iter().cloned()).collect::<Vec<_>>()
        };
        Self {
            test: match &check.test {
                None => Vec::new(),
                Some(HealthTest::Off) => words("NONE", &[]),
                Some(HealthTest::Exec(command)) => words("CMD", command),
                Some(HealthTest::Shell(line)) => words("CMD-SHELL", std::slice::from_ref(line)),
            },
            interval: nanos(check.interval),
            timeout: nanos(check.timeout),
            retries: check.retries.map_or(0, i64::from),
            start_period: nanos(check.start_period),
            start_interval: nanos(check.start_interval),
        }
    }
}
