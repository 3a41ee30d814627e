//! Tests for node pools, with a simulated cloud.

use crate::fleet::cluster;
use crate::volumes::with_volumes;
use crate::world::{World, global, node, replicated};
use gantry_model::id::ServiceId;
use gantry_model::node::Availability;
use gantry_model::service::{ServiceMode, ServiceSpec};
use gantry_model::task_volume::LocalVolume;
use gantry_planner::node_pool::{self, Report};
use gantry_planner::{Change, ObjectRef, kinds};
use gantry_resources::node_pool::{MachinePhase, NodePool, NodePoolStatus, ScheduledMinimum};
use gantry_resources::{Resource, ResourceKey};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// A cluster with one paused manager, and a cloud whose machines have 4 CPUs.
struct Cloud {
    world: World,
    /// The machines that exist, each with its node number once it has joined.
    machines: BTreeMap<String, Option<usize>>,
    reports: BTreeMap<String, Report>,
    sold_out: BTreeSet<String>,
    boots: bool,
    created: usize,
}

/// Where in a round the leader dies.
#[derive(Clone, Copy, PartialEq)]
enum Crash {
    Never,
    BeforeCalls,
    AfterCalls,
}

fn pool(min: usize, max: usize) -> NodePool {
    let (idle_timeout_seconds, unhealthy_timeout_seconds) = (20, 20);
    NodePool {
        provider: "test".into(),
        min,
        max,
        idle_timeout_seconds,
        unhealthy_timeout_seconds,
        ..NodePool::default()
    }
}

fn reserving(mut spec: ServiceSpec, cpus: i64) -> ServiceSpec {
    let resources = json!({"Reservations": {"NanoCPUs": cpus * 1_000_000_000}});
    spec.task_template.resources = serde_json::from_value(resources).expect("resources");
    spec
}

fn pool_of(machine: &str) -> &str {
    machine.rsplit_once('-').expect("a number").0
}

impl Cloud {
    fn new(pools: &[(&str, NodePool)]) -> Self {
        let mut world = cluster(1, 1);
        world.change_node(1, |node| node.spec.availability = Availability::Pause);
        pools.iter().for_each(|(name, spec)| world.put_spec(name, spec));
        let (machines, reports, sold_out) = Default::default();
        Self { world, machines, reports, sold_out, boots: true, created: 0 }
    }

    fn status(&self, name: &str) -> &NodePoolStatus {
        self.world.state.resources().get::<NodePool>(name).expect("the pool").status
    }

    fn names(&self) -> String {
        Vec::from_iter(self.machines.keys().map(String::as_str)).join(" ")
    }

    fn scale(&mut self, id: &ServiceId, replicas: u64) {
        self.world.update(id, |spec| spec.mode = ServiceMode::Replicated { replicas });
    }

    fn run(&mut self, seconds: usize) {
        (0..seconds).for_each(|_| self.round(Crash::Never));
    }

    fn round(&mut self, crash: Crash) {
        let world = &mut self.world;
        for (name, number) in self.machines.iter_mut().filter(|(_, number)| self.boots && number.is_none()) {
            let next = world.agents.len() + 1;
            world.add_node(next);
            world.change_node(next, |node| {
                (node.description.hostname, node.spec.availability) = (name.clone(), Availability::Pause);
            });
            *number = Some(next);
        }
        let plan = node_pool::plan(&world.state, &self.reports, &BTreeSet::new(), world.now, &mut world.ids);
        world.apply(&plan.changes);
        world.apply(&kinds::GarbageCollector::default().plan(&world.state, world.now));
        let state = world.state.clone();
        self.reports.clear();
        for pool in state.resources().all::<NodePool>() {
            let mut report = Report::default();
            for (name, machine) in pool.status.machines.iter().filter(|_| crash != Crash::BeforeCalls) {
                if plan.create.contains(name) && self.sold_out.contains(pool_of(name)) {
                    report.errors.insert(name.clone(), "sold out".into());
                } else if plan.create.contains(name) {
                    self.machines.insert(name.clone(), None);
                    self.created += 1;
                } else if machine.phase == MachinePhase::Deleting {
                    if let Some(number) = self.machines.remove(name).flatten() {
                        world.lose(number);
                    }
                    report.deleted.insert(name.clone());
                    if crash == Crash::Never && world.state.node(&machine.node_id).is_some() {
                        world.apply(&[Change::delete(ObjectRef::Node(machine.node_id.clone()))]);
                    }
                }
            }
            if crash != Crash::Never {
                report = Report::default();
            }
            let own = self.machines.keys().filter(|name| pool_of(name) == pool.metadata.name);
            report.machines = own.map(|name| (name.clone(), true)).collect();
            self.reports.insert(pool.metadata.name.clone(), report);
        }
        world.step();
    }
}

#[test]
fn a_pool_grows_for_what_fits_and_shrinks_to_its_minimum() {
    let mut cloud = Cloud::new(&[("web", pool(1, 10))]);
    cloud.world.create(reserving(global("agent"), 1));
    cloud.run(10);
    // With the agent, these never fit.
    cloud.world.create(reserving(replicated("huge", 2), 4));
    let mut elsewhere = replicated("gpu", 1);
    elsewhere.task_template.placement.constraints.push("node.labels.gpu==yes".into());
    cloud.world.create(elsewhere);
    let web = cloud.world.create(reserving(replicated("web", 7), 1));
    cloud.run(40);
    assert_eq!((cloud.world.running(&web).len(), cloud.created), (7, 3), "{}", cloud.world.table());
    cloud.scale(&web, 0);
    cloud.run(19);
    assert_eq!(cloud.machines.len(), 3);
    cloud.run(30);
    assert_eq!((cloud.machines.len(), cloud.status("web").machines.len(), cloud.created), (1, 1, 3));
    assert_eq!(cloud.world.state.nodes().len(), 2);
}

#[test]
fn the_next_pool_grows_when_one_is_sold_out_or_full() {
    let mut cloud = Cloud::new(&[("spot", NodePool { priority: 1, ..pool(0, 1) }), ("regular", pool(0, 5))]);
    cloud.sold_out.insert("spot".into());
    let web = cloud.world.create(reserving(replicated("web", 1), 4));
    cloud.run(30);
    assert_eq!(
        (cloud.names(), &*cloud.status("spot").create_error),
        ("regular-1".into(), "spot-1: sold out")
    );
    cloud.sold_out.clear();
    cloud.run(180);
    cloud.scale(&web, 3);
    cloud.run(30);
    assert_eq!((cloud.names(), cloud.world.running(&web).len()), ("regular-1 regular-2 spot-2".into(), 3));
}

#[test]
fn a_schedule_raises_the_minimum_for_its_duration() {
    let schedules = vec![ScheduledMinimum { schedule: "Mon 08:00".into(), duration_seconds: 3600, min: 2 }];
    let mut cloud = Cloud::new(&[("web", NodePool { schedules, ..pool(0, 3) })]);
    for (time, count) in [("07:58", 0), ("08:00", 2), ("08:58", 2), ("09:00", 0)] {
        cloud.world.now = format!("2026-01-05T{time}:00Z").parse().expect("a time");
        cloud.run(30);
        assert_eq!(cloud.machines.len(), count, "{time}");
    }
}

#[test]
fn a_dead_machine_is_replaced_but_one_with_data_is_never_deleted() {
    let mut cloud = Cloud::new(&[("web", pool(2, 4))]);
    cloud.run(5);
    let db = cloud.world.create(with_volumes("db", 1, &["data"]));
    cloud.run(10);
    let keeper = cloud.world.running(&db)[0].node_id.clone();
    let name = cloud.world.state.hostname(&keeper).to_owned();
    (2..=3).for_each(|number| cloud.world.lose(number));
    cloud.run(60);
    assert_eq!(cloud.names(), format!("{name} web-3 web-4"));
    cloud.world.apply(&[Change::delete(ObjectRef::Node(keeper))]);
    let key = ResourceKey::new(NodePool::KIND, "web");
    cloud.world.apply(&kinds::remove(&cloud.world.state, &key, cloud.world.now).expect("remove"));
    cloud.run(60);
    assert_eq!(cloud.names(), name);
    assert_eq!(cloud.status("web").machines[&name].message, "its node was removed, but it holds volume data");
}

#[test]
fn a_removed_node_keeps_its_machine_for_a_volume_that_no_service_uses() {
    let mut cloud = Cloud::new(&[("web", pool(1, 1))]);
    cloud.run(5);
    let volumes = BTreeMap::from([("key".to_owned(), LocalVolume::Data(String::new()))]);
    cloud.world.change_node(2, |node| node.volumes = Some(volumes.into()));
    cloud.run(1);
    cloud.world.lose(2);
    cloud.world.apply(&[Change::delete(ObjectRef::Node(node(2)))]);
    cloud.run(60);
    assert_eq!(cloud.names(), "web-1");
    cloud.machines.clear();
    cloud.run(20);
    assert_eq!(cloud.names(), "web-2");
}

#[test]
fn a_node_in_maintenance_is_neither_idle_nor_dead() {
    let mut cloud = Cloud::new(&[("web", pool(0, 1))]);
    cloud.world.create(replicated("web", 1));
    cloud.run(20);
    let window = "nodes=web-1|schedule=2026-01-01 00:00|duration=1h";
    // The window's name must not be mistaken for the pool's own drain.
    cloud.world.set(crate::maintenance::KIND, "deletion", window);
    cloud.run(70);
    cloud.world.lose(2);
    cloud.run(40);
    assert_eq!(cloud.names(), "web-1");
}

#[test]
fn machines_are_kept_when_most_of_a_pool_is_down() {
    let mut cloud = Cloud::new(&[("web", pool(5, 5))]);
    cloud.run(5);
    (2..=5).for_each(|number| cloud.world.lose(number));
    cloud.run(60);
    assert_eq!((cloud.machines.len(), cloud.created), (5, 5));
    assert!(cloud.world.state.node(&node(2)).is_some());
}

#[test]
fn a_machine_that_does_not_join_or_appears_late_is_deleted_but_an_unknown_one_is_not() {
    let mut cloud = Cloud::new(&[("web", NodePool { join_timeout_seconds: 10, ..pool(1, 2) })]);
    cloud.boots = false;
    cloud.run(20);
    assert_eq!((cloud.names(), cloud.created), (String::new(), 1));
    cloud.world.add_node(2);
    cloud.world.change_node(2, |node| {
        (node.description.hostname, node.spec.availability) = ("web-1".into(), Availability::Pause)
    });
    cloud.machines.extend([("web-1".into(), None), ("web-7".into(), None)]);
    cloud.run(200);
    assert_eq!((cloud.names(), cloud.status("web").last_number), ("web-7".into(), 8));
    assert!(cloud.world.state.node(&node(2)).is_none());
}

#[test]
fn leader_changes_neither_exceed_the_maximum_nor_leak_a_machine() {
    for seed in 0..8_u64 {
        let (mut cloud, mut state) = (Cloud::new(&[("web", pool(0, 3))]), seed);
        let mut random = |bound: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % bound
        };
        let web = cloud.world.create(reserving(replicated("web", 5), 4));
        for _ in 0..300 {
            match random(60) {
                0 => cloud.scale(&web, random(6)),
                1 => cloud.machines.values().flatten().take(1).for_each(|number| cloud.world.lose(*number)),
                _ => {}
            }
            let crash =
                [Crash::BeforeCalls, Crash::AfterCalls].get(usize::try_from(random(6)).expect("small"));
            cloud.round(crash.copied().unwrap_or(Crash::Never));
            assert!(cloud.machines.len() <= 3, "seed {seed}");
        }
        assert!(cloud.created > 0, "seed {seed}");
        let key = ResourceKey::new(NodePool::KIND, "web");
        cloud.world.apply(&kinds::remove(&cloud.world.state, &key, cloud.world.now).expect("remove"));
        cloud.run(200);
        let left = (cloud.names(), cloud.world.state.resources().raw(&key), cloud.world.state.nodes().len());
        assert_eq!(left, (String::new(), None, 1), "seed {seed}");
    }
}
