//! The status of an application and its deployments.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most recent deployments of an application.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApplicationStatus {
    /// Oldest first. A few are kept, so that a client still finds its result after the next one was submitted.
    pub deployments: Vec<DeploymentStatus>,
}

impl ApplicationStatus {
    /// Returns the number of deployments that were submitted so far.
    pub fn generation(&self) -> u64 {
        self.deployments.last().map_or(0, |deployment| deployment.generation)
    }

    /// Returns the deployment in progress.
    pub fn running(&self) -> Option<&DeploymentStatus> {
        self.deployments.last().filter(|deployment| deployment.state == DeploymentState::Running)
    }

    /// Cancels the deployment in progress, and returns whether there was one. It writes no more services; updates
    /// of services that have begun continue.
    pub fn cancel(&mut self, user: &str) -> bool {
        let running =
            self.deployments.last_mut().filter(|deployment| deployment.state == DeploymentState::Running);
        let Some(deployment) = running else { return false };
        (deployment.state, deployment.error) = (DeploymentState::Cancelled, format!("cancelled by {user}"));
        true
    }
}

/// The state of a deployment or of its release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DeploymentState {
    /// The managers are working on it.
    #[default]
    Running,
    /// All services run, or have completed.
    Succeeded,
    /// A service failed, or the deadline passed.
    Failed,
    /// A user cancelled it, or its submitter was removed or disabled.
    Cancelled,
}

impl DeploymentState {
    /// Returns the name that the API uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }
}

/// The steps of a deployment, in order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Services give up the ports that move.
    #[default]
    ReleasePorts,
    /// Once those ports are free, services get them, and obsolete services are removed.
    AcquirePorts,
    /// Services are written in dependency order.
    Services,
}

/// The status of one deployment. Services are named by their keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeploymentStatus {
    /// Its number within the application, from 1.
    pub generation: u64,
    /// Who submitted it.
    pub user: String,
    /// When it was submitted.
    #[schemars(with = "gantry_model::time::Time")]
    pub started_at: Timestamp,
    /// The release that it deploys. A deployment of only some services has none.
    pub release: Option<u64>,
    /// Whether and how it has ended.
    pub state: DeploymentState,
    /// The current or last step.
    pub stage: Stage,
    /// The services whose dependencies were met, and that have the desired spec since then.
    pub applied: BTreeSet<String>,
    /// Those of them that were created or updated.
    pub changed: BTreeSet<String>,
    /// The state of each service. The store has it only once the deployment has ended.
    pub progress: BTreeMap<String, Progress>,
    /// The hostnames of nodes that are down, if a global service is therefore incomplete.
    pub down_nodes: Vec<String>,
    /// The services that failed.
    pub failures: Vec<Failure>,
    /// Services that do not run because a dependency failed.
    pub not_started: Vec<String>,
    /// Services that keep their old version because a dependency failed.
    pub not_updated: Vec<String>,
    /// Why it ended without success, if no single service is the cause.
    pub error: String,
}

impl DeploymentStatus {
    /// Returns why it ended without success, in one line, or else an empty string.
    pub fn reason(&self) -> String {
        let failures =
            self.failures.iter().map(|failure| format!("service {}: {}", failure.service, failure.reason));
        failures.chain((!self.error.is_empty()).then(|| self.error.clone())).collect::<Vec<_>>().join("; ")
    }
}

/// The state of a service, for people.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Progress {
    /// A few words, such as `waits for db`.
    pub message: String,
    /// Whether there is nothing left to wait for.
    pub done: bool,
}

/// A service that has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Failure {
    /// Its key.
    pub service: String,
    /// Why.
    pub reason: String,
    /// The task whose logs may say more, or an empty id.
    pub task: gantry_model::id::TaskId,
    /// Whether its previous version runs.
    pub rolled_back: bool,
}
