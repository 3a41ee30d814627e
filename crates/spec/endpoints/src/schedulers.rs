//! Resource offers for external schedulers (docs/guides/custom-schedulers.md).

use crate::content::{Empty, Json, JsonLines};
use gantry_model::offer::{Event, OfferOperation, Report};
use gantry_model::service::ServiceSpec;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

endpoints! {
    // External schedulers can launch arbitrary tasks.
    /// Subscribes to resource offers and task status updates. If the scheduler already has a subscription on
    /// this manager, the new subscription replaces it.
    Subscribe: POST "/gantry/schedulers/{name}/subscribe" {
        /// The name of the scheduler.
        name: String,
    } body(Subscription) -> 200 JsonLines<Event>, requires Everything;

    /// Accepts an offer: changes the reservations on its node, and launches tasks there.
    AcceptOffer: POST "/gantry/schedulers/{name}/accept" {
        /// The name of the scheduler.
        name: String,
    } body(Acceptance) -> 201 Json<Launched>, requires Everything;

    /// Declines offers.
    DeclineOffer: POST "/gantry/schedulers/{name}/decline" {
        /// The name of the scheduler.
        name: String,
    } body(Refusal) -> 204 Empty, requires Everything;

    /// Lists the tasks that the scheduler has not acknowledged.
    ListSchedulerTasks: GET "/gantry/schedulers/{name}/tasks" {
        /// The name of the scheduler.
        name: String,
    } -> 200 Json<Vec<Report>>, requires Everything;

    /// Queues tasks without waiting for a resource offer. A full cluster sends no offers. By queuing tasks, a
    /// scheduler can still claim the share of the cluster that the tasks' owner is entitled to.
    QueueTasks: POST "/gantry/schedulers/{name}/tasks" {
        /// The name of the scheduler.
        name: String,
    } body(QueuedTasks) -> 201 Json<Launched>, requires Everything;

    /// Returns the state of a task.
    InspectSchedulerTask: GET "/gantry/schedulers/{name}/tasks/{task}" {
        /// The name of the scheduler.
        name: String,
        /// The name of the task.
        task: String,
    } -> 200 Json<Report>, requires Everything;

    /// Acknowledges that a task has ended, which removes its record and its logs.
    AcknowledgeTask: DELETE "/gantry/schedulers/{name}/tasks/{task}" {
        /// The name of the scheduler.
        name: String,
        /// The name of the task.
        task: String,
    } -> 204 Empty, requires Everything;

    /// Stops a task.
    KillTask: POST "/gantry/schedulers/{name}/tasks/{task}/kill" {
        /// The name of the scheduler.
        name: String,
        /// The name of the task.
        task: String,
    } -> 204 Empty, requires Everything;
}

/// A scheduler's criteria for offers.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Subscription {
    /// The owner of the tasks. They count against this owner's quota and share of the cluster.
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
    /// Changes to reservations and persistent volumes, which are applied in order before the tasks launch.
    pub operations: Vec<OfferOperation>,
    /// Tasks to launch, each given as a service spec.
    pub tasks: Vec<ServiceSpec>,
}

/// A request to queue tasks for any node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct QueuedTasks {
    /// The owner of the tasks. They count against this owner's quota and share of the cluster.
    pub owner: String,
    /// Tasks to launch, each given as a service spec.
    pub tasks: Vec<ServiceSpec>,
}

/// A request to decline offers.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Refusal {
    /// The ID of the offer to decline. An empty ID declines all current and future offers.
    pub offer: String,
    /// Seconds to wait before repeating the offer: 5 by default, and at most one day.
    pub refuse_seconds: Option<f64>,
}

/// The result of launching tasks.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Launched {
    /// Warnings about ignored request fields, and about destroyed volumes whose data is still on their node.
    pub warnings: Vec<String>,
}
