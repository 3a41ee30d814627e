//! Tests for resource offers and tasks launched by external schedulers.

mod reservations;

use crate::teams::{CPU, owned};
use crate::world::{World, node, replicated, set_image};
use gantry_model::job::JobAction;
use gantry_model::node::Availability;
use gantry_model::service::ServiceSpec;
use gantry_model::team::TEAM_LABEL;
use gantry_planner::job;
use gantry_planner::offer::{self, Event, Launch, Offer, Progress, Session, SubscribeRequest};
use jiff::SignedDuration;
use std::sync::Arc;
use std::time::Duration;

pub fn task(name: &str, image: &str, cpus: i64) -> ServiceSpec {
    let mut spec = owned(replicated(name, 1), "", cpus, 0);
    spec.task_template.resources.limits = None;
    set_image(&mut spec, image);
    spec
}

/// Launches tasks through a scheduler named after `owner`.
pub fn launch(
    world: &mut World,
    owner: &str,
    number: Option<usize>,
    tasks: Vec<ServiceSpec>,
) -> Result<(), String> {
    let wanted = Launch {
        scheduler: owner.into(),
        owner: owner.into(),
        node: number.map(node),
        tasks,
        ..Launch::default()
    };
    let changes = offer::launch(&world.state, &wanted, world.now, &mut world.ids)
        .map_err(|reason| reason.to_string())?;
    world.apply(&changes);
    Ok(())
}

fn subscribe(world: &World, owner: &str) -> Session {
    let wish =
        SubscribeRequest { scheduler: owner.into(), owner: owner.into(), ..SubscribeRequest::default() };
    Session::new(wish, "o".into(), Arc::new(world.state.clone()), world.now).0
}

fn events(session: &mut Session, world: &World) -> Vec<Event> {
    session.advance(&Arc::new(world.state.clone()), world.now)
}

/// Returns short summaries of the session's next events.
fn told(session: &mut Session, world: &World) -> Vec<String> {
    let words = |event| match event {
        Event::Offer(Offer { id, hostname, nano_cpus, .. }) => {
            format!("{id}: {} on {hostname}", nano_cpus / CPU)
        }
        Event::Rescind { id, reason } => format!("{id}: {reason}"),
        Event::Update(report) => format!("{} {:?}", report.name, report.state),
        Event::Subscribed { .. } | Event::Heartbeat | Event::Error { .. } => unreachable!(),
    };
    events(session, world).into_iter().map(words).collect()
}

fn states(world: &World, scheduler: &str) -> Vec<Progress> {
    offer::reports(&world.state, scheduler).iter().map(|report| report.state).collect()
}

#[test]
fn offers_follow_the_room_and_are_rescinded_declined_or_expire() {
    let mut world = World::new(2);
    let mut session = subscribe(&world, "a");
    assert_eq!(told(&mut session, &world), ["o-1: 4 on host1", "o-2: 4 on host2"]);
    let web = world.create(owned(replicated("web", 1), "", 3, 0));
    world.change_node(2, |node| node.spec.availability = Availability::Pause);
    world.steps(5);
    assert_eq!(
        told(&mut session, &world),
        [
            "o-1: the capacity is no longer available",
            "o-2: the node is not accepting tasks",
            "o-3: 1 on host1"
        ]
    );
    assert_eq!(session.node_of("o-1"), None);

    session.close("o-3", Duration::from_secs(10), world.now);
    world.now += SignedDuration::from_secs(9);
    assert_eq!(told(&mut session, &world), [""; 0]);
    world.now += SignedDuration::from_secs(1);
    assert_eq!(told(&mut session, &world), ["o-4: 1 on host1"]);
    session.close("o-4", Duration::from_secs(3600), world.now);
    world.remove(&web);
    world.steps(2);
    assert_eq!(told(&mut session, &world), ["o-5: 4 on host1"], "more is free than was declined");
    world.now += SignedDuration::from_secs(30);
    assert_eq!(told(&mut session, &world), ["o-5: the offer expired", "o-6: 4 on host1"]);
    session.rest(Duration::from_secs(60), world.now);
    assert_eq!(told(&mut session, &world), [""; 0]);
    world.now += SignedDuration::from_secs(60);
    assert_eq!(told(&mut session, &world), ["o-7: 4 on host1"]);
}

#[test]
fn offers_stay_within_the_quota_and_begin_with_reserved_room() {
    let mut world = World::new(4);
    for (number, owner) in [(1, "b"), (4, "a")] {
        world.change_node(number, |node| drop(node.spec.labels.insert(TEAM_LABEL.into(), owner.into())));
    }
    world.quota("a", "cpu=6");
    world.set(crate::maintenance::KIND, "w", "nodes=host4|schedule=2026-02-01|duration=1h");
    let mut session = subscribe(&world, "a");
    let [Event::Offer(own), Event::Offer(rest)] = &events(&mut session, &world)[..] else {
        panic!("two offers")
    };
    assert_eq!((own.reserved, own.nano_cpus, own.maintenance.is_some()), (true, 4 * CPU, true));
    assert_eq!(
        (rest.hostname.as_str(), rest.nano_cpus, rest.maintenance.is_some()),
        ("host2", 2 * CPU, false)
    );
    world.quota("a", "cpu=2");
    assert_eq!(told(&mut session, &world), ["o-1: the quota is exhausted"]);
    assert!(
        launch(&mut world, "a", Some(1), vec![task("t", "app", 1)])
            .unwrap_err()
            .contains("reserved for another")
    );
}

#[test]
fn the_leader_takes_all_tasks_or_none_and_no_room_twice() {
    let mut world = World::new(2);
    world.quota("a", "cpu=5");
    launch(&mut world, "a", Some(1), vec![task("first", "app", 3)]).unwrap();
    let mut scheduled = task("t", "app", 1);
    scheduled.labels.insert(TEAM_LABEL.into(), "b".into());
    // No plan has been made yet.
    for (owner, number, tasks, reason) in [
        (
            "b",
            1,
            vec![task("t", "app", 1), task("u", "app", 1)],
            "insufficient cpu on host1: 1 free, 2 requested",
        ),
        (
            "a",
            2,
            vec![task("t", "app", 3)],
            "quota of a exceeded: cpu limit is 5, with 3 requested and 3 in use",
        ),
        ("a", 2, vec![task("t", "app", 1), task("first", "app", 1)], "service a_first already exists"),
        ("a", 2, vec![task("t", "app", 1), task("t", "app", 1)], "service a_t already exists"),
        ("a", 2, vec![task("t", "app", 0)], "reservation is required"),
        ("a", 2, vec![scheduled], "label gantry.team"),
        ("a", 2, vec![], "between 1 and 100 tasks"),
        ("a_b", 2, vec![task("t", "app", 1)], "invalid scheduler name"),
    ] {
        let refusal = launch(&mut world, owner, Some(number), tasks).expect_err(reason);
        assert!(refusal.contains(reason), "{refusal}");
    }
    // A service takes the capacity before the task is scheduled.
    world.create(owned(replicated("web", 2), "", 3, 0));
    world.steps(25);
    assert_eq!(states(&world, "a"), [Progress::Lost]);
}

#[test]
fn a_scheduler_hears_of_each_end_until_it_acknowledges_or_a_day_has_passed() {
    let mut world = World::new(2);
    world.short.insert("short".into());
    world.broken.insert("broken".into());
    let mut session = subscribe(&world, "a");
    session.rest(Duration::from_secs(1 << 20), world.now);
    launch(&mut world, "a", Some(2), vec![task("good", "short", 1)]).unwrap();
    let mut heard = told(&mut session, &world);
    for _ in 0..8 {
        world.step();
        heard.extend(told(&mut session, &world));
    }
    assert_eq!(heard, ["good Pending", "good Starting", "good Running", "good Finished"]);

    launch(
        &mut world,
        "a",
        Some(1),
        ["bad", "killed", "removed"]
            .map(|name| task(name, if name == "bad" { "broken" } else { "app" }, 1))
            .into(),
    )
    .unwrap();
    launch(&mut world, "a", Some(2), vec![task("lost", "app", 1)]).unwrap();
    world.steps(6);
    told(&mut session, &world);
    for name in ["removed", "good"] {
        let (job, _) = offer::find_task(&world.state, "a", name).unwrap();
        world.remove(&job.id);
    }
    assert_eq!(told(&mut session, &world), ["removed Killed"]);
    world.apply(&job::apply(&world.state, "a_killed", JobAction::Stop(None), world.now).unwrap().0);
    world.lose(2);
    world.steps(10);
    assert_eq!(states(&world, "a"), [Progress::Failed, Progress::Killed, Progress::Lost]);
    assert_eq!(states(&world, "b"), []);
    world.now += SignedDuration::from_hours(24);
    world.settle();
    assert!(world.state.services().is_empty() && world.state.runs().is_empty());
}

#[test]
fn a_scheduler_that_has_taken_everything_gives_a_share_to_one_that_queues() {
    let mut world = World::new(1);
    let four = || (0..4).map(|number| task(&format!("t{number}"), "app", 1)).collect();
    launch(&mut world, "a", Some(1), four()).unwrap();
    world.steps(5);
    assert_eq!(told(&mut subscribe(&world, "b"), &world), [""; 0]);
    launch(&mut world, "b", None, four()).unwrap();
    world.steps(60);
    let count = |scheduler, state| states(&world, scheduler).into_iter().filter(|own| *own == state).count();
    assert_eq!(
        [count("a", Progress::Running), count("a", Progress::Lost), count("b", Progress::Running)],
        [2, 2, 2]
    );
}
