//! Figures of jobs. There may be a hundred thousand, so only those in trouble are named.

use super::{Figure, NAMED, number};
use crate::daemon::Daemon;
use gantry_model::job::{RunState, TroubleKind};
use gantry_planner::job::troubles;

/// All of them; none on a worker.
pub fn figures(daemon: &Daemon) -> Vec<Figure> {
    let Some(state) = daemon.cluster.known_state() else { return Vec::new() };
    let troubles = troubles(&state, daemon.cluster.now());
    let with = |kind: &TroubleKind| {
        (kind.as_str(), number(troubles.iter().filter(|(_, has)| has.kind == *kind).count()))
    };
    let open = |which: &RunState| {
        (which.as_str(), number(state.open_runs().filter(|run| run.state == *which).count()))
    };
    let mut named = Figure::gauge("gantry_job_trouble", "1 for a job that is failing, stuck or late");
    let labels =
        troubles.iter().map(|(name, has)| vec![("name", name.clone()), ("trouble", has.kind.to_string())]);
    named.values.extend(labels.take(NAMED).map(|labels| (labels, 1.0)));
    vec![
        Figure::gauge("gantry_jobs", "Jobs").of(number(state.jobs().len())),
        Figure::gauge("gantry_jobs_in_trouble", "Jobs by what is wrong with them")
            .by("trouble", TroubleKind::ALL.iter().map(with)),
        Figure::gauge("gantry_job_open_runs", "Runs that have not ended, by their state")
            .by("state", RunState::ALL.iter().filter(|state| !state.has_ended()).map(open)),
        named,
    ]
}
