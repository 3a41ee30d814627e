//! Releases: snapshots of the services deployed by one `gantry up`, which `gantry rollback` can redeploy.

use crate::application::Dependencies;
use crate::snapshot::DataSnapshot;
use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::fault::FaultSpec;
use gantry_model::service::ServiceSpec;
use gantry_model::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub use crate::release_files::{ComposeFile, ReleaseFiles};

/// The maximum length of [`Release::source`], in bytes.
pub const MAX_SOURCE_LEN: usize = 4096;
/// The maximum size of a release's [`ComposeFile`] as JSON, in bytes.
pub const MAX_FILE_SIZE: usize = 128 << 10;
/// The maximum length of [`ReleaseFiles::build_log`], in bytes.
pub const MAX_BUILD_LOG_LEN: usize = 32 << 10;

/// A release. Its name is `APPLICATION.release-NUMBER`, and its label `com.docker.stack.namespace` names the
/// application.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Release {
    /// Sequence number within the application, starting at 1.
    pub number: u64,
    /// User who deployed the release.
    pub user: String,
    /// Origin of the release, such as a directory or a commit.
    pub source: String,
    /// The commit, if the Git controller has deployed these specs.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub commit: String,
    /// Whether the release returns to an earlier one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_rollback: bool,
    /// Service specs by key. They refer to networks, secrets and configs by name, because IDs change when
    /// those objects are recreated.
    pub services: BTreeMap<String, ServiceSpec>,
    /// The dependencies of each service, by key.
    pub dependencies: BTreeMap<String, Dependencies>,
    /// The keys of the services whose image was resolved from a tag.
    pub tracked_images: BTreeSet<String>,
    /// When a redeployment first took each tracked image from its registry, by service key. A node's tag that
    /// is older points to an outdated image.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub refreshed_at: BTreeMap<String, Time>,
    /// The faults that run with the release.
    pub faults: Vec<FaultSpec>,
    /// The application's data as it was before this release, if a snapshot was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<DataSnapshot>,
    /// Omitted from responses. See `GET /gantry/applications/{name}/releases/{number}/files`.
    #[serde(skip_serializing_if = "ReleaseFiles::is_empty")]
    pub files: ReleaseFiles,
}

impl Release {
    /// Returns the image reference of a service.
    pub fn image(&self, key: &str) -> Option<&str> {
        Some(&self.services.get(key)?.task_template.container_spec.as_ref()?.image)
    }
}

/// The state of a release. It follows the release's deployment, and then any blue-green or canary updates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReleaseState {
    /// The deployment is in progress.
    #[default]
    Running,
    /// The deployment succeeded, but a blue-green or canary update has not finished.
    Staged,
    /// The deployment succeeded, and all of its updates have finished.
    Succeeded,
    /// The deployment failed.
    Failed,
    /// The deployment was canceled.
    Canceled,
    /// A blue-green or canary update was aborted, rolled back or replaced before it finished.
    Aborted,
}

impl ReleaseState {
    /// Returns the name that the API uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Staged => "staged",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Canceled => "canceled",
            Self::Aborted => "aborted",
        }
    }

    /// Returns whether the state can no longer change.
    pub fn is_final(self) -> bool {
        !matches!(self, Self::Running | Self::Staged)
    }
}

/// The outcome of a release's deployment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ReleaseStatus {
    /// Current or final state.
    pub state: ReleaseState,
    /// Why the release has not succeeded.
    pub reason: String,
    /// The keys of the services that a staged release is waiting for.
    pub staged_services: BTreeSet<String>,
}

impl Resource for Release {
    const KIND: &'static str = "release";
    const DESCRIPTION: &'static str = "Versions of applications, for `gantry rollback`";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Service;
    type Spec = Self;
    type Status = ReleaseStatus;

    fn parse(_: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        from_value(spec)
    }

    /// Removes the files, which are large and need the permission to update the application.
    fn redact(spec: &mut Value) {
        if let Some(spec) = spec.as_object_mut() {
            spec.remove("Files");
        }
    }
}
