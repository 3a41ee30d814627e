//! The `/gantry/jobs` endpoints. Jobs are services, so they are created and updated through the service
//! endpoints.

use super::tasks::log_stream;
use crate::daemon::Shared;
use crate::routing::{Params, Routes};
use futures_util::StreamExt;
use futures_util::stream::unfold;
use gantry_auth::resource::{Resource, sees_service};
use gantry_auth::{PinnedId, Principal};
use gantry_cluster::{Cluster, LogMessage, LogMessages};
use gantry_endpoints::jobs::{
    InspectJob, InspectJobRun, JobRunGraph, JobRunLogs, ListJobRuns, ListJobs, NextJobTimes, PauseJob,
    PreviewSchedule, RemoveJob, ResumeJob, RunJob, StopJob,
};
use gantry_http_server::{ApiError, Reply, RequestContext, stream};
use gantry_model::id::{ServiceId, TaskId};
use gantry_model::job::{Job, JobAction, Run, RunId, RunState, UpcomingTime};
use gantry_model::service::Service;
use gantry_planner::schedule::{self, Timetable};
use gantry_planner::validate::ValidationError;
use gantry_planner::{State, find, job};
use gantry_rbac::Verb;
use jiff::Timestamp;
use std::collections::HashMap;
use std::sync::Arc;

/// The filters that the job list accepts.
const FILTERS: [&str; 5] = ["id", "label", "name", "state", "trouble"];
/// The default and maximum number of upcoming run times in a response.
const UPCOMING_LIMITS: (usize, usize) = (10, 1000);

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<ListJobs, _>(list)
        .endpoint(inspect)
        .endpoint(remove)
        .endpoint(run)
        .endpoint(|daemon, principal, id, it: StopJob| {
            apply_action(daemon, principal, id, JobAction::Stop(it.run))
        })
        .endpoint(|daemon, principal, id, _: PauseJob| apply_action(daemon, principal, id, JobAction::Pause))
        .endpoint(|daemon, principal, id, _: ResumeJob| {
            apply_action(daemon, principal, id, JobAction::Resume)
        })
        .endpoint(next)
        .endpoint(history)
        .endpoint(inspect_run)
        .endpoint(graph)
        .raw_endpoint::<JobRunLogs, _>(logs)
        .endpoint(try_schedule)
}

pub(super) fn refused(error: ValidationError) -> ApiError {
    gantry_cluster::Error::from(error).into()
}

async fn list(daemon: Shared, principal: Principal, Params(ListJobs { filters }): Params<ListJobs>) -> Reply {
    let filters = filters.only(&FILTERS)?;
    if daemon.cluster.is_inactive() {
        return stream::json(&Vec::<Job>::new());
    }
    let (state, now) = (daemon.cluster.state().await?, daemon.cluster.now());
    // Use a blocking thread, because there may be 100,000 jobs.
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
    listed.await.map_err(|error| ApiError::internal(format!("failed to list jobs: {error}")))?
}

async fn inspect(daemon: Shared, PinnedId(id): PinnedId, _: InspectJob) -> Result<Job, ApiError> {
    let state = daemon.cluster.state().await?;
    let (service, _) = find::job(&state, &id).map_err(refused)?;
    let spec = Some(daemon.cluster.service(service.id.as_str()).await?.spec);
    let job = job::summary(&state, &service, daemon.cluster.now());
    Ok(Job { spec, ..job.ok_or_else(|| ApiError::not_found(format!("no such job: {id}")))? })
}

async fn remove(
    daemon: Shared,
    PinnedId(id): PinnedId,
    RemoveJob { force, .. }: RemoveJob,
) -> Result<(), ApiError> {
    let state = daemon.cluster.state().await?;
    let (service, _) = find::job(&state, &id).map_err(refused)?;
    let name = &service.spec.name;
    if let Some(other) = job::followers(&state, name).first().filter(|_| !force) {
        let other = &other.spec.name;
        return Err(ApiError::conflict(format!(
            "job {other} depends on job {name}. Either remove or update job {other} first, or use --force"
        )));
    }
    daemon.cluster.remove_service(service.id.as_str()).await?;
    Ok(())
}

async fn run(
    daemon: Shared,
    principal: Principal,
    id: PinnedId,
    request: RunJob,
) -> Result<Vec<Run>, ApiError> {
    let action = match request {
        RunJob { failed: true, run, .. } => JobAction::RunFailed(run),
        RunJob { alone: true, .. } => JobAction::RunAlone,
        _ => JobAction::Run,
    };
    apply_action(daemon, principal, id, action).await
}

async fn apply_action(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    action: JobAction,
) -> Result<Vec<Run>, ApiError> {
    let allowed = match action {
        JobAction::RunFailed(number) if !principal.is_unlimited() => {
            let state = daemon.cluster.state().await?;
            Some(admit_repeat(&principal, &state, &id, number)?)
        }
        _ => None,
    };
    let runs = daemon.cluster.ask_job(&id, action, allowed).await?;
    let state = daemon.cluster.known_state().unwrap_or_default();
    // A caller who may operate the job needs the new run's number, even without read permission.
    let is_shown = |run: &&Arc<Run>| run.job_id.as_str() == id || sees_run(&principal, &state, run);
    Ok(shown(&state, runs.iter().filter_map(|id| state.run(id)).filter(is_shown)))
}

/// Checks that the caller has the `operate` permission on every job that a retry would run again. Returns the
/// IDs of those jobs. A retry also reruns dependent jobs, which may belong to other teams.
fn admit_repeat(
    principal: &Principal,
    state: &State,
    id: &str,
    number: Option<u64>,
) -> Result<Vec<ServiceId>, ApiError> {
    let runs = job::runs_to_repeat(state, id, number).map_err(refused)?;
    let mut allowed = Vec::new();
    for service in runs.iter().filter_map(|run| state.service(&run.job_id)) {
        principal.require(&Resource::service(service).operation(Verb::Operate))?;
        allowed.push(service.id.clone());
    }
    Ok(allowed)
}

fn sees_run(principal: &Principal, state: &State, run: &Run) -> bool {
    state.service(&run.job_id).is_none_or(|job| sees_service(principal, &job.spec))
}

fn shown<'r>(state: &State, runs: impl Iterator<Item = &'r Arc<Run>>) -> Vec<Run> {
    runs.map(|run| job::run_view(state, run)).collect()
}

async fn next(
    daemon: Shared,
    PinnedId(id): PinnedId,
    request: NextJobTimes,
) -> Result<Vec<UpcomingTime>, ApiError> {
    let (service, spec) = find::job(&*daemon.cluster.state().await?, &id).map_err(refused)?;
    let now = daemon.cluster.now();
    let origin = service.created_at.map_or(now, |created| created.timestamp());
    upcoming(
        &job::timetable(&spec, origin).map_err(|error| ApiError::bad_request(error.to_string()))?,
        start(request.from, now)?,
        request.count,
    )
}

/// Returns the upcoming times of a schedule without creating a job.
async fn try_schedule(daemon: Shared, request: PreviewSchedule) -> Result<Vec<UpcomingTime>, ApiError> {
    let now = daemon.cluster.now();
    let zone = schedule::zone(request.zone.as_deref().unwrap_or("UTC"))
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    let times = Timetable::parse(&request.schedule, &zone, now)
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    let from = start(request.from, now)?;
    times.check(from).map_err(|error| ApiError::bad_request(error.to_string()))?;
    upcoming(&times, from, request.count)
}

fn start(from: Option<String>, now: Timestamp) -> Result<Timestamp, ApiError> {
    Ok(gantry_api::time::parse_bound(&from.unwrap_or_default(), now)?.unwrap_or(now))
}

fn upcoming(times: &Timetable, from: Timestamp, count: Option<usize>) -> Result<Vec<UpcomingTime>, ApiError> {
    let count = count.unwrap_or(UPCOMING_LIMITS.0);
    if count > UPCOMING_LIMITS.1 {
        return Err(ApiError::bad_request(format!(
            "invalid count {count}: expected at most {}",
            UPCOMING_LIMITS.1
        )));
    }
    Ok(times.upcoming(from, count))
}

async fn history(
    daemon: Shared,
    PinnedId(id): PinnedId,
    ListJobRuns { filters, limit, .. }: ListJobRuns,
) -> Result<Vec<Run>, ApiError> {
    let filters = filters.only(&["state", "cause"])?;
    if let Some(error) = filters.values("state").find_map(|word| word.parse::<RunState>().err()) {
        return Err(ApiError::bad_request(error.to_string()));
    }
    let state = daemon.cluster.state().await?;
    let runs = state.runs_of(&find::job(&state, &id).map_err(refused)?.0.id);
    let runs = runs.iter().rev().map(|run| job::run_view(&state, run));
    let runs = runs.filter(|run| {
        filters.exact("state", run.state.as_str()) && filters.exact("cause", run.cause.as_str())
    });
    Ok(runs.take(limit.unwrap_or(usize::MAX)).collect())
}

/// Looks up a job's run. `run` is a run number, or `last` for the most recent run.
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
    InspectJobRun { run, .. }: InspectJobRun,
) -> Result<Run, ApiError> {
    let state = daemon.cluster.state().await?;
    Ok(job::run_view(&state, &find_run(&state, &id, &run)?.1))
}

async fn graph(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    JobRunGraph { run, .. }: JobRunGraph,
) -> Result<Vec<Run>, ApiError> {
    let state = daemon.cluster.state().await?;
    let (service, run) = find_run(&state, &id, &run)?;
    let is_seen = |run: &&Arc<Run>| sees_run(&principal, &state, run);
    Ok(shown(&state, job::related(&state, &service, &run).iter().filter(is_seen)))
}

async fn logs(
    daemon: Shared,
    PinnedId(id): PinnedId,
    Params(JobRunLogs { run, shard: shards, names, .. }): Params<JobRunLogs>,
    call: RequestContext,
) -> Reply {
    let (_, run) = find_run(&*daemon.cluster.state().await?, &id, &run)?;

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
    if names {
        messages = named(messages, daemon.cluster.clone(), run.id.clone());
    }
    Ok(shape.respond(messages, &call))
}

/// If the run has more than one attempt, prefixes each log line with the shard, attempt and node that
/// produced the line.
fn named(messages: LogMessages, cluster: Cluster, run: RunId) -> LogMessages {
    // The stream state caches each task's prefix and tracks which task has an unterminated line.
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
