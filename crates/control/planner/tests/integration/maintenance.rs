//! Tests for pausing, draining and reactivating nodes in maintenance windows.

use crate::world::{World, global, node, replicated};
use gantry_model::node::Availability::{self, Active, Drain, Pause};
use gantry_planner::{Change, ObjectRef, Planner, maintenance};
use gantry_resources::ResourceKey;

pub const KIND: &str = "maintenance-window";

impl World {
    /// Sets the time and returns the first node's availability.
    fn at(&mut self, time: &str) -> Availability {
        self.now = time.parse().expect("a time");
        self.settle();
        self.state.node(&node(1)).expect("the node").availability()
    }
}

#[test]
fn a_node_is_paused_drained_in_time_and_comes_back() {
    let mut world = World::new(2);
    let (web, agent) = (world.create(replicated("web", 2)), world.create(global("agent")));
    world.set(KIND, "disk", "nodes=host1|schedule=2026-01-01 02:00|zone=Europe/Berlin|duration=1h");
    world.steps(5);
    let wake = world.planner.plan(&world.state, world.now, &mut world.ids).wake_at;
    assert_eq!(wake, "2026-01-01T00:40:00Z".parse().ok());
    assert_eq!((world.at("2026-01-01T00:39:59Z"), world.at("2026-01-01T00:40:00Z")), (Active, Pause));
    let late = world.create(replicated("late", 2));
    world.steps(5);
    assert_eq!((world.spread(&web), world.spread(&late)), (vec![1, 1], vec![0, 2]));
    assert_eq!(world.at("2026-01-01T00:50:00Z"), Drain);
    world.steps(8);
    assert_eq!((world.spread(&web), world.spread(&agent)), (vec![0, 2], vec![0, 1]));
    // Simulate a leader change.
    world.planner = Planner::default();
    assert_eq!((world.at("2026-01-01T01:59:59Z"), world.at("2026-01-01T02:00:00Z")), (Drain, Active));
    world.steps(5);
    assert_eq!(world.spread(&agent), [1, 1]);
    assert_eq!(maintenance::views(&world.state, world.now)[0].next, None);
}

#[test]
fn a_schedule_follows_its_zone_and_a_drain_by_hand_outlasts_it() {
    let mut world = World::new(1);
    world.set(
        KIND,
        "weekly",
        "nodes=host1|schedule=Sun 04:00|zone=Europe/Berlin|duration=1h|drain=0|pause=0",
    );
    assert_eq!((world.at("2026-03-22T02:30:00Z"), world.at("2026-03-22T03:30:00Z")), (Active, Drain));
    assert_eq!((world.at("2026-03-29T02:30:00Z"), world.at("2026-03-29T03:30:00Z")), (Drain, Active));
    assert_eq!(world.at("2026-03-29T02:30:00Z"), Drain, "the clock has gone back");
    world.change_node(1, |node| node.spec.availability = Drain);
    assert_eq!(world.at("2026-03-30T00:00:00Z"), Drain);
    world.change_node(1, |node| node.spec.availability = Active);
    assert_eq!(world.at("2026-03-30T00:00:00Z"), Active);
}

#[test]
fn the_strictest_window_counts_and_follows_labels_and_removal() {
    let mut world = World::new(1);
    world.set(KIND, "soon", "nodes=host1|schedule=2026-01-01 00:15|duration=1h");
    world.set(KIND, "rack", "constraint=node.labels.rack==7|schedule=2026-01-01 00:00|duration=1h");
    let now = "2026-01-01T00:00:00Z";
    assert_eq!(world.at(now), Pause);
    world.change_node(1, |node| drop(node.spec.labels.insert("rack".into(), "7".into())));
    // Discard this plan, as if the store had rejected it.
    assert_ne!(world.planner.plan(&world.state, world.now, &mut world.ids).changes, []);
    assert_eq!(world.at(now), Drain);
    for (name, then) in [("rack", Pause), ("soon", Active)] {
        world.apply(&[Change::delete(ObjectRef::Resource(ResourceKey::new(KIND, name)))]);
        assert_eq!(world.at(now), then);
    }
}

#[test]
fn a_window_that_cannot_be_meant_is_refused() {
    let mut world = World::new(1);
    for (text, reason) in [
        ("nodes=", "nodes: expected node names or a constraint"),
        ("nodes=host2", "node host2 not found"),
        ("schedule=2025-01-01", "schedule: all occurrences are in the past"),
        ("schedule=*/15 * * * *|duration=1m", "schedule: the nodes would never become active again"),
        ("schedule=sometimes", "schedule: "),
        ("zone=Mars", "zone: unknown time zone \"Mars\""),
        ("duration=0", "duration: expected a duration"),
        ("constraint=rack", "constraint: "),
        ("colour=red", "colour: unknown field"),
    ] {
        let wanted = format!("nodes=host1|schedule=@daily|duration=1h|{text}");
        let refusal = world.put(KIND, "w", &wanted).expect_err(text);
        assert!(refusal.to_string().contains(reason), "{refusal}");
    }
}
