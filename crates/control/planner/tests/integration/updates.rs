//! Tests for rolling updates, update failures and rollbacks.

use crate::world::{World, global, node, replicated, set_image};
use gantry_model::id::ServiceId;
use gantry_model::service::{
    EndpointSpec, FailureAction, PortConfig, ServiceSpec, TaskRestartPolicy, UpdateConfig, UpdateOrder,
    UpdateState,
};
use gantry_model::task::TaskState;
use gantry_planner::{Change, Object, edit};

fn config(parallelism: u64, order: UpdateOrder) -> UpdateConfig {
    UpdateConfig { parallelism, order: Some(order), ..UpdateConfig::default() }
}

fn images(world: &World, service: &ServiceId) -> Vec<String> {
    let image = |task: &gantry_model::task::Task| {
        task.spec.container_spec.as_ref().map(|c| c.image.clone()).unwrap_or_default()
    };
    world.running(service).iter().map(|task| image(task)).collect()
}

fn service(world: &mut World, replicas: u64, update: UpdateConfig) -> ServiceId {
    let mut spec = replicated("web", replicas);
    spec.task_template.restart_policy =
        Some(TaskRestartPolicy { delay: Some(0), ..TaskRestartPolicy::default() });
    spec.update_config = Some(update);
    let id = world.create(spec);
    world.until("all run", |world| world.running(&id).len() as u64 == replicas);
    id
}

#[test]
fn stop_first_replaces_no_more_than_the_parallelism_at_once() {
    let mut world = World::new(3);
    let web = service(&mut world, 6, config(2, UpdateOrder::StopFirst));
    world.update(&web, |spec| set_image(spec, "app:2"));
    assert_eq!(world.update_state(&web), Some(UpdateState::Updating));
    let mut least = 6;
    for _ in 0..60 {
        world.step();
        least = least.min(world.running(&web).len());
    }
    assert_eq!(least, 4);
    assert_eq!(images(&world, &web), ["app:2"; 6]);
    let status = world.service(&web).update_status.expect("a status");
    assert_eq!((status.state.as_str(), status.message.as_str()), ("completed", "update completed"));
    assert!(status.started_at.is_some() && status.completed_at.is_some());
}

#[test]
fn start_first_never_has_fewer_than_all_tasks() {
    let mut world = World::new(3);
    let web = service(&mut world, 4, config(0, UpdateOrder::StartFirst));
    world.update(&web, |spec| set_image(spec, "app:2"));
    for _ in 0..30 {
        world.step();
        assert!(world.running(&web).len() >= 4, "{}", world.table());
    }
    assert_eq!(images(&world, &web), ["app:2"; 4]);
    assert_eq!(world.update_state(&web), Some(UpdateState::Completed));
}

#[test]
fn the_delay_separates_the_batches() {
    let mut world = World::new(2);
    let web =
        service(&mut world, 2, UpdateConfig { delay: 20_000_000_000, ..config(1, UpdateOrder::StopFirst) });
    world.update(&web, |spec| set_image(spec, "app:2"));
    world.until("the first is new", |world| {
        images(world, &web).iter().filter(|image| *image == "app:2").count() == 1
    });
    world.steps(15);
    assert_eq!(images(&world, &web).iter().filter(|image| *image == "app:2").count(), 1);
    world.until("both are new", |world| images(world, &web) == ["app:2"; 2]);
}

#[test]
fn a_failing_update_pauses_by_default_and_the_rest_stays() {
    let mut world = World::new(2);
    world.broken.insert("bad:1".into());
    let web = service(&mut world, 4, config(1, UpdateOrder::StopFirst));
    world.update(&web, |spec| set_image(spec, "bad:1"));
    world.until("it pauses", |world| world.update_state(&web) == Some(UpdateState::Paused));
    let message = world.service(&web).update_status.expect("a status").message;
    assert!(message.starts_with("update paused due to failure or early termination of task "), "{message}");
    world.steps(20);
    assert_eq!(images(&world, &web), ["app:1"; 3]);
    world.update(&web, |spec| set_image(spec, "app:2"));
    world.until("the next update goes through", |world| {
        world.update_state(&web) == Some(UpdateState::Completed)
    });
    assert_eq!(images(&world, &web), ["app:2"; 4]);
}

#[test]
fn a_failing_update_rolls_back_where_it_is_asked_to() {
    let mut world = World::new(2);
    world.broken.insert("bad:1".into());
    let web = service(
        &mut world,
        3,
        UpdateConfig { failure_action: Some(FailureAction::Rollback), ..config(1, UpdateOrder::StopFirst) },
    );
    let before: Vec<_> = world.running(&web).iter().map(|task| task.id.clone()).collect();
    world.update(&web, |spec| set_image(spec, "bad:1"));
    world.until("it rolls back", |world| world.update_state(&web) == Some(UpdateState::RollbackCompleted));
    assert_eq!(images(&world, &web), ["app:1"; 3]);
    let kept = world.running(&web).iter().filter(|task| before.contains(&task.id)).count();
    assert_eq!(kept, 2, "what was not updated was not touched by the roll-back");
}

#[test]
fn nothing_rolls_back_to_a_port_that_another_service_has_by_now() {
    let mut world = World::new(2);
    world.broken.insert("bad:1".into());
    let published = |port: u16| EndpointSpec {
        ports: vec![PortConfig { target_port: 80, published_port: port, ..PortConfig::default() }],
        ..EndpointSpec::default()
    };
    let mut spec = replicated("web", 2);
    spec.endpoint_spec = Some(published(8080));
    spec.update_config = Some(UpdateConfig {
        failure_action: Some(FailureAction::Rollback),
        ..config(1, UpdateOrder::StopFirst)
    });
    let web = world.create(spec);
    world.until("all run", |world| world.running(&web).len() == 2);
    world.update(&web, |spec| {
        spec.endpoint_spec = Some(published(8081));
        set_image(spec, "bad:1");
    });
    // The plan releases the port.
    world.step();
    let mut other = replicated("other", 1);
    other.endpoint_spec = Some(published(8080));
    world.create(other);
    world.until("it pauses", |world| world.update_state(&web) == Some(UpdateState::Paused));
    let message = world.service(&web).update_status.expect("a status").message;
    assert!(
        message.contains("cannot be rolled back: port '8080' is already in use by service 'other'"),
        "{message}"
    );
    let service = world.service(&web);
    let previous = service.previous_spec.clone().expect("a previous one");
    let refused = gantry_planner::validate::returned_spec(&world.state, &previous, &service);
    assert!(refused.is_err_and(|refusal| refusal.to_string().contains("8080")));
    let mut invalid = service.spec.clone();
    invalid.labels.insert("gantry.scale.max".into(), "many".into());
    let refused = gantry_planner::validate::returned_spec(&world.state, &invalid, &service);
    assert!(refused.is_err_and(|refusal| refusal.to_string().contains("gantry.scale.max")));
    // A rollback validated just before the other service was created must also be rejected.
    let back = edit::service_rolled_back(&service, service.version, world.now).expect("a roll-back");
    let change = [Change::replace(Object::Service(Box::new(back)))];
    let late = world.state.clone().apply(world.state.index() + 1, world.now, &change);
    assert!(
        matches!(late, Err(refused) if refused.reason.to_string() == "port '8080' is already in use by service 'other'")
    );
}

#[test]
fn failures_below_the_ratio_are_borne_and_continue_bears_all() {
    let mut world = World::new(2);
    world.broken.insert("bad:1".into());
    let web = service(
        &mut world,
        2,
        UpdateConfig { failure_action: Some(FailureAction::Continue), ..config(1, UpdateOrder::StopFirst) },
    );
    world.update(&web, |spec| set_image(spec, "bad:1"));
    world.until("it goes through", |world| world.update_state(&web) == Some(UpdateState::Completed));
    assert_eq!(images(&world, &web).len(), 0);
}

#[test]
fn a_rollback_asked_for_by_hand_brings_the_previous_specification() {
    let mut world = World::new(2);
    let web = service(&mut world, 3, config(0, UpdateOrder::StopFirst));
    world.update(&web, |spec| set_image(spec, "app:2"));
    world.until("it is updated", |world| world.update_state(&web) == Some(UpdateState::Completed));
    let service = world.service(&web);
    let back = edit::service_rolled_back(&service, service.version, world.now).expect("a roll-back");
    world.apply(&[Change::replace(Object::Service(Box::new(back)))]);
    world
        .until("it is rolled back", |world| world.update_state(&web) == Some(UpdateState::RollbackCompleted));
    assert_eq!(images(&world, &web), ["app:1"; 3]);
}

#[test]
fn an_update_during_an_update_starts_over() {
    let mut world = World::new(3);
    let web = service(&mut world, 6, config(1, UpdateOrder::StartFirst));
    world.update(&web, |spec| set_image(spec, "app:2"));
    world.steps(7);
    world.update(&web, |spec| set_image(spec, "app:3"));
    world.until("it is updated", |world| world.update_state(&web) == Some(UpdateState::Completed));
    assert_eq!(images(&world, &web), ["app:3"; 6]);
}

#[test]
fn a_write_during_an_update_does_not_change_where_it_rolls_back_to() {
    let writes: [fn(&mut ServiceSpec); 3] = [
        |spec| spec.mode = replicated("web", 2).mode,
        |spec| drop(spec.labels.insert("note".into(), "x".into())),
        |spec| set_image(spec, "bad:2"),
    ];
    for order in [UpdateOrder::StartFirst, UpdateOrder::StopFirst] {
        for write in writes {
            let mut world = World::new(2);
            world.broken.extend(["bad:1".to_owned(), "bad:2".to_owned()]);
            let update = UpdateConfig { failure_action: Some(FailureAction::Rollback), ..config(1, order) };
            let web = service(&mut world, 1, update);
            let good = world.service(&web).spec;
            world.update(&web, |spec| set_image(spec, "bad:1"));
            world.step();
            world.update(&web, write);
            // Scaling is the only one of these writes that outlasts the rollback.
            let good = ServiceSpec { mode: world.service(&web).spec.mode, ..good };
            world.until("it rolls back", |world| {
                world.update_state(&web) == Some(UpdateState::RollbackCompleted)
            });
            assert_eq!(world.service(&web).spec, good);
            let replicas = world.service(&web).replicas().unwrap() as usize;
            world.until("the good version runs", |world| images(world, &web) == vec!["app:1"; replicas]);
        }
    }
}

#[test]
fn a_new_label_of_the_service_replaces_no_task_but_force_does() {
    let mut world = World::new(2);
    let web = service(&mut world, 2, config(1, UpdateOrder::StopFirst));
    let before: Vec<_> = world.running(&web).iter().map(|task| task.id.clone()).collect();
    world.update(&web, |spec| drop(spec.labels.insert("a".into(), "b".into())));
    world.steps(10);
    assert_eq!(world.running(&web).iter().map(|task| task.id.clone()).collect::<Vec<_>>(), before);
    world.update(&web, |spec| spec.task_template.force_update += 1);
    world.until("it is updated", |world| world.update_state(&web) == Some(UpdateState::Completed));
    assert!(world.running(&web).iter().all(|task| !before.contains(&task.id)));
}

#[test]
fn what_the_managers_note_of_a_service_is_no_conflict_for_a_client() {
    let mut world = World::new(1);
    let mut spec = replicated("web", 1);
    spec.endpoint_spec = Some(EndpointSpec {
        ports: vec![PortConfig { target_port: 80, ..PortConfig::default() }],
        ..EndpointSpec::default()
    });
    let web = world.create(spec);
    let read = world.service(&web);
    world.settle();
    let now = world.service(&web);
    assert_ne!(read.version, now.version, "it got its port");
    edit::service_updated(&now, read.version, read.spec.clone(), world.now).expect("the one that was read");
    world.update(&web, |spec| spec.task_template.force_update += 1);
    let newer = world.service(&web);
    assert_eq!(
        edit::service_updated(&newer, now.version, now.spec.clone(), world.now)
            .expect_err("stale")
            .to_string(),
        "update out of sequence"
    );
}

#[test]
fn a_global_service_is_updated_node_by_node_and_a_lost_node_does_not_hold_it_up() {
    let mut world = World::new(3);
    let agent = world.create(global("agent"));
    world.until("3 tasks", |world| world.running(&agent).len() == 3);
    world.lose(3);
    world.steps(10);
    world.update(&agent, |spec| set_image(spec, "app:2"));
    let mut least = 3;
    for _ in 0..40 {
        world.step();
        least = least.min(world.running(&agent).len());
    }
    assert_eq!(world.update_state(&agent), Some(UpdateState::Completed));
    assert_eq!(least, 2, "of two nodes one at a time; the lost node's task counts as running");
    world.regain(3);
    world.until("the last node follows", |world| images(world, &agent) == ["app:2"; 3]);
}

#[test]
fn old_tasks_are_told_to_stop_only_when_the_new_one_runs() {
    let mut world = World::new(1);
    world.broken.insert("bad:1".into());
    let web = service(&mut world, 1, config(1, UpdateOrder::StartFirst));
    world.update(&web, |spec| set_image(spec, "bad:1"));
    world.steps(30);
    assert_eq!(images(&world, &web), ["app:1"], "{}", world.table());
    assert_eq!(world.update_state(&web), Some(UpdateState::Paused));
    assert!(world.running(&web).iter().all(|task| task.desired_state == TaskState::Running));
}

#[test]
fn the_old_task_serves_until_the_new_one_is_proved_and_goes_on_if_that_fails() {
    let mut world = World::new(1);
    let trial = UpdateConfig {
        failure_action: Some(FailureAction::Rollback),
        monitor: 20_000_000_000,
        ..config(1, UpdateOrder::StartFirst)
    };
    let web = service(&mut world, 1, trial);
    let old = world.running(&web)[0].id.clone();
    world.update(&web, |spec| set_image(spec, "app:2"));
    world.until("the new one runs", |world| world.running(&web).len() == 2);
    world.steps(5);
    assert_eq!(world.running(&web).len(), 2, "{}", world.table());
    world.broken.insert("app:2".into());
    world.until("it is taken back", |world| world.update_state(&web) == Some(UpdateState::RollbackCompleted));
    assert_eq!(world.running(&web).iter().map(|task| task.id.clone()).collect::<Vec<_>>(), [old]);
    world.broken.clear();
    world.update(&web, |spec| set_image(spec, "app:3"));
    world.until("the next one takes over", |world| images(world, &web) == ["app:3"]);
}

#[test]
fn a_new_task_that_fails_once_is_tried_again_beside_the_old_one() {
    let mut world = World::new(2);
    world.broken.insert("app:2".into());
    let mut spec = replicated("web", 1);
    spec.update_config = Some(UpdateConfig {
        failure_action: Some(FailureAction::Continue),
        ..config(1, UpdateOrder::StartFirst)
    });
    let web = world.create(spec);
    world.until("it runs", |world| world.running(&web).len() == 1);
    world.update(&web, |spec| set_image(spec, "app:2"));
    world.until("the new task fails", |world| {
        world.state.tasks_of_service(&web).any(|task| task.status.state == TaskState::Failed)
    });
    assert_eq!(images(&world, &web), ["app:1"]);
    world.broken.clear();
    world.until("the next one takes over", |world| images(world, &web) == ["app:2"]);
}

#[test]
fn a_global_service_whose_update_fails_is_rolled_back_on_every_node() {
    let mut world = World::new(4);
    world.broken.insert("bad:1".into());
    let mut spec = global("agent");
    spec.update_config = Some(UpdateConfig {
        failure_action: Some(FailureAction::Rollback),
        max_failure_ratio: 0.3,
        ..config(1, UpdateOrder::StopFirst)
    });
    spec.task_template.restart_policy =
        Some(TaskRestartPolicy { delay: Some(0), ..TaskRestartPolicy::default() });
    let agent = world.create(spec);
    world.until("4 tasks", |world| world.running(&agent).len() == 4);
    world.update(&agent, |spec| set_image(spec, "bad:1"));
    world.until("it rolls back", |world| world.update_state(&agent) == Some(UpdateState::RollbackCompleted));
    assert_eq!(images(&world, &agent), ["app:1"; 4]);
    let tried: std::collections::BTreeSet<_> = world
        .state
        .tasks_of_service(&agent)
        .filter(|task| task.status.state == TaskState::Failed)
        .map(|task| task.node_id.clone())
        .collect();
    assert_eq!(tried.len(), 2, "one of four is borne, two are too many");
    let status = world.service(&agent).update_status.expect("a status");
    assert_eq!(status.message, "rollback completed");
}

#[test]
fn a_task_that_ends_after_it_was_watched_is_no_failure_of_the_update() {
    let mut world = World::new(2);
    let web =
        service(&mut world, 2, UpdateConfig { monitor: 3_000_000_000, ..config(1, UpdateOrder::StopFirst) });
    world.update(&web, |spec| set_image(spec, "app:2"));
    world.until("one is new and was watched", |world| {
        images(world, &web).contains(&"app:2".to_owned()) && {
            let new = world.running(&web).into_iter().find(|task| task.spec_version > 1).expect("a new one");
            let began = new.running_at.expect("a time").timestamp();
            world.now.duration_since(began) > jiff::SignedDuration::from_secs(4)
        }
    });
    let watched = world.running(&web).into_iter().find(|task| task.spec_version > 1).expect("a new one");
    for agent in world.agents.values_mut() {
        agent.containers.entry(watched.id.clone()).and_modify(|state| *state = TaskState::Failed);
    }
    world.until("it goes through", |world| world.update_state(&web) == Some(UpdateState::Completed));
    world.until("all run", |world| images(world, &web) == ["app:2"; 2]);
}

/// Returns the sorted IDs of the running tasks that are not being stopped.
fn ids(world: &World, service: &ServiceId) -> Vec<gantry_model::id::TaskId> {
    let mut ids: Vec<_> = world.running(service).iter().map(|task| task.id.clone()).collect();
    ids.sort_unstable();
    ids
}

#[test]
fn a_start_first_update_that_is_rolled_back_leaves_the_very_same_tasks() {
    for (parallelism, spec) in [(1, replicated("web", 2)), (0, replicated("web", 3)), (0, global("web"))] {
        let mut world = World::new(2);
        world.broken.insert("bad:1".into());
        let update = UpdateConfig {
            failure_action: Some(FailureAction::Rollback),
            ..config(parallelism, UpdateOrder::StartFirst)
        };
        let web = world.create(ServiceSpec { update_config: Some(update), ..spec });
        world.steps(10);
        let before = ids(&world, &web);
        assert!(before.len() >= 2, "{}", world.table());
        world.update(&web, |spec| set_image(spec, "bad:1"));
        world
            .until("it rolls back", |world| world.update_state(&web) == Some(UpdateState::RollbackCompleted));
        world.steps(30);
        assert_eq!(ids(&world, &web), before, "{}", world.table());
        let wanted =
            world.state.tasks_of_service(&web).filter(|task| task.desired_state <= TaskState::Running);
        assert_eq!(wanted.count(), before.len(), "{}", world.table());
        // The next update works as usual.
        world.update(&web, |spec| set_image(spec, "app:3"));
        world.until("it is updated", |world| world.update_state(&web) == Some(UpdateState::Completed));
        assert_eq!(images(&world, &web), vec!["app:3"; before.len()]);
    }
}

#[test]
fn a_rollback_that_takes_new_slots_away_leaves_the_very_same_tasks() {
    for parallelism in [0, 1] {
        let mut world = World::new(2);
        world.broken.insert("bad:1".into());
        let update = UpdateConfig {
            failure_action: Some(FailureAction::Rollback),
            ..config(parallelism, UpdateOrder::StartFirst)
        };
        let web = service(&mut world, 2, update);
        let before = ids(&world, &web);
        world.update(&web, |spec| {
            set_image(spec, "bad:1");
            spec.mode = replicated("web", 5).mode;
        });
        world
            .until("it rolls back", |world| world.update_state(&web) == Some(UpdateState::RollbackCompleted));
        world.steps(30);
        assert_eq!(ids(&world, &web), before, "{}", world.table());
    }
}

#[test]
fn a_paused_start_first_update_that_is_taken_back_by_hand_leaves_the_very_same_tasks() {
    let mut world = World::new(2);
    world.broken.insert("bad:1".into());
    let web = service(&mut world, 2, config(0, UpdateOrder::StartFirst));
    let before = ids(&world, &web);
    world.update(&web, |spec| set_image(spec, "bad:1"));
    world.until("it pauses", |world| world.update_state(&web) == Some(UpdateState::Paused));
    world.update(&web, |spec| set_image(spec, "app:1"));
    world.until("it is as it was", |world| world.update_state(&web) == Some(UpdateState::Completed));
    world.steps(30);
    assert_eq!(ids(&world, &web), before, "{}", world.table());
}

#[test]
fn an_old_task_runs_until_the_new_one_is_prepared_and_never_beside_it() {
    let mut world = World::new(1);
    let mut spec = replicated("db", 1);
    spec.update_config =
        Some(UpdateConfig { order: Some(UpdateOrder::StopFirst), ..UpdateConfig::standard() });
    let db = world.create(spec);
    world.until("it runs", |world| world.running(&db).len() == 1);
    let old = world.running(&db)[0].id.clone();
    world.update(&db, |spec| set_image(spec, "db:2"));
    let mut has_waited = false;
    world.until("the new one runs", |world| {
        let containers = world.agents[&node(1)].containers.values();
        assert!(containers.filter(|state| **state == TaskState::Running).count() <= 1);
        let running = world.running(&db);
        running.len() == 1 && running[0].id != old
    });
    world.update(&db, |spec| set_image(spec, "db:3"));
    for _ in 0..20 {
        let new = world.state.tasks_of_service(&db).max_by_key(|task| task.created_at).expect("a task");
        if new.status.state < TaskState::Ready
            && new.spec.container_spec.as_ref().expect("it").image == "db:3"
        {
            has_waited = true;
            assert_eq!(world.running(&db).len(), 1, "nothing answers while the new one is prepared");
        }
        world.step();
    }
    assert!(has_waited);
}

#[test]
fn a_version_that_has_failed_fails_again_if_it_is_asked_for_again() {
    let mut world = World::new(1);
    let mut spec = replicated("web", 1);
    let update = UpdateConfig {
        order: Some(UpdateOrder::StartFirst),
        failure_action: Some(FailureAction::Rollback),
        ..UpdateConfig::standard()
    };
    spec.update_config = Some(update);
    let web = world.create(spec);
    world.until("it runs", |world| world.running(&web).len() == 1);
    world.broken.insert("broken".into());
    for _ in 0..3 {
        world.update(&web, |spec| set_image(spec, "broken"));
        world.settle();
        assert_eq!(world.update_state(&web), Some(UpdateState::Updating), "it is tried again");
        world.until("it is taken back", |world| {
            world.update_state(&web) == Some(UpdateState::RollbackCompleted)
        });
        assert_eq!(images(&world, &web), ["app:1"]);
    }
}
