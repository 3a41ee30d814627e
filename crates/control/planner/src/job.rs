//! The runs of jobs.
//!
//! | module | what it decides |
//! |---|---|
//! | `due` | which runs the clock asks for, and which were missed |
//! | `graph` | which runs follow those of other jobs |
//! | `shards` | the tasks of a run: retries, time limits, failover |
//! | `action` | what follows from a user's request |
//! | `view` | what clients see, and what is wrong with a job |
//!
//! A new run, its tasks and the job's next time are one batch, which names the version of the job's record. So a leader that
//! repeats a plan is refused, and one that dies leaves either all of it or nothing.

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

/// How many runs of a job may be open. Later ones wait in the job's record.
const MAX_OPEN_RUNS: usize = 100;
/// An ended run stays at least so long, for those who wait for it.
const MIN_RUN_RETENTION: Duration = Duration::from_secs(10);

/// A service that is a job, with its settings.
struct Job<'s> {
    service: &'s Service,
    spec: Arc<JobSpec>,
}

/// Whether there is such a job.
pub(crate) fn exists(state: &State, id: &ServiceId) -> bool {
    state.service(id).is_some_and(|service| is_job(&service.spec))
}

/// The scheduler for whose task a service stands.
pub(crate) fn scheduler_of(spec: &ServiceSpec) -> Option<&str> {
    spec.labels.get(SCHEDULER_LABEL).map(String::as_str)
}

/// Moves the runs of a service on, if it is a job.
pub(crate) fn reconcile(draft: &mut Draft<'_>, service: &Service) {
    let job = match &draft.state.labels(&service.id).job {
        Some(Ok(spec)) => Job { service, spec: Arc::clone(spec) },
        // The record and the runs stay as they are, so that the job continues once its labels are corrected.
        Some(Err(_)) => return,
        None => return forget(draft, &service.id),
    };
    // Runs end first, so that they are not in the way of new ones.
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
    // The task of an outside scheduler is nothing but its run.
    let has_run = || job.record(&draft.state).runs > 0 && draft.state.runs_of(&service.id).is_empty();
    if scheduler_of(&service.spec).is_some() && has_run() {
        draft.delete(ObjectRef::Service(service.id.clone()));
    }
}

/// Removes the runs of a service that is gone, or is no job any more.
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
    /// Returns `None` if the stored service is not a job, or if its labels do not parse.
    fn from_service(state: &State, service: &'s Service) -> Option<Self> {
        Some(Self { service, spec: Arc::clone(state.labels(&service.id).valid_job()?) })
    }

    fn record(&self, state: &State) -> JobRecord {
        match state.jobs.get(self.service.id.as_str()) {
            Some(record) => JobRecord::clone(record),
            None => JobRecord { id: self.service.id.clone(), ..JobRecord::default() },
        }
    }

    /// The runs that have not ended, the oldest first.
    fn open(&self, state: &State) -> Vec<Arc<Run>> {
        let mut runs = state.runs_of(&self.service.id);
        runs.retain(|run| !run.state.has_ended());
        runs
    }

    /// The open runs with which a new one would overlap.
    fn busy(&self, state: &State) -> Vec<Arc<Run>> {
        let mut runs = self.open(state);
        runs.retain(|run| run.state != RunState::Blocked);
        runs
    }

    /// A run with the next number. It is not in the store yet.
    fn new_run(&self, draft: &mut Draft<'_>, cause: Cause, due: Timestamp) -> Run {
        let record = self.record(&draft.state);
        let number = record.runs + 1;
        draft.put_job(JobRecord { runs: number, ..record });
        let (job_id, job) = (self.service.id.clone(), self.service.spec.name.clone());
        let id = RunId::new(&job_id, number);
        Run { origin: Some(id.clone()), id, job_id, job, number, cause, due, ready_at: due, ..Run::default() }
    }

    /// Why the job takes no new run now, if it is so.
    fn obstacle(&self, state: &State) -> Option<String> {
        let busy = self.busy(state);
        match busy.first() {
            _ if self.spec.is_stopped() => Some("the service is stopped".to_owned()),
            Some(run) if self.spec.overlap == Overlap::Skip => {
                Some(format!("run {} has not ended", run.number))
            }
            _ => (busy.len() >= MAX_OPEN_RUNS).then(|| format!("{MAX_OPEN_RUNS} runs are open")),
        }
    }

    /// Lets a run wait for its turn.
    fn admit(&self, draft: &mut Draft<'_>, run: Run) {
        if self.spec.overlap == Overlap::Replace {
            for old in self.busy(&draft.state) {
                stop(draft, &old, format!("run {} replaces it", run.number));
            }
        }
        draft.put_run(Run { state: RunState::Waiting, reason: String::new(), ..run });
    }

    fn start_waiting(&self, draft: &mut Draft<'_>) {
        let busy = self.busy(&draft.state);
        let mut ahead = busy.iter().find(|run| run.state != RunState::Waiting).map(|run| run.number);
        for run in busy.iter().filter(|run| run.state == RunState::Waiting) {
            match ahead.filter(|_| self.spec.overlap != Overlap::Allow) {
                _ if self.is_overdue(draft, run) => {
                    self.miss(draft, Run::clone(run), "its turn did not come")
                }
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
        let reason = format!("it did not start within {}: {cause}", duration::format(self.spec.deadline));
        self.end(draft, run, RunState::Missed, reason);
    }

    /// Leaves out a run because another one does its work. Other jobs follow that one.
    fn skip(&self, draft: &mut Draft<'_>, run: Run, reason: String) {
        self.end(draft, Run { origin: None, ..run }, RunState::Skipped, reason);
    }

    /// Ends a run, and tells the jobs that follow.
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

    /// Deletes old runs. Skipped ones are counted apart, or they would push out the run that was in their way.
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

/// Tells an open run to stop. It ends when its tasks have.
fn stop(draft: &mut Draft<'_>, run: &Run, reason: String) {
    if run.state < RunState::Stopping {
        draft.put_run(Run { state: RunState::Stopping, reason, ..run.clone() });
    }
}
