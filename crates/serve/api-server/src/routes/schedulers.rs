//! The `/gantry/schedulers` endpoints, which offer resources to external schedulers
//! (docs/guides/custom-schedulers.md).

mod subscription;

use super::jobs::refused;
use super::services;
use crate::daemon::{Daemon, Shared};
use crate::routing::{Input, Routes};
use axum::body::Body;
use axum::extract::Path;
use gantry_auth::Principal;
use gantry_endpoints::schedulers::{
    AcceptOffer, Acceptance, AcknowledgeTask, DeclineOffer, InspectSchedulerTask, KillTask, Launched,
    ListSchedulerTasks, QueueTasks, QueuedTasks, Subscribe, Subscription,
};
use gantry_http_server::{ApiError, JsonWithWarnings, Reply, RequestContext, stream};
use gantry_model::error::chain;
use gantry_model::id::NodeId;
use gantry_model::job::JobAction;
use gantry_model::offer::OfferOperation;
use gantry_planner::offer::{self, Launch, SubscribeRequest};
use http::{Request, StatusCode, header};
use std::time::Duration;

/// The default and maximum delay before declined resources are offered again.
const DECLINE_DURATION_LIMITS: (Duration, Duration) = (Duration::from_secs(5), Duration::from_hours(24));
/// How long, and how often, a node is asked to remove a destroyed volume.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(15);
const REMOVAL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<Subscribe, _>(subscribe)
        .raw_endpoint::<AcceptOffer, _>(accept)
        .endpoint(decline)
        .endpoint(list)
        .raw_endpoint::<QueueTasks, _>(queue)
        .endpoint(inspect)
        .endpoint(acknowledge)
        .endpoint(kill)
}

/// Checks the team of a scheduler's tasks, which is empty for the default one.
fn check_owner(principal: &Principal, owner: &str) -> Result<(), ApiError> {
    if owner.is_empty() { Ok(()) } else { principal.check_team(owner) }
}

async fn subscribe(
    daemon: Shared,
    principal: Principal,
    Input(Subscribe { name: scheduler, body }): Input<Subscribe>,
) -> Reply {
    let Subscription { owner, nano_cpus, memory_bytes } = body;
    offer::check_names(&scheduler, &owner).map_err(|error| ApiError::bad_request(error.to_string()))?;
    check_owner(&principal, &owner)?;
    subscription::open(daemon.0, SubscribeRequest { scheduler, owner, nano_cpus, memory_bytes }).await
}

async fn accept(
    daemon: Shared,
    Path(scheduler): Path<String>,
    call: RequestContext,
    JsonWithWarnings(body, ignored): JsonWithWarnings<Acceptance>,
) -> Reply {
    let session = daemon.state.schedulers.get(&scheduler)?;
    let (owner, node) = {
        let session = session.lock().await;
        (session.owner().to_owned(), session.node_of(&body.offer))
    };
    let node = node
        .ok_or_else(|| ApiError::conflict(format!("offer {:?} was already used or rescinded", body.offer)))?;
    let Acceptance { offer, operations, tasks } = body;
    let destroyed = operations.iter().filter_map(|operation| match operation {
        OfferOperation::Destroy { name } => Some(name.clone()),
        _ => None,
    });
    let destroyed: Vec<String> = destroyed.collect();
    let launched =
        launch(&daemon, &call, Launch { scheduler, owner, node: Some(node.clone()), operations, tasks })
            .await;
    // Close the offer only now that the state reflects the remaining capacity. Back off after a failure, so
    // that a faulty scheduler cannot spin.
    let rest = if launched.is_ok() { Duration::ZERO } else { DECLINE_DURATION_LIMITS.0 };
    session.lock().await.close(&offer, rest, daemon.cluster.now());
    launched?;
    // The data is removed even if the scheduler disconnects.
    let removal = gantry_task::spawn(async move {
        let removals = destroyed.iter().map(|name| remove_volume(&daemon, &node, name));
        futures_util::future::join_all(removals).await
    });
    let left =
        removal.await.map_err(|error| ApiError::internal(format!("failed to remove volumes: {error}")))?;
    let warnings = ignored.into_iter().chain(left.into_iter().flatten()).collect();
    stream::with_status(StatusCode::CREATED, &Launched { warnings })
}

/// Removes the data of a destroyed volume from its node. Returns a warning if the data is still there.
async fn remove_volume(daemon: &Daemon, node: &NodeId, name: &str) -> Option<String> {
    let attempt = async || {
        let connection = daemon.cluster.connect(node.as_str()).await?;
        let request = Request::delete(format!("/volumes/{name}?force=1")).header(header::HOST, "gantry");
        let request = request.body(Body::empty()).map_err(|error| ApiError::internal(chain(&error)))?;
        let response = gantry_http_client::send_over(connection, request).await;
        match response.map_err(|error| ApiError::unavailable(chain(&error)))?.status() {
            StatusCode::NO_CONTENT | StatusCode::NOT_FOUND => Ok(()),
            status => Err(ApiError::unavailable(format!("the node answered {status}"))),
        }
    };
    let mut reason = "the node did not answer".to_owned();
    // The container of a task that was just acknowledged uses the volume for a moment longer.
    let attempts = async {
        while let Err(error) = attempt().await {
            reason = error.message;
            tokio::time::sleep(REMOVAL_INTERVAL).await;
        }
    };
    tokio::time::timeout(REMOVAL_TIMEOUT, attempts).await.err()?;
    Some(format!(
        "the data of volume {name} is still on its node: {reason}. Run `gantry --node {node} volume rm \
         {name}`"
    ))
}

/// Queues an external scheduler's tasks without waiting for a resource offer. A full cluster makes no offers.
/// By queuing tasks, the scheduler can still claim the fair share that the tasks' owner is entitled to.
async fn queue(
    daemon: Shared,
    principal: Principal,
    Path(scheduler): Path<String>,
    call: RequestContext,
    JsonWithWarnings(body, ignored): JsonWithWarnings<QueuedTasks>,
) -> Reply {
    check_owner(&principal, &body.owner)?;
    launch(&daemon, &call, Launch { scheduler, owner: body.owner, tasks: body.tasks, ..Launch::default() })
        .await?;
    stream::with_status(StatusCode::CREATED, &Launched { warnings: ignored })
}

async fn launch(daemon: &Daemon, call: &RequestContext, mut wanted: Launch) -> Result<(), ApiError> {
    for spec in &mut wanted.tasks {
        services::prepare(daemon, call, spec).await?;
    }
    Ok(daemon.cluster.launch(wanted).await?)
}

async fn decline(
    daemon: Shared,
    DeclineOffer { name: scheduler, body }: DeclineOffer,
) -> Result<(), ApiError> {
    let rest = body.refuse_seconds.map_or(Ok(DECLINE_DURATION_LIMITS.0), Duration::try_from_secs_f64);
    let rest = rest
        .map_err(|error| ApiError::bad_request(format!("invalid RefuseSeconds: {error}")))?
        .min(DECLINE_DURATION_LIMITS.1);
    let session = daemon.state.schedulers.get(&scheduler)?;
    match (&mut *session.lock().await, body.offer.as_str()) {
        (session, "") => session.rest(rest, daemon.cluster.now()),
        (session, offer) => session.close(offer, rest, daemon.cluster.now()),
    }
    Ok(())
}

async fn list(
    daemon: Shared,
    ListSchedulerTasks { name: scheduler }: ListSchedulerTasks,
) -> Result<Vec<offer::Report>, ApiError> {
    Ok(offer::reports(&*daemon.cluster.state().await?, &scheduler))
}

async fn inspect(
    daemon: Shared,
    InspectSchedulerTask { name: scheduler, task }: InspectSchedulerTask,
) -> Result<offer::Report, ApiError> {
    Ok(offer::find_task(&*daemon.cluster.state().await?, &scheduler, &task).map_err(refused)?.1)
}

async fn kill(daemon: Shared, KillTask { name: scheduler, task }: KillTask) -> Result<(), ApiError> {
    let (job, _) = offer::find_task(&*daemon.cluster.state().await?, &scheduler, &task).map_err(refused)?;
    daemon.cluster.ask_job(job.id.as_str(), JobAction::Stop(None), None).await?;
    Ok(())
}

/// Acknowledges a finished task, which removes its record and logs.
async fn acknowledge(
    daemon: Shared,
    AcknowledgeTask { name: scheduler, task }: AcknowledgeTask,
) -> Result<(), ApiError> {
    let (job, report) =
        offer::find_task(&*daemon.cluster.state().await?, &scheduler, &task).map_err(refused)?;
    if !report.state.has_ended() {
        return Err(ApiError::conflict(format!(
            "task {task} of scheduler {scheduler} has not finished. Kill the task before you acknowledge it"
        )));
    }
    daemon.cluster.remove_service(job.id.as_str()).await?;
    Ok(())
}
