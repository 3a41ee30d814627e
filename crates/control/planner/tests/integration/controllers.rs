//! Seeded simulation of the leader's controllers and the scheduler under node failures and leader changes.
//! Each module generates one controller's observations, applies its effects and checks its invariants.

mod acme;
mod autoscaler;
mod faults;
mod membership;
mod node_health;
mod resource_gc;

use crate::simulation::{Rng, seeds};
use crate::world::{World, node};
use gantry_model::node::NodeRole;
use gantry_planner::Planner;
use std::collections::BTreeSet;

const NODES: usize = 5;
const SECONDS: u64 = 300;
/// Fewer seeds may miss some of the expected events.
const MIN_SEEDS: u64 = 6;

/// A controller with its environment.
trait Scenario {
    /// Returns the events that some seed must trigger for the invariants to be meaningful.
    fn expected_events(&self) -> &'static [&'static str];

    /// Discards the previous leader's in-memory state.
    fn start_term(&mut self, _: &Cluster) {}

    /// Simulates one second.
    fn step(&mut self, cluster: &mut Cluster);
}

/// State shared by all scenarios.
struct Cluster {
    world: World,
    rng: Rng,
    second: u64,
    leader: usize,
    /// The second in which the leader was elected.
    term_start: u64,
    events: BTreeSet<&'static str>,
}

impl Cluster {
    fn one_in(&mut self, count: u64) -> bool {
        self.rng.roll(count) == 0
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.rng.roll(items.len() as u64) as usize].clone()
    }

    fn some_follower(&mut self) -> usize {
        let followers: Vec<usize> = (1..=NODES).filter(|number| *number != self.leader).collect();
        self.pick(&followers)
    }

    fn is_connected(&self, number: usize) -> bool {
        !self.world.agents[&node(number)].cut_off
    }

    fn is_manager(&self, number: usize) -> bool {
        self.world.state.node(&node(number)).is_some_and(|node| node.spec.role == NodeRole::Manager)
    }

    fn term_age(&self) -> u64 {
        self.second - self.term_start
    }

    fn record(&mut self, event: &'static str, has_occurred: bool) {
        self.events.extend(has_occurred.then_some(event));
    }

    /// Elects a leader. A candidate always exists, because the current leader is never partitioned or
    /// demoted.
    fn elect(&mut self) {
        let candidates: Vec<usize> =
            (1..=NODES).filter(|number| self.is_manager(*number) && self.is_connected(*number)).collect();
        self.leader = self.pick(&candidates);
        self.term_start = self.second;
        self.world.planner = Planner::default();
    }
}

/// Returns the events that have occurred, and those that are expected.
fn run(seed: u64) -> (BTreeSet<&'static str>, Vec<&'static str>) {
    let mut world = World::new(NODES);
    (1..=3).for_each(|number| world.change_node(number, |node| node.spec.role = NodeRole::Manager));
    let mut scenarios: [Box<dyn Scenario>; 6] = [
        Box::new(node_health::NodeHealth::new(&mut world)),
        Box::new(membership::Managers::new(&world)),
        Box::new(autoscaler::Autoscaling::new(&mut world)),
        Box::new(faults::Faults::default()),
        Box::new(acme::Acme::new()),
        Box::new(resource_gc::ResourceGc),
    ];
    let mut cluster =
        Cluster { world, rng: Rng(seed), second: 0, leader: 1, term_start: 0, events: BTreeSet::new() };
    while cluster.second < SECONDS {
        if cluster.one_in(35) {
            cluster.elect();
            scenarios.iter_mut().for_each(|scenario| scenario.start_term(&cluster));
        }
        scenarios.iter_mut().for_each(|scenario| scenario.step(&mut cluster));
        cluster.world.step();
        cluster.second += 1;
    }
    (cluster.events, scenarios.iter().flat_map(|scenario| scenario.expected_events()).copied().collect())
}

#[test]
fn controllers_keep_their_invariants_while_nodes_fail_and_leaders_change() {
    let (mut occurred, mut expected) = (BTreeSet::new(), BTreeSet::new());
    for seed in 0..(seeds() / 5).max(MIN_SEEDS) {
        println!("seed {seed}");
        let events = run(seed);
        occurred.extend(events.0);
        expected.extend(events.1);
    }
    assert_eq!(occurred, expected, "some invariants were never put to the test");
}
