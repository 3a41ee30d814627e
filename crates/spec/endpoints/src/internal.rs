//! Endpoints that only Gantry's own programs use. They can change in any release, so most bodies are not described.

use crate::applications::OneOffCreated;
use crate::content::{Empty, Json, Tar};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

endpoints! {
    /// Returns a token for one login to the dashboard as this client.
    CreateDashboardLink: POST "/gantry/panel/link" {} -> 200 Json<DashboardLink>;

    /// Turns this connection into one to the dashboard. The request needs `Upgrade: tcp`.
    ConnectToDashboard: POST "/gantry/panel/connect" {} -> 101 Empty;

    /// Ends a dashboard session that has ended at another manager.
    EndDashboardSession: POST "/gantry/panel/end" {
        /// The id of the session.
        id: String,
        /// When it would have expired, in seconds since the Unix epoch.
        until: Option<i64>,
    } -> 204 Empty;

    /// Refuses clients of cluster feature version 0, which would deploy by themselves.
    LockApplication: POST "/gantry/applications/{name}/lock" {
        /// The name of the application.
        name: String,
    } -> 204 Empty;

    /// Returns why this node could not run a task of a service, or `null`.
    CheckTask: POST "/gantry/tasks/check" {} body(Value) -> 200 Json<Option<String>>;

    /// Gets the images of a container spec onto this node, from registries or from the managers.
    EnsureImages: POST "/gantry/tasks/images" {} body(Value) -> 200 Json<()>;

    /// Creates a one-off container on this node, with the secrets and configs that a manager has looked up.
    CreateForwardedContainer: POST "/gantry/services/containers/forwarded" {} body(Value) -> 201 Json<OneOffCreated>;

    /// Sets the faults that this node injects.
    SetInjections: PUT "/gantry/injections" {} body(Value) -> 200 Json<()>;

    /// Returns the possible targets of faults on this node.
    SurveyInjections: GET "/gantry/injections/survey" {
        /// The keys of the container labels to include.
        label: Vec<String>,
        /// The age of the oldest fault, in milliseconds.
        age: Option<i64>,
    } -> 200 Json<Value>;

    /// Stops faults on this node.
    StopInjections: POST "/gantry/injections/stop" {
        /// The ids of the faults.
        fault: Vec<String>,
    } -> 200 Json<()>;

    /// Returns this node's record of a fault.
    GetInjectionRecord: GET "/gantry/injections/records/{id}" {
        /// The id of the fault.
        id: String,
    } -> 200 Json<Value>;

    /// Removes this node's record of a fault.
    RemoveInjectionRecord: DELETE "/gantry/injections/records/{id}" {
        /// The id of the fault.
        id: String,
    } -> 200 Json<()>;

    /// Checks that a container can be migrated live, and returns the id of its image.
    CheckLiveMigration: GET "/gantry/moves/{container}" {
        /// The name or id of the container.
        container: String,
    } -> 200 Json<String>;

    /// Freezes a container, and returns its checkpoint.
    CheckpointContainer: POST "/gantry/moves/{container}" {
        /// The name or id of the container.
        container: String,
        /// The id of the live migration.
        migration as "move": String,
        /// How long the container may stay frozen, such as `1m`.
        timeout: String,
    } -> 200 Tar;

    /// Restores a checkpoint into a container.
    RestoreContainer: PUT "/gantry/moves/{container}" {
        /// The name or id of the container.
        container: String,
    } upload(Tar) -> 204 Empty;

    /// Resumes a container whose live migration was abandoned.
    ResumeContainer: DELETE "/gantry/moves/{container}" {
        /// The name or id of the container.
        container: String,
        /// The id of the live migration.
        migration as "move": String,
    } -> 204 Empty;
}

/// A login to the dashboard.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct DashboardLink {
    /// The token. It works once.
    pub token: String,
}
