//! Dependencies between jobs. A downstream job runs after every upstream job in its `after` list has finished
//! a run. The code calls upstream jobs "leaders" and downstream jobs "followers".
//!
//! Each downstream job has a blocked run that collects the upstream results. The batch that finishes an
//! upstream run also records the result in those blocked runs. If the results do not meet a downstream run's
//! conditions, that run is skipped. The skip is then passed further downstream like any other result.

use super::Job;
use crate::draft::Draft;
use crate::state::State;
use gantry_model::job::{Cause, Dependency, JobSpec, Run, RunId, RunState, UpstreamRun};
use gantry_model::service::Service;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Interval at which a blocked run rechecks whether upstream jobs have finished.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the jobs that depend directly on job `name`.
pub fn followers(state: &State, name: &str) -> Vec<Arc<Service>> {
    let alike = state.indexes.followers.get(name).iter().filter_map(|id| state.service(id));
    // Another team may have taken the name.
    let team = state.service_named(name).map(|leader| &leader.spec.task_template.owner);
    let own = alike.filter(|other| team.is_none_or(|team| other.spec.task_template.owner == *team));
    own.filter(|other| after(state, other).any(|leader| leader == name)).cloned().collect()
}

fn after<'s>(state: &'s State, service: &Service) -> impl Iterator<Item = &'s str> + use<'s> {
    state.settings(&service.id).dependencies().map(|leader| leader.job.as_str())
}

/// Returns all jobs that the job `name` depends on, directly or indirectly. Each upstream job maps to the
/// next job on the dependency path to `name`. For example, if `c` depends on `b` and `b` depends on `a`, the
/// result for `c` is `{a: b, b: c}`.
pub(crate) fn leaders(state: &State, name: &str, spec: &JobSpec) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut left: Vec<_> = spec.after.iter().map(|leader| (leader.job.clone(), name.to_owned())).collect();
    while let Some((leader, follower)) = left.pop() {
        if let Entry::Vacant(place) = found.entry(leader.clone()) {
            let known = state.service_named(&leader).filter(|_| leader != name);
            left.extend(
                known
                    .into_iter()
                    .flat_map(|known| after(state, known))
                    .map(|above| (above.to_owned(), leader.clone())),
            );
            place.insert(follower);
        }
    }
    found
}

/// Returns a dependency cycle through job `name`, if one exists.
pub(crate) fn find_cycle<'n>(name: &'n str, leaders: &'n BTreeMap<String, String>) -> Option<Vec<&'n str>> {
    let mut way = vec![name, leaders.get(name)?];
    while let Some(last) = way.last().filter(|last| **last != name) {
        way.push(leaders.get(*last)?);
    }
    way.reverse();
    Some(way)
}

/// Returns a job and all of its transitive downstream jobs.
pub(super) fn with_all_followers(state: &State, service: &Arc<Service>) -> Vec<Arc<Service>> {
    let (mut all, mut seen) = (Vec::new(), BTreeSet::new());
    let mut left = vec![Arc::clone(service)];
    while let Some(service) = left.pop() {
        if seen.insert(service.id.clone()) {
            left.extend(followers(state, &service.spec.name));
            all.push(service);
        }
    }
    all
}

/// Returns whether `run` is part of the chain of runs started by `origin`.
pub(super) fn belongs(run: &Run, origin: &RunId) -> bool {
    run.origin.as_ref() == Some(origin) || run.needs.iter().any(|need| need.origin == *origin)
}

/// Records a finished run in each downstream job.
pub(super) fn pass_on(draft: &mut Draft<'_>, ended: &Run) {
    let Some(origin) = &ended.origin else { return };
    for service in followers(&draft.state, &ended.job) {
        let Some(job) = Job::from_service(&draft.state, &service) else { continue };
        let runs = draft.state.runs_of(&service.id);
        // With several upstream jobs, only the newest run of each counts, so a more frequent one builds no
        // backlog.
        let blocked = runs.iter().find(|run| run.state == RunState::Blocked && job.spec.after.len() > 1);
        let mut run = match blocked {
            Some(run) => Run::clone(run),
            None => {
                // When rerunning from a failure, reuse the results of the other upstream jobs.
                let earlier = runs.iter().rev().find(|run| belongs(run, origin));
                let needs = earlier.map(|run| run.needs.clone()).unwrap_or_default();
                Run { state: RunState::Blocked, needs, ..job.new_run(draft, Cause::Dependency, ended.due) }
            }
        };
        run.needs.retain(|need| need.job != ended.job);
        run.needs.push(UpstreamRun {
            job: ended.job.clone(),
            run: ended.number,
            origin: origin.clone(),
            state: ended.state,
        });
        draft.put_run(Run { origin: Some(origin.clone()), due: ended.due, reason: String::new(), ..run });
    }
}

/// Unblocks a run once all of its upstream jobs have finished.
pub(super) fn release(draft: &mut Draft<'_>, job: &Job<'_>, run: Run) {
    let need = |leader: &Dependency| run.needs.iter().find(|need| need.job == leader.job);
    let lacking = job.spec.after.iter().find(|leader| need(leader).is_none());
    if let Some(leader) = lacking.map(|leader| leader.job.clone()).or_else(|| still_running(draft, job, &run))
    {
        return draft.put_run(Run { reason: format!("waiting for job {leader}"), ..run });
    }
    let unmet = job.spec.after.iter().find_map(|leader| need(leader).filter(|need| !need.meets(leader.on)));
    let unmet =
        unmet.map(|need| format!("run {} of job {} finished with state {}", need.run, need.job, need.state));
    let paused = || job.record(&draft.state).paused.then(|| "the job is paused".to_owned());
    match (unmet.or_else(paused), job.obstacle(&draft.state)) {
        (Some(reason), _) => job.end(draft, run, RunState::Skipped, reason),
        (None, Some(reason)) if job.spec.is_stopped() => job.end(draft, run, RunState::Skipped, reason),
        (None, Some(reason)) => job.skip(draft, run, reason),
        (None, None) => job.admit(draft, Run { ready_at: draft.now.timestamp(), ..run }),
    }
}

/// If an upstream job has an unfinished run with the same scheduled time as `run`, returns that job's name.
/// Any result that `run` has already received from that branch of the dependency graph is then out of date.
fn still_running(draft: &mut Draft<'_>, job: &Job<'_>, run: &Run) -> Option<String> {
    if job.spec.after.len() < 2 {
        return None;
    }
    let state = &draft.state;
    let works = |name: &String| {
        let runs = state.service_named(name).map(|leader| state.runs_of(&leader.id)).unwrap_or_default();
        runs.iter().any(|other| !other.state.has_ended() && other.due == run.due)
    };
    let found = leaders(state, &run.job, &job.spec).into_keys().find(works)?;
    // Poll, because removing the upstream job would not notify this one.
    let step = POLL_INTERVAL.as_secs().cast_signed();
    let soon = jiff::Timestamp::from_second((draft.now.timestamp().as_second() / step + 1) * step);
    draft.wake(soon.ok()?.into());
    Some(found)
}
