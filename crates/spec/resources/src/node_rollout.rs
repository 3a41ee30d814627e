//! An upgrade or reboot of nodes, one at a time.

use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::digest::Digest;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::operation_status::OperationState;
use gantry_model::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The name of the only resource of this kind. Two rollouts at once could cost the cluster its quorum.
pub const NAME: &str = gantry_model::operation_status::DEFAULT_NAME;

/// Defines the shell function `install_package FILE`, which installs gantry.deb or gantry.tar.gz as root. It
/// does not start or restart a daemon from the archive.
pub const INSTALL_PACKAGE: &str = include_str!("install-package.sh");

const MAX_TIMEOUT_SECONDS: u64 = 7 * 24 * 60 * 60;

/// A request to upgrade or reboot nodes. Removing it cancels the rollout after the current node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct NodeRollout {
    /// What to do on each node.
    pub action: NodeAction,
    /// The nodes. Workers go first, and the leader last.
    pub nodes: BTreeSet<NodeId>,
    /// The time limit for each step on a node, from a second to a week.
    pub timeout_seconds: u64,
}

/// An operation on a node's host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "Type", rename_all = "lowercase", rename_all_fields = "PascalCase")]
pub enum NodeAction {
    /// Drains the node, and runs its `reboot-command`.
    Reboot,
    /// Runs the node's `upgrade-command`. Containers keep running.
    Upgrade {
        /// The digest of a package that was uploaded to the node.
        #[schemars(with = "String")]
        package: Digest,
    },
}

impl NodeAction {
    /// Returns `reboot` or `upgrade`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Reboot => "reboot",
            Self::Upgrade { .. } => "upgrade",
        }
    }
}

/// What a node reports about a [`NodeAction`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "State", content = "Message", rename_all = "lowercase")]
pub enum ActionState {
    /// The action has not finished, for this reason.
    Running(String),
    /// The host has rebooted, or the daemon has restarted after the upgrade.
    Succeeded,
    /// The action has failed, for this reason.
    Failed(String),
}

/// The progress of a rollout.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeRolloutStatus {
    /// Whether the rollout has finished.
    pub state: OperationState,
    /// The nodes that are done, in order.
    pub done: Vec<NodeId>,
    /// The node that is being worked on, or that has failed.
    pub current: Option<NodeProgress>,
    /// What the rollout is waiting for, or why it has failed.
    pub message: String,
}

/// The progress of a rollout on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NodeProgress {
    /// The node.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The current step.
    pub step: NodeStep,
    /// When the step began.
    pub since: Time,
    /// The services that ran on the node, each with its number of healthy tasks in the cluster at that time.
    pub services: BTreeMap<ServiceId, u64>,
}

/// The steps of a rollout on one node, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NodeStep {
    /// Waiting until the node is ready and the cluster can do without it.
    Waiting,
    /// Waiting for the node's tasks to stop. Only for a reboot.
    Draining,
    /// The node runs the action.
    Running,
    /// Waiting for the node and its services to be healthy again.
    Recovering,
}

impl NodeRollout {
    /// Returns the time limit for each step.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds)
    }
}

impl NodeProgress {
    /// Returns whether the node may have begun its action.
    pub fn has_started(&self) -> bool {
        matches!(self.step, NodeStep::Running | NodeStep::Recovering)
    }
}

impl NodeRolloutStatus {
    /// Returns the node that is being worked on.
    pub fn active(&self) -> Option<&NodeProgress> {
        self.current.as_ref().filter(|_| self.state == OperationState::Running)
    }
}

/// Checks the name and the timeout of an operation of which a cluster runs one at a time.
pub(crate) fn check_operation(metadata: &Metadata, timeout_seconds: u64) -> Result<(), FieldError> {
    if metadata.name != NAME {
        return Err(FieldError::new("name", format!("must be {NAME}")));
    }
    if !(1..=MAX_TIMEOUT_SECONDS).contains(&timeout_seconds) {
        return Err(FieldError::new("TimeoutSeconds", "must be from a second to a week"));
    }
    Ok(())
}

impl Resource for NodeRollout {
    const KIND: &'static str = "node-rollout";
    const NOUN: &'static str = "node rollout";
    const DESCRIPTION: &'static str = "The latest upgrade or reboot of the cluster's nodes";
    // An upgrade runs a package's scripts as root on the managers.
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Swarm;
    type Spec = Self;
    type Status = NodeRolloutStatus;

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        let rollout: Self = from_value(spec)?;
        check_operation(metadata, rollout.timeout_seconds).map(|()| rollout)
    }
}
