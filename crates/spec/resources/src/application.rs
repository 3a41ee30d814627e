//! Applications: sets of services that are deployed together, in dependency order.
//!
//! A client submits a *deployment* with [`api::DeployRequest`]. The managers admit it with the client's permissions,
//! store it as the spec of the [`Application`], and carry it out. An application has one running deployment at a time.

pub mod api;
mod compare;
mod status;

pub use compare::{is_other_mode, is_unchanged, without_added_labels};
pub use status::{ApplicationStatus, DeploymentState, DeploymentStatus, Failure, Progress, Stage};

use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::id::{ConfigId, SecretId, ServiceId};
use gantry_model::service::{PortConfig, ServiceSpec};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

pub use gantry_model::service::LABEL_STACK;

/// The label with the digest of what the Compose files say about a service or a network.
pub const LABEL_HASH: &str = "com.docker.compose.config-hash";
/// The label with a service's key in its Compose file.
pub const LABEL_SERVICE: &str = "com.docker.compose.service";
/// The label with the directory of the Compose files. Only `gantry up` sets it.
pub const LABEL_DIR: &str = "com.docker.compose.project.working_dir";
/// The label with the number of containers of a service that has not run yet.
pub const LABEL_SCALE: &str = "gantry.scale";
/// The label that says what a service waits for, as docker compose writes it: `db:service_healthy:false,…`.
pub const LABEL_NEEDS: &str = "com.docker.compose.depends_on";

/// The latest deployment of an application, after admission.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Application {
    /// The salt for the names of its secrets.
    pub secret_key: SecretKey,
    /// The services to create or update, by their keys in the Compose file. Other services stay as they are.
    pub services: BTreeMap<String, Component>,
    /// Published ports that move between services before anything else changes.
    pub port_moves: PortMoves,
    /// Services to remove before the others are written.
    pub remove_first: Vec<ServiceId>,
    /// Services to remove once the deployment has succeeded.
    pub remove_last: Vec<ServiceId>,
    /// Secrets that the submitter may remove. The unused ones are removed once the deployment has succeeded.
    pub removable_secrets: Vec<SecretId>,
    /// Configs that the submitter may remove. The unused ones are removed once the deployment has succeeded.
    pub removable_configs: Vec<ConfigId>,
    /// When the deployment fails if it has not finished.
    #[schemars(with = "Option<gantry_model::time::Time>")]
    pub deadline: Option<Timestamp>,
    /// The user whose permissions admitted it. It is cancelled if that user is removed or disabled. Root has none.
    pub submitter: Option<String>,
    /// The W3C trace context of the request, or empty.
    pub trace: String,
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

    /// Service specs contain registry credentials, and each service has permissions of its own.
    fn redact(spec: &mut Value) {
        let Some(spec) = spec.as_object_mut() else { return };
        spec.remove("SecretKey");
        let services = spec.get_mut("Services").and_then(Value::as_object_mut);
        let services = services.into_iter().flat_map(|all| all.values_mut()).filter_map(Value::as_object_mut);
        services.for_each(|service| drop(service.remove("Spec")));
    }
}

/// The name of a secret ends with a hash of this key and its content. Anyone who has the key can check guesses of the
/// content offline, so only those who may update the application get it.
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
    /// The desired spec. Registry credentials go into its container spec.
    pub spec: ServiceSpec,
    /// The services that it waits for. Those that are not part of the deployment are ignored.
    pub depends_on: Dependencies,
    /// Whether its tasks are replaced although the spec is unchanged.
    pub recreate: Recreate,
    /// The write that was admitted. The managers set it.
    pub write: Write,
}

impl From<ServiceSpec> for Component {
    fn from(spec: ServiceSpec) -> Self {
        Self { spec, ..Self::default() }
    }
}

/// When the tasks of a service with an unchanged spec are replaced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Recreate {
    /// If they have failed, or if a dependency with `restart` has changed.
    #[default]
    IfNeeded,
    /// Always (`--force-recreate`).
    Always,
    /// Never (`--no-recreate`).
    Never,
}

impl Recreate {
    /// Decides, given whether there is a reason to replace the tasks.
    pub fn applies(self, is_needed: bool) -> bool {
        self == Self::Always || (self == Self::IfNeeded && is_needed)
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
    /// Whether the dependent service starts even if this one fails (`required: false`).
    pub optional: bool,
    /// Whether the dependent service is restarted when this one changes.
    pub restart: bool,
}

impl Dependency {
    /// Whether the dependent service restarts after this one got new containers. As in Compose, it does not when a
    /// one-off service only runs again with the same spec.
    pub fn restarts_after(self, has_same_spec: bool) -> bool {
        self.restart && !(has_same_spec && self.condition == Condition::Completed)
    }
}

/// The `condition` of a dependency.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// `service_started`.
    #[default]
    Started,
    /// `service_healthy`.
    Healthy,
    /// `service_completed_successfully`.
    Completed,
}

/// What the submitter was allowed to do with a service name. The write happens later, when the name may belong to a
/// service of somebody else.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Write {
    /// Create the service.
    #[default]
    Create,
    /// Update this service.
    Update(ServiceId),
    /// Only scale or restart this service. The rest of the spec was not admitted, so the service keeps its own.
    Scale(ServiceId),
    /// Remove this service and create another one, because the mode of a service cannot change.
    Replace(ServiceId),
}

/// Published ports that move from one service to another. They move first, between the old containers. So the order
/// of the services does not matter, and a service that is rolled back has a port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct PortMoves {
    /// The ports that move.
    pub ports: Vec<PortConfig>,
    /// The services that give up ports, with the ports that they keep.
    pub release: BTreeMap<ServiceId, Vec<PortConfig>>,
    /// The ports that services get once the moving ones are free.
    pub acquire: BTreeMap<ServiceId, Vec<PortConfig>>,
}

/// Whether an object with these labels belongs to an application.
pub fn is_part_of(labels: &BTreeMap<String, String>, application: &str) -> bool {
    labels.get(LABEL_STACK).is_some_and(|name| name == application)
}

/// Returns the key that a service has in its Compose file, or else its name.
pub fn service_key(spec: &ServiceSpec) -> &str {
    spec.labels.get(LABEL_SERVICE).unwrap_or(&spec.name)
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
