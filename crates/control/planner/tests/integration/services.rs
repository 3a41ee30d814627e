//! Tests for replicated and global services: scaling, restarts, lost and drained nodes, and task history.

use crate::world::{World, global, node, replicated, set_image};
use gantry_model::id::{NetworkId, ReportedContainerId, TaskId};
use gantry_model::network::NetworkSpec;
use gantry_model::node::Availability;
use gantry_model::service::{
    NetworkAttachmentConfig, PlacementPreference, RestartCondition, ServiceMode, SpreadOver,
    TaskRestartPolicy,
};
use gantry_model::task::TaskState;
use gantry_planner::{Change, Object, ObjectRef, validate};
use std::collections::BTreeSet;

fn ids(world: &World, service: &gantry_model::id::ServiceId) -> BTreeSet<TaskId> {
    world.running(service).iter().map(|task| task.id.clone()).collect()
}

#[test]
fn a_service_gets_its_number_of_tasks_evenly_spread_and_follows_its_scale() {
    let mut world = World::new(3);
    let web = world.create(replicated("web", 7));
    world.until("7 tasks", |world| world.running(&web).len() == 7);
    let mut spread = world.spread(&web);
    spread.sort_unstable();
    assert_eq!(spread, [2, 2, 3]);
    let slots: Vec<u64> = world.running(&web).iter().map(|task| task.slot).collect();
    assert_eq!(slots, [1, 2, 3, 4, 5, 6, 7]);

    world.update(&web, |spec| spec.mode = ServiceMode::Replicated { replicas: 3 });
    world.until("3 tasks", |world| world.running(&web).len() == 3);
    assert_eq!(world.spread(&web), [1, 1, 1]);
    world.steps(3);
    assert_eq!(world.state.tasks_of_service(&web).count(), 3, "what was scaled away leaves no history");

    world.update(&web, |spec| spec.mode = ServiceMode::Replicated { replicas: 0 });
    world.until("no task", |world| world.state.tasks().is_empty());
    assert_eq!(world.update_state(&web), None, "a change of scale is no update");
}

#[test]
fn a_slot_that_is_used_again_waits_until_its_old_task_has_stopped() {
    let mut world = World::new(1);
    let web = world.create(replicated("web", 2));
    world.until("2 tasks", |world| world.running(&web).len() == 2);
    world.update(&web, |spec| spec.mode = ServiceMode::Replicated { replicas: 1 });
    world.settle();
    world.update(&web, |spec| spec.mode = ServiceMode::Replicated { replicas: 2 });
    world.until("2 tasks", |world| world.running(&web).len() == 2);
}

#[test]
fn a_removed_service_takes_its_tasks_along() {
    let mut world = World::new(2);
    let web = world.create(replicated("web", 4));
    world.until("4 tasks", |world| world.running(&web).len() == 4);
    world.remove(&web);
    world.until("no task", |world| world.state.tasks().is_empty());
    assert!(
        world
            .agents
            .values()
            .all(|agent| agent.containers.values().all(|state| *state == TaskState::Shutdown))
    );
    world.step();
    assert!(world.agents.values().all(|agent| agent.containers.is_empty()));
}

#[test]
fn a_task_that_fails_is_followed_by_another_after_the_delay() {
    let mut world = World::new(1);
    let mut spec = replicated("web", 1);
    spec.task_template.restart_policy =
        Some(TaskRestartPolicy { delay: Some(10_000_000_000), ..TaskRestartPolicy::default() });
    let web = world.create(spec);
    world.until("a task", |world| world.running(&web).len() == 1);
    let first = world.running(&web)[0].id.clone();
    let container =
        world.agents.get_mut(&node(1)).expect("the agent").containers.get_mut(&first).expect("the container");
    *container = TaskState::Failed;
    world.steps(2);
    let second =
        world.state.tasks_of_service(&web).find(|task| task.id != first).cloned().expect("a second task");
    assert_eq!((second.slot, second.desired_state), (1, TaskState::Ready));
    assert_eq!(world.state.task(&first).expect("the first").desired_state, TaskState::Shutdown);
    world.steps(7);
    assert!(world.running(&web).is_empty(), "the delay has not passed");
    world.until("the second runs", |world| world.running(&web).len() == 1);
}

#[test]
fn tasks_that_are_rejected_keep_the_delay_too() {
    let mut world = World::new(1);
    world.unpullable.insert("bad:1".into());
    let mut spec = replicated("web", 1);
    set_image(&mut spec, "bad:1");
    spec.task_template.restart_policy = Some(TaskRestartPolicy {
        delay: Some(10_000_000_000),
        max_attempts: Some(50),
        ..TaskRestartPolicy::default()
    });
    let web = world.create(spec);
    world.steps(45);
    // The first task, the one that was prepared in the first delay, and one after each delay of 10 and 20
    // seconds.
    assert_eq!(world.state.tasks_of_service(&web).count(), 4, "{}", world.table());
}

#[test]
fn attempts_are_counted_and_the_condition_is_kept() {
    let mut world = World::new(1);
    world.broken.insert("bad:1".into());
    world.short.insert("short:1".into());
    let policy = |condition, max_attempts| TaskRestartPolicy {
        condition: Some(condition),
        delay: Some(0),
        max_attempts,
        window: None,
    };
    let mut services = Vec::new();
    for (name, image, condition, max) in [
        ("limited", "bad:1", RestartCondition::Any, Some(8)),
        ("never", "bad:1", RestartCondition::Never, None),
        ("well", "short:1", RestartCondition::OnFailure, None),
    ] {
        let mut spec = replicated(name, 1);
        set_image(&mut spec, image);
        spec.task_template.restart_policy = Some(policy(condition, max));
        services.push(world.create(spec));
    }
    world.steps(80);
    let counts: Vec<usize> = services.iter().map(|id| world.state.tasks_of_service(id).count()).collect();
    assert_eq!(counts, [9, 1, 1], "{}", world.table());
    assert!(world.state.tasks().iter().all(|task| task.desired_state == TaskState::Shutdown));

    // With a new template, even slots that had given up get another chance.
    world.update(&services[0], |spec| set_image(spec, "good:1"));
    world.until("the new one runs", |world| world.running(&services[0]).len() == 1);
}

#[test]
fn a_delay_as_long_as_the_window_does_not_make_attempts_endless() {
    let mut world = World::new(1);
    world.broken.insert("bad:1".into());
    let mut spec = replicated("web", 1);
    set_image(&mut spec, "bad:1");
    spec.task_template.restart_policy = Some(TaskRestartPolicy {
        delay: Some(2_000_000_000),
        max_attempts: Some(2),
        window: Some(2_000_000_000),
        ..TaskRestartPolicy::default()
    });
    let web = world.create(spec);
    world.steps(120);
    assert_eq!(
        world.state.tasks_of_service(&web).count(),
        3,
        "the first and two attempts\n{}",
        world.table()
    );
}

#[test]
fn a_task_that_ran_for_the_window_gives_its_slot_new_attempts() {
    let mut world = World::new(1);
    let mut spec = replicated("web", 1);
    spec.task_template.restart_policy = Some(TaskRestartPolicy {
        delay: Some(0),
        max_attempts: Some(1),
        window: Some(3_000_000_000),
        ..TaskRestartPolicy::default()
    });
    let web = world.create(spec);
    for round in 0..4 {
        world.until("it runs", |world| world.running(&web).len() == 1);
        world.steps(6);
        let task = world.running(&web)[0].id.clone();
        for agent in world.agents.values_mut() {
            agent.containers.entry(task.clone()).and_modify(|state| *state = TaskState::Failed);
        }
        world.until("its end is seen", |world| {
            world.state.task(&task).is_none_or(|task| task.status.state == TaskState::Failed)
        });
        assert!(round < 4);
    }
    world.until("it runs again", |world| world.running(&web).len() == 1);
}

#[test]
fn networks_beside_the_template_stay_there_and_unknown_preferences_are_told() {
    let mut world = World::new(1);
    let first = world.create_network("first", NetworkSpec::default());
    let second = world.create_network("second", NetworkSpec::default());
    let at =
        |name: &str| NetworkAttachmentConfig { target: name.into(), ..NetworkAttachmentConfig::default() };
    let mut spec = replicated("web", 1);
    spec.networks = Some(vec![at("first")]);
    let spread =
        |text: &str| PlacementPreference { spread: Some(SpreadOver { spread_descriptor: text.into() }) };
    spec.task_template.placement.preferences = vec![spread("com.x"), spread("node.labels.zone")];
    let spec = validate::service_spec(&world.state, spec, None).expect("taken");
    assert_eq!(spec.networks.as_ref().expect("as given")[0].target, first.as_str());
    assert!(spec.task_template.networks.is_empty());
    let warnings = validate::service_warnings(&world.state, &spec);
    assert!(warnings.len() == 1 && warnings[0].contains("com.x"), "{warnings:?}");
    let web = world.create(spec);
    let networks = |world: &World| -> Vec<NetworkId> {
        let running = world.running(&web);
        running.iter().flat_map(|task| &task.networks_attachments).map(|a| a.network_id.clone()).collect()
    };
    world.until("it runs", |world| networks(world) == [first.clone()]);
    world.update(&web, |spec| spec.networks = Some(vec![at(second.as_str())]));
    world.until("it is in the other network", |world| networks(world) == [second.clone()]);
}

#[test]
fn a_slot_keeps_five_tasks_of_history_and_its_first_failure() {
    let mut world = World::new(1);
    world.broken.insert("bad:1".into());
    let mut spec = replicated("web", 1);
    set_image(&mut spec, "bad:1");
    spec.task_template.restart_policy =
        Some(TaskRestartPolicy { delay: Some(0), ..TaskRestartPolicy::default() });
    let web = world.create(spec);
    let oldest = |world: &World| {
        world.state.tasks_of_service(&web).min_by_key(|task| task.created_at).map(|task| task.id.clone())
    };
    world.until("it has a task", |world| oldest(world).is_some());
    let first = oldest(&world);
    world.steps(60);
    assert_eq!((world.state.tasks_of_service(&web).count(), oldest(&world)), (6, first));
}

#[test]
fn a_node_back_within_the_grace_keeps_its_tasks_and_a_lost_one_is_replaced() {
    let mut world = World::new(3);
    let web = world.create(replicated("web", 6));
    world.until("6 tasks", |world| world.running(&web).len() == 6);
    let before = ids(&world, &web);
    world.lose(2);
    world.steps(3);
    world.regain(2);
    world.steps(10);
    assert_eq!(ids(&world, &web), before, "nothing was replaced");

    world.lose(2);
    world.until("the tasks moved", |world| world.spread(&web) == [3, 0, 3]);
    let abandoned =
        world.agents[&node(2)].containers.values().filter(|state| **state == TaskState::Running).count();
    assert_eq!(abandoned, 2, "the cut-off node goes on with its tasks");

    world.regain(2);
    world.steps(3);
    assert_eq!(world.spread(&web), [3, 0, 3]);
    assert!(!world.agents[&node(2)].containers.values().any(|state| *state == TaskState::Running));
}

/// Creates a single-task service constrained to the second node.
fn pinned(world: &mut World) -> gantry_model::id::ServiceId {
    let mut spec = replicated("db", 1);
    spec.task_template.placement.constraints = vec![format!("node.id=={}", node(2))];
    let db = world.create(spec);
    world.until("it runs", |world| world.running(&db).len() == 1);
    db
}

/// Counts the running containers on the second node.
fn containers(world: &World) -> usize {
    let containers = world.agents[&node(2)].containers.values();
    containers.filter(|state| **state == TaskState::Running).count()
}

#[test]
fn a_node_that_is_back_keeps_a_task_that_nobody_could_replace() {
    let mut world = World::new(2);
    let db = pinned(&mut world);
    let before = ids(&world, &db);
    for away in [7, 18, 60] {
        world.lose(2);
        world.steps(away);
        assert_eq!(world.state.unplaced().count(), 1, "a replacement is looked for");
        world.regain(2);
        for _ in 0..30 {
            assert_eq!(containers(&world), 1, "after {away} s:\n{}", world.table());
            world.step();
        }
        assert_eq!(ids(&world, &db), before, "the replacement has gone without a trace");
    }
}

#[test]
fn a_task_of_a_lost_node_is_kept_until_its_replacement_runs() {
    for prepared in [true, false] {
        let mut world = World::new(2);
        let web = world.create(replicated("web", 2));
        world.until("2 tasks", |world| world.running(&web).len() == 2);
        let before = ids(&world, &web);
        world.lose(2);
        let least = if prepared { TaskState::Preparing } else { TaskState::Running };
        world.until("a replacement", |world| {
            let new = world.state.tasks_of_service(&web).find(|task| !before.contains(&task.id));
            new.is_some_and(|task| task.status.state >= least)
        });
        world.regain(2);
        world.steps(10);
        assert_eq!(ids(&world, &web) == before, prepared, "{}", world.table());
        assert_eq!(world.running(&web).len(), 2);
        assert_eq!(containers(&world), usize::from(prepared));
    }
}

#[test]
fn a_container_that_is_out_of_date_ends_before_the_next_one_uses_its_volume() {
    let mut world = World::new(2);
    let db = pinned(&mut world);
    let before = ids(&world, &db);
    world.lose(2);
    world.steps(30);
    world.update(&db, |spec| set_image(spec, "app:2"));
    world.steps(30);
    world.regain(2);
    for _ in 0..30 {
        assert!(containers(&world) <= 1, "two containers run at the same time");
        world.step();
    }
    assert_eq!(world.running(&db).len(), 1);
    assert_ne!(ids(&world, &db), before);
}

#[test]
fn tasks_of_a_node_that_is_removed_or_down_for_a_day_are_given_up() {
    let mut world = World::new(2);
    let web = world.create(replicated("web", 2));
    world.until("2 tasks", |world| world.running(&web).len() == 2);
    world.lose(2);
    world.until("the task moved", |world| world.spread(&web) == [2, 0]);
    assert_eq!(world.state.tasks_of_node(&node(2)).count(), 1);
    world.now += jiff::SignedDuration::from_hours(25);
    world.settle();
    let old = world.state.tasks_of_node(&node(2)).next().cloned().expect("the record");
    assert_eq!(old.status.state, TaskState::Orphaned);

    world.apply(&[Change::delete(ObjectRef::Node(node(2)))]);
    world.remove(&web);
    world.until("no task", |world| world.state.tasks().is_empty());
}

#[test]
fn draining_a_node_starts_the_replacement_before_the_only_task_stops() {
    let mut world = World::new(2);
    let web = world.create(replicated("web", 1));
    world.until("a task", |world| world.running(&web).len() == 1);
    let old = world.running(&web)[0].clone();
    let number = if old.node_id == node(1) { 1 } else { 2 };
    world.change_node(number, |node| node.spec.availability = Availability::Drain);
    for _ in 0..10 {
        world.step();
        assert!(!world.running(&web).is_empty(), "the service was interrupted:\n{}", world.table());
    }
    let now = world.running(&web);
    assert_eq!(now.len(), 1);
    assert_ne!(now[0].node_id, old.node_id);
    assert_eq!(world.state.task(&old.id).expect("the record").status.state, TaskState::Shutdown);
}

#[test]
fn a_drained_node_is_emptied_in_the_end_even_if_no_other_can_take_over() {
    let mut world = World::new(1);
    let web = world.create(replicated("web", 1));
    world.until("a task", |world| world.running(&web).len() == 1);
    world.change_node(1, |node| node.spec.availability = Availability::Drain);
    world.steps(20);
    assert_eq!(world.running(&web).len(), 1, "it is given time");
    world.steps(15);
    assert_eq!(world.running(&web).len(), 0);
    let waiting = world.state.unplaced().next().cloned().expect("a waiting task");
    assert_eq!(waiting.status.err, "no suitable node (1 node not available for new tasks)");
    world.change_node(1, |node| node.spec.availability = Availability::Active);
    world.until("a task again", |world| world.running(&web).len() == 1);
}

#[test]
fn a_task_leaves_a_node_that_meets_its_constraints_no_more() {
    let mut world = World::new(2);
    for number in 1..=2 {
        world.change_node(number, |node| drop(node.spec.labels.insert("disk".into(), "ssd".into())));
    }
    let mut spec = replicated("web", 2);
    spec.task_template.placement.constraints = vec!["node.labels.disk==ssd".into()];
    let web = world.create(spec);
    world.until("2 tasks", |world| world.spread(&web) == [1, 1]);
    world.change_node(1, |node| node.spec.labels.clear());
    world.until("the task moved", |world| world.spread(&web) == [0, 2]);
}

#[test]
fn a_global_service_has_one_task_on_each_node_that_fits() {
    let mut world = World::new(3);
    world.change_node(3, |node| node.spec.availability = Availability::Pause);
    let agent = world.create(global("agent"));
    world.until("2 tasks", |world| world.spread(&agent) == [1, 1, 0]);
    world.change_node(3, |node| node.spec.availability = Availability::Active);
    world.until("3 tasks", |world| world.spread(&agent) == [1, 1, 1]);
    world.add_node(4);
    world.until("4 tasks", |world| world.spread(&agent) == [1, 1, 1, 1]);

    world.change_node(2, |node| node.spec.availability = Availability::Drain);
    world.until("the drained node is empty", |world| world.spread(&agent) == [1, 0, 1, 1]);
    world.change_node(2, |node| node.spec.availability = Availability::Active);
    world.until("it is back", |world| world.spread(&agent) == [1, 1, 1, 1]);

    let before = ids(&world, &agent);
    world.lose(4);
    world.steps(20);
    world.regain(4);
    world.steps(3);
    assert_eq!(ids(&world, &agent), before, "a lost node's task is nobody else's, and goes on");

    world.apply(&[Change::delete(ObjectRef::Node(node(4)))]);
    world.agents.remove(&node(4));
    world.until("3 tasks", |world| world.spread(&agent) == [1, 1, 1]);
    world.remove(&agent);
    world.until("no task", |world| world.state.tasks().is_empty());
}

#[test]
fn an_attachment_gets_its_address_on_its_node_and_goes_when_its_container_has_gone() {
    let mut world = World::new(2);
    let network = world.create_network("front", gantry_model::network::NetworkSpec::default());
    let request = gantry_planner::edit::AttachmentRequest {
        team: "default".into(),
        network: network.clone(),
        container_id: ReportedContainerId::parse("c1").expect("an id"),
        names: vec!["shell".into(), "sh".into()],
        addresses: Vec::new(),
    };
    let id = TaskId::parse("attachment").expect("an id");
    let task = gantry_planner::edit::attachment(id.clone(), node(2), request, world.now);
    world.apply(&[Change::create(Object::Task(Box::new(task)))]);
    world.settle();
    let task = world.state.task(&id).cloned().expect("the attachment");
    assert_eq!((task.status.state, &task.node_id), (TaskState::Assigned, &node(2)));
    assert_eq!(task.networks_attachments[0].addresses, ["10.0.1.2/24"]);
    let overlay = gantry_planner::assignment(&world.state, &node(2)).overlay().expect("an overlay");
    assert_eq!(overlay.networks[0].endpoints[0].names, ["shell", "sh"]);

    world.until("it runs", |world| {
        world.state.task(&id).is_some_and(|task| task.status.state == TaskState::Running)
    });
    world.apply(&[Change::Desire { task: id.clone(), state: TaskState::Remove }]);
    world.until("it is gone", |world| world.state.task(&id).is_none());
    assert_eq!(
        world.state.addresses_of(&network).map(|used| used.contains("10.0.1.2".parse().expect("an address"))),
        Some(false)
    );
}

/// Fails the service's newest container before it starts running.
fn fail_the_replacement(world: &mut World, service: &gantry_model::id::ServiceId) {
    let state = &world.state;
    let starting = state
        .tasks_of_service(service)
        .filter(|task| task.status.state > TaskState::Assigned && task.status.state < TaskState::Running);
    let id = starting.max_by(|a, b| a.created_at.cmp(&b.created_at)).expect("a replacement").id.clone();
    for agent in world.agents.values_mut() {
        agent.containers.entry(id.clone()).and_modify(|state| *state = TaskState::Failed);
    }
}

#[test]
fn a_replacement_that_fails_at_first_takes_over_from_the_drained_node_later() {
    let mut world = World::new(2);
    // This uses the default delay between restarts.
    let web = world.create(replicated("web", 1));
    world.until("a task", |world| world.running(&web).len() == 1);
    let old = world.running(&web)[0].clone();
    let number = if old.node_id == node(1) { 1 } else { 2 };
    world.change_node(number, |node| node.spec.availability = Availability::Drain);
    world.steps(2);
    fail_the_replacement(&mut world, &web);
    let mut seconds = 0;
    while world.running(&web).iter().any(|task| task.id == old.id) {
        world.step();
        assert!(!world.running(&web).is_empty(), "the service was interrupted:\n{}", world.table());
        seconds += 1;
        assert!(seconds < 30, "the drained node keeps its task for ever:\n{}", world.table());
    }
    assert_ne!(world.running(&web)[0].node_id, old.node_id);
}
