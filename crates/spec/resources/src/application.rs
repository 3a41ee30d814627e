//! Applications: sets of services that are deployed together, in dependency order.
//!
//! A client submits a *deployment* with [`api::DeployRequest`]. The managers admit it with the client's
//! permissions, store it as the spec of the [`Application`], and carry it out. An application has one running
//! deployment at a time.

pub mod api;
mod compare;
mod labels;
mod status;

pub use compare::{is_other_mode, is_unchanged};
pub use labels::{give_containers, stored_dependencies, take_containers, with_image_digest};
pub use status::{ApplicationStatus, DeploymentStatus, Failure, Progress, Stage};

use crate::snapshot::DataSnapshot;
use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::fault::FaultSpec;
use gantry_model::id::ServiceId;
use gantry_model::service::{PortConfig, ServiceSpec};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

pub use gantry_model::service::{LABEL_PROJECT, LABEL_STACK};

/// Label that holds the hash of a service's or network's Compose configuration.
pub const LABEL_HASH: &str = "com.docker.compose.config-hash";
/// Label that holds a volume's key in its Compose file.
pub const LABEL_VOLUME: &str = "com.docker.compose.volume";
/// Label that holds a service's key in its Compose file.
pub const LABEL_SERVICE: &str = "com.docker.compose.service";
/// Label that holds the Compose project directory. Only `gantry up` sets it.
pub const LABEL_DIR: &str = "com.docker.compose.project.working_dir";
/// Label that holds the intended replica count of a service that has not run yet.
pub const LABEL_SCALE: &str = "gantry.scale";
/// Label that lists a service's dependencies in Docker Compose's format: `db:service_healthy:false,…`.
pub const LABEL_NEEDS: &str = "com.docker.compose.depends_on";

/// The latest deployment of an application, after admission.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Application {
    /// Salt for the content hash in the names of the application's secrets.
    pub secret_key: SecretKey,
    /// Services to create or update, by Compose service key. Other services are left unchanged.
    pub services: BTreeMap<String, Component>,
    /// Published ports that move between services before anything else changes.
    pub port_moves: PortMoves,
    /// Services to remove before any service is created or updated.
    pub remove_first: Vec<ServiceId>,
    /// Services to remove once the deployment has succeeded.
    pub remove_last: Vec<ServiceId>,
    /// Whether to remove the application's unused secrets and configs if the deployment changes a service.
    pub prune: bool,
    /// The faults that run once the deployment has succeeded. Unset leaves the faults as they are.
    pub faults: Option<Vec<FaultSpec>>,
    /// Time at which the deployment fails if it has not finished.
    #[schemars(with = "Option<gantry_model::time::Time>")]
    pub deadline: Option<Timestamp>,
    /// User under whose permissions the deployment was admitted; unset for root. The deployment is canceled
    /// if this user is removed or disabled.
    pub submitter: Option<String>,
    /// Whether the deployment restores an earlier release. It then uses rolling updates, whatever the
    /// services' update strategies.
    pub is_rollback: bool,
    /// The snapshot that a rollback returns the data to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_snapshot: Option<DataSnapshot>,
    /// The W3C trace context of the request, or empty.
    pub trace: String,
    /// The files that the Compose project was last loaded from, by absolute path. They are kept only for an
    /// application with backups, for its recovery. Never returned by the API.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub project_files: BTreeMap<String, ProjectFile>,
}

/// The maximum size of an application's [`ProjectFile`]s, in bytes after encoding.
pub const MAX_PROJECT_FILES_SIZE: usize = 256 << 10;

/// A Compose file, or a file with variables, a secret or a config that one refers to.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProjectFile {
    /// The content, in base64.
    pub data: String,
    /// The ID of the owner.
    #[serde(rename = "UID")]
    pub uid: u32,
    /// The ID of the group.
    #[serde(rename = "GID")]
    pub gid: u32,
    /// The permission bits.
    pub mode: u32,
}

/// Omits the content.
impl fmt::Debug for ProjectFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProjectFile")
    }
}

impl Resource for Application {
    const KIND: &'static str = "application";
    const DESCRIPTION: &'static str = "Services that `gantry up` deploys together";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Service;
    type Spec = Self;
    type Status = ApplicationStatus;

    fn parse(_: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        from_value(spec)
    }

    /// Removes the secret key, the project's files and the service specs from an application's spec. The
    /// service specs are removed because they contain registry credentials, and because reading a service
    /// requires a permission on that service.
    fn redact(spec: &mut Value) {
        let Some(spec) = spec.as_object_mut() else { return };
        spec.remove("SecretKey");
        spec.remove("ProjectFiles");
        let services = spec.get_mut("Services").and_then(Value::as_object_mut);
        let services = services.into_iter().flat_map(|all| all.values_mut()).filter_map(Value::as_object_mut);
        services.for_each(|service| drop(service.remove("Spec")));
    }
}

/// The salt used to name an application's secrets. Each secret's name ends with a hash of this salt and the
/// secret's content.
///
/// Anyone who knows the salt can test guesses of a secret's content against the secret's name. The salt is
/// therefore disclosed only to users who may update the application.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct SecretKey(pub String);

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey")
    }
}

/// A service within a deployment.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Component {
    /// The desired spec. Registry credentials are passed in its container spec.
    pub spec: ServiceSpec,
    /// Services to wait for. Services outside the deployment are ignored.
    pub depends_on: Dependencies,
    /// Policy for replacing tasks when the spec is unchanged.
    pub recreate: Recreate,
    /// The operation that was authorized at admission. Set by the managers.
    pub write: Write,
}

impl From<ServiceSpec> for Component {
    fn from(spec: ServiceSpec) -> Self {
        Self { spec, ..Self::default() }
    }
}

/// Stands for the application in the pins of other services. No application has this name.
pub(crate) const NO_APPLICATION: &str = "_";

/// The policy for replacing the tasks of a service whose spec is unchanged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Recreate {
    /// Replace the tasks if they have failed, or if the deployment changes a dependency that is marked
    /// `restart: true`.
    #[default]
    IfNeeded,
    /// Always replace tasks (`--force-recreate`).
    Always,
    /// Always replace tasks, but keep their containers if the service has the Compose lifecycle.
    Restart,
    /// Never replace tasks (`--no-recreate`).
    Never,
}

impl Recreate {
    /// Returns whether this policy replaces a service's tasks. `is_needed` is true if the tasks have failed
    /// or if a dependency of the service has changed.
    pub fn applies(self, is_needed: bool) -> bool {
        matches!(self, Self::Always | Self::Restart) || (self == Self::IfNeeded && is_needed)
    }
}

/// Dependencies by service key.
pub type Dependencies = BTreeMap<String, Dependency>;

/// An entry of Compose's `depends_on`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Dependency {
    /// The state to wait for.
    pub condition: Condition,
    /// Whether the dependent service starts even if the dependency fails (`required: false`).
    pub optional: bool,
    /// Whether the dependent service is restarted when the dependency changes.
    pub restart: bool,
}

impl Dependency {
    /// Returns whether the dependent service must restart after this dependency's containers are replaced. If
    /// the dependency is a one-off service that runs again with an unchanged spec, the dependent service does
    /// not restart. This matches Docker Compose.
    pub fn restarts_after(self, has_same_spec: bool) -> bool {
        self.restart && !(has_same_spec && self.condition == Condition::Completed)
    }
}

/// The `condition` of a dependency.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// The dependency has started (`service_started`).
    #[default]
    Started,
    /// The dependency is healthy (`service_healthy`).
    Healthy,
    /// The dependency has exited successfully (`service_completed_successfully`).
    Completed,
}

impl Condition {
    /// Converts Compose's name of a condition. Unknown names mean [`Self::Started`].
    pub fn from_compose(text: &str) -> Self {
        match text {
            "service_healthy" => Self::Healthy,
            "service_completed_successfully" => Self::Completed,
            _ => Self::Started,
        }
    }
}

/// The operation that a deployment is authorized to perform on a service.
///
/// Admission control decides the operation and records the ID of any existing service. Looking up the service
/// by name later would be unsafe, because the name might by then belong to another user's service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Write {
    /// Create the service.
    #[default]
    Create,
    /// Update this service.
    Update(ServiceId),
    /// The deployment may only scale or restart this service. The other fields of the submitted spec are
    /// ignored, because admission control did not check them.
    Scale(ServiceId),
    /// Remove and recreate the service, because a service's mode is immutable.
    Replace(ServiceId),
}

/// Published ports that a deployment moves from one service to another.
///
/// The ports are moved before any container is updated. As a result, the services can be updated in any
/// order. If a service's update is rolled back, the service still has a published port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct PortMoves {
    /// The ports that move.
    pub ports: Vec<PortConfig>,
    /// The remaining published ports of each service that gives up a port.
    pub release: BTreeMap<ServiceId, Vec<PortConfig>>,
    /// Ports to assign to each service once the moving ports have been released.
    pub acquire: BTreeMap<ServiceId, Vec<PortConfig>>,
}

/// Returns whether an object with these labels belongs to `application`.
pub fn is_part_of(labels: &BTreeMap<String, String>, application: &str) -> bool {
    labels.get(LABEL_STACK).is_some_and(|name| name == application)
}

/// Returns whether `name` is the name that `project` derives for the volume or network `key`, and not an
/// explicit one. Templates have hyphens in place of the underscores of a key.
pub fn is_derived_name(name: &str, project: &str, key: &str) -> bool {
    let suffix = name.strip_prefix(project).and_then(|rest| rest.strip_prefix('_'));
    suffix.is_some_and(|suffix| suffix == key || suffix == key.replace('_', "-"))
}

/// Returns a service's Compose key, falling back to its name.
pub fn service_key(spec: &ServiceSpec) -> &str {
    spec.labels.get(LABEL_SERVICE).unwrap_or(&spec.name)
}

/// An application's name has a character or length that is not allowed.
#[derive(Debug, thiserror::Error)]
#[error("invalid application name {0:?}: expected up to 255 letters, digits, dots, dashes and underscores")]
pub struct InvalidName(String);

/// Validates the name of an application.
///
/// # Errors
///
/// Fails if the name is empty, too long, or has other characters.
pub fn check_name(name: &str) -> Result<(), InvalidName> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    let is_valid = (1..=255).contains(&name.len()) && name.bytes().all(is_allowed) && name != NO_APPLICATION;
    if is_valid { Ok(()) } else { Err(InvalidName(name.to_owned())) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::pull_auth::PullAuth;

    #[test]
    fn the_api_serves_neither_the_secret_key_nor_registry_credentials() {
        let mut spec = ServiceSpec::default();
        spec.task_template.container_spec.get_or_insert_default().pull_auth = Some(PullAuth::new("hidden"));
        let services = [("web".to_owned(), spec.into())].into();
        let application =
            Application { secret_key: SecretKey("hidden".into()), services, ..Application::default() };
        let mut served = serde_json::to_value(&application).unwrap();
        assert_eq!(served.to_string().matches("hidden").count(), 2);
        Application::redact(&mut served);
        assert!(!format!("{served}{application:?}").contains("hidden"));
    }
}
