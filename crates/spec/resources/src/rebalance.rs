//! A request to spread the tasks of stateless services evenly over the nodes.

use crate::node_rollout::check_operation;
use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::id::{ServiceId, TaskId};
use gantry_model::operation_status::OperationState;
use gantry_model::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The name of the only resource of this kind.
pub const NAME: &str = gantry_model::operation_status::DEFAULT_NAME;

/// A request to move tasks to less loaded nodes, one at a time. Removing it cancels the rebalance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Rebalance {
    /// The services, in order.
    pub services: Vec<ServiceId>,
    /// The time limit for moving one task, from a second to a week.
    pub timeout_seconds: u64,
}

/// The progress of a rebalance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RebalanceStatus {
    /// Whether the rebalance has finished.
    pub state: OperationState,
    /// How many of the services are done.
    pub services_done: usize,
    /// How many tasks have moved.
    pub moved: u64,
    /// The slots of the current service that have moved. A slot moves at most once.
    pub slots: BTreeSet<u64>,
    /// The task that is moving.
    pub current: Option<TaskMove>,
    /// The services that were left alone, by name, each with the reason.
    pub skipped: BTreeMap<String, String>,
    /// What the rebalance is doing, or why it has failed.
    pub message: String,
}

/// The replacement of a task by one on another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct TaskMove {
    /// The task that stops once the new one is running.
    pub old: TaskId,
    /// The new task.
    pub new: TaskId,
    /// When the move began.
    pub since: Time,
}

impl Resource for Rebalance {
    const KIND: &'static str = "rebalance";
    const DESCRIPTION: &'static str = "The latest rebalance of services";
    // Like a drain, it can move any team's tasks.
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Setting;
    type Spec = Self;
    type Status = RebalanceStatus;

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        let rebalance: Self = from_value(spec)?;
        check_operation(metadata, rebalance.timeout_seconds).map(|()| rebalance)
    }
}
