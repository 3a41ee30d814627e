//! API representations of jobs and runs, and detection of job problems.

use super::{Job, graph, scheduler_of, shards};
use crate::state::State;
use gantry_model::duration;
use gantry_model::id::ServiceId;
use gantry_model::job::{
    self as model, Attempt, AttemptState, JobProblem, JobProblemKind, JobRecord, JobState, Run, RunState,
    WorkItem, is_job,
};
use gantry_model::service::Service;
use gantry_model::task::{Task, TaskState, TaskStatus};
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Number of consecutive failures after which a job is reported as failing.
const FAILING_THRESHOLD: u64 = 3;
/// How long a run may wait to start before it is considered late.
const LATE_AFTER: SignedDuration = SignedDuration::from_secs(30);
/// Multiplier for detecting stuck runs. A run is considered stuck once its duration exceeds
/// `STUCK_FACTOR * longest + LATE_AFTER`, where `longest` is the duration of the job's longest successful
/// run.
const STUCK_FACTOR: i32 = 5;
/// Time after which a run is stuck if the job has never succeeded.
const DEFAULT_STUCK_AFTER: SignedDuration = SignedDuration::from_hours(24);

/// Returns a run with its in-progress attempts and pending reason filled in.
pub fn run_view(state: &State, run: &Run) -> Run {
    let mut shown = run.clone();
    for (number, task) in shards::tasks(state, run) {
        if let Some(shard) = shown.shards.get_mut(number) {
            shard.attempts.push(shards::attempt(state, &task));
        }
    }
    let retry = || shards::retry(state, run).filter(|_| run.state == RunState::Running);
    if let Some(reason) = pending_reason(state, run).or_else(retry) {
        shown.reason = reason;
    }
    Run { state: seen_state(state, run), ..shown }
}

/// Returns the run state shown to users. A running run is shown as waiting until its first shard has been
/// scheduled.
fn seen_state(state: &State, run: &Run) -> RunState {
    if run.state == RunState::Running && !shards::has_begun(state, run) {
        RunState::Waiting
    } else {
        run.state
    }
}

fn pending_reason(state: &State, run: &Run) -> Option<String> {
    match run.state {
        RunState::Waiting => Some("queued behind an earlier run".to_owned()),
        RunState::Running => shards::pending_reason(state, run),
        _ => None,
    }
}

/// Returns placeholder tasks with which nodes can locate a run's logs. Placeholders are needed because the
/// real tasks are deleted when they finish. If `names` is not empty, includes only the shards with those
/// names.
pub fn logged(state: &State, run: &Run, names: &[String]) -> Vec<Task> {
    let shards = run_view(state, run)
        .shards
        .into_iter()
        .filter(|shard| names.is_empty() || names.contains(&shard.name));
    let has_begun = |attempt: &Attempt| attempt.state != AttemptState::Pending && !attempt.node_id.is_empty();
    let task = |attempt: Attempt| {
        let state =
            if attempt.state == AttemptState::Running { TaskState::Running } else { TaskState::Shutdown };
        Task {
            id: attempt.task_id,
            service_id: run.job_id.clone(),
            node_id: attempt.node_id,
            status: TaskStatus { state, ..TaskStatus::default() },
            work: Some(Box::new(WorkItem { run: run.number, ..WorkItem::default() })),
            ..Task::default()
        }
    };
    shards.flat_map(|shard| shard.attempts).filter(has_begun).map(task).collect()
}

/// Returns the runs that belong to the same chain of dependent runs as `run`, oldest first. Searches the job
/// `service` and all jobs downstream of that job.
pub fn related(state: &State, service: &Arc<Service>, run: &Arc<Run>) -> Vec<Arc<Run>> {
    let Some(origin) = &run.origin else { return vec![Arc::clone(run)] };
    let all =
        graph::with_all_followers(state, service).into_iter().flat_map(|service| state.runs_of(&service.id));
    let mut runs: Vec<Arc<Run>> = all.filter(|other| graph::belongs(other, origin)).collect();
    runs.sort_by_key(|run| run.started_at.or(run.ended_at).unwrap_or(Timestamp::MAX));
    runs
}

/// Returns a job's API summary, or `None` if the service is not a valid job.
pub fn summary(state: &State, service: &Service, now: Timestamp) -> Option<model::Job> {
    let job = Job::from_service(state, service)?;
    let (record, runs) = (job.record(state), state.runs_of(&service.id));
    let furthest = runs.iter().map(|run| seen_state(state, run)).filter(|state| !state.has_ended()).max();
    let last = runs.iter().rfind(|run| run.state.has_ended() && run.state != RunState::Skipped);
    Some(model::Job {
        id: service.id.clone(),
        name: service.spec.name.clone(),
        state: match furthest {
            _ if job.spec.is_stopped() => JobState::Stopped,
            _ if record.paused => JobState::Paused,
            Some(RunState::Running | RunState::Stopping) => JobState::Running,
            Some(_) => JobState::Waiting,
            None => JobState::Idle,
        },
        next: record.next,
        last: last.map(|run| Run { shards: Vec::new(), ..Run::clone(run) }),
        trouble: problem(state, &job, &runs, now)
            .or_else(|| failed_run(state, &job).map(|run| recent_failure(&run))),
        settings: Arc::unwrap_or_clone(job.spec),
        spec: None,
    })
}

/// Returns the name and problem of each failing, stuck or late job, without loading idle jobs.
pub fn problems(state: &State, now: Timestamp) -> Vec<(String, JobProblem)> {
    let odd = state
        .jobs()
        .iter()
        .filter(|record| record.failures >= FAILING_THRESHOLD || overdue(record, now).is_some());
    let mut ids: BTreeSet<&ServiceId> = odd.map(|record| &record.id).collect();
    ids.extend(state.open_runs().map(|run| &run.job_id));
    let leaderless = state.indexes.followers.iter().filter(|(leader, _)| is_absent(state, leader));
    ids.extend(leaderless.flat_map(|(_, followers)| followers));
    let jobs = ids.into_iter().filter_map(|id| Job::from_service(state, state.service(id)?));
    let named = |job: Job<'_>| {
        let found = problem(state, &job, &state.runs_of(&job.service.id), now)?;
        Some((job.service.spec.name.clone(), found))
    };
    jobs.filter_map(named).collect()
}

/// Returns the latest failed run of each active job that has recently started to fail. A job qualifies if its
/// number of consecutive failures is at least 1 and less than `FAILING_THRESHOLD`.
pub fn failed_runs(state: &State) -> Vec<Arc<Run>> {
    let records = state.jobs().iter().filter(|record| record.failures > 0);
    records.filter_map(|it| failed_run(state, &Job::from_service(state, state.service(&it.id)?)?)).collect()
}

fn failed_run(state: &State, job: &Job<'_>) -> Option<Arc<Run>> {
    let record = job.record(state);
    let is_active = !record.paused && !job.spec.is_stopped();
    // An external scheduler handles the failures of its own tasks.
    if !is_active
        || !(1..FAILING_THRESHOLD).contains(&record.failures)
        || scheduler_of(&job.service.spec).is_some()
    {
        return None;
    }
    state.runs_of(&record.id).into_iter().rfind(|run| run.state.is_failure())
}

fn recent_failure(Run { number, state, reason, .. }: &Run) -> JobProblem {
    JobProblem {
        kind: JobProblemKind::Failing,
        detail: format!("run {number} ended with status {state}: {reason}"),
    }
}

/// Returns whether no job has this name.
pub fn is_absent(state: &State, name: &str) -> bool {
    !state.service_named(name).is_some_and(|service| is_job(&service.spec))
}

fn overdue(record: &JobRecord, now: Timestamp) -> Option<Timestamp> {
    record.next.filter(|next| now.duration_since(*next) > LATE_AFTER)
}

/// Returns a job's most severe problem, if any.
fn problem(state: &State, job: &Job<'_>, runs: &[Arc<Run>], now: Timestamp) -> Option<JobProblem> {
    let record = job.record(state);
    let since = |time: Timestamp| format_span(now.duration_since(time));
    let rests = record.paused || job.spec.is_stopped();
    let failing = (record.failures >= FAILING_THRESHOLD && !rests).then(|| {
        let last = runs.iter().rfind(|run| run.state.is_failure()).map(|run| format!(": {}", run.reason));
        format!("its last {} runs have failed{}", record.failures, last.unwrap_or_default())
    });
    let absent = job.spec.after.iter().find(|leader| is_absent(state, &leader.job));
    let absent = absent.map(|leader| format!("it depends on job {}, which does not exist", leader.job));
    let mut old = runs.iter().filter(|run| now.duration_since(run.ready_at) > LATE_AFTER);
    let waiting = old.find_map(|run| {
        let reason = pending_reason(state, run).filter(|reason| !reason.is_empty())?;
        Some(format!("run {} was due {} ago: {reason}", run.number, since(run.ready_at)))
    });
    let unmade = overdue(&record, now).map(|next| {
        format!("a run was due {} ago, but no swarm leader has created the run yet", since(next))
    });
    let found = [
        (JobProblemKind::Failing, failing),
        (JobProblemKind::Stuck, absent.or_else(|| stuck(state, runs, now))),
        (JobProblemKind::Late, waiting.or(unmade)),
    ];
    found.into_iter().find_map(|(kind, detail)| Some(JobProblem { kind, detail: detail? }))
}

fn stuck(state: &State, runs: &[Arc<Run>], now: Timestamp) -> Option<String> {
    let took = |run: &Arc<Run>| Some(run.ended_at.unwrap_or(now).duration_since(run.started_at?));
    let usual = runs.iter().filter(|run| run.state == RunState::Succeeded).filter_map(took).max();
    let limit = usual.map_or(DEFAULT_STUCK_AFTER, |usual| usual * STUCK_FACTOR + LATE_AFTER);
    let works = |run: &Run| pending_reason(state, run).is_none() && shards::retry(state, run).is_none();
    let run = runs.iter().find(|run| !run.state.has_ended() && took(run) > Some(limit) && works(run))?;
    let usual =
        usual.map(|usual| format!("; earlier runs took at most {}", format_span(usual))).unwrap_or_default();
    Some(format!("run {} has been running for {}{usual}", run.number, format_span(took(run)?)))
}

fn format_span(span: SignedDuration) -> String {
    duration::format(Duration::from_secs(span.as_secs().unsigned_abs().max(1)))
}
