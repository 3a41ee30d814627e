//! Releases: snapshots of the services deployed by one `gantry up`, which `gantry rollback` can redeploy.

use crate::application::{Dependencies, DeploymentState};
use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::service::ServiceSpec;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The maximum length of [`Release::source`], in bytes.
pub const MAX_SOURCE_LEN: usize = 4096;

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
    /// Service specs by key. They refer to networks, secrets and configs by name, because IDs change when
    /// those objects are recreated.
    pub services: BTreeMap<String, ServiceSpec>,
    /// The dependencies of each service, by key.
    pub dependencies: BTreeMap<String, Dependencies>,
}

/// The outcome of a release's deployment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ReleaseStatus {
    /// Current or final state.
    pub state: DeploymentState,
    /// Reason the deployment did not succeed.
    pub reason: String,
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
}
