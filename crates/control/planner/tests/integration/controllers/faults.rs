//! Faults pause and kill the tasks of the autoscaled service `web`. They act only within their rounds and
//! budgets, end when they are stopped, and kill once per round, even if the leader changes within it.

use super::{Cluster, NODES, Scenario};
use crate::world::node;
use gantry_model::fault::{Injection, NodeInventory, ObservedContainer};
use gantry_model::id::{NodeId, ResourceId, TaskId};
use gantry_model::task::TaskState;
use gantry_planner::Change;
use gantry_planner::fault::{self, ClusterSnapshot, FaultPolicy, FaultStatus};
use jiff::SignedDuration;
use std::collections::{BTreeMap, BTreeSet};

/// The schedule of every fault, in seconds. A round is long enough for a killed task to be replaced.
const ROUND: u64 = 15;
const EVERY: u64 = 20;
const DURATION: u64 = 40;
/// The time from one fault to the next.
const INTERVAL: u64 = 50;
const MAX_VICTIMS: usize = 2;

/// Simulated node state and test bookkeeping. The controller's decision itself is stateless.
#[derive(Default)]
pub struct Faults {
    /// Active pause injections by node.
    paused: BTreeMap<NodeId, Vec<Injection>>,
    is_stopped: bool,
    killed_rounds: BTreeSet<(ResourceId, u64)>,
}

impl Faults {
    /// Builds inventories without past injections, as after a daemon restart, so that only the store prevents
    /// a second kill.
    fn inventories(&self, cluster: &Cluster) -> BTreeMap<NodeId, NodeInventory> {
        let inventory = |id: NodeId| {
            let containers = cluster.world.agents[&id].containers.iter();
            let containers =
                containers.filter(|(_, state)| **state == TaskState::Running).map(|(task, _)| {
                    let (name, task) = (task.to_string(), Some(task.clone()));
                    let id = gantry_model::id::ReportedContainerId::parse(&name).unwrap();
                    ObservedContainer { name, id, task, is_healthy: true, ..Default::default() }
                });
            let injections = self.paused.get(&id).cloned().unwrap_or_default();
            (id, NodeInventory { containers: containers.collect(), injections, ..Default::default() })
        };
        (1..=NODES).filter(|number| cluster.is_connected(*number)).map(node).map(inventory).collect()
    }

    fn check(&self, cluster: &Cluster, injections: &[&Injection]) {
        let (age, second) = (cluster.second % INTERVAL, cluster.second);
        assert!(injections.len() <= MAX_VICTIMS, "too many victims at second {second}: {injections:#?}");
        for injection in injections {
            assert!(!self.is_stopped, "a stopped fault acts at second {second}");
            assert!(
                age < DURATION && age % EVERY < ROUND,
                "a fault acts outside its rounds at second {second}"
            );
            let left = SignedDuration::from_secs((ROUND - age % EVERY).cast_signed());
            assert_eq!(injection.ends_at, cluster.world.now + left, "it must end with its round");
            let round = (injection.fault.clone(), injection.round);
            assert!(!self.killed_rounds.contains(&round), "a round kills again at second {second}");
        }
    }
}

fn update_status(cluster: &mut Cluster, name: &str, change: impl FnOnce(&mut FaultStatus)) {
    let stored = cluster.world.state.resources().get::<FaultPolicy>(name).expect("the fault");
    let mut status = stored.status.clone();
    change(&mut status);
    let change = Change::write(stored.raw.with_status(&status));
    cluster.world.write(vec![change]);
}

impl Scenario for Faults {
    fn expected_events(&self) -> &'static [&'static str] {
        &["faults: paused", "faults: killed", "faults: stopped", "faults: new leader after a kill"]
    }

    fn step(&mut self, cluster: &mut Cluster) {
        let (number, age, now) = (cluster.second / INTERVAL, cluster.second % INTERVAL, cluster.world.now);
        let (name, kills) = (format!("f{number}"), number % 2 == 1);
        if age == 0 {
            let effect = if kills { "kill=KILL" } else { "pause=true" };
            let schedule = format!("for={ROUND}s|every={EVERY}s|duration={DURATION}s");
            let settings = format!("target=service=web|max={MAX_VICTIMS}|{effect}|{schedule}");
            cluster.world.put("fault", &name, &settings).expect("a valid fault");
            self.is_stopped = false;
        }
        let id =
            cluster.world.state.resources().get::<FaultPolicy>(&name).expect("the fault").metadata.id.clone();
        let mut inventories = self.inventories(cluster);
        if !self.paused.is_empty() && cluster.one_in(30) {
            inventories.get_mut(&node(cluster.leader)).expect("the leader answers").stopped.push(id.clone());
            self.is_stopped = true;
            cluster.record("faults: stopped", true);
        }

        let faults = fault::active(&cluster.world.state, &inventories, now);
        let decision = fault::decide(&ClusterSnapshot::new(&cluster.world.state, &inventories), &faults, now);

        assert!(age < DURATION || faults.is_empty(), "a fault outlasts its duration: {faults:#?}");
        let injections: Vec<&Injection> = decision.injections.values().flatten().collect();
        self.check(cluster, &injections);
        let has_killed = age % EVERY < ROUND && self.killed_rounds.contains(&(id, age / EVERY + 1));
        cluster.record("faults: new leader after a kill", cluster.term_age() == 0 && has_killed);
        cluster.record(if kills { "faults: killed" } else { "faults: paused" }, !injections.is_empty());

        for fault in faults.iter().filter(|fault| fault.stopped_at.is_some()) {
            update_status(cluster, &fault.spec.name, |status| status.stopped_at = fault.stopped_at);
        }
        for (_, round) in &decision.to_store {
            update_status(cluster, &name, |status| status.last_round = *round);
        }
        if !kills {
            self.paused = decision.injections;
            return;
        }
        for (node, injections) in decision.injections {
            let agent = cluster.world.agents.get_mut(&node).expect("the agent");
            for injection in injections {
                let task = TaskId::parse(&injection.victim.name).expect("a task id");
                agent.containers.insert(task, TaskState::Failed);
                self.killed_rounds.insert((injection.fault, injection.round));
            }
        }
    }
}
