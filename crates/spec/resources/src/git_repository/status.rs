//! What the Git controller records: the environments of a repository, and the output of their deployments.

use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The deployments of a repository.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct GitStatus {
    /// Production and the previews.
    pub environments: Vec<Environment>,
    /// Why the last check failed. Empty if it succeeded.
    pub error: String,
    /// Since when all checks have failed.
    pub failing_since: Option<Time>,
    /// Number of accepted webhooks.
    pub webhooks: u64,
    /// Number of deployments of all environments.
    pub deployments: u64,
    /// The key that the SSH server had at the first connection, in the format of OpenSSH's `known_hosts`.
    pub known_hosts: String,
    /// Digest of the spec that the environments were last compared with.
    pub observed_spec: String,
    /// Digest of the part of that spec that production depends on.
    pub observed_production: String,
    /// Digest of the part that running previews depend on.
    pub observed_previews: String,
    /// The value of `ForceUpdate` at that time.
    pub observed_force_update: u64,
    /// The value of `Previews.Branches` at that time.
    pub observed_branches: String,
}

/// An application that follows a branch, a tag or a pull request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
#[schemars(rename = "GitEnvironment")]
pub struct Environment {
    /// Name of the application.
    pub application: String,
    /// The Git reference, such as `refs/heads/main`, or the fixed commit.
    #[serde(rename = "Ref")]
    pub reference: String,
    /// The latest commit.
    pub commit: String,
    /// The state of that commit's deployment.
    pub state: EnvironmentState,
    /// The commit of the release that runs. Empty if there is none, or if it is not from Git.
    pub deployed_commit: String,
    /// The commit that was the latest when the application was rolled back. It is deployed again only on
    /// request.
    pub rolled_back_from: String,
    /// The number of the last rollback or aborted release that was noticed.
    pub observed_rollback: u64,
    /// Digests of what the last deployment was made from. A commit that has one of them is not deployed.
    /// Omitted from responses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<String>,
    /// The latest release after that deployment, or 0 if it has not been looked up yet.
    pub inputs_release: u64,
    /// The same digests without the variables. A rollback holds for a commit that has one of them. Omitted
    /// from responses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<String>,
    /// The add-ons of a preview, by the name of the add-on that each stands for.
    pub addons: BTreeMap<String, OwnAddon>,
    /// When the last deployment started or ended. `null` if there is no application to remove.
    pub updated_at: Option<Time>,
    /// Whether the provider has been told the result.
    pub is_reported: bool,
    /// The last deployments, oldest first.
    pub history: Vec<GitDeployment>,
}

impl Environment {
    /// Returns whether a rollback keeps the latest commit from being deployed.
    pub fn is_rolled_back(&self) -> bool {
        !self.commit.is_empty() && self.rolled_back_from == self.commit
    }

    /// Returns the commit that a deployment gets: the latest, or after a rollback the one that runs.
    pub fn target(&self) -> &str {
        if self.is_rolled_back() { &self.deployed_commit } else { &self.commit }
    }

    /// Returns the first twelve digits of [`Self::target`].
    pub fn short_commit(&self) -> &str {
        self.target().get(..12).unwrap_or(self.target())
    }
}

/// An add-on that exists for one preview.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
#[schemars(rename = "GitPreviewAddon")]
pub struct OwnAddon {
    /// The name of the add-on.
    pub name: String,
    /// Whether it was created completely.
    pub is_ready: bool,
    /// Whether it has a copy of the original's data.
    pub is_copy: bool,
}

/// One deployment of an environment.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct GitDeployment {
    /// Its number within the repository. The resource `git-log` named `REPOSITORY.log-NUMBER` has its output.
    pub number: u64,
    /// The commit.
    pub commit: String,
    /// The result.
    pub state: EnvironmentState,
    /// When it started.
    pub started_at: Option<Time>,
}

/// The state of an environment's latest commit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GitEnvironmentState")]
pub enum EnvironmentState {
    /// The commit waits to be deployed.
    #[default]
    Pending,
    /// The commit is being tested, built or deployed.
    Deploying,
    /// The commit was deployed.
    Deployed,
    /// The commit changes nothing that the application is made from.
    Unchanged,
    /// The application was rolled back from the commit.
    RolledBack,
    /// The commit was deployed, but the application has since been removed or deployed from elsewhere.
    Replaced,
    /// The checkout, a test, a build or the deployment failed.
    Failed,
    /// The preview has expired, or its branch has not changed since previews were turned on.
    Inactive,
}

impl EnvironmentState {
    /// Returns the name that the API uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Deploying => "deploying",
            Self::Deployed => "deployed",
            Self::Unchanged => "unchanged",
            Self::RolledBack => "rolled-back",
            Self::Replaced => "replaced",
            Self::Failed => "failed",
            Self::Inactive => "inactive",
        }
    }

    /// Returns whether a deployment has ended with this state.
    pub fn is_result(self) -> bool {
        !matches!(self, Self::Pending | Self::Deploying | Self::Inactive)
    }
}

/// The output of a deployment from Git. Reading it requires the permission `logs`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct GitLog {
    /// The end of the output.
    pub text: String,
}

impl GitLog {
    /// Returns the name of the resource with the output of a repository's deployment.
    pub fn name(repository: &str, number: u64) -> String {
        format!("{repository}.log-{number}")
    }
}

impl Resource for GitLog {
    const KIND: &'static str = "git-log";
    const NOUN: &'static str = "Git log";
    const DESCRIPTION: &'static str = "The output of deployments from Git, for `gantry git logs`";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Service;
    type Spec = Self;
    type Status = ();

    fn parse(_: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        from_value(spec)
    }
}
