//! The status of an application and its deployments.

use gantry_model::operation_status::{
    OperationState, OperationStatus, OperationStep, OperationType, ProgressUnit,
};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most recent deployments of an application.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApplicationStatus {
    /// Recent deployments, oldest first. Several are retained so that a client can still find the result of
    /// its deployment after a newer deployment is submitted.
    pub deployments: Vec<DeploymentStatus>,
}

impl ApplicationStatus {
    /// Returns the number of deployments that were submitted so far.
    pub fn generation(&self) -> u64 {
        self.deployments.last().map_or(0, |deployment| deployment.generation)
    }

    /// Returns the deployment in progress.
    pub fn running(&self) -> Option<&DeploymentStatus> {
        self.deployments.last().filter(|deployment| deployment.state == OperationState::Running)
    }

    /// Returns whether a request that was made at `generation` can be carried out. With `replace`, it would
    /// cancel a running deployment.
    pub fn accepts(&self, generation: u64, replace: bool) -> bool {
        self.generation() == generation
            && self.running().is_none_or(|it| replace && !it.stage.replaces_data())
    }

    /// Cancels the running deployment. Returns `false` if none is running, or if it is replacing data.
    ///
    /// Service updates that have already started continue, but no other service is created or updated.
    pub fn cancel(&mut self, user: &str) -> bool {
        let running =
            self.deployments.last_mut().filter(|deployment| deployment.state == OperationState::Running);
        let Some(deployment) = running.filter(|it| !it.stage.replaces_data()) else { return false };
        (deployment.state, deployment.error) = (OperationState::Canceled, format!("canceled by {user}"));
        true
    }
}

/// The steps of a deployment, in order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The nodes take a snapshot of the data.
    Snapshot,
    /// For a rollback with data, the nodes copy the snapshot while the services run.
    CopyData,
    /// All services stop.
    StopServices,
    /// The nodes swap the copies in.
    SwapData,
    /// The add-ons are restored to the time of the snapshot.
    RestoreAddons,
    /// One of those four steps has failed, and the nodes return to the previous data.
    RevertData,
    /// Published ports that are moving to another service are removed from their current service.
    #[default]
    ReleasePorts,
    /// The released ports are assigned to their new services, and obsolete services are removed.
    AcquirePorts,
    /// Services are created or updated in dependency order.
    Services,
}

impl Stage {
    /// Returns whether the step is a part of replacing the data, which must not be left half done.
    pub fn replaces_data(self) -> bool {
        matches!(
            self,
            Self::CopyData | Self::StopServices | Self::SwapData | Self::RestoreAddons | Self::RevertData
        )
    }
}

/// The status of one deployment. Services are identified by their Compose keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeploymentStatus {
    /// Sequence number within the application, starting at 1.
    pub generation: u64,
    /// User who submitted the deployment.
    pub user: String,
    /// Submission time.
    #[schemars(with = "gantry_model::time::Time")]
    pub started_at: Timestamp,
    /// Release being deployed. Unset for a partial deployment.
    pub release: Option<u64>,
    /// Current or final state.
    pub state: OperationState,
    /// The current or last step.
    pub stage: Stage,
    /// The tasks that carry the current step out on the nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<gantry_model::id::TaskId>,
    /// The services that were stopped so that their data could be replaced.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped: BTreeSet<gantry_model::id::ServiceId>,
    /// Whether a node may have swapped its data.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_swapped: bool,
    /// Services whose dependencies were met and whose desired spec has been applied.
    pub applied: BTreeSet<String>,
    /// The subset of applied services that were created or updated.
    pub changed: BTreeSet<String>,
    /// Progress of each service. Persisted only after the deployment finishes.
    pub progress: BTreeMap<String, Progress>,
    /// Hostnames of nodes that should run a task of a global service but are down.
    pub down_nodes: Vec<String>,
    /// The names of the faults that the deployment started.
    pub started_faults: Vec<String>,
    /// The services that failed.
    pub failures: Vec<Failure>,
    /// Services that were not started because a dependency failed.
    pub not_started: Vec<String>,
    /// Services that keep their old version because a dependency failed.
    pub not_updated: Vec<String>,
    /// Error message, if the deployment failed for a reason that is not specific to one service.
    pub error: String,
}

impl DeploymentStatus {
    /// Returns the deployment of `application` as an operation.
    pub fn operation(&self, application: &str) -> OperationStatus {
        let message = match self.stage {
            _ if self.state.has_ended() => &self.reason(),
            Stage::Snapshot => "taking a snapshot of the data",
            Stage::CopyData => "copying the snapshot",
            Stage::StopServices | Stage::SwapData => "stopping the services to replace their data",
            Stage::RestoreAddons => "restoring the add-ons. See `gantry plan ls`",
            Stage::RevertData => "putting the previous data back",
            Stage::ReleasePorts | Stage::AcquirePorts | Stage::Services => "",
        };
        let services = self.progress.iter().map(|(key, it)| OperationStep::new(key, &it.message, it.done));
        let mut status = OperationStatus::new(OperationType::Deployment, application, self.state, message)
            .with_steps(services.collect(), ProgressUnit::Services);
        let is_down = "is down. The node's containers will start when the node reconnects";
        status.steps.splice(..0, self.down_nodes.iter().map(|host| OperationStep::new(host, is_down, true)));
        status
    }

    /// If the deployment failed or was canceled, returns a one-line summary of the reasons. If there are no
    /// errors, returns an empty string.
    pub fn reason(&self) -> String {
        let failures =
            self.failures.iter().map(|failure| format!("service {}: {}", failure.service, failure.reason));
        failures.chain((!self.error.is_empty()).then(|| self.error.clone())).collect::<Vec<_>>().join("; ")
    }
}

/// Human-readable deployment progress for one service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Progress {
    /// Short status message, such as the dependency being waited for.
    pub message: String,
    /// Whether the service has reached its final state in this deployment.
    pub done: bool,
}

/// A service that has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Failure {
    /// Compose service key.
    pub service: String,
    /// Error message.
    pub reason: String,
    /// Task whose logs may have more details; empty if there is none.
    pub task: gantry_model::id::TaskId,
    /// Whether the service is running its previous version.
    pub rolled_back: bool,
}
