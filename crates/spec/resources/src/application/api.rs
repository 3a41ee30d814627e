//! Request and response types for the endpoints under `/gantry/applications`.

use super::{Component, ProjectFile, SecretKey};
use crate::image_update::ImageUpdate;
use crate::release_files::ReleaseFiles;
use gantry_model::fault::FaultSpec;
use gantry_model::network::NetworkSpec;
use gantry_model::pull_auth::PullAuth;
use gantry_model::secret::DataSpec;
use gantry_model::service::{ConfigReference, SecretReference};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The body of `POST /gantry/applications/{name}/deploy`, and of its dry run,
/// `POST /gantry/applications/{name}/check`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeployRequest {
    /// The number of the application's latest deployment, as last read by the client. Use 0 for a new
    /// application. If a newer deployment has been submitted since, or a deployment is still running, the
    /// request fails with 409.
    pub generation: u64,
    /// Whether to cancel a running deployment instead of failing. A refused request cancels nothing.
    pub replace: bool,
    /// The services to create or update, by key.
    pub services: BTreeMap<String, Component>,
    /// The names of services to remove before any service is created or updated.
    pub remove_first: Vec<String>,
    /// The names of services to remove once the deployment has succeeded.
    pub remove_last: Vec<String>,
    /// The names of the application's services that are defined but not part of this deployment. Any other
    /// service that is neither deployed nor removed is an orphan.
    pub other_services: BTreeSet<String>,
    /// Whether a service may start writing to the data of an orphan, and whether a new application may run
    /// the same image on the same local volume as another service. Otherwise the request fails with 409.
    pub allow_shared_volumes: bool,
    /// Whether a mount point may get other data although the request does not name another volume for it.
    /// Otherwise the request fails with 409 and the kind `confirmation-required`.
    pub confirmed: bool,
    /// Whether to remove unused secrets and configs if the deployment changes a service.
    pub prune: bool,
    /// If this field is set, the deployment records `services` as a new release. The value describes where
    /// the release came from, such as a directory or a commit.
    pub release_source: Option<String>,
    /// The commit that the release records, for an application that is deployed from Git.
    pub release_commit: String,
    /// Whether the specs come from an untrusted template, and may use nothing outside the application.
    pub is_template: bool,
    /// The access to the host that a template gets nevertheless, as `KIND=NAME`. Only an administrator may
    /// set it.
    pub allowed_host_access: Vec<String>,
    /// Whether the release records a snapshot of the application's data before it changes anything.
    pub snapshot: bool,
    /// The Compose file and build log to store with the release.
    #[serde(skip_serializing_if = "ReleaseFiles::is_empty")]
    pub release_files: ReleaseFiles,
    /// The files that the project was loaded from, by absolute path, for the recovery of a lost server. They
    /// are ignored unless the user is an administrator, because a recovery writes them as root.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub project_files: BTreeMap<String, ProjectFile>,
    /// The keys of the services whose `NAME:TAG@DIGEST` was resolved from the tag, so that a redeployment may
    /// resolve it again.
    pub tracked_images: BTreeSet<String>,
    /// Turns on the checks for new images. A release without this field turns them off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_updates: Option<ImageUpdate>,
    /// The faults of the release. They start when the deployment has succeeded.
    pub faults: Vec<FaultSpec>,
    /// Whether the bind mount sources are paths on the manager that receives this request. If true, a service
    /// with a new bind mount is pinned to that manager's node.
    pub has_local_paths: bool,
    /// Deployment timeout in seconds.
    pub timeout: Option<u64>,
    /// Salt for the content hash in secret names. Ignored if the application already has a salt.
    pub secret_key: SecretKey,
    /// The application's networks. The leader creates the missing ones when it accepts the deployment. An
    /// existing one that the application does not own is a conflict, and so it is for secrets and configs.
    pub networks: Vec<NetworkSpec>,
    /// The networks that have an explicit name, which other applications of the team may own.
    pub explicit_networks: BTreeSet<String>,
    /// The volumes that the Compose file declares. The generated secrets are kept while one of them remains.
    pub volumes: BTreeSet<String>,
    /// The application's secrets. `Data` can be omitted in a dry run, or if the application has the secret.
    pub secrets: Vec<DataSpec>,
    /// The application's configs. `Data` can be omitted in a dry run, or if the application has the config.
    pub configs: Vec<DataSpec>,
    /// The secrets whose content the managers generate.
    pub generated_secrets: Vec<GeneratedSecret>,
}

/// A password, or a text that contains passwords. It is removed only with the volumes. If its content
/// changes, running containers keep the old one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct GeneratedSecret {
    /// The name and labels. Without `Data` or `Template`, the content is random.
    pub spec: DataSpec,
    /// The format of new random content: `hex:DIGITS`, `alphanumeric:LENGTH`, `base64:BYTES`, `uuid`, or
    /// `jwt:NAME:CLAIMS` for a token that the earlier generated secret `NAME` signs. The default is `hex:64`.
    pub format: String,
    /// The content, in which `{NAME}` stands for an earlier generated secret of the request.
    pub template: String,
    /// Whether the response that creates the secret includes its content.
    pub show: bool,
    /// Whether an existing password gets new random content.
    pub regenerate: bool,
}

/// The body of `POST /gantry/applications/{name}/stop`, `…/start` and `…/restart`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct LifecycleRequest {
    /// The keys of the services. Empty selects all.
    pub services: Vec<String>,
    /// Whether a restart leaves out the services that depend on these with `restart: true`.
    pub no_deps: bool,
    /// Deployment timeout in seconds.
    pub timeout: Option<u64>,
    /// Whether to only report the changes.
    pub dry_run: bool,
    /// The current contents of the files behind secrets and configs, for the services that start.
    pub files: MountedFiles,
}

/// New versions of mounted secrets and configs. A version replaces the one that is mounted at the same path,
/// if their names differ only in the hash.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct MountedFiles {
    /// The secrets, as in a deployment.
    pub secrets: Vec<DataSpec>,
    /// The configs, as in a deployment.
    pub configs: Vec<DataSpec>,
    /// Where each service mounts secrets, by key.
    pub secret_mounts: BTreeMap<String, Vec<SecretReference>>,
    /// Where each service mounts configs, by key.
    pub config_mounts: BTreeMap<String, Vec<ConfigReference>>,
}

/// The body of `POST /gantry/applications/{name}/rollback`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RollbackRequest {
    /// The release to restore. The default is the latest successful release that is not running unchanged.
    pub release: Option<u64>,
    /// Registry credentials by service key, encoded like `X-Registry-Auth`. Other services keep theirs.
    pub registry_auth: BTreeMap<String, PullAuth>,
    /// Whether the data returns too, to the snapshot that was taken when the release was replaced. This needs
    /// `Confirmed`.
    pub with_data: bool,
    /// Whether a mount point may get other data than it has now. Otherwise the request fails with 409 and the
    /// kind `confirmation-required`.
    pub confirmed: bool,
    /// Whether to only report the changes.
    pub dry_run: bool,
}

/// The body of `POST /gantry/applications/{name}/redeploy`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RedeployRequest {
    /// The release whose specs are deployed.
    pub release: u64,
    /// The digest that each of the release's `TrackedImages` has now, by service key.
    pub digests: BTreeMap<String, String>,
    /// Registry credentials by service key, encoded like `X-Registry-Auth`. Other services keep theirs.
    pub registry_auth: BTreeMap<String, PullAuth>,
}

/// An object of an application.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "Kind", content = "Name", rename_all = "lowercase")]
pub enum ObjectName {
    /// A service, by key.
    Service(String),
    /// A network.
    Network(String),
    /// A secret.
    Secret(String),
    /// A config.
    Config(String),
    /// A volume.
    Volume(String),
}

impl ObjectName {
    /// Returns the kind, such as `network`, and the name.
    pub fn parts(&self) -> (&'static str, &str) {
        match self {
            Self::Service(name) => ("service", name),
            Self::Network(name) => ("network", name),
            Self::Secret(name) => ("secret", name),
            Self::Config(name) => ("config", name),
            Self::Volume(name) => ("volume", name),
        }
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) = self.parts();
        write!(f, "{kind} {name}")
    }
}

/// The changes planned by a deployment or dry run.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeployResponse {
    /// The generation of the new deployment; 0 for a dry run, or if there was nothing to deploy.
    pub generation: u64,
    /// Release number, if the deployment records a release.
    pub release: Option<u64>,
    /// The release that a rollback restores.
    pub restored_release: Option<u64>,
    /// The networks, secrets and configs that are created.
    pub created: Vec<ObjectName>,
    /// The keys of the services that are removed.
    pub removed: Vec<String>,
    /// The contents of the new generated secrets that have `Show`, by name. Empty for a dry run.
    pub passwords: BTreeMap<String, String>,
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
    /// The service is updated. The changed settings are listed if the client may read the service.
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
