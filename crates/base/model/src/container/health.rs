//! Health checks of a container.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A health check. For `None`, the image's value applies, or else the engine's default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthCheck {
    /// What is run.
    pub test: Option<HealthTest>,
    /// Interval between two checks.
    pub interval: Option<Duration>,
    /// Time limit for one check.
    pub timeout: Option<Duration>,
    /// Time after the start in which failures do not count.
    pub start_period: Option<Duration>,
    /// Interval between two checks in the start period.
    pub start_interval: Option<Duration>,
    /// How many consecutive failures make a container unhealthy.
    pub retries: Option<u32>,
}

/// The command that checks a container's health. Exit code 0 means healthy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthTest {
    /// No check, even if the image has one.
    Off,
    /// A command.
    Exec(Vec<String>),
    /// A line for the container's shell.
    Shell(String),
}
