//! Resource limits and reservations of a task.

use crate::generic_resource::GenericResource;
use crate::{is_zero, nullable};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Limits and reservations of a task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ResourceRequirements {
    /// Limits for the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<TaskResources>,
    /// Resources reserved for the task. The task is scheduled only on a node that has them available.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reservations: Option<TaskResources>,
    /// Swap in bytes, in addition to the memory limit, or -1 for unlimited. Defaults to the memory limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub swap_bytes: Option<i64>,
    /// Memory swappiness from 0 to 100, or -1 for the node's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_swappiness: Option<i64>,
}

/// Amounts of resources.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskResources {
    /// CPU amount in billionths of a CPU.
    #[serde(rename = "NanoCPUs", deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub nano_cpus: i64,
    /// Memory in bytes.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub memory_bytes: i64,
    /// Maximum number of processes. Applies only to limits, not to reservations.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub pids: i64,
    /// Generic resources (only for reservations).
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub generic_resources: Vec<GenericResource>,
}
