//! Tests for fair sharing, reclaiming capacity, and dedicated nodes.

use crate::teams::owned;
use crate::world::{World, global, replicated};
use gantry_model::id::ServiceId;
use gantry_model::task::TaskState;
use gantry_model::team::TEAM_LABEL;
use std::time::Instant;

fn counts<const N: usize>(world: &World, ids: [&ServiceId; N]) -> [usize; N] {
    ids.map(|id| world.running(id).len())
}

/// The example from the DRF paper: 9 CPUs and 18 GB, with tasks of (1, 4) and (3, 1).
#[test]
fn owners_get_equal_shares_of_their_dominant_resources() {
    let mut world = World::new(1);
    world.change_node(1, |node| {
        (node.description.resources.nano_cpus, node.description.resources.memory_bytes) =
            (9_000_000_000, 18 << 30);
    });
    let a = world.create(owned(replicated("a", 9), "a", 1, 4));
    let b = world.create(owned(replicated("b", 9), "b", 3, 1));
    world.steps(5);
    assert_eq!(counts(&world, [&a, &b]), [3, 2]);
}

#[test]
fn weights_count_and_neither_more_jobs_nor_priorities_do() {
    let mut world = World::new(5);
    world.quota("b", "weight=3");
    let [first, second] = ["a1", "a2"].map(|name| world.batch(name, "a", "shards=20|priority=1000"));
    let (b, nobody) = (world.batch("b", "b", "shards=20"), world.batch("nobody", "", "shards=20"));
    world.steps(60);
    assert_eq!(counts(&world, [&first, &second, &b, &nobody]), [4, 0, 12, 4]);
}

#[test]
fn a_job_gives_room_back_down_to_the_share_of_who_waits_and_no_further() {
    let mut world = World::new(3);
    let a = world.batch("a", "a", "shards=20");
    world.steps(5);
    let (b, c) = (world.batch("b", "b", "shards=20"), world.create(owned(replicated("c", 20), "c", 1, 0)));
    world.steps(25);
    assert_eq!(counts(&world, [&a, &b, &c]), [12, 0, 0], "short attempts would have ended by themselves");
    world.remove(&c);
    let c = world.batch("c2", "c", "shards=2");
    world.steps(100);
    assert_eq!(counts(&world, [&a, &b, &c]), [5, 5, 2]);
    let before = [world.runners(&a), world.runners(&b)];
    world.steps(60);
    assert_eq!([world.runners(&a), world.runners(&b)], before);
    let run = world.state.runs_of(&a).remove(0);
    assert_eq!(run.attempts().count(), 7);
    assert!(run.attempts().all(|attempt| attempt.reason.contains("higher-priority job or another owner")));
}

#[test]
fn a_service_with_too_many_replicas_gets_only_its_share_back() {
    let mut world = World::new(2);
    let a = world.batch("a", "a", "shards=20");
    world.steps(5);
    let b = world.create(owned(replicated("b", 20), "b", 1, 0));
    world.steps(120);
    assert_eq!(counts(&world, [&a, &b]), [4, 4]);
}

#[test]
fn room_for_a_large_task_is_kept_until_the_last_attempt_has_ended() {
    let mut world = World::new(3);
    let a = world.batch("a", "a", "shards=20");
    world.steps(5);
    let b = world.create(owned(crate::runs::spec("b", "endless", "schedule=@every 1s"), "b", 3, 0));
    world.until("attempts are stopped", |world| world.running(&a).len() == 9);
    let stopping = world.state.tasks_of_service(&a).find(|task| task.desired_state == TaskState::Shutdown);
    let mut first = stopping.expect("a victim").as_ref().clone();
    first.status.state = TaskState::Shutdown;
    world.apply(&[gantry_planner::Change::Status { task: first.id, status: first.status }]);
    world.steps(10);
    assert_eq!(counts(&world, [&a, &b]), [9, 1]);
    assert_eq!(world.state.runs_of(&a)[0].attempts().count(), 3);
}

#[test]
fn services_and_jobs_without_failover_keep_their_room_and_a_quota_ends_a_claim() {
    let mut world = World::new(4);
    let web = world.create(owned(replicated("web", 4), "a", 1, 0));
    let (once, again) =
        (world.batch("once", "a", "shards=6|failover=false"), world.batch("again", "a", "shards=6"));
    world.steps(5);
    world.quota("b", "cpu=2|weight=100");
    let b = world.batch("b", "b", "shards=16");
    world.steps(60);
    assert_eq!(counts(&world, [&web, &once, &again, &b]), [4, 6, 4, 2]);
    assert_eq!(world.state.runs_of(&again)[0].attempts().count(), 2);
    world.quota("b", "weight=100");
    world.steps(60);
    assert_eq!(counts(&world, [&web, &once, &again, &b]), [4, 6, 0, 6]);
}

#[test]
fn a_reserved_node_takes_the_tasks_of_its_owner_and_global_ones_of_nobody() {
    let mut world = World::new(2);
    world.change_node(2, |node| drop(node.spec.labels.insert(TEAM_LABEL.into(), "a".into())));
    let own = world.create(owned(replicated("own", 2), "a", 0, 0));
    let other = world.create(owned(replicated("other", 5), "b", 1, 0));
    let plain = world.create(replicated("plain", 2));
    let (agent, theirs) = (world.create(global("agent")), world.create(owned(global("theirs"), "b", 0, 0)));
    world.steps(5);
    assert_eq!(
        [&own, &other, &plain, &agent, &theirs].map(|id| world.spread(id)),
        [[1, 1], [4, 0], [2, 0], [1, 1], [1, 0]]
    );
    assert!(world.reasons(&other)[0].contains("1 node reserved for another team"));
}

/// Prints the scheduling overhead of owners. For a large cluster, run `GANTRY_NODES=10000 cargo xtask test
/// many_owners -- --no-capture`.
#[test]
fn many_owners_share_a_large_cluster_within_an_eighth() {
    let nodes: usize = std::env::var("GANTRY_NODES").ok().and_then(|count| count.parse().ok()).unwrap_or(100);
    for has_owners in [false, true] {
        let mut world = World::new(nodes);
        // Twenty tasks fit on a node, and demand exceeds capacity by 10%.
        let ids: Vec<ServiceId> = (0..20)
            .map(|number| {
                let owner = if has_owners { format!("o{number}") } else { String::new() };
                let mut spec = owned(replicated(&format!("s{number}"), nodes as u64 * 11 / 10), &owner, 1, 0);
                spec.task_template.resources.reservations.as_mut().unwrap().nano_cpus = 200_000_000;
                world.quota(&format!("o{number}"), "cpu=1000000");
                world.create(spec)
            })
            .collect();
        let began = Instant::now();
        let plan = world.planner.plan(&world.state, world.now, &mut world.ids);
        let placing = began.elapsed();
        world.apply(&plan.changes);
        world.now += jiff::SignedDuration::from_mins(1);
        world.settle();
        world.apply(&[]);
        let began = Instant::now();
        assert_eq!(world.planner.plan(&world.state, world.now, &mut world.ids).changes, []);
        println!(
            "{nodes} nodes, owners: {has_owners}: placing takes {placing:.1?}, a plan while full {:.1?}",
            began.elapsed()
        );
        let placed = |id| world.state.tasks_of_service(id).filter(|task| !task.node_id.is_empty()).count();
        assert!(!has_owners || ids.iter().all(|id| placed(id).abs_diff(nodes) <= nodes / 8));
    }
}
