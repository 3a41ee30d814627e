//! The protocol of a deployment worker. It reads one [`Request`] as JSON from its standard input, and writes
//! [`Event`]s to its standard output, one per line.
//!
//! Both sides are the same executable, so the format may change in any release.

use gantry_resources::git_repository::PreviewData;
use gantry_resources::release::ComposeFile;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// What a worker does.
#[derive(Clone, Serialize, Deserialize)]
pub struct Request {
    /// Whether the worker keeps the host's files and programs, instead of making its working directory the
    /// root.
    pub has_host_access: bool,
    /// The name of the application or catalog.
    pub name: String,
    /// The work to do.
    pub action: Action,
}

/// The file name of the API socket in a worker's working directory.
pub const SOCKET: &str = "api.sock";

/// The work of a worker. It has no `Debug`, because variables may hold the values of secrets.
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "Act", rename_all = "lowercase", rename_all_fields = "PascalCase")]
pub enum Action {
    /// Deploys a Compose file.
    Up {
        /// The file, with its variables.
        file: ComposeFile,
        /// Whether to only show what would change.
        #[serde(default)]
        dry_run: bool,
    },
    /// Tests, builds and deploys a checkout of a Git repository.
    Checkout(Box<Checkout>),
    /// Deploys a release's specs with the newest images of their tags.
    Redeploy {
        /// The number of the release.
        release: u64,
    },
    /// Rolls back to an earlier release.
    Rollback {
        /// The number of the release.
        release: u64,
        /// Whether mount points may get other data than they have now.
        #[serde(default)]
        confirmed: bool,
        /// Whether the data returns to the release's snapshot too.
        #[serde(default)]
        with_data: bool,
    },
    /// Stops the containers.
    Stop,
    /// Starts the stopped containers.
    Start,
    /// Replaces the containers one at a time.
    Restart,
    /// Removes the application.
    Down {
        /// Whether to remove its volumes too.
        #[serde(default)]
        volumes: bool,
        /// Whether to remove its images and the data that was set aside, along with the volumes.
        #[serde(default)]
        purge: bool,
    },
    /// Lists the templates of all catalogs.
    Templates {
        /// Lists only the template with this name, and includes its parameters.
        source: Option<String>,
    },
    /// Installs a template.
    Install {
        /// `CATALOG/TEMPLATE`, or the name of a built-in template.
        source: String,
        /// The values of its parameters.
        #[serde(default)]
        variables: BTreeMap<String, String>,
        /// The access to the host that an administrator allows, as `KIND=NAME`.
        #[serde(default)]
        allowed_host_access: Vec<String>,
    },
    /// Changes the parameters of an add-on.
    #[serde(rename = "update-addon")]
    UpdateAddon {
        /// The parameters that change.
        #[serde(default)]
        variables: BTreeMap<String, String>,
        /// Whether to build its images again, with the latest packages.
        #[serde(default)]
        rebuild: bool,
    },
    /// Gives an add-on a new password.
    #[serde(rename = "rotate-password")]
    RotatePassword,
    /// Restores the backups of an add-on into a new add-on.
    #[serde(rename = "copy-addon")]
    CopyAddon {
        /// The name of the original.
        source: String,
        /// The time in RFC 3339 format. The default is the latest state.
        time: Option<String>,
    },
    /// Creates a single server without backups that is otherwise like another add-on.
    #[serde(rename = "preview-addon")]
    PreviewAddon {
        /// The name of the original.
        source: String,
        /// The data to start with.
        data: PreviewData,
    },
    /// Adds or updates a catalog.
    Catalog {
        /// A Git URL, `oci://REFERENCE` or directory.
        source: String,
    },
}

/// What a worker reports. The last event is [`Event::Succeeded`] or [`Event::Failed`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "Type", content = "Value", rename_all = "lowercase")]
pub enum Event {
    /// Text for the user. Lines end with a line feed.
    Log(String),
    /// Something that the user should know even if the work succeeds.
    Warning(String),
    /// The name, description and parameters of a template.
    Template(serde_json::Value),
    /// What has become of a checkout.
    Deployed(Deployed),
    /// The work is done.
    Succeeded,
    /// The work has ended with this error.
    Failed(String),
}

/// The result of [`Action::Checkout`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployed {
    /// The value of [`Checkout::inputs`] for the next commit.
    pub inputs: Vec<String>,
    /// The value of [`Checkout::rolled_back_sources`] if this commit is rolled back. Empty keeps the last
    /// one.
    pub sources: Vec<String>,
    /// The error, if the deployment itself has failed. It may have updated some services.
    pub error: Option<String>,
    /// Whether nothing was deployed, because the inputs are the same as before.
    pub is_unchanged: bool,
}

/// A checkout of a Git repository in the worker's root directory.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Checkout {
    /// The repository and commit, which the release records.
    pub origin: String,
    /// The commit.
    pub commit: String,
    /// Git's object ID of each directory and submodule, by its path relative to `root`.
    pub trees: BTreeMap<String, String>,
    /// Digests of what the last deployment was made from.
    pub inputs: Vec<String>,
    /// Digests of the files of a commit that was rolled back. A commit with the same ones is not deployed.
    pub rolled_back_sources: Vec<String>,
    /// The checkout's absolute path.
    pub root: PathBuf,
    /// The project's directory, relative to `root`.
    pub directory: String,
    /// The variables to use in place of the environment.
    pub variables: BTreeMap<String, String>,
    /// The variables that may reach containers only as secrets.
    pub secret_variables: BTreeMap<String, String>,
    /// The memory limit of each build step, in bytes.
    pub build_memory: Option<u64>,
    /// Set if the application is a preview.
    pub preview: Option<Preview>,
}

/// How a preview is kept apart from production.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Preview {
    /// The domain of its hostnames. If it is empty, the preview has no routes.
    pub domain: String,
    /// Whether the source is a pull request from a fork, and so untrusted.
    pub is_fork: bool,
    /// Its own add-ons, by the name that the Compose file binds.
    pub addons: BTreeMap<String, String>,
}
