//! Figures of the swarm. Each manager has them, from what it knows itself, so they stay when there is no leader.

use super::{Metric, bound, number};
use crate::Monitor;
use gantry_model::service::{Service, ServiceMode};
use gantry_model::task::TaskState;
use gantry_planner::State;
use gantry_planner::assignment::serves;
use gantry_planner::status::service_status;
use std::collections::BTreeMap;

/// All of them; none on a worker.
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
        Metric::gauge("gantry_swarm_nodes", "Nodes by their state")
            .by("state", nodes.iter().map(|(state, count)| (state.as_str(), *count))),
        Metric::gauge("gantry_swarm_services", "Services")
            .with_value(number(state.services().iter().count())),
        Metric::gauge(
            "gantry_swarm_tasks",
            "Tasks that are meant to run or have done their work, by their state",
        )
        .by("state", tasks),
        Metric::gauge("gantry_swarm_broken_paths", "Paths to other nodes that do not work, by node")
            .by("node", paths.iter().map(|(node, count)| (node.as_str(), *count))),
        Metric::gauge("gantry_raft_is_leader", "1 on the manager that leads")
            .with_value(f64::from(u8::from(raft.leads))),
        Metric::gauge("gantry_raft_term", "The term of the managers' log").with_value(number(raft.term)),
        Metric::gauge("gantry_raft_last_index", "The newest entry of this manager's log")
            .with_value(number(raft.last)),
        Metric::gauge("gantry_raft_applied_index", "The newest entry that this manager has applied")
            .with_value(number(raft.applied)),
    ];
    metrics.extend(services(&state));
    metrics
}

/// Of too many services, those that lack tasks are named first: alerts are about them.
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
        Metric::gauge("gantry_service_tasks_wanted", "Tasks that a service shall have")
            .by("service", all.iter().map(|(name, wanted, _)| (*name, *wanted))),
        Metric::gauge("gantry_service_tasks_running", "Tasks of a service that run")
            .by("service", all.iter().map(|(name, _, running)| (*name, *running))),
    ]
}
