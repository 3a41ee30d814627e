//! Service modes: replicated or global, and long-running or run-to-completion.

use crate::container::Empty;
use crate::json::Value;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// The mode that determines how many tasks a service has and whether they run to completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema)]
#[schemars(with = "RawServiceMode", inline)]
pub enum ServiceMode {
    /// A fixed number of identical tasks.
    Replicated {
        /// Number of tasks.
        replicas: u64,
    },
    /// One task on each eligible node.
    Global,
    /// A fixed number of tasks that run to completion.
    ReplicatedJob {
        /// Maximum number of concurrent tasks.
        max_concurrent: u64,
        /// Total number of tasks to complete.
        total_completions: u64,
    },
    /// One task on each eligible node, run to completion.
    GlobalJob,
}

impl ServiceMode {
    /// Returns the mode name used in listings, filters and flags.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Replicated { .. } => "replicated",
            Self::Global => "global",
            Self::ReplicatedJob { .. } => "replicated-job",
            Self::GlobalJob => "global-job",
        }
    }

    /// Returns whether tasks run to completion.
    pub const fn is_job(self) -> bool {
        matches!(self, Self::ReplicatedJob { .. } | Self::GlobalJob)
    }

    /// Returns whether tasks are created per node rather than per slot.
    pub const fn is_by_node(self) -> bool {
        matches!(self, Self::Global | Self::GlobalJob)
    }
}

/// Defaults to one replica.
impl Default for ServiceMode {
    fn default() -> Self {
        Self::Replicated { replicas: 1 }
    }
}

impl fmt::Display for ServiceMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// More than one mode was given.
#[derive(Debug, thiserror::Error)]
#[error("must specify only one service mode")]
struct MultipleModesError;

/// The service mode in Docker's wire format. Exactly one field is set.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
#[schemars(rename = "ServiceMode")]
struct RawServiceMode {
    #[serde(skip_serializing_if = "Option::is_none")]
    replicated: Option<Replicated>,
    #[serde(skip_serializing_if = "Option::is_none")]
    global: Option<Empty>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replicated_job: Option<ReplicatedJob>,
    #[serde(skip_serializing_if = "Option::is_none")]
    global_job: Option<Empty>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
struct Replicated {
    replicas: Option<u64>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
struct ReplicatedJob {
    max_concurrent: Option<u64>,
    total_completions: Option<u64>,
}

impl TryFrom<RawServiceMode> for ServiceMode {
    type Error = MultipleModesError;

    fn try_from(shape: RawServiceMode) -> Result<Self, MultipleModesError> {
        Ok(match (shape.replicated, shape.global, shape.replicated_job, shape.global_job) {
            (None, None, None, None) => Self::default(),
            (Some(mode), None, None, None) => Self::Replicated { replicas: mode.replicas.unwrap_or(1) },
            (None, Some(_), None, None) => Self::Global,
            (None, None, Some(job), None) => {
                let max_concurrent = job.max_concurrent.unwrap_or(1);
                let total_completions = job.total_completions.unwrap_or(max_concurrent);
                Self::ReplicatedJob { max_concurrent, total_completions }
            }
            (None, None, None, Some(_)) => Self::GlobalJob,
            _ => return Err(MultipleModesError),
        })
    }
}

impl From<ServiceMode> for RawServiceMode {
    fn from(mode: ServiceMode) -> Self {
        match mode {
            ServiceMode::Replicated { replicas } => {
                Self { replicated: Some(Replicated { replicas: Some(replicas) }), ..Self::default() }
            }
            ServiceMode::Global => Self { global: Some(Empty {}), ..Self::default() },
            ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
                let (max_concurrent, total_completions) = (Some(max_concurrent), Some(total_completions));
                let job = ReplicatedJob { max_concurrent, total_completions };
                Self { replicated_job: Some(job), ..Self::default() }
            }
            ServiceMode::GlobalJob => Self { global_job: Some(Empty {}), ..Self::default() },
        }
    }
}

impl Serialize for ServiceMode {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        RawServiceMode::from(*self).serialize(to)
    }
}

impl<'de> Deserialize<'de> for ServiceMode {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        // Deserialize through `Value`, because the field discovery test sets every key at once and would
        // otherwise fail with `MultipleModesError`.
        let object = Value::deserialize(from)?;
        let shape = RawServiceMode::deserialize(&object).map_err(serde::de::Error::custom)?;
        shape.try_into().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::from_slice;

    #[test]
    fn each_mode_is_written_and_read_in_docker_s_shape() {
        for (mode, text) in [
            (ServiceMode::Replicated { replicas: 3 }, r#"{"Replicated":{"Replicas":3}}"#),
            (ServiceMode::Global, r#"{"Global":{}}"#),
            (
                ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 5 },
                r#"{"ReplicatedJob":{"MaxConcurrent":2,"TotalCompletions":5}}"#,
            ),
            (ServiceMode::GlobalJob, r#"{"GlobalJob":{}}"#),
        ] {
            assert_eq!(serde_json::to_string(&mode).expect("JSON"), text);
            assert_eq!(serde_json::from_str::<ServiceMode>(text).expect("a mode"), mode);
            assert_eq!(from_slice::<ServiceMode>(text.to_lowercase().as_bytes()), Ok(mode));
        }
    }

    #[test]
    fn what_a_client_leaves_out_is_docker_s_default() {
        let job = |max_concurrent, total_completions| ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        };
        for (text, mode) in [
            ("null", ServiceMode::Replicated { replicas: 1 }),
            ("{}", ServiceMode::Replicated { replicas: 1 }),
            (r#"{"Replicated":null}"#, ServiceMode::Replicated { replicas: 1 }),
            (r#"{"Replicated":{"Replicas":null}}"#, ServiceMode::Replicated { replicas: 1 }),
            (r#"{"Replicated":{"Replicas":0},"Global":null}"#, ServiceMode::Replicated { replicas: 0 }),
            (r#"{"ReplicatedJob":{}}"#, job(1, 1)),
            (r#"{"ReplicatedJob":{"MaxConcurrent":3}}"#, job(3, 3)),
            (r#"{"ReplicatedJob":{"TotalCompletions":3}}"#, job(1, 3)),
        ] {
            assert_eq!(from_slice::<ServiceMode>(text.as_bytes()), Ok(mode), "{text}");
        }
    }

    #[test]
    fn two_modes_are_refused_and_so_is_nonsense() {
        let refused =
            |text: &str| from_slice::<ServiceMode>(text.as_bytes()).expect_err("a refusal").to_string();
        assert_eq!(refused(r#"{"Replicated":{},"GlobalJob":{}}"#), "must specify only one service mode");
        assert!(refused(r#"{"Replicated":{"Replicas":-1}}"#).starts_with("Replicated.Replicas: "));
        assert!(refused(r#""global""#).contains("invalid type"));
    }
}
