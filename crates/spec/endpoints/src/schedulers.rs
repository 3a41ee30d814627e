//! Resource offers for external schedulers (docs/guides/custom-schedulers.md).

use crate::content::{Empty, Json, JsonLines};
use gantry_model::offer::{Event, Report};
use gantry_model::service::ServiceSpec;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

endpoints! {
    /// Subscribes to offers and task status updates. Replaces any earlier subscription on this manager.
    Subscribe: POST "/gantry/schedulers/{name}/subscribe" {
        /// The name of the scheduler.
        name: String,
    } body(Subscription) -> 200 JsonLines<Event>;

    /// Accepts an offer and launches tasks on its node.
    AcceptOffer: POST "/gantry/schedulers/{name}/accept" {
        /// The name of the scheduler.
        name: String,
    } body(Acceptance) -> 201 Json<Launched>;

    /// Declines offers.
    DeclineOffer: POST "/gantry/schedulers/{name}/decline" {
        /// The name of the scheduler.
        name: String,
    } body(Refusal) -> 204 Empty;

    /// Lists the tasks that the scheduler has not acknowledged.
    ListSchedulerTasks: GET "/gantry/schedulers/{name}/tasks" {
        /// The name of the scheduler.
        name: String,
    } -> 200 Json<Vec<Report>>;

    /// Launches tasks without an offer. This lets an owner claim its share when the cluster is at capacity
    /// and sends no offers.
    QueueTasks: POST "/gantry/schedulers/{name}/tasks" {
        /// The name of the scheduler.
        name: String,
    } body(QueuedTasks) -> 201 Json<Launched>;

    /// Returns the state of a task.
    InspectSchedulerTask: GET "/gantry/schedulers/{name}/tasks/{task}" {
        /// The name of the scheduler.
        name: String,
        /// The name of the task.
        task: String,
    } -> 200 Json<Report>;

    /// Acknowledges that a task has ended, which removes its record and its logs.
    AcknowledgeTask: DELETE "/gantry/schedulers/{name}/tasks/{task}" {
        /// The name of the scheduler.
        name: String,
        /// The name of the task.
        task: String,
    } -> 204 Empty;

    /// Stops a task.
    KillTask: POST "/gantry/schedulers/{name}/tasks/{task}/kill" {
        /// The name of the scheduler.
        name: String,
        /// The name of the task.
        task: String,
    } -> 204 Empty;
}

/// A scheduler's criteria for offers.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Subscription {
    /// The owner whose quota and share the tasks use.
    pub owner: String,
    /// The minimum CPU of an offer, in billionths of a CPU.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    /// The minimum memory of an offer, in bytes.
    pub memory_bytes: i64,
}

/// A request to accept an offer.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Acceptance {
    /// The ID of the offer.
    pub offer: String,
    /// Tasks to launch, each given as a service spec.
    pub tasks: Vec<ServiceSpec>,
}

/// A request to queue tasks for any node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct QueuedTasks {
    /// The owner whose quota and share the tasks use.
    pub owner: String,
    /// Tasks to launch, each given as a service spec.
    pub tasks: Vec<ServiceSpec>,
}

/// A request to decline offers.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Refusal {
    /// The ID of an offer. If it is empty, all offers are declined, including future ones.
    pub offer: String,
    /// Seconds to wait before repeating the offer: 5 by default, and at most one day.
    pub refuse_seconds: Option<f64>,
}

/// The result of launching tasks.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Launched {
    /// Warnings about ignored request fields.
    pub warnings: Vec<String>,
}
