//! The endpoints below `/gantry/jobs`. A job is created and changed as the service that it is.

use super::tasks::log_stream;
use crate::daemon::Shared;
use crate::routing::{Routes, get, post};
use axum::extract::Path;
use futures_util::StreamExt;
use futures_util::stream::unfold;
use gantry_auth::resource::sees_service;
use gantry_auth::{PinnedId, Principal};
use gantry_cluster::{Cluster, LogMessage, LogMessages};
use gantry_http_server::{ApiError, Reply, RequestContext, stream};
use gantry_model::id::TaskId;
use gantry_model::job::{Job, JobAction, Run, RunId, RunState};
use gantry_model::service::Service;
use gantry_planner::schedule::{self, Timetable};
use gantry_planner::validate::ValidationError;
use gantry_planner::{State, find, job};
use http::StatusCode;
use jiff::Timestamp;
use serde_json::json;
use std::collections::HashMap;
use std::sync::Arc;

/// The filters for lists of jobs.
const FILTERS: [&str; 5] = ["id", "label", "name", "state", "trouble"];
/// How many coming times are listed: unless the client says otherwise, and at most.
const UPCOMING_LIMITS: (usize, usize) = (10, 1000);

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/jobs", get(list))
        .route("/gantry/jobs/{id}", get(inspect).delete(remove))
        .route("/gantry/jobs/{id}/{action}", post(apply_action))
        .route("/gantry/jobs/{id}/next", get(next))
        .route("/gantry/jobs/{id}/runs", get(history))
        .route("/gantry/jobs/{id}/runs/{run}", get(inspect_run))
        .route("/gantry/jobs/{id}/runs/{run}/graph", get(graph))
        .route("/gantry/jobs/{id}/runs/{run}/logs", get(logs))
        .route("/gantry/schedule", get(try_schedule))
}

pub(super) fn refused(error: ValidationError) -> ApiError {
    gantry_cluster::Error::from(error).into()
}

async fn list(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let filters = call.query.filters()?.only(&FILTERS)?;
    if daemon.cluster.is_inactive() {
        return stream::json(&Vec::<Job>::new());
    }
    let (state, now) = (daemon.cluster.state().await?, daemon.cluster.now());
    // There may be a hundred thousand.
    let listed = gantry_task::spawn_blocking(move || {
        let services = state.services().iter().filter(|service| {
            filters.prefix("id", service.id.as_str())
                && filters.prefix("name", &service.spec.name)
                && filters.labels(&service.spec.labels)
                && sees_service(&principal, &service.spec)
        });
        let jobs = services.filter_map(|service| job::summary(&state, service, now)).filter(|job| {
            let trouble = job.trouble.as_ref().map_or("none", |trouble| trouble.kind.as_str());
            filters.exact("state", job.state.as_str()) && filters.exact("trouble", trouble)
        });
        stream::json(&jobs.collect::<Vec<Job>>())
    });
    listed.await.map_err(|error| ApiError::internal(format!("list the jobs: {error}")))?
}

async fn inspect(daemon: Shared, PinnedId(id): PinnedId) -> Reply {
    let state = daemon.cluster.state().await?;
    let (service, _) = find::job(&state, &id).map_err(refused)?;
    let spec = Some(daemon.cluster.service(service.id.as_str()).await?.spec);
    stream::json(&job::summary(&state, &service, daemon.cluster.now()).map(|job| Job { spec, ..job }))
}

async fn remove(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let state = daemon.cluster.state().await?;
    let (service, _) = find::job(&state, &id).map_err(refused)?;
    let name = &service.spec.name;
    if let Some(other) = job::followers(&state, name).first().filter(|_| !call.query.flag("force")) {
        let other = &other.spec.name;
        return Err(ApiError::conflict(format!(
            "job {other} follows job {name}: remove or change it first, or use force"
        )));
    }
    daemon.cluster.remove_service(service.id.as_str()).await?;
    stream::empty(StatusCode::NO_CONTENT)
}

async fn apply_action(
    daemon: Shared,
    PinnedId(id): PinnedId,
    Path((_, action)): Path<(String, String)>,
    call: RequestContext,
) -> Reply {
    let run = call.query.number("run")?;
    let action = match action.as_str() {
        "run" if call.query.strict_flag("failed")? => JobAction::RunFailed(run),
        "run" if call.query.strict_flag("alone")? => JobAction::RunAlone,
        "run" => JobAction::Run,
        "stop" => JobAction::Stop(run),
        "pause" => JobAction::Pause,
        "resume" => JobAction::Resume,
        _ => return Err(ApiError::not_found("page not found")),
    };
    let runs = daemon.cluster.ask_job(&id, action).await?;
    let state = daemon.cluster.known_state().unwrap_or_default();
    shown(&state, runs.iter().filter_map(|id| state.run(id)))
}

fn shown<'r>(state: &State, runs: impl Iterator<Item = &'r Arc<Run>>) -> Reply {
    stream::json(&runs.map(|run| job::run_view(state, run)).collect::<Vec<Run>>())
}

async fn next(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let (service, spec) = find::job(&*daemon.cluster.state().await?, &id).map_err(refused)?;
    let now = daemon.cluster.now();
    let origin = service.created_at.map_or(now, |created| created.timestamp());
    upcoming(
        &job::timetable(&spec, origin).map_err(|error| ApiError::bad_request(error.to_string()))?,
        &call,
        now,
    )
}

/// The times of a schedule that no job has yet.
async fn try_schedule(daemon: Shared, call: RequestContext) -> Reply {
    let now = daemon.cluster.now();
    let zone = schedule::zone(call.query.text("zone").unwrap_or("UTC"))
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    let times = Timetable::parse(call.query.required("schedule")?, &zone, now)
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    times.check(from(&call, now)?).map_err(|error| ApiError::bad_request(error.to_string()))?;
    upcoming(&times, &call, now)
}

fn from(call: &RequestContext, now: Timestamp) -> Result<Timestamp, ApiError> {
    Ok(gantry_api::time::parse_bound(call.query.get("from").unwrap_or(""), now)?.unwrap_or(now))
}

fn upcoming(times: &Timetable, call: &RequestContext, now: Timestamp) -> Reply {
    let count = call.query.number("count")?.unwrap_or(UPCOMING_LIMITS.0);
    if count > UPCOMING_LIMITS.1 {
        return Err(ApiError::bad_request(format!(
            "invalid count {count}: expected at most {}",
            UPCOMING_LIMITS.1
        )));
    }
    let coming = times.upcoming(from(call, now)?, count).into_iter();
    stream::json(
        &coming
            .map(|time| json!({"At": time.at, "Local": time.local, "Note": time.note}))
            .collect::<Vec<_>>(),
    )
}

async fn history(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let filters = call.query.filters()?.only(&["state", "cause"])?;
    if let Some(error) = filters.values("state").find_map(|word| word.parse::<RunState>().err()) {
        return Err(ApiError::bad_request(error.to_string()));
    }
    let state = daemon.cluster.state().await?;
    let runs = state.runs_of(&find::job(&state, &id).map_err(refused)?.0.id);
    let runs = runs.iter().rev().map(|run| job::run_view(&state, run));
    let runs = runs.filter(|run| {
        filters.exact("state", run.state.as_str()) && filters.exact("cause", run.cause.as_str())
    });
    stream::json(&runs.take(call.query.number("limit")?.unwrap_or(usize::MAX)).collect::<Vec<Run>>())
}

/// Finds a run by its job, and its number or `last`.
fn find_run(state: &State, id: &str, run: &str) -> Result<(Arc<Service>, Arc<Run>), ApiError> {
    let number = (run != "last").then(|| run.parse()).transpose();
    let number = number
        .map_err(|_| ApiError::bad_request(format!("invalid run {run:?}: expected a number or \"last\"")))?;
    let (service, _) = find::job(state, id).map_err(refused)?;
    let run = find::run(state, &service, number).map_err(refused)?;
    Ok((service, run))
}

async fn inspect_run(
    daemon: Shared,
    PinnedId(id): PinnedId,
    Path((_, run)): Path<(String, String)>,
) -> Reply {
    let state = daemon.cluster.state().await?;
    stream::json(&job::run_view(&state, &find_run(&state, &id, &run)?.1))
}

async fn graph(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    Path((_, run)): Path<(String, String)>,
) -> Reply {
    let state = daemon.cluster.state().await?;
    let (service, run) = find_run(&state, &id, &run)?;
    let is_seen =
        |run: &&Arc<Run>| state.service(&run.job_id).is_none_or(|job| sees_service(&principal, &job.spec));
    shown(&state, job::related(&state, &service, &run).iter().filter(is_seen))
}

async fn logs(
    daemon: Shared,
    PinnedId(id): PinnedId,
    Path((_, run)): Path<(String, String)>,
    call: RequestContext,
) -> Reply {
    let (_, run) = find_run(&*daemon.cluster.state().await?, &id, &run)?;
    let shards: Vec<String> = call.query.all("shard").map(str::to_owned).collect();
    let is_unknown =
        |name: &&String| !run.shards.is_empty() && run.shards.iter().all(|shard| shard.name != **name);
    if let Some(name) = shards.iter().find(is_unknown) {
        return Err(ApiError::not_found(format!(
            "run {} of job {} has no shard {name}",
            run.number, run.job
        )));
    }
    let (options, shape) = log_stream(&call, false)?;
    let mut messages = daemon.cluster.run_logs(run.id.clone(), shards, options).await?;
    if call.query.flag("names") {
        messages = named(messages, daemon.cluster.clone(), run.id.clone());
    }
    Ok(shape.respond(messages, &call))
}

/// Puts shard, attempt and node before each line, unless the run has only this attempt.
fn named(messages: LogMessages, cluster: Cluster, run: RunId) -> LogMessages {
    // Each task's name, and the task whose line is not whole yet.
    let start = (messages, cluster, run, HashMap::new(), None);
    Box::pin(unfold(start, |(mut messages, cluster, run, mut names, mut open)| async move {
        let mut next = messages.next().await?;
        if let Ok(LogMessage { task_id, data, .. }) = &mut next {
            if !names.contains_key(task_id) {
                names.insert(task_id.clone(), name_of(&cluster, &run, task_id).await.unwrap_or_default());
            }
            let before = std::mem::replace(&mut open, (!data.ends_with(b"\n")).then(|| task_id.clone()));
            if before.as_ref() != Some(task_id) {
                let end = if before.is_some() { "\n" } else { "" };
                *data = [end.as_bytes(), names[task_id].as_bytes(), data].concat().into();
            }
        }
        Some((next, (messages, cluster, run, names, open)))
    }))
}

async fn name_of(cluster: &Cluster, run: &RunId, task: &TaskId) -> Option<String> {
    let state = cluster.state().await.ok()?;
    let run = job::run_view(&state, state.run(run)?);
    run.shards.iter().find_map(|shard| {
        let (number, attempt) = (1..).zip(&shard.attempts).find(|(_, attempt)| attempt.task_id == *task)?;
        let is_only = run.shards.len() == 1 && shard.attempts.len() == 1;
        (!is_only).then(|| format!("{}.{number}@{} | ", shard.name, attempt.node))
    })
}
