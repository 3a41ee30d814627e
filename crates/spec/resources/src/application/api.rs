//! Request and response types for the endpoints under `/gantry/applications`.

use super::{Component, SecretKey};
use crate::release_files::ReleaseFiles;
use gantry_model::network::NetworkSpec;
use gantry_model::secret::DataSpec;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The body of `POST /gantry/applications/{name}/deploy`, and of its dry run,
/// `POST /gantry/applications/{name}/check`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeployRequest {
    /// The number of the application's latest deployment, as last read by the client. Use 0 for a new
    /// application. If a newer deployment has been submitted since, or a deployment is still running, the
    /// request fails with 409.
    pub generation: u64,
    /// The services to create or update, by key.
    pub services: BTreeMap<String, Component>,
    /// The names of services to remove before any service is created or updated.
    pub remove_first: Vec<String>,
    /// The names of services to remove once the deployment has succeeded.
    pub remove_last: Vec<String>,
    /// Whether to remove unused secrets and configs if the deployment changes a service.
    pub prune: bool,
    /// If this field is set, the deployment records `services` as a new release. The value describes where
    /// the release came from, such as a directory or a commit.
    pub release_source: Option<String>,
    /// The Compose file and build log to store with the release. A rollback keeps the Compose file of the
    /// release that it restores.
    #[serde(skip_serializing_if = "ReleaseFiles::is_empty")]
    pub release_files: ReleaseFiles,
    /// For a rollback, the number of the release to restore. If a network, secret or config that the services
    /// use has been recreated since that release, the new object must have the same owner as the original.
    /// With `ReleaseSource`, blue-green and canary services get a rolling update, which needs no promotion.
    pub rollback_to: Option<u64>,
    /// Whether the bind mount sources are paths on the manager that receives this request. If true, a service
    /// with a new bind mount is pinned to that manager's node.
    pub has_local_paths: bool,
    /// Deployment timeout in seconds.
    pub timeout: Option<u64>,
    /// Salt for the content hash in secret names. Ignored if the application already has a salt.
    pub secret_key: SecretKey,
    /// Used only in a dry run. Lists the networks that the client will create, if they are missing, before it
    /// submits the real deployment.
    pub networks: Vec<NetworkSpec>,
    /// Secrets that the client will create beforehand (dry run only).
    pub secrets: Vec<DataSpec>,
    /// Configs that the client will create beforehand (dry run only).
    pub configs: Vec<DataSpec>,
}

/// The changes planned by a deployment or dry run.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeployResponse {
    /// The generation of the new deployment; 0 for a dry run.
    pub generation: u64,
    /// Release number, if the deployment records a release.
    pub release: Option<u64>,
    /// Planned change for each service, by key.
    pub services: BTreeMap<String, ServiceChange>,
    /// Whether published ports move between services.
    pub moves_ports: bool,
    /// Warnings about ignored settings.
    pub warnings: Vec<String>,
}

/// The change that a deployment makes to a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "Action", content = "Diff", rename_all = "lowercase")]
pub enum ServiceChange {
    /// The service is unchanged.
    #[default]
    Keep,
    /// The tasks are replaced, but the spec is unchanged.
    Restart,
    /// The service is created.
    Create,
    /// The service is updated. The changed settings are listed only in a dry run.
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
