//! Figures of the swarm. Each manager has them, from what it knows itself, so they stay when there is no leader.

use super::{Figure, bound, number};
use crate::daemon::Daemon;
use gantry_model::service::{Service, ServiceMode};
use gantry_model::task::TaskState;
use gantry_planner::State;
use gantry_planner::assignment::serves;
use std::collections::BTreeMap;

/// All of them; none on a worker.
pub fn figures(daemon: &Daemon) -> Vec<Figure> {
    let (Some(state), Some(raft)) = (daemon.cluster.known_state(), daemon.cluster.log_state()) else {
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
    let mut figures = vec![
        Figure::gauge("gantry_swarm_nodes", "Nodes by their state")
            .by("state", nodes.iter().map(|(state, count)| (state.as_str(), *count))),
        Figure::gauge("gantry_swarm_services", "Services").of(number(state.services().iter().count())),
        Figure::gauge(
            "gantry_swarm_tasks",
            "Tasks that are meant to run or have done their work, by their state",
        )
        .by("state", tasks),
        Figure::gauge("gantry_swarm_broken_paths", "Paths to other nodes that do not work, by node")
            .by("node", paths.iter().map(|(node, count)| (node.as_str(), *count))),
        Figure::gauge("gantry_raft_is_leader", "1 on the manager that leads")
            .of(f64::from(u8::from(raft.leads))),
        Figure::gauge("gantry_raft_term", "The term of the managers' log").of(number(raft.term)),
        Figure::gauge("gantry_raft_last_index", "The newest entry of this manager's log")
            .of(number(raft.last)),
        Figure::gauge("gantry_raft_applied_index", "The newest entry that this manager has applied")
            .of(number(raft.applied)),
    ];
    figures.extend(services(&state));
    figures
}

/// Of too many services, those that lack tasks are named first: alerts are about them.
fn services(state: &State) -> [Figure; 3] {
    let wanted = |service: &Service| match service.spec.mode {
        ServiceMode::Replicated { replicas } => number(service.replicas().unwrap_or(replicas)),
        _ => {
            let tasks = state.tasks_of_service(&service.id);
            number(tasks.filter(|task| task.desired_state <= TaskState::Running).count())
        }
    };
    let running = |service: &Service| {
        number(state.tasks_of_service(&service.id).filter(|task| serves(state, task)).count())
    };
    let mut all: Vec<(&str, f64, f64)> = state
        .standing_services()
        .map(|service| (service.spec.name.as_str(), wanted(service), running(service)))
        .collect();
    all.sort_by_key(|(name, wanted, running)| (running >= wanted, *name));
    [
        bound(&mut all, "gantry_services_left_out"),
        Figure::gauge("gantry_service_tasks_wanted", "Tasks that a service shall have")
            .by("service", all.iter().map(|(name, wanted, _)| (*name, *wanted))),
        Figure::gauge("gantry_service_tasks_running", "Tasks of a service that run")
            .by("service", all.iter().map(|(name, _, running)| (*name, *running))),
    ]
}
