//! Daemons and machines fail, and clocks drift. A node is marked down only after it has missed its heartbeats
//! or has died, and is fenced only after its lease has run out, including a lease from a deposed leader.

use super::{Cluster, NODES, Scenario};
use crate::world::{World, node, replicated};
use gantry_model::job::SINGLETON_LABEL;
use gantry_model::node::NodeState;
use gantry_model::task::TaskState;
use gantry_planner::failure_detector::{Evidence, FailureDetector, is_late};
use gantry_planner::{clock, lease};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Heartbeat period in seconds, the unit of all times in this module.
const HEARTBEAT: u64 = 2;
const ELECTION_TIMEOUT: u64 = 2;
const LEASE: u64 = lease::LEASE_DURATION.as_secs();

/// A node's actual state, hidden from the leader.
#[derive(Default)]
struct Machine {
    outage_end: u64,
    /// Whether the whole machine is down during the outage, not just the daemon.
    is_dead: bool,
    last_heartbeat: u64,
    lease_end: u64,
    skew_millis: i64,
}

pub struct NodeHealth {
    machines: BTreeMap<usize, Machine>,
    /// The leader at the last step.
    leader: usize,
    detector: FailureDetector,
    /// Time of each node's last heartbeat and lease renewal under this leader.
    heard: BTreeMap<usize, u64>,
}

impl NodeHealth {
    pub fn new(world: &mut World) -> Self {
        let mut spec = replicated("singleton", 3);
        spec.labels.insert(SINGLETON_LABEL.into(), "true".into());
        world.create(spec);
        let machines = (1..=NODES).map(|number| (number, Machine { lease_end: LEASE, ..Machine::default() }));
        Self {
            machines: machines.collect(),
            leader: 1,
            detector: FailureDetector::default(),
            heard: BTreeMap::new(),
        }
    }

    fn start_outage(&mut self, cluster: &mut Cluster, number: usize) -> &mut Machine {
        cluster.world.agents.get_mut(&node(number)).expect("the agent").cut_off = true;
        let machine = self.machines.get_mut(&number).expect("the machine");
        machine.outage_end = cluster.second + 2 + cluster.rng.roll(40);
        machine.is_dead = cluster.one_in(2);
        machine
    }

    fn is_dead(&self, number: usize, second: u64) -> bool {
        self.machines[&number].is_dead && second < self.machines[&number].outage_end
    }

    /// Sends each node's heartbeat, or kills its singletons if the lease has expired.
    fn run_nodes(&mut self, cluster: &mut Cluster) {
        let (second, world) = (cluster.second, &mut cluster.world);
        for (&number, machine) in &mut self.machines {
            let id = node(number);
            if second >= machine.outage_end && (second + number as u64).is_multiple_of(HEARTBEAT) {
                (machine.last_heartbeat, machine.lease_end) = (second, second + LEASE);
                self.heard.insert(number, second);
                if world.agents[&id].cut_off {
                    world.regain(number);
                }
            } else if second >= machine.lease_end {
                for (task, state) in &mut world.agents.get_mut(&id).expect("the agent").containers {
                    if !state.is_terminal() && world.state.task(task).is_some_and(|task| task.spec.singleton)
                    {
                        *state = TaskState::Shutdown;
                    }
                }
            }
        }
    }

    /// Builds reachability reports, occasionally listing a healthy node as unreachable for one check.
    fn evidence(&self, cluster: &mut Cluster) -> Evidence {
        let (second, follower) = (cluster.second, cluster.some_follower());
        let has_glitch = second.is_multiple_of(7) && self.machines[&follower].outage_end + HEARTBEAT < second;
        let is_silent = |number: &usize| self.is_dead(*number, second) || has_glitch && *number == follower;
        let silent: BTreeSet<_> = (1..=NODES).filter(is_silent).map(node).collect();
        let heard = (1..=NODES).filter(|number| cluster.is_connected(*number) && !is_silent(number));
        let heard: BTreeSet<_> = heard.map(node).collect();
        let silent_for = heard.iter().map(|witness| (witness.clone(), silent.clone())).collect();
        Evidence { leader: node(cluster.leader), heard, silent_for }
    }

    fn check_node(&self, cluster: &mut Cluster, number: usize, is_found_dead: bool) {
        let (id, machine, second) = (node(number), &self.machines[&number], cluster.second);
        let status = cluster.world.state.node(&id).expect("the node").status.clone();
        let silent = self.heard.get(&number).map(|heard| Duration::from_secs(second - heard));
        let term_age = Duration::from_secs(cluster.term_age());
        let missed = second - machine.last_heartbeat;
        if is_found_dead {
            assert!(self.is_dead(number, second), "{id} is alive at second {second}");
            if !status.gone {
                cluster.world.change_node(number, |node| {
                    (node.status.state, node.status.gone) = (NodeState::Down, true);
                });
                cluster.record("node health: dead", true);
            }
        } else if is_late(silent, term_age, term_age, Duration::from_secs(HEARTBEAT)) {
            assert!(missed > 3 * HEARTBEAT, "{id} is late after {missed} s at second {second}");
            if status.state != NodeState::Down {
                cluster.world.lose(number);
                cluster.record("node health: late", true);
            }
        } else {
            assert!(missed.min(cluster.term_age()) <= 3 * HEARTBEAT, "{id} is overlooked at second {second}");
        }
        if lease::has_expired(silent, term_age, Duration::from_secs(ELECTION_TIMEOUT)) {
            assert!(second > machine.lease_end, "{id} is fenced during its lease at second {second}");
            let changes = lease::fence(&cluster.world.state, &id, cluster.world.now);
            cluster.record("node health: fenced", !changes.is_empty());
            cluster.world.apply(&changes);
        }
    }

    fn check_clocks(&mut self, cluster: &mut Cluster) {
        if cluster.one_in(10) {
            let machine = self.machines.get_mut(&cluster.some_follower()).expect("the machine");
            machine.skew_millis = cluster.rng.roll(40_000).cast_signed() - 20_000;
        }
        let skews: Vec<_> =
            self.machines.iter().map(|(number, it)| (node(*number), it.skew_millis)).collect();
        let changes = clock::record_skews(&cluster.world.state, &skews);
        cluster.record("node health: skew recorded", !changes.is_empty());
        cluster.world.apply(&changes);
        for (id, skew) in &skews {
            let stored = cluster.world.state.node(id).expect("the node").clock_skew;
            assert!(
                (stored - skew).abs() < clock::TOLERANCE_MILLIS,
                "{id} is off by {skew} ms, not {stored}"
            );
        }
        assert_eq!(clock::record_skews(&cluster.world.state, &skews), [], "the same skews are written again");
    }
}

impl Scenario for NodeHealth {
    fn expected_events(&self) -> &'static [&'static str] {
        &[
            "node health: dead",
            "node health: late",
            "node health: fenced",
            "node health: lease from a deposed leader",
            "node health: skew recorded",
        ]
    }

    fn start_term(&mut self, _: &Cluster) {
        (self.detector, self.heard) = Default::default();
    }

    fn step(&mut self, cluster: &mut Cluster) {
        let previous = std::mem::replace(&mut self.leader, cluster.leader);
        if previous != cluster.leader && cluster.one_in(2) {
            // The partitioned leader renews its own lease until it notices the loss of quorum.
            let lease_end = cluster.second + 2 * ELECTION_TIMEOUT + LEASE;
            let machine = self.start_outage(cluster, previous);
            machine.lease_end = lease_end;
            cluster.record("node health: lease from a deposed leader", machine.outage_end > lease_end);
        } else if cluster.one_in(35) {
            let number = cluster.some_follower();
            self.start_outage(cluster, number);
        }
        self.run_nodes(cluster);
        let evidence = self.evidence(cluster);
        let dead = self.detector.check(&cluster.world.state, &evidence);
        (1..=NODES).for_each(|number| self.check_node(cluster, number, dead.contains(&node(number))));
        self.check_clocks(cluster);
    }
}
