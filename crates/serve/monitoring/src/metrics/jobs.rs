//! Job metrics. A cluster may have 100,000 jobs, so per-job series are exported only for jobs that are
//! failing, stuck or late.

use super::{MAX_LABELED_OBJECTS, Metric, catalog, number};
use crate::Monitor;
use gantry_model::job::{JobProblemKind, RunState};
use gantry_planner::job::problems;

/// Collects the job metrics. Returns an empty list on a worker.
pub fn metrics(monitor: &Monitor) -> Vec<Metric> {
    let Some(state) = monitor.cluster.known_state() else { return Vec::new() };
    let troubles = problems(&state, monitor.cluster.now());
    let with = |kind: &JobProblemKind| {
        (kind.as_str(), number(troubles.iter().filter(|(_, has)| has.kind == *kind).count()))
    };
    let open = |which: &RunState| {
        (which.as_str(), number(state.open_runs().filter(|run| run.state == *which).count()))
    };
    let mut named = Metric::new(catalog::JOB_TROUBLE);
    let labels =
        troubles.iter().map(|(name, has)| vec![("name", name.clone()), ("trouble", has.kind.to_string())]);
    named.values.extend(labels.take(MAX_LABELED_OBJECTS).map(|labels| (labels, 1.0)));
    vec![
        Metric::new(catalog::JOBS).with_value(number(state.jobs().len())),
        Metric::new(catalog::JOBS_IN_TROUBLE).by("trouble", JobProblemKind::ALL.iter().map(with)),
        Metric::new(catalog::JOB_OPEN_RUNS)
            .by("state", RunState::ALL.iter().filter(|state| !state.has_ended()).map(open)),
        named,
    ]
}
