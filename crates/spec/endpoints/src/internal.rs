//! Endpoints used only by Gantry's own components. They may change in any release, so most bodies are
//! undocumented.

use crate::applications::OneOffCreated;
use crate::content::{Empty, Json, JsonLines, Tar};
use crate::logs::{LogBatch, ServiceLog};
use gantry_resources::removal::{NodeCleanup, NodeCleanupResult};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

endpoints! {
    /// Returns a single-use token for logging in to the dashboard as the caller.
    CreateDashboardLink: POST "/gantry/dashboard/link" {} -> 200 Json<DashboardLink>, requires Handler;

    /// Serves the dashboard with a new self-signed certificate for at most an hour. Replaces an earlier such
    /// listener and its token.
    OpenSetup: POST "/gantry/dashboard/setup" {
        /// The IP address to listen on. The default is all of them.
        address: Option<String>,
        /// The TCP port. The default is 9320.
        port: Option<i64>,
    } -> 200 Json<SetupListener>, requires Everything;

    /// Closes the listener of `OpenSetup`, if it is open.
    CloseSetup: DELETE "/gantry/dashboard/setup" {} -> 204 Empty, requires Everything;

    /// Opens a tunnel to the dashboard. The request must have the `Upgrade: tcp` header. After the upgrade,
    /// the connection carries the tunneled traffic.
    ConnectToDashboard: POST "/gantry/dashboard/connect" {} -> 101 Empty, requires Nothing;

    /// Connects to a TCP port of a container on this node. The request must have the `Upgrade: tcp` header.
    ForwardPort: POST "/gantry/containers/{id}/forward" {
        /// The name or ID of the container.
        id: String,
        /// The port in the container.
        port: Option<i64>,
    } -> 101 Empty, requires On(Exec, Container);

    // Internal endpoint that managers call on each other.
    /// Revokes a dashboard session that was terminated on another manager.
    EndDashboardSession: POST "/gantry/dashboard/end" {
        /// The ID of the session.
        id: String,
        /// The session's original expiration time, in seconds since the Unix epoch.
        until: Option<i64>,
    } -> 204 Empty, requires Everything;

    // Reveals which files and devices exist on the host.
    /// Checks whether this node can run a service's task. Returns `null` on success, or the reason that the
    /// task cannot run.
    CheckTask: POST "/gantry/tasks/check" {} body(Value) -> 200 Json<Option<String>>, requires Everything;

    // Can fetch any image from other nodes under any name.
    /// Pulls a container spec's images to this node from registries or other nodes.
    EnsureImages: POST "/gantry/tasks/images" {} body(Value) -> 200 Json<()>, requires Everything;

    // The body carries its own secrets, and the container goes through normal admission.
    /// Creates a one-off container on this node, using secrets and configs resolved by a manager.
    CreateForwardedContainer: POST "/gantry/services/containers/forwarded" {} body(Value) -> 201 Json<OneOffCreated>, requires Any(Create, Container);

    // Removes any container or volume.
    /// Removes what a removed application has left on this node.
    CleanUpNode: POST "/gantry/tasks/cleanup" {} body(NodeCleanup) -> 200 Json<NodeCleanupResult>, requires Everything;

    // Internal endpoints that managers call on nodes.
    /// Lists the logs of services on this node.
    ListNodeLogs: GET "/gantry/tasks/logs" {
        /// The names or IDs of the services.
        service: Vec<String>,
        /// The names of the applications.
        application: Vec<String>,
    } -> 200 Json<Vec<ServiceLog>>, requires Everything;

    /// Searches logs on this node.
    SearchNodeLogs: POST "/gantry/tasks/logs" {} body(Value) -> 200 JsonLines<LogBatch>, requires Everything;

    /// Sets the faults that this node injects.
    SetInjections: PUT "/gantry/injections" {} body(Value) -> 200 Json<()>, requires Everything;

    /// Lists the potential fault targets on this node.
    SurveyInjections: GET "/gantry/injections/survey" {
        /// The keys of the container labels to include.
        label: Vec<String>,
        /// The age of the oldest fault, in milliseconds.
        age: Option<i64>,
    } -> 200 Json<Value>, requires Everything;

    /// Stops faults on this node.
    StopInjections: POST "/gantry/injections/stop" {
        /// The IDs of the faults.
        fault: Vec<String>,
    } -> 200 Json<()>, requires All(Operate, Fault);

    /// Returns this node's record of a fault.
    GetInjectionRecord: GET "/gantry/injections/records/{id}" {
        /// The ID of the fault.
        id: String,
    } -> 200 Json<Value>, requires Everything;

    /// Removes this node's record of a fault.
    RemoveInjectionRecord: DELETE "/gantry/injections/records/{id}" {
        /// The ID of the fault.
        id: String,
    } -> 200 Json<()>, requires Everything;

    /// Checks that a container can be migrated live, and returns the ID of its image.
    CheckLiveMigration: GET "/gantry/moves/{container}" {
        /// The name or ID of the container.
        container: String,
    } -> 200 Json<String>, requires Everything;

    /// Freezes a container, and returns its checkpoint.
    CheckpointContainer: POST "/gantry/moves/{container}" {
        /// The name or ID of the container.
        container: String,
        /// The ID of the live migration.
        migration as "move": String,
        /// How long the container may stay frozen, such as `1m`.
        timeout: String,
    } -> 200 Tar, requires Everything;

    /// Restores a checkpoint into a container.
    RestoreContainer: PUT "/gantry/moves/{container}" {
        /// The name or ID of the container.
        container: String,
    } upload(Tar) -> 204 Empty, requires Everything;

    /// Resumes a container after an aborted live migration.
    ResumeContainer: DELETE "/gantry/moves/{container}" {
        /// The name or ID of the container.
        container: String,
        /// The ID of the live migration.
        migration as "move": String,
    } -> 204 Empty, requires Everything;
}

/// Credentials for a dashboard login link.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct DashboardLink {
    /// Single-use login token.
    pub token: String,
}

/// The temporary listener of `gantry setup`.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SetupListener {
    /// Where a browser can probably reach it, as `IP:PORT`.
    pub address: String,
    /// The SHA-256 digest of the certificate, as hexadecimal bytes between colons.
    pub fingerprint: String,
    /// The single-use token that creates the first administrator. Unset if the cluster has users.
    pub token: Option<String>,
}
