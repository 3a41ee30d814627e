//! The endpoints below `/gantry/schedulers`: offers for the schedulers of others (docs/teams.md).

mod subscription;

use super::jobs::refused;
use super::services;
use crate::daemon::{Daemon, Shared};
use crate::routing::{Routes, get, post};
use axum::extract::Path;
use gantry_http_server::{ApiError, Json, JsonWithWarnings, Reply, RequestContext, stream};
use gantry_model::job::JobAction;
use gantry_model::service::ServiceSpec;
use gantry_planner::offer::{self, Launch, SubscribeRequest};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;

/// How long a declined offer is not made again: unless the scheduler says otherwise, and at most.
const DECLINE_DURATION_LIMITS: (Duration, Duration) = (Duration::from_secs(5), Duration::from_hours(24));

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/schedulers/{name}/subscribe", post(subscribe))
        .route("/gantry/schedulers/{name}/accept", post(accept))
        .route("/gantry/schedulers/{name}/decline", post(decline))
        .route("/gantry/schedulers/{name}/tasks", get(list).post(queue))
        .route("/gantry/schedulers/{name}/tasks/{task}", get(inspect).delete(acknowledge))
        .route("/gantry/schedulers/{name}/tasks/{task}/kill", post(kill))
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SubscribeBody {
    owner: String,
    #[serde(rename = "NanoCPUs")]
    nano_cpus: i64,
    memory_bytes: i64,
}

async fn subscribe(daemon: Shared, Path(scheduler): Path<String>, Json(body): Json<SubscribeBody>) -> Reply {
    let SubscribeBody { owner, nano_cpus, memory_bytes } = body;
    offer::check_names(&scheduler, &owner).map_err(|error| ApiError::bad_request(error.to_string()))?;
    subscription::open(daemon.0, SubscribeRequest { scheduler, owner, nano_cpus, memory_bytes }).await
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct AcceptBody {
    offer: String,
    tasks: Vec<ServiceSpec>,
}

async fn accept(
    daemon: Shared,
    Path(scheduler): Path<String>,
    call: RequestContext,
    JsonWithWarnings(body, ignored): JsonWithWarnings<AcceptBody>,
) -> Reply {
    let session = daemon.state.schedulers.get(&scheduler)?;
    let (owner, node) = {
        let session = session.lock().await;
        (session.owner().to_owned(), session.node_of(&body.offer))
    };
    let node =
        node.ok_or_else(|| ApiError::conflict(format!("offer {:?} is used up or rescinded", body.offer)))?;
    let launched =
        launch(&daemon, &call, Launch { scheduler, owner, node: Some(node), tasks: body.tasks }, ignored)
            .await;
    // Only now the state shows what is left of the room. A scheduler that repeats a mistake must not spin.
    let rest = if launched.is_ok() { Duration::ZERO } else { DECLINE_DURATION_LIMITS.0 };
    session.lock().await.close(&body.offer, rest, daemon.cluster.now());
    launched
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct QueueBody {
    owner: String,
    tasks: Vec<ServiceSpec>,
}

/// Tasks without an offer. A full cluster makes no offers, so this is how a scheduler claims its owner's share.
async fn queue(
    daemon: Shared,
    Path(scheduler): Path<String>,
    call: RequestContext,
    JsonWithWarnings(body, ignored): JsonWithWarnings<QueueBody>,
) -> Reply {
    launch(&daemon, &call, Launch { scheduler, owner: body.owner, node: None, tasks: body.tasks }, ignored)
        .await
}

async fn launch(daemon: &Daemon, call: &RequestContext, mut wanted: Launch, ignored: Vec<String>) -> Reply {
    for spec in &mut wanted.tasks {
        services::prepare(daemon, call, spec).await?;
    }
    daemon.cluster.launch(wanted).await?;
    stream::with_status(StatusCode::CREATED, &json!({ "Warnings": ignored }))
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DeclineBody {
    /// Empty for all offers, also those to come.
    offer: String,
    refuse_seconds: Option<f64>,
}

async fn decline(daemon: Shared, Path(scheduler): Path<String>, Json(body): Json<DeclineBody>) -> Reply {
    let rest = body.refuse_seconds.map_or(Ok(DECLINE_DURATION_LIMITS.0), Duration::try_from_secs_f64);
    let rest = rest
        .map_err(|error| ApiError::bad_request(format!("invalid RefuseSeconds: {error}")))?
        .min(DECLINE_DURATION_LIMITS.1);
    let session = daemon.state.schedulers.get(&scheduler)?;
    match (&mut *session.lock().await, body.offer.as_str()) {
        (session, "") => session.rest(rest, daemon.cluster.now()),
        (session, offer) => session.close(offer, rest, daemon.cluster.now()),
    }
    stream::empty(StatusCode::NO_CONTENT)
}

async fn list(daemon: Shared, Path(scheduler): Path<String>) -> Reply {
    stream::json(&offer::reports(&*daemon.cluster.state().await?, &scheduler))
}

async fn inspect(daemon: Shared, Path((scheduler, task)): Path<(String, String)>) -> Reply {
    stream::json(&offer::find_task(&*daemon.cluster.state().await?, &scheduler, &task).map_err(refused)?.1)
}

async fn kill(daemon: Shared, Path((scheduler, task)): Path<(String, String)>) -> Reply {
    let (job, _) = offer::find_task(&*daemon.cluster.state().await?, &scheduler, &task).map_err(refused)?;
    daemon.cluster.ask_job(job.id.as_str(), JobAction::Stop(None)).await?;
    stream::empty(StatusCode::NO_CONTENT)
}

/// The scheduler has heard of the end of a task, so its record and its log can go.
async fn acknowledge(daemon: Shared, Path((scheduler, task)): Path<(String, String)>) -> Reply {
    let (job, report) =
        offer::find_task(&*daemon.cluster.state().await?, &scheduler, &task).map_err(refused)?;
    if !report.state.has_ended() {
        return Err(ApiError::conflict(format!(
            "task {task} of scheduler {scheduler} has not ended: kill it first"
        )));
    }
    daemon.cluster.remove_service(job.id.as_str()).await?;
    stream::empty(StatusCode::NO_CONTENT)
}
