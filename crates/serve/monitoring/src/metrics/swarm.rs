//! Swarm metrics. Each manager computes them from its local state, so they remain available without a leader.

use super::{Metric, bound, catalog, number};
use crate::Monitor;
use gantry_model::service::{Service, ServiceMode};
use gantry_model::task::TaskState;
use gantry_planner::State;
use gantry_planner::assignment::serves;
use gantry_planner::status::service_status;
use std::collections::BTreeMap;

/// Collects the swarm metrics. Returns an empty list on a worker.
pub fn metrics(monitor: &Monitor) -> Vec<Metric> {
    let (Some(state), Some(raft)) = (monitor.cluster.known_state(), monitor.cluster.log_state()) else {
        return Vec::new();
    };
    let mut nodes: BTreeMap<String, f64> = BTreeMap::new();
    for node in state.nodes().iter() {
        *nodes.entry(node.status.state.to_string()).or_default() += 1.0;
    }
    let mut tasks: BTreeMap<&str, f64> = BTreeMap::new();
    for task in state.tasks().iter().filter(|task| task.desired_state <= TaskState::Complete) {
        *tasks.entry(task.status.state.as_str()).or_default() += 1.0;
    }
    let paths =
        state.nodes().iter().map(|node| (node.description.hostname.clone(), number(node.paths.len())));
    let paths: BTreeMap<String, f64> = paths.collect();
    let mut metrics = vec![
        Metric::new(catalog::SWARM_NODES)
            .by("state", nodes.iter().map(|(state, count)| (state.as_str(), *count))),
        Metric::new(catalog::SWARM_SERVICES).with_value(number(state.services().iter().count())),
        Metric::new(catalog::SWARM_TASKS).by("state", tasks),
        Metric::new(catalog::SWARM_BROKEN_PATHS)
            .by("node", paths.iter().map(|(node, count)| (node.as_str(), *count))),
        Metric::new(catalog::RAFT_IS_LEADER).with_value(f64::from(u8::from(raft.leads))),
        Metric::new(catalog::RAFT_TERM).with_value(number(raft.term)),
        Metric::new(catalog::RAFT_LAST_INDEX).with_value(number(raft.last)),
        Metric::new(catalog::RAFT_APPLIED_INDEX).with_value(number(raft.applied)),
    ];
    metrics.extend(services(&state));
    let ages = gantry_planner::volume_standby::all(&state).filter_map(|item| {
        let age = monitor.cluster.now().duration_since(item.status.copied_at?.timestamp());
        Some((item.metadata.name.as_str(), age.as_secs_f64().max(0.0)))
    });
    metrics.push(Metric::new(catalog::VOLUME_STANDBY_AGE_SECONDS).by("volume", ages));
    metrics
}

/// Collects per-service metrics. If there are more than `MAX_LABELED_OBJECTS` services, some are omitted.
/// Services with missing tasks are included first, because alerting rules need their metrics.
fn services(state: &State) -> [Metric; 3] {
    let wanted = |service: &Service| match service.spec.mode {
        ServiceMode::Replicated { .. } => {
            let status = service_status(state, service);
            number(status.desired_tasks - status.finished_tasks)
        }
        _ => {
            let tasks = state.tasks_of_service(&service.id);
            number(tasks.filter(|task| task.desired_state <= TaskState::Running).count())
        }
    };
    let running = |service: &Service| {
        number(state.tasks_of_service(&service.id).filter(|task| serves(state, task)).count())
    };
    let mut all: Vec<(&str, f64, f64)> = state
        .persistent_services()
        .map(|service| (service.spec.name.as_str(), wanted(service), running(service)))
        .collect();
    all.sort_by_key(|(name, wanted, running)| (running >= wanted, *name));
    [
        bound(&mut all, catalog::SERVICES_OMITTED),
        Metric::new(catalog::SERVICE_TASKS_DESIRED)
            .by("service", all.iter().map(|(name, wanted, _)| (*name, *wanted))),
        Metric::new(catalog::SERVICE_TASKS_RUNNING)
            .by("service", all.iter().map(|(name, _, running)| (*name, *running))),
    ]
}
