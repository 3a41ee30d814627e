//! Reconciles job runs.
//!
//! - `due` creates scheduled runs and records missed ones.
//! - `graph` triggers runs from upstream jobs.
//! - `shards` manages a run's tasks: retries, timeouts and failover.
//! - `action` handles user requests.
//! - `view` builds API representations and detects job problems.
//!
//! A new run, its tasks and the job's next scheduled time are committed in one batch, conditional on the job
//! record's version. A repeated plan is therefore rejected, and a leader crash never leaves a partial run.

mod action;
mod due;
mod graph;
mod shards;
mod view;

pub(crate) use action::run_once;
pub use action::{apply, runs_to_repeat};
pub(crate) use due::CLOCK_JUMP_THRESHOLD;
pub use due::{TimetableError, invalid_schedules, timetable};
pub use graph::followers;
pub(crate) use graph::{find_cycle, leaders};
pub use view::{failed_runs, is_absent, logged, problems, related, run_view, summary};

use crate::draft::Draft;
use crate::object::ObjectRef;
use crate::state::State;
use gantry_model::duration;
use gantry_model::id::ServiceId;
use gantry_model::job::{Cause, JobRecord, JobSpec, Overlap, Run, RunId, RunState, is_job};
use gantry_model::service::{Service, ServiceSpec};
use gantry_model::task::TaskState;
use gantry_model::team::SCHEDULER_LABEL;
use gantry_model::time::Time;
use jiff::Timestamp;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of unfinished runs per job. Further scheduled runs are deferred.
pub(crate) const MAX_OPEN_RUNS: usize = 100;
/// Minimum retention for a finished run, so that waiting clients can read its result.
const MIN_RUN_RETENTION: Duration = Duration::from_secs(10);

/// A job's service and parsed settings.
struct Job<'s> {
    service: &'s Service,
    spec: Arc<JobSpec>,
}

/// Returns whether the service exists and is a job.
pub(crate) fn exists(state: &State, id: &ServiceId) -> bool {
    state.service(id).is_some_and(|service| is_job(&service.spec))
}

/// Returns the external scheduler that launched the service, if any.
pub(crate) fn scheduler_of(spec: &ServiceSpec) -> Option<&str> {
    spec.labels.get(SCHEDULER_LABEL).map(String::as_str)
}

/// Advances a service's runs if it is a job.
pub(crate) fn reconcile(draft: &mut Draft<'_>, service: &Service) {
    let job = match &draft.state.settings(&service.id).job {
        Some(Ok(spec)) => Job { service, spec: Arc::clone(spec) },
        // Keep the record and runs, so the job resumes once its labels are fixed.
        Some(Err(_)) => return,
        None => return forget(draft, &service.id),
    };
    // Finish existing runs first so that they do not block new ones.
    for run in job.open(&draft.state) {
        match run.state {
            RunState::Running | RunState::Stopping => shards::advance(draft, &job, Run::clone(&run)),
            RunState::Blocked => graph::release(draft, &job, Run::clone(&run)),
            _ => {}
        }
    }
    due::follow_clock(draft, &job);
    job.start_waiting(draft);
    job.prune(draft);
    // An external scheduler's service exists only for its single run.
    let has_run = || job.record(&draft.state).runs > 0 && draft.state.runs_of(&service.id).is_empty();
    if scheduler_of(&service.spec).is_some() && has_run() {
        draft.delete(ObjectRef::Service(service.id.clone()));
    }
}

/// Removes the runs of a service that was deleted or is no longer a job.
pub(crate) fn forget(draft: &mut Draft<'_>, id: &ServiceId) {
    if draft.state.jobs.contains(id.as_str()) {
        draft.delete(ObjectRef::Job(id.clone()));
    }
    for run in draft.state.runs_of(id) {
        for task in shards::tasks(&draft.state, &run).values() {
            draft.desire(task, TaskState::Remove);
        }
        draft.delete(ObjectRef::Run(run.id.clone()));
    }
}

impl<'s> Job<'s> {
    /// Returns the job that `service` defines, or `None` if it is not a job or its labels are invalid.
    fn from_service(state: &State, service: &'s Service) -> Option<Self> {
        Some(Self { service, spec: Arc::clone(state.settings(&service.id).valid_job()?) })
    }

    fn record(&self, state: &State) -> JobRecord {
        match state.jobs.get(self.service.id.as_str()) {
            Some(record) => JobRecord::clone(record),
            None => JobRecord { id: self.service.id.clone(), ..JobRecord::default() },
        }
    }

    /// Returns the unfinished runs, oldest first.
    fn open(&self, state: &State) -> Vec<Arc<Run>> {
        let mut runs = state.runs_of(&self.service.id);
        runs.retain(|run| !run.state.has_ended());
        runs
    }

    /// Returns the unfinished runs that a new run would overlap.
    fn busy(&self, state: &State) -> Vec<Arc<Run>> {
        let mut runs = self.open(state);
        runs.retain(|run| run.state != RunState::Blocked);
        runs
    }

    /// Builds a run with the next number. The caller must store it.
    fn new_run(&self, draft: &mut Draft<'_>, cause: Cause, due: Timestamp) -> Run {
        let record = self.record(&draft.state);
        let number = record.runs + 1;
        draft.put_job(JobRecord { runs: number, ..record });
        let (job_id, job) = (self.service.id.clone(), self.service.spec.name.clone());
        let id = RunId::new(&job_id, number);
        Run { origin: Some(id.clone()), id, job_id, job, number, cause, due, ready_at: due, ..Run::default() }
    }

    /// Returns why the job cannot accept a new run, or `None` if it can.
    fn obstacle(&self, state: &State) -> Option<String> {
        let busy = self.busy(state);
        match busy.first() {
            _ if self.spec.is_stopped() => Some("the service is stopped".to_owned()),
            Some(run) if self.spec.overlap == Overlap::Skip => {
                Some(format!("run {} has not finished", run.number))
            }
            _ if self.spec.overlap == Overlap::QueueOne && busy.len() > 1 => {
                Some(format!("run {} is already queued", busy[1].number))
            }
            _ => (busy.len() >= MAX_OPEN_RUNS)
                .then(|| format!("{MAX_OPEN_RUNS} runs are already queued or running")),
        }
    }

    /// Queues a run, stopping earlier ones if the overlap policy is `Replace`.
    fn admit(&self, draft: &mut Draft<'_>, run: Run) {
        if self.spec.overlap == Overlap::Replace {
            for old in self.busy(&draft.state) {
                stop(draft, &old, format!("replaced by run {}", run.number));
            }
        }
        draft.put_run(Run { state: RunState::Waiting, reason: String::new(), ..run });
    }

    fn start_waiting(&self, draft: &mut Draft<'_>) {
        let busy = self.busy(&draft.state);
        let mut ahead = busy.iter().find(|run| run.state != RunState::Waiting).map(|run| run.number);
        for run in busy.iter().filter(|run| run.state == RunState::Waiting) {
            match ahead.filter(|_| self.spec.overlap != Overlap::Allow) {
                // The deadline counts from the end of the wait.
                None if self.spec.overlap == Overlap::QueueOne => {
                    ahead = Some(run.number);
                    shards::start(draft, self, Run { ready_at: draft.now.timestamp(), ..Run::clone(run) });
                }
                Some(_) if self.spec.overlap == Overlap::QueueOne => {}
                _ if self.is_overdue(draft, run) => self.miss(draft, Run::clone(run), "still queued"),
                Some(_) => {}
                None => {
                    ahead = Some(run.number);
                    shards::start(draft, self, Run::clone(run));
                }
            }
        }
    }

    fn is_overdue(&self, draft: &mut Draft<'_>, run: &Run) -> bool {
        draft.passed(Some(run.ready_at.into()), self.spec.deadline)
    }

    fn miss(&self, draft: &mut Draft<'_>, run: Run, cause: &str) {
        let reason = format!("did not start within {}: {cause}", duration::format(self.spec.deadline));
        self.end(draft, run, RunState::Missed, reason);
    }

    /// Marks a run as skipped because another run supersedes it. Does not trigger downstream jobs.
    fn skip(&self, draft: &mut Draft<'_>, run: Run, reason: String) {
        self.end(draft, Run { origin: None, ..run }, RunState::Skipped, reason);
    }

    /// Finishes a run and propagates the result to downstream jobs.
    fn end(&self, draft: &mut Draft<'_>, run: Run, state: RunState, reason: String) {
        let mut record = self.record(&draft.state);
        record.failures =
            if state == RunState::Succeeded { 0 } else { record.failures + u64::from(state.is_failure()) };
        draft.put_job(record);
        let unnotified = state.is_failure() && !self.spec.webhook.is_empty();
        let run = Run { state, reason, unnotified, ended_at: Some(draft.now.timestamp()), ..run };
        graph::pass_on(draft, &run);
        draft.put_run(run);
    }

    /// Deletes old runs from the job's history. The history limit applies separately to skipped runs. With a
    /// shared limit, a long run could cause so many skips that the long run itself would be pruned.
    fn prune(&self, draft: &mut Draft<'_>) {
        let (mut skipped, mut others) = (0, 0);
        for run in draft.state.runs_of(&self.service.id).iter().rev().filter(|run| run.state.has_ended()) {
            let newer = if run.state == RunState::Skipped { &mut skipped } else { &mut others };
            let stay = if *newer < self.spec.keep {
                self.spec.keep_for.max(MIN_RUN_RETENTION)
            } else {
                MIN_RUN_RETENTION
            };
            *newer += 1;
            if !run.unnotified && draft.passed(run.ended_at.map(Time::from), stay) {
                draft.delete(ObjectRef::Run(run.id.clone()));
            }
        }
    }
}

/// Requests that a run stop. It finishes once its tasks have exited.
fn stop(draft: &mut Draft<'_>, run: &Run, reason: String) {
    if run.state < RunState::Stopping {
        draft.put_run(Run { state: RunState::Stopping, reason, ..run.clone() });
    }
}
