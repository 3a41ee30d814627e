//! The requests and responses of the endpoints below `/gantry/applications`.

use super::{Component, SecretKey};
use gantry_model::network::NetworkSpec;
use gantry_model::secret::DataSpec;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The body of `POST /gantry/applications/{name}/deploy`, and of its dry run, `POST /gantry/applications/{name}/check`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeployRequest {
    /// The application's generation when the client read it, or 0 for a new one. The answer is 409 if another
    /// deployment was submitted since, or is still running.
    pub generation: u64,
    /// The services to create or update, by key.
    pub services: BTreeMap<String, Component>,
    /// The names of services to remove first.
    pub remove_first: Vec<String>,
    /// The names of services to remove once the deployment has succeeded.
    pub remove_last: Vec<String>,
    /// Whether the secrets and configs that nothing needs any more are removed, if the deployment changes a service.
    pub prune: bool,
    /// Records `services` as a release with this source, such as a directory or a commit.
    pub release_source: Option<String>,
    /// The release that `services` come from. Each network, secret and config that they name must be the one that the
    /// release had, or have the same owner.
    pub rollback_to: Option<u64>,
    /// Whether the sources of bind mounts are paths on the manager that gets this request. New ones are then pinned to it.
    pub has_local_paths: bool,
    /// After this many seconds, the deployment fails if it has not finished.
    pub timeout: Option<u64>,
    /// Becomes the application's secret key, if it has none.
    pub secret_key: SecretKey,
    /// Only in a dry run: networks that the client will create first, unless they exist.
    pub networks: Vec<NetworkSpec>,
    /// Only in a dry run: secrets that the client will create first.
    pub secrets: Vec<DataSpec>,
    /// Only in a dry run: configs that the client will create first.
    pub configs: Vec<DataSpec>,
}

/// What a deployment, or its dry run, changes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeployResponse {
    /// The generation of the new deployment; 0 for a dry run.
    pub generation: u64,
    /// The number of its release, if it has one.
    pub release: Option<u64>,
    /// What will happen to each service, by key.
    pub services: BTreeMap<String, ServiceChange>,
    /// Whether published ports move between services.
    pub moves_ports: bool,
    /// Settings that have no effect.
    pub warnings: Vec<String>,
}

/// What a deployment does with a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "Action", content = "Diff", rename_all = "lowercase")]
pub enum ServiceChange {
    /// Nothing.
    #[default]
    Keep,
    /// It replaces the tasks, but the spec is unchanged.
    Restart,
    /// It creates the service.
    Create,
    /// It changes these settings. Only a dry run lists them.
    Update(Vec<FieldChange>),
}

/// A setting that changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct FieldChange {
    /// The key in a Compose file, such as `environment.PORT`.
    pub key: String,
    /// The current value, if it is set.
    pub old: Option<String>,
    /// The new value, if it is set.
    pub new: Option<String>,
}
