//! Simulates load spikes. Replica counts must cover the load within the policy's bounds, and may shrink only
//! after all nodes have reported low load for the whole delay, even across leader changes.

use super::{Cluster, NODES, Scenario};
use crate::world::{World, node, replicated};
use gantry_model::id::ServiceId;
use gantry_model::load::ServiceLoad;
use gantry_model::node::NodeState;
use gantry_model::service::Service;
use gantry_planner::autoscaler::{Autoscaler, Observation, Policy};
use gantry_planner::{Change, Object};

const REQUESTS_PER_TASK: u64 = 10;
/// The scale-down delay, in seconds.
const CALM: u64 = 10;

pub struct Autoscaling([ScaledService; 2]);

struct ScaledService {
    id: ServiceId,
    min: u64,
    max: u64,
    autoscaler: Autoscaler,
    /// Concurrent requests at each node.
    requests: u64,
    /// How many tasks the reported load needed in each second so far.
    needed: Vec<u64>,
}

impl Autoscaling {
    pub fn new(world: &mut World) -> Self {
        Self([ScaledService::new(world, "web", 2, 4), ScaledService::new(world, "rare", 0, 2)])
    }
}

impl Scenario for Autoscaling {
    fn expected_events(&self) -> &'static [&'static str] {
        &["autoscaler: woke", "autoscaler: capped", "autoscaler: shrank", "autoscaler: new leader waited"]
    }

    fn start_term(&mut self, _: &Cluster) {
        self.0.iter_mut().for_each(|service| service.autoscaler = Autoscaler::default());
    }

    fn step(&mut self, cluster: &mut Cluster) {
        self.0.iter_mut().for_each(|service| service.step(cluster));
    }
}

impl ScaledService {
    fn new(world: &mut World, name: &str, min: u64, max: u64) -> Self {
        let mut spec = replicated(name, 2);
        for (key, value) in [("min", min), ("max", max), ("at-once", REQUESTS_PER_TASK)] {
            spec.labels.insert(format!("gantry.scale.{key}"), value.to_string());
        }
        for (key, seconds) in [("calm", CALM), ("idle", CALM + 2)] {
            spec.labels.insert(format!("gantry.scale.{key}"), format!("{seconds}s"));
        }
        let id = world.create(spec);
        Self { id, min, max, autoscaler: Autoscaler::default(), requests: 0, needed: Vec::new() }
    }

    fn step(&mut self, cluster: &mut Cluster) {
        if cluster.one_in(15) {
            self.requests = if cluster.one_in(2) { 0 } else { cluster.rng.roll(15) };
        }
        let (service, now) = (cluster.world.service(&self.id), cluster.world.now);
        let before = service.replicas().expect("a replicated service");
        let (waiting, at_once) = if before == 0 { (self.requests, 0) } else { (0, self.requests) };
        let load = ServiceLoad { waiting, at_once, ..ServiceLoad::default() };
        let reporting = (1..=NODES).filter(|number| cluster.is_connected(*number));
        let loads: Vec<_> = reporting.map(|number| (node(number), now, load.clone())).collect();
        let is_whole = cluster
            .world
            .state
            .nodes()
            .iter()
            .all(|node| node.status.state != NodeState::Ready || !cluster.world.agents[&node.id].cut_off);

        let policy = Policy::from_spec(&service.spec).expect("valid labels").expect("a policy");
        let seen = Observation::<std::convert::Infallible> { loads: &loads, metric: None, is_whole };
        if let Some(scale) = self.autoscaler.decide(&service, &policy, seen, now) {
            let scaled = Service { scale: Some(scale), ..service };
            cluster.world.apply(&[Change::replace(Object::Service(Box::new(scaled)))]);
        }

        let after = cluster.world.service(&self.id).replicas().expect("a replicated service");
        let uncapped = (self.requests * loads.len() as u64).div_ceil(REQUESTS_PER_TASK);
        let needed = uncapped.min(self.max);
        self.needed.push(needed);
        let peak = self.needed.iter().rev().take(CALM as usize + 1).copied().max().unwrap_or_default();
        let change = format!("{} went from {before} to {after} at second {}", self.id, cluster.second);
        assert!((self.min..=self.max).contains(&after), "{change}");
        assert!(after >= needed, "{change}, but needs {needed}");
        assert!(after >= before || is_whole, "{change} without the reports of all nodes");
        assert!(after >= before.min(peak), "{change}, but recently needed {peak}");
        cluster.record("autoscaler: woke", before == 0 && after > 0);
        cluster.record("autoscaler: capped", uncapped > self.max);
        cluster.record("autoscaler: shrank", after < before);
        let is_tempted = is_whole && needed.max(self.min).max(1) < before.min(peak);
        cluster.record("autoscaler: new leader waited", cluster.term_age() == 0 && is_tempted);
    }
}
