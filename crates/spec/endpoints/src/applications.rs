//! Applications and their deployments (docs/applications.md), and what Gantry adds to services.

use crate::content::{Empty, Json};
use gantry_api::container::CreateBody;
use gantry_model::id::{NodeId, TaskId};
use gantry_model::service::ServiceSpec;
use gantry_resources::application::api::{DeployRequest, DeployResponse};
use gantry_resources::application::{ApplicationStatus, SecretKey};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

endpoints! {
    /// Returns the status of an application's recent deployments.
    InspectApplication: GET "/gantry/applications/{name}" {
        /// The name of the application.
        name: String,
    } -> 200 Json<ApplicationStatus>;

    /// Returns the salt for the names of an application's secrets. It is empty before the first deployment.
    GetSecretKey: GET "/gantry/applications/{name}/secret-key" {
        /// The name of the application.
        name: String,
    } -> 200 Json<SecretKey>;

    /// Returns what a deployment would change, or why it would be refused. It also asks the nodes whether they could
    /// run the new tasks.
    CheckDeployment: POST "/gantry/applications/{name}/check" {
        /// The name of the application.
        name: String,
    } body(DeployRequest) -> 200 Json<DeployResponse>;

    /// Starts a deployment, and returns at once. The application's status shows its progress.
    SubmitDeployment: POST "/gantry/applications/{name}/deploy" {
        /// The name of the application.
        name: String,
    } body(DeployRequest) -> 202 Json<DeployResponse>;

    /// Cancels the running deployment, if there is one.
    CancelDeployment: POST "/gantry/applications/{name}/cancel" {
        /// The name of the application.
        name: String,
    } -> 204 Empty;

    /// Creates a container like those of a service, but without a task, as for `compose run`. If the service has its
    /// data on another node, the container is created there.
    CreateOneOffContainer: POST "/gantry/services/containers" {
        /// The name of the container.
        name: Option<String>,
    } body(OneOffContainer) -> 201 Json<OneOffCreated>;

    /// Waits until published ports and DNS names lead to the tasks that are running now.
    WaitUntilSettled: POST "/gantry/settled" {} -> 204 Empty;

    /// Lists the routes of the HTTP ingress.
    ListRoutes: GET "/gantry/hosts" {} -> 200 Json<Vec<IngressRoute>>;

    /// Moves a running task to another node with its memory, and waits until it runs there.
    MoveTask: POST "/gantry/tasks/{id}/move" {
        /// The id of the task, `SERVICE.SLOT`, or a service with one task.
        id: String,
        /// The name or id of the target node.
        node: String,
        /// How long the task may be frozen, such as `1m`.
        timeout: String,
    } -> 200 Json<LiveMigrationResult>;
}

/// A container that is derived from a service.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct OneOffContainer {
    /// The service.
    pub service: ServiceSpec,
    /// What differs, as in the body of Docker's `POST /containers/create`.
    #[schemars(with = "serde_json::Map<String, serde_json::Value>")]
    pub container: CreateBody,
    /// Whether the container also gets the service's network aliases.
    pub use_aliases: bool,
}

/// A one-off container that was created.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct OneOffCreated {
    /// The id of the container.
    pub id: String,
    /// Settings that have no effect.
    pub warnings: Vec<String>,
    /// The node that has the container, unless that is the one that got the request.
    #[serde(rename = "NodeID", default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<NodeId>,
}

/// A route of the HTTP ingress.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct IngressRoute {
    /// The requests that it matches, as written in the labels.
    pub route: String,
    /// The name of the service.
    pub service: String,
    /// The port of the containers.
    pub port: u16,
    /// How many tasks accept requests.
    pub tasks: usize,
    /// When the certificate expires, in seconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_until: Option<i64>,
    /// Why requests fail or there is no certificate; empty if all is well.
    pub trouble: String,
}

/// A finished live migration.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LiveMigrationResult {
    /// The id of the new task.
    #[serde(rename = "TaskID")]
    pub task_id: TaskId,
    /// Its name.
    pub name: String,
    /// How long the task was frozen, in milliseconds.
    pub paused_ms: u128,
}
