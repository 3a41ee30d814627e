//! Releases: the services of an application as one `gantry up` deployed them. `gantry rollback` deploys them again.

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
    /// Its number within the application, from 1.
    pub number: u64,
    /// Who deployed it.
    pub user: String,
    /// Where it came from, such as a directory or a commit.
    pub source: String,
    /// The services by key. They refer to networks, secrets and configs by name, because ids change when those are
    /// created anew.
    pub services: BTreeMap<String, ServiceSpec>,
    /// The dependencies of each service, by key.
    pub dependencies: BTreeMap<String, Dependencies>,
}

/// How the deployment of a release went.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ReleaseStatus {
    /// Whether and how it has ended.
    pub state: DeploymentState,
    /// Why it did not succeed.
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
