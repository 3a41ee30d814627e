//! Swarm metrics. Each manager computes them from its local state, so they remain available without a leader.

use super::{Metric, bound, number};
use crate::Monitor;
use gantry_model::service::{Service, ServiceMode};
use gantry_model::task::TaskState;
use gantry_planner::State;
use gantry_planner::assignment::serves;
use gantry_planner::status::service_status;
use std::collections::BTreeMap;

/// Collects the swarm metrics. Returns none on a worker.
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
        Metric::gauge("gantry_swarm_nodes", "Number of cluster nodes, by state")
            .by("state", nodes.iter().map(|(state, count)| (state.as_str(), *count))),
        Metric::gauge("gantry_swarm_services", "Number of services in the cluster")
            .with_value(number(state.services().iter().count())),
        Metric::gauge(
            "gantry_swarm_tasks",
            "Number of tasks that are meant to run or have completed, by current state",
        )
        .by("state", tasks),
        Metric::gauge("gantry_swarm_broken_paths", "Number of broken network paths to other nodes, by node")
            .by("node", paths.iter().map(|(node, count)| (node.as_str(), *count))),
        Metric::gauge("gantry_raft_is_leader", "Whether this manager is the leader (1) or not (0)")
            .with_value(f64::from(u8::from(raft.leads))),
        Metric::gauge("gantry_raft_term", "Current Raft term").with_value(number(raft.term)),
        Metric::gauge("gantry_raft_last_index", "Index of the last entry in this manager's Raft log")
            .with_value(number(raft.last)),
        Metric::gauge(
            "gantry_raft_applied_index",
            "Index of the last Raft log entry applied by this manager",
        )
        .with_value(number(raft.applied)),
    ];
    metrics.extend(services(&state));
    metrics
}

/// Collects per-service metrics. Above the cardinality limit, services with missing tasks take priority,
/// because alerts depend on them.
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
        bound(&mut all, "gantry_services_left_out"),
        Metric::gauge("gantry_service_tasks_wanted", "Desired number of tasks for the service")
            .by("service", all.iter().map(|(name, wanted, _)| (*name, *wanted))),
        Metric::gauge("gantry_service_tasks_running", "Number of running tasks for the service")
            .by("service", all.iter().map(|(name, _, running)| (*name, *running))),
    ]
}
