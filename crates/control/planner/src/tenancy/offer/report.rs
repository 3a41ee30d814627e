//! Task status reports for external schedulers, derived from the run of each task's job.
//!
//! ```text
//! pending ─► starting ─► running ─► finished | failed | killed | lost
//! ```

use super::job_name;
use crate::error::ValidationError;
use crate::job::{self, scheduler_of};
use crate::state::State;
use gantry_model::job::{Attempt, AttemptState, RunState};
use gantry_model::offer::{Progress, Report};
use gantry_model::service::Service;
use std::sync::Arc;

/// Returns the task report for `service`, or `None` if it does not belong to `scheduler`.
pub(super) fn report(state: &State, scheduler: &str, service: &Service) -> Option<Report> {
    let job = &service.spec.name;
    let name =
        job.strip_prefix(scheduler_of(&service.spec).filter(|own| *own == scheduler)?)?.strip_prefix('_')?;
    let run = job::run_view(state, state.runs_of(&service.id).last()?);
    let Attempt { task_id, node_id, state: attempt, exit_code, .. } =
        run.attempts().last().cloned().unwrap_or_default();
    let state = match (run.state, attempt) {
        (RunState::Succeeded, _) | (RunState::Stopped, AttemptState::Succeeded) => Progress::Finished,
        (RunState::Stopped, _) => Progress::Killed,
        (RunState::Failed, AttemptState::Failed) if !task_id.is_empty() => Progress::Failed,
        (run, _) if run.has_ended() => Progress::Lost,
        _ if node_id.is_empty() => Progress::Pending,
        (_, AttemptState::Pending) => Progress::Starting,
        // An exited task stays `Running` until the next plan records its outcome.
        _ => Progress::Running,
    };
    let exit_code = exit_code.filter(|_| state.has_ended());
    Some(Report { name: name.to_owned(), job: job.clone(), state, node_id, exit_code, reason: run.reason })
}

/// Returns the reports for all of a scheduler's tasks, sorted by name.
pub fn reports(state: &State, scheduler: &str) -> Vec<Report> {
    let mut all: Vec<Report> =
        state.services().iter().filter_map(|job| report(state, scheduler, job)).collect();
    all.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    all
}

/// Finds a scheduler's task and returns its job and report.
///
/// # Errors
///
/// Returns [`ValidationError::NotFound`] if the scheduler has no such task.
pub fn find_task(
    state: &State,
    scheduler: &str,
    task: &str,
) -> Result<(Arc<Service>, Report), ValidationError> {
    let job = state.service_named(&job_name(scheduler, task));
    job.and_then(|job| Some((Arc::clone(job), report(state, scheduler, job)?))).ok_or_else(|| {
        ValidationError::NotFound { kind: "task", name: format!("{task} of scheduler {scheduler}") }
    })
}
