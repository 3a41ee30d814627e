//! User actions on jobs: run, rerun, stop, pause and resume.

use super::{Job, graph, stop};
use crate::change::Change;
use crate::draft::Draft;
use crate::error::ValidationError;
use crate::find;
use crate::ids::Ids;
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::job::{Cause, JobAction, JobRecord, PREFIX, Run, RunId, RunState, Shard};
use gantry_model::service::Service;
use jiff::Timestamp;
use std::sync::Arc;

/// Plans a user's action on a job. Returns the store changes and the IDs of the runs that the action creates
/// or stops. The tasks of those runs are created or stopped by the next planning pass.
///
/// # Errors
///
/// Fails if the job or run does not exist, the job's labels are invalid, the job cannot accept a new run, or
/// a rerun finds nothing that failed.
pub fn apply(
    state: &State,
    name: &str,
    action: JobAction,
    now: Timestamp,
) -> Result<(Vec<Change>, Vec<RunId>), ValidationError> {
    let (service, spec) = find::job(state, name)?;
    let job = Job { service: &service, spec };
    // No tasks are created here, so the seed does not matter.
    let mut ids = Ids::new([0; 32]);
    let mut draft = Draft::new(state, now, &mut ids);
    let record = job.record(state);
    let runs = match action {
        JobAction::Run => vec![request(&mut draft, &job, |run| run)?],
        JobAction::RunAlone => vec![request(&mut draft, &job, |run| Run { origin: None, ..run })?],
        JobAction::RunFailed(number) => repeat(&mut draft, state, &runs_to_repeat(state, name, number)?)?,
        JobAction::Stop(number) => {
            let mut runs = match number {
                Some(number) => vec![find::run(state, &service, Some(number))?],
                None => job.open(state),
            };
            runs.retain(|run| !run.state.has_ended());
            runs.iter().for_each(|run| stop(&mut draft, run, "stopped by a user".to_owned()));
            runs.iter().map(|run| run.id.clone()).collect()
        }
        JobAction::Pause | JobAction::Resume => {
            let paused = action == JobAction::Pause;
            if paused != record.paused {
                draft.put_job(JobRecord {
                    paused,
                    until: record.until.max(now),
                    next: None,
                    planned: None,
                    ..record
                });
            }
            if paused {
                skip_owed(&mut draft, &job, record.next)
            }
            Vec::new()
        }
    };
    Ok((draft.finish().changes, runs))
}

/// Immediately starts a run of a newly created job. If `node` is not empty, all shards of the run are pinned
/// to that node.
pub(crate) fn run_once(
    draft: &mut Draft<'_>,
    service: &Service,
    node: NodeId,
) -> Result<(), ValidationError> {
    let Some(job) = Job::from_service(&draft.state, service) else { return Ok(()) };
    let shards =
        job.spec.shards.iter().map(|shard| Shard { node_id: node.clone(), ..shard.clone() }).collect();
    request(draft, &job, |run| Run { shards, ..run })?;
    job.start_waiting(draft);
    Ok(())
}

/// Skips the runs that became due before the job was paused but have not started yet.
fn skip_owed(draft: &mut Draft<'_>, job: &Job<'_>, next: Option<Timestamp>) {
    for run in job
        .open(&draft.state)
        .iter()
        .filter(|run| run.state == RunState::Waiting && run.cause != Cause::Request)
    {
        job.skip(draft, Run::clone(run), "the job was paused".to_owned());
    }
    if let Some(due) = next.filter(|next| *next <= draft.now.timestamp()) {
        let run = job.new_run(draft, Cause::Schedule, due);
        job.skip(draft, run, "the job was paused before this overdue run could start. If later runs were also overdue, those runs were skipped too".to_owned());
    }
}

fn request(
    draft: &mut Draft<'_>,
    job: &Job<'_>,
    shape: impl FnOnce(Run) -> Run,
) -> Result<RunId, ValidationError> {
    if !job.spec.manual {
        return Err(ValidationError::Precondition(format!(
            "cannot run job {}: manual runs are turned off. To allow them, remove `manual: false` from its \
             Compose file, or the label {PREFIX}manual",
            job.service.spec.name
        )));
    }
    if let Some(reason) = job.obstacle(&draft.state) {
        let name = &job.service.spec.name;
        let hint = match (job.spec.is_stopped(), job.service.spec.mode.is_by_node()) {
            (true, true) => "compose start".to_owned(),
            (true, false) => format!("service scale {name}=1"),
            (false, _) => format!("job stop {name}"),
        };
        return Err(ValidationError::Precondition(format!(
            "cannot run job {name}: {reason} (see: gantry {hint})"
        )));
    }
    let run = shape(job.new_run(draft, Cause::Request, draft.now.timestamp()));
    let id = run.id.clone();
    job.admit(draft, run);
    Ok(id)
}

/// Returns the runs that [`JobAction::RunFailed`] repeats.
///
/// Considers the given run and all runs downstream of it, and selects the runs that failed or were stopped.
/// If one selected run is downstream of another selected run, returns only the upstream run.
///
/// # Errors
///
/// Fails if the job or run does not exist, or if neither the run nor any downstream run failed or was
/// stopped.
pub fn runs_to_repeat(
    state: &State,
    name: &str,
    number: Option<u64>,
) -> Result<Vec<Arc<Run>>, ValidationError> {
    let (service, _) = find::job(state, name)?;
    let top = find::run(state, &service, number)?;
    let is_part =
        |run: &Arc<Run>| top.origin.as_ref().map_or(run.id == top.id, |origin| graph::belongs(run, origin));
    let services = graph::with_all_followers(state, &service);
    let undone: Vec<(Job<'_>, Arc<Run>)> = services
        .iter()
        .filter_map(|service| {
            Job::from_service(state, service).zip(state.runs_of(&service.id).into_iter().rfind(is_part))
        })
        .filter(|(_, run)| run.state.is_failure() || run.state == RunState::Stopped)
        .collect();
    if undone.is_empty() {
        let reason = format!(
            "nothing failed in run {} of job {} or its downstream runs, so there is nothing to retry",
            top.number, top.job
        );
        return Err(ValidationError::Precondition(reason));
    }
    let is_topmost = |(job, run): &&(Job<'_>, Arc<Run>)| {
        let leaders = graph::leaders(state, &run.job, &job.spec);
        !undone.iter().any(|(_, other)| leaders.contains_key(&other.job))
    };
    Ok(undone.iter().filter(is_topmost).map(|(_, run)| Arc::clone(run)).collect())
}

/// Repeats these runs. Downstream jobs are triggered as usual.
fn repeat(draft: &mut Draft<'_>, state: &State, runs: &[Arc<Run>]) -> Result<Vec<RunId>, ValidationError> {
    runs.iter()
        .filter_map(|old| Some((Job::from_service(state, state.service(&old.job_id)?)?, old)))
        .map(|(job, old)| request(draft, &job, |new| again(&job, old, new)))
        .collect()
}

/// Builds a rerun of `old` for the same scheduled time, skipping the shards that succeeded.
fn again(job: &Job<'_>, old: &Run, new: Run) -> Run {
    let shard = |shard: &Shard| Shard {
        done_in: shard.done_in.or(shard.has_succeeded().then_some(old.number)),
        attempts: Vec::new(),
        // Use the current parameter, since a wrong one may have caused the failure.
        parameter: job
            .spec
            .shards
            .iter()
            .find(|now| now.name == shard.name)
            .unwrap_or(shard)
            .parameter
            .clone(),
        ..shard.clone()
    };
    let shards = old.shards.iter().map(shard).collect();
    Run { origin: old.origin.clone(), due: old.due, needs: old.needs.clone(), shards, ..new }
}
