//! The status that all long operations have in common (docs/concepts/operations.md). It is derived from each
//! operation's own record, and never stored.

use crate::string_enum::string_enum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The name of an operation of a type that has only one at a time, and of the resource that records it.
pub const DEFAULT_NAME: &str = "default";

string_enum! {
    /// The types of long operations.
    OperationType, "operation type":
    /// The replacement of the cluster's CA.
    CaRotation = "ca-rotation",
    /// The latest deployment of an application.
    Deployment = "deployment",
    /// The deployment of the latest commit of a Git repository's branch.
    GitDeployment = "git-deployment",
    /// An upgrade or reboot of nodes.
    NodeRollout = "node-rollout",
    /// The latest run of a service's plan, such as a backup.
    Plan = "plan",
    /// A rebalance of services.
    Rebalance = "rebalance",
    /// The recovery of a lost cluster.
    Recovery = "recovery",
    /// The removal of an application or of some of its services.
    Removal = "removal",
    /// The latest update or rollback of a service.
    ServiceUpdate = "service-update",
    /// The move of a volume to another node.
    VolumeMove = "volume-move",
}

impl OperationType {
    /// Returns whether there is only one such operation at a time, which has the name [`DEFAULT_NAME`].
    pub fn is_singleton(self) -> bool {
        matches!(self, Self::CaRotation | Self::NodeRollout | Self::Rebalance | Self::Recovery)
    }
}

string_enum! {
    /// The state of a long operation.
    #[derive(Default)]
    OperationState, "operation state":
    /// Steps remain.
    #[default]
    Running = "running",
    /// The remaining steps need a user, or a node that is down.
    Blocked = "blocked",
    /// All steps have succeeded.
    Succeeded = "succeeded",
    /// A step has failed, and no further steps start.
    Failed = "failed",
    /// A user has ended the operation.
    Canceled = "canceled",
}

impl OperationState {
    /// Returns whether no steps remain.
    pub fn has_ended(self) -> bool {
        !matches!(self, Self::Running | Self::Blocked)
    }
}

/// The status of a long operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct OperationStatus {
    /// The type of the operation.
    pub r#type: OperationType,
    /// Its name, which is unique within the type.
    pub name: String,
    /// Its state.
    pub state: OperationState,
    /// What it is doing or waiting for, or why it has failed. May be empty.
    pub message: String,
    /// How far it has come, if that is known.
    pub progress: Option<OperationProgress>,
    /// The services or nodes that it works on.
    pub steps: Vec<OperationStep>,
}

impl OperationStatus {
    /// Creates a status without progress and steps.
    pub fn new(r#type: OperationType, name: &str, state: OperationState, message: &str) -> Self {
        let (name, message) = (name.to_owned(), message.to_owned());
        Self { r#type, name, state, message, progress: None, steps: Vec::new() }
    }

    /// Sets the progress, unless `total` is 0.
    #[must_use]
    pub fn with_progress(self, current: u64, total: u64, unit: ProgressUnit) -> Self {
        Self {
            progress: (total > 0).then_some(OperationProgress { current: current.min(total), total, unit }),
            ..self
        }
    }

    /// Sets the steps, and counts the finished ones as the progress.
    #[must_use]
    pub fn with_steps(self, steps: Vec<OperationStep>, unit: ProgressUnit) -> Self {
        let (current, total) = (steps.iter().filter(|it| it.is_done).count(), steps.len());
        Self { steps, ..self }.with_progress(current as u64, total as u64, unit)
    }
}

/// How much of an operation is done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct OperationProgress {
    /// The amount that is done.
    pub current: u64,
    /// The whole amount, which is above 0.
    pub total: u64,
    /// The unit of both.
    pub unit: ProgressUnit,
}

string_enum! {
    /// What the progress of an operation counts.
    ProgressUnit, "unit":
    /// Bytes.
    Bytes = "bytes",
    /// Nodes.
    Nodes = "nodes",
    /// Services.
    Services = "services",
    /// The steps of a plan.
    Steps = "steps",
    /// Tasks.
    Tasks = "tasks",
}

/// The part of an operation that concerns one service or node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct OperationStep {
    /// The service or node, such as `web` or `node node2`.
    pub name: String,
    /// What is happening to it.
    pub message: String,
    /// Whether the operation has finished with it.
    pub is_done: bool,
}

impl OperationStep {
    /// Creates a step.
    pub fn new(name: impl Into<String>, message: impl Into<String>, is_done: bool) -> Self {
        Self { name: name.into(), message: message.into(), is_done }
    }
}
