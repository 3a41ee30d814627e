//! Applications, deployments (docs/guides/applications.md) and Gantry's service extensions.

use crate::content::{Empty, Json};
use gantry_api::container::CreateBody;
use gantry_model::id::{NodeId, TaskId};
use gantry_model::service::ServiceSpec;
use gantry_resources::application::api::{
    DeployRequest, DeployResponse, LifecycleRequest, RedeployRequest, RollbackRequest,
};
use gantry_resources::application::{ApplicationStatus, SecretKey};
use gantry_resources::release::ReleaseFiles;
use gantry_resources::removal::{RemovalProgress, RemovalRequest};
use gantry_resources::snapshot::ReleaseData;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

endpoints! {
    /// Returns the status of an application's recent deployments.
    InspectApplication: GET "/gantry/applications/{name}" {
        /// The name of the application.
        name: String,
    } -> 200 Json<ApplicationStatus>, requires Any(Read, Service);

    /// Returns the salt used to name an application's secrets. Each secret's name includes a salted hash of
    /// the secret's content. If the application has never been deployed, the salt is empty.
    GetSecretKey: GET "/gantry/applications/{name}/secret-key" {
        /// The name of the application.
        name: String,
    } -> 200 Json<SecretKey>, requires Any(Read, Service);

    /// Lists the releases of an application that have a snapshot of their data, oldest first.
    ListReleaseData: GET "/gantry/applications/{name}/snapshots" {
        /// The name of the application.
        name: String,
    } -> 200 Json<Vec<ReleaseData>>, requires Any(Read, Service);

    /// Returns the Compose file and the build log of a release. Requires the permission to update the
    /// application.
    GetReleaseFiles: GET "/gantry/applications/{name}/releases/{number}/files" {
        /// The name of the application.
        name: String,
        /// The number of the release.
        number: String,
    } -> 200 Json<ReleaseFiles>, requires Any(Read, Service);

    /// Promotes a service's blue-green or canary update, so that the new version replaces the old one. Fails
    /// unless the update awaits promotion and all of its new tasks are running.
    PromoteService: POST "/gantry/services/{id}/promote" {
        /// The name or ID of the service.
        id: String,
    } -> 204 Empty, requires On(Update, Service);

    /// Aborts a service's blue-green or canary update. Stops the new version and restores the old spec.
    AbortServiceUpdate: POST "/gantry/services/{id}/abort" {
        /// The name or ID of the service.
        id: String,
    } -> 204 Empty, requires On(Update, Service);

    // Read-only. The handler checks the permissions that each real write would need.
    /// Performs a dry run of a deployment, including a check that the nodes could run the new tasks. Returns
    /// the changes that the deployment would make, or the reason that it would be rejected.
    CheckDeployment: POST "/gantry/applications/{name}/check" {
        /// The name of the application.
        name: String,
    } body(DeployRequest) -> 200 Json<DeployResponse>, requires Any(Read, Service);

    /// Checks a deployment like the dry run, and starts it asynchronously. A refused deployment creates
    /// nothing. Progress is reported in the application's status.
    SubmitDeployment: POST "/gantry/applications/{name}/deploy" {
        /// The name of the application.
        name: String,
    } body(DeployRequest) -> 202 Json<DeployResponse>, requires Any(Operate, Service);

    /// Deploys an earlier release as a new one, and cancels a running deployment. Blue-green and canary
    /// services get a rolling update, which needs no promotion.
    RollBackApplication: POST "/gantry/applications/{name}/rollback" {
        /// The name of the application.
        name: String,
    } body(RollbackRequest) -> 202 Json<DeployResponse>, requires Any(Read, Service);

    /// Deploys a release's specs again, with new digests for its images.
    RedeployApplication: POST "/gantry/applications/{name}/redeploy" {
        /// The name of the application.
        name: String,
    } body(RedeployRequest) -> 202 Json<DeployResponse>, requires Any(Operate, Service);

    /// Starts a deployment that stops services. Stopping all of them cancels a running deployment.
    StopApplication: POST "/gantry/applications/{name}/stop" {
        /// The name of the application.
        name: String,
    } body(LifecycleRequest) -> 202 Json<DeployResponse>, requires Any(Operate, Service);

    /// Starts a deployment that starts stopped services in dependency order.
    StartApplication: POST "/gantry/applications/{name}/start" {
        /// The name of the application.
        name: String,
    } body(LifecycleRequest) -> 202 Json<DeployResponse>, requires Any(Operate, Service);

    /// Starts a deployment that restarts the containers of services.
    RestartApplication: POST "/gantry/applications/{name}/restart" {
        /// The name of the application.
        name: String,
    } body(LifecycleRequest) -> 202 Json<DeployResponse>, requires Any(Operate, Service);

    // These have dry runs. The handlers check the permissions for each write.
    /// Deletes an application or some of its services, and starts to remove what they leave behind.
    RemoveApplication: POST "/gantry/applications/{name}/down" {
        /// The name of the application.
        name: String,
    } body(RemovalRequest) -> 202 Json<RemovalProgress>, requires Any(Read, Service);

    /// Returns the progress of a removal. A finished removal is kept for a minute.
    InspectRemoval: GET "/gantry/removals/{name}" {
        /// The name of the removal.
        name: String,
    } -> 200 Json<RemovalProgress>, requires Any(Read, Service);

    /// Cancels the running deployment, if there is one.
    CancelDeployment: POST "/gantry/applications/{name}/cancel" {
        /// The name of the application.
        name: String,
    } -> 204 Empty, requires Any(Operate, Service);

    /// Gives an application to another team, with its services, releases, networks, secrets, configs,
    /// volumes, images and backups. Fails if a service would then use something that its team may not.
    TransferApplication: POST "/gantry/applications/{name}/transfer" {
        /// The name of the application.
        name: String,
        /// The team that gets it.
        team: String,
    } -> 204 Empty, requires Everything;

    /// Creates a standalone container from a service spec, as for `compose run`. If the service's data is on
    /// another node, the container is created on that node.
    CreateOneOffContainer: POST "/gantry/services/containers" {
        /// The name of the container.
        name: Option<String>,
    } body(OneOffContainer) -> 201 Json<OneOffCreated>, requires Any(Create, Container);

    /// Waits until published ports and DNS names route to the currently running tasks.
    WaitUntilSettled: POST "/gantry/settled" {} -> 204 Empty, requires Any(Read, Service);

    /// Lists the routes of the HTTP ingress.
    ListRoutes: GET "/gantry/hosts" {} -> 200 Json<Vec<IngressRoute>>, requires Nothing;

    /// Live-migrates a running task to another node and waits until it resumes.
    MoveTask: POST "/gantry/tasks/{id}/move" {
        /// A task ID, `SERVICE.SLOT`, or the name of a service with a single task.
        id: String,
        /// The name or ID of the target node.
        node: String,
        /// Maximum time for which the task may be frozen, such as `1m`.
        timeout: String,
    } -> 200 Json<LiveMigrationResult>, requires On(Operate, Task);
}

/// A container that is derived from a service.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct OneOffContainer {
    /// Spec of the service from which the container is derived.
    pub service: ServiceSpec,
    /// Settings that override the service spec, in the format of Docker's `POST /containers/create` body.
    #[schemars(with = "serde_json::Map<String, serde_json::Value>")]
    pub container: CreateBody,
    /// Whether the container also gets the service's network aliases.
    pub use_aliases: bool,
}

/// The result of creating a one-off container.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct OneOffCreated {
    /// The ID of the container.
    pub id: String,
    /// Warnings about ignored settings.
    pub warnings: Vec<String>,
    /// If the container was created on a different node than the one that received the request, the ID of the
    /// container's node.
    #[serde(rename = "NodeID", default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<NodeId>,
}

/// A route of the HTTP ingress.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct IngressRoute {
    /// Rule that selects the requests for this route, as written in the service's labels.
    pub route: String,
    /// The URLs at which the route is served. Empty for wildcards and TCP routes.
    #[serde(rename = "URLs", default)]
    pub urls: Vec<String>,
    /// The name of the service.
    pub service: String,
    /// Container port to which requests are forwarded.
    pub port: u16,
    /// Number of tasks that accept requests.
    pub tasks: usize,
    /// Certificate expiration time, in seconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_until: Option<i64>,
    /// Description of any routing or certificate problem; empty if there is none.
    pub trouble: String,
    /// Set if the reverse proxy cannot connect to any running task: the number of seconds that are left of
    /// their start period. `Trouble` has the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_period_left: Option<u64>,
}

/// A finished live migration.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LiveMigrationResult {
    /// The ID of the new task.
    #[serde(rename = "TaskID")]
    pub task_id: TaskId,
    /// The name of the new task.
    pub name: String,
    /// How long the task was frozen, in milliseconds.
    pub paused_ms: u128,
}
