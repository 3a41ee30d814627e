//! A report: what a scheduler hears of one of its tasks. It follows from the run of the task's job.
//!
//! ```text
//! pending ─► starting ─► running ─► finished | failed | killed | lost
//! ```

use super::job_name;
use crate::error::ValidationError;
use crate::job::{self, scheduler_of};
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::job::{Attempt, AttemptState, RunState};
use gantry_model::service::Service;
use serde::Serialize;
use std::sync::Arc;

/// How far a task is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Progress {
    /// It waits for its room.
    Pending,
    /// Its node prepares it.
    Starting,
    /// Its program runs.
    Running,
    /// Its program has ended without an error.
    Finished,
    /// Its program has failed, has taken too long, or could not be started.
    Failed,
    /// Somebody has stopped it.
    Killed,
    /// It got no room, had to give it back, or its node is gone. Another try may succeed.
    Lost,
}

impl Progress {
    /// Whether nothing follows.
    pub fn has_ended(self) -> bool {
        self > Self::Running
    }
}

/// The state of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Report {
    /// The name that the scheduler has given it.
    pub name: String,
    /// The name of its job, which has its log.
    pub job: String,
    /// How far it is.
    pub state: Progress,
    /// Its node, once it has one.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The exit code of its program.
    pub exit_code: Option<i64>,
    /// What it waits for, or why it has not finished.
    pub reason: String,
}

impl Report {
    /// The report about a service, if that stands for a task of this scheduler.
    pub(super) fn for_service(state: &State, scheduler: &str, service: &Service) -> Option<Self> {
        let job = &service.spec.name;
        let name = job
            .strip_prefix(scheduler_of(&service.spec).filter(|own| *own == scheduler)?)?
            .strip_prefix('_')?;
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
            // The task has ended, but the next plan says how.
            _ => Progress::Running,
        };
        let exit_code = exit_code.filter(|_| state.has_ended());
        Some(Self { name: name.to_owned(), job: job.clone(), state, node_id, exit_code, reason: run.reason })
    }
}

/// The states of all tasks of a scheduler, by name.
pub fn reports(state: &State, scheduler: &str) -> Vec<Report> {
    let mut all: Vec<Report> =
        state.services().iter().filter_map(|job| Report::for_service(state, scheduler, job)).collect();
    all.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    all
}

/// Finds a task of a scheduler: its job, and its state.
pub fn find_task(
    state: &State,
    scheduler: &str,
    task: &str,
) -> Result<(Arc<Service>, Report), ValidationError> {
    let job = state.service_named(&job_name(scheduler, task));
    job.and_then(|job| Some((Arc::clone(job), Report::for_service(state, scheduler, job)?))).ok_or_else(
        || ValidationError::NotFound { kind: "task", name: format!("{task} of scheduler {scheduler}") },
    )
}
