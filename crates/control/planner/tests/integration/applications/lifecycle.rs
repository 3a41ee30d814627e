//! Tests for restarts, replacements, rollbacks and deployment waits under the Compose lifecycle.

use super::{Cluster, Services, component};
use crate::volumes::bind;
use crate::world::{World, node, replicated};
use gantry_model::container::Mount;
use gantry_model::id::ServiceId;
use gantry_model::node::Availability;
use gantry_model::operation_status::OperationState;
use gantry_model::service::{
    FailureAction, LIFECYCLE_LABEL, RestartCondition, ServiceMode, ServiceSpec, TaskRestartPolicy,
    UpdateState,
};
use gantry_model::task::{Task, TaskCondition, TaskState, TaskStatus};
use gantry_planner::Change;
use gantry_planner::application::data::Proposal;
use gantry_planner::status::service_status;
use gantry_resources::application::api::DeployRequest;
use gantry_resources::application::{Condition, Dependency, LABEL_STACK, Recreate};
use gantry_resources::volume::Volume;
use std::sync::Arc;

/// Builds an application with the service `app`, as `gantry up` would.
fn stateless(image: &str, restart: RestartCondition) -> Services {
    let (key, mut service) = component(replicated("app", 1), image, &[]);
    service.spec.labels.insert(LIFECYCLE_LABEL.into(), "compose".into());
    let policy =
        TaskRestartPolicy { condition: Some(restart), delay: Some(1_000_000_000), ..Default::default() };
    service.spec.task_template.restart_policy = Some(policy);
    [(key, service)].into()
}

fn stateful(image: &str) -> Services {
    changed(stateless(image, RestartCondition::Any), |spec| {
        let mount = Mount {
            r#type: "volume".into(),
            source: "data".into(),
            target: "/data".into(),
            ..Mount::default()
        };
        spec.task_template.container_spec.as_mut().expect("a container").mounts.push(mount);
    })
}

fn changed(mut services: Services, change: impl FnOnce(&mut ServiceSpec)) -> Services {
    change(&mut services.get_mut("app").expect("the service").spec);
    services
}

fn deployed(nodes: usize, services: Services) -> (Cluster, ServiceId) {
    let mut cluster = Cluster::new(nodes);
    cluster.world.unhealthy.insert("sick".into());
    cluster.world.unstartable.insert("typo".into());
    assert_eq!(cluster.deploy(services).state, OperationState::Succeeded);
    let id = cluster.service("app").expect("the service").id.clone();
    (cluster, id)
}

/// Returns a service's tasks, oldest first.
fn tasks(world: &World, service: &ServiceId) -> Vec<Arc<Task>> {
    let mut tasks: Vec<_> = world.state.tasks_of_service(service).cloned().collect();
    tasks.sort_by_key(|task| task.created_at);
    tasks
}

fn states(world: &World, service: &ServiceId) -> Vec<TaskState> {
    tasks(world, service).iter().map(|task| task.status.state).collect()
}

fn stop_by_hand(world: &mut World, service: &ServiceId) {
    let task = world.running(service).remove(0);
    let status = TaskStatus { condition: Some(TaskCondition::Stopped), ..task.status.clone() };
    world.apply(&[Change::Status { task: task.id.clone(), status }]);
}

#[test]
fn an_old_version_is_not_started_on_data_that_a_new_one_has_written_to() {
    let (mut cluster, app) = deployed(1, stateful("db:1"));
    let ended = cluster.deploy(stateful("broken"));
    assert!(ended.reason().contains("still restarting"), "{ended:?}");
    // The third version writes nothing, but the spec before this unfinished update is still the first.
    let ended = cluster.deploy(stateful("typo"));
    assert_eq!((ended.state, cluster.image("app")), (OperationState::Failed, "typo"));
    cluster.world.steps(600);
    let update = cluster.world.service(&app).update_status.expect("an update");
    assert!(update.state == UpdateState::Paused && update.message.contains("may have written"), "{update:?}");
}

#[test]
fn an_update_is_rolled_back_if_the_new_version_has_not_run() {
    for image in ["typo", "absent"] {
        let (mut cluster, app) = deployed(1, stateful("db:1"));
        cluster.world.unpullable.insert("absent".into());
        assert!(cluster.deploy(stateful(image)).failures[0].rolled_back);
        assert_eq!((cluster.image("app"), cluster.world.running(&app).len()), ("db:1", 1));
    }
}

#[test]
fn an_old_version_is_not_started_on_data_that_another_service_has_migrated() {
    let release = |lifecycle: &str, migration: &str, image: &str| {
        let mut services = stateful(image);
        let app = services.get_mut("app").expect("the service");
        let (key, mut migrate) =
            component(ServiceSpec { name: "migrate".into(), ..app.spec.clone() }, migration, &[]);
        migrate.spec.update_config = None;
        migrate.spec.labels.insert(LIFECYCLE_LABEL.into(), lifecycle.into());
        app.depends_on
            .insert(key.clone(), Dependency { condition: Condition::Completed, ..Dependency::default() });
        services.insert(key, migrate);
        services
    };
    for (lifecycle, migration, image) in
        [("compose", "migrate:1", "db:1"), ("compose", "migrate:2", "typo"), ("once", "migrate:1", "typo")]
    {
        let (mut cluster, _) = deployed(1, release(lifecycle, "migrate:1", "db:1"));
        assert_eq!(cluster.deploy(release(lifecycle, migration, "typo")).state, OperationState::Failed);
        assert_eq!(cluster.image("app"), image);
    }
}

#[test]
fn a_failed_writer_keeps_the_other_replicas_on_the_old_version() {
    let three = |image| {
        changed(stateful(image), |spec| {
            spec.mode = ServiceMode::Replicated { replicas: 3 };
            spec.task_template.container_spec.as_mut().expect("a container").mounts[0].source =
                "data-{{.Task.Slot}}".into();
        })
    };
    let (mut cluster, app) = deployed(1, three("db:1"));
    assert!(cluster.deploy(three("broken")).reason().contains("run `gantry rollback` to restore"));
    assert_eq!((cluster.image("app"), cluster.world.running(&app).len()), ("broken", 2));
}

#[test]
fn an_update_waits_for_a_writer_that_is_unhealthy_or_restarts() {
    for image in ["sick", "broken"] {
        let (mut cluster, app) = deployed(1, stateful("db:1"));
        cluster.submit(stateful(image)).unwrap();
        let mut seconds = 0;
        let ended = cluster.finish_with(|cluster| {
            seconds += 1;
            if seconds == 30 {
                cluster.world.unhealthy.clear();
                cluster.world.broken.clear();
            }
        });
        assert_eq!((ended.state, cluster.image("app")), (OperationState::Succeeded, image));
        assert_eq!(cluster.world.running(&app)[0].restart_count > 0, image == "broken");
    }
}

#[test]
fn an_unhealthy_writer_outlasts_deployments_that_give_up_on_it() {
    let (mut cluster, app) = deployed(1, stateful("db:1"));
    for _ in 0..2 {
        assert!(cluster.deploy(stateful("sick")).reason().contains("did not become healthy"));
        assert_eq!(states(&cluster.world, &app), [TaskState::Shutdown, TaskState::Starting]);
    }
}

#[test]
fn a_stateless_update_that_fails_leaves_the_old_task_running() {
    for image in ["sick", "broken"] {
        let (mut cluster, app) = deployed(1, stateless("web:1", RestartCondition::Never));
        let before = cluster.world.running(&app)[0].id.clone();
        assert!(cluster.deploy(stateless(image, RestartCondition::Never)).failures[0].rolled_back);
        assert_eq!(cluster.world.running(&app)[0].id, before);
    }
}

#[test]
fn an_update_that_continues_after_failures_obeys_the_restart_policy() {
    let (mut cluster, app) = deployed(1, stateless("web:1", RestartCondition::Never));
    let ended = cluster.deploy(changed(stateless("broken", RestartCondition::Never), |spec| {
        spec.update_config.get_or_insert_default().failure_action = Some(FailureAction::Continue);
    }));
    cluster.world.steps(20);
    assert_eq!(ended.state, OperationState::Failed);
    assert_eq!(states(&cluster.world, &app), [TaskState::Running, TaskState::Failed]);
}

#[test]
fn a_one_off_service_runs_once_at_each_deployment_and_its_old_version_never_again() {
    let with_dependent = |image| {
        let (key, mut web) = component(replicated("web", 1), "web:1", &[("app", Condition::Completed)]);
        web.depends_on.values_mut().for_each(|on| on.restart = true);
        let mut services = stateless(image, RestartCondition::Never);
        services.values_mut().for_each(|service| service.recreate = Recreate::Never);
        services.insert(key, web);
        services
    };
    let mut cluster = Cluster::new(1);
    cluster.world.short.insert("once".into());
    cluster.deploy(with_dependent("once"));
    assert_eq!(Vec::from_iter(cluster.deploy(with_dependent("once")).changed), ["app"]);
    assert_eq!(cluster.deploy(with_dependent("broken")).state, OperationState::Failed);
    cluster.world.steps(20);
    let app = &cluster.service("app").expect("the service").id;
    assert_eq!(states(&cluster.world, app), [TaskState::Complete, TaskState::Complete, TaskState::Failed]);
}

#[test]
fn a_stopped_container_stays_stopped_until_the_next_deployment() {
    let (mut cluster, app) = deployed(2, stateless("web:1", RestartCondition::Any));
    stop_by_hand(&mut cluster.world, &app);
    let home = if cluster.world.spread(&app) == [1, 0] { 1 } else { 2 };
    cluster.world.change_node(home, |node| node.spec.availability = Availability::Drain);
    cluster.world.steps(20);
    cluster.world.lose(home);
    cluster.world.steps(20);
    let serving = |world: &World| service_status(&world.state, &world.service(&app)).running_tasks;
    assert_eq!((tasks(&cluster.world, &app).len(), serving(&cluster.world)), (1, 0));
    cluster.deploy(stateless("web:1", RestartCondition::Any));
    assert_eq!(serving(&cluster.world), 1);
}

#[test]
fn a_stopped_service_keeps_its_tasks_and_starts_also_those_that_had_failed() {
    let (mut cluster, app) = deployed(1, stateless("web:1", RestartCondition::Never));
    let world = &mut cluster.world;
    let scale = |world: &mut World, replicas| {
        world.update(&app, |spec| spec.mode = ServiceMode::Replicated { replicas });
        world.steps(10);
    };
    scale(world, 2);
    world.broken.insert("web:1".into());
    world.steps(2);
    world.broken.clear();
    scale(world, 0);
    assert_eq!(states(world, &app), [TaskState::Failed; 2]);
    world.update(&app, |spec| spec.task_template.force_update += 1);
    world.steps(10);
    assert_eq!(states(world, &app), [TaskState::Failed; 2], "an update does not start it");
    scale(world, 1);
    assert_eq!(states(world, &app), [TaskState::Failed, TaskState::Running]);
}

#[test]
fn a_task_that_is_lost_with_its_node_is_replaced_unless_it_runs_once() {
    for (lifecycle, count) in [("compose", 2), ("one-off", 2), ("once", 1)] {
        let services = changed(stateless("web:1", RestartCondition::Never), |spec| {
            spec.labels.insert(LIFECYCLE_LABEL.into(), lifecycle.into());
        });
        let (mut cluster, app) = deployed(2, services);
        let home = if cluster.world.spread(&app) == [1, 0] { 1 } else { 2 };
        cluster.world.lose(home);
        cluster.world.steps(30);
        assert_eq!(tasks(&cluster.world, &app).len(), count);
    }
}

#[test]
fn the_restart_delay_doubles_in_a_crash_loop_and_is_reset_by_a_long_run() {
    let (mut cluster, app) = deployed(1, stateless("web:1", RestartCondition::Any));
    let world = &mut cluster.world;
    let delay_of = |world: &mut World, restart: u32| {
        world.until("the next restart", |world| {
            tasks(world, &app).iter().any(|task| task.restart_count == restart)
        });
        let task = tasks(world, &app).pop().expect("a task");
        task.start_after.unwrap().timestamp().duration_since(task.created_at.unwrap().timestamp()).as_secs()
    };
    world.broken.insert("web:1".into());
    assert_eq!(Vec::from_iter((1..=8).map(|restart| delay_of(world, restart))), [1, 2, 4, 8, 16, 32, 60, 60]);
    world.broken.clear();
    world.steps(80);
    world.broken.insert("web:1".into());
    assert_eq!(delay_of(world, 9), 1);
}

#[test]
fn a_drain_lets_a_one_off_writer_finish() {
    for mode in [ServiceMode::Replicated { replicas: 1 }, ServiceMode::Global] {
        let services = changed(stateful("db:1"), |spec| {
            spec.mode = mode;
            spec.labels.insert(LIFECYCLE_LABEL.into(), "once".into());
        });
        let (mut cluster, app) = deployed(1, services);
        for availability in [Availability::Drain, Availability::Active] {
            cluster.world.change_node(1, |node| node.spec.availability = availability);
            cluster.world.steps(60);
            assert_eq!(states(&cluster.world, &app), [TaskState::Running]);
        }
    }
}

#[test]
fn a_drain_does_not_run_a_stateless_one_off_service_again() {
    for mode in [ServiceMode::Replicated { replicas: 2 }, ServiceMode::Global] {
        let services = changed(stateless("import", RestartCondition::Never), |spec| {
            spec.mode = mode;
            spec.labels.insert(LIFECYCLE_LABEL.into(), "one-off".into());
        });
        let (mut cluster, app) = deployed(2, services);
        let world = &mut cluster.world;
        world.change_node(1, |node| node.spec.availability = Availability::Drain);
        world.steps(60);
        assert_eq!(states(world, &app), [TaskState::Running; 2]);
        assert_eq!(world.spread(&app), [1, 1]);
        world.short.insert("import".into());
        for availability in [Availability::Drain, Availability::Active] {
            world.change_node(1, |node| node.spec.availability = availability);
            world.steps(30);
            assert_eq!(states(world, &app), [TaskState::Complete; 2]);
        }
    }
}

#[test]
fn a_stop_does_not_wait_for_a_node_that_is_down() {
    let (mut cluster, _) = deployed(1, stateful("db:1"));
    cluster.world.lose(1);
    for _ in 0..2 {
        let ended = cluster
            .deploy(changed(stateful("db:1"), |spec| spec.mode = ServiceMode::Replicated { replicas: 0 }));
        assert!(ended.reason().contains("node host1 is down"), "{ended:?}");
    }
}

/// Returns the node and container of each running task.
fn containers(cluster: &Cluster, service: &ServiceId) -> Vec<String> {
    let running = cluster.world.running(service);
    let place = |task: &Arc<Task>| format!("{} {}", task.node_id, task.container_id().expect("a container"));
    running.iter().map(place).collect()
}

#[test]
fn restarts_keep_each_container_on_its_node_and_other_changes_replace_it() {
    let services = |image, replicas, recreate| {
        let mut services = changed(stateless(image, RestartCondition::Any), |spec| {
            spec.mode = ServiceMode::Replicated { replicas };
            spec.task_template.placement.max_replicas = 1;
        });
        services.values_mut().for_each(|service| service.recreate = recreate);
        services
    };
    let (mut cluster, app) = deployed(4, services("web:1", 2, Recreate::IfNeeded));
    let first = containers(&cluster, &app);
    for _ in 0..2 {
        let before = cluster.world.running(&app)[0].id.clone();
        assert_eq!(cluster.deploy(services("web:1", 2, Recreate::Restart)).state, OperationState::Succeeded);
        assert_ne!(cluster.world.running(&app)[0].id, before);
        assert_eq!(containers(&cluster, &app), first);
    }
    cluster.deploy(services("web:1", 0, Recreate::IfNeeded));
    assert!(containers(&cluster, &app).is_empty());
    cluster.deploy(services("web:1", 2, Recreate::IfNeeded));
    assert_eq!(containers(&cluster, &app), first);

    let mut seen = first;
    for (image, recreate) in [("web:1", Recreate::Always), ("web:2", Recreate::Restart)] {
        cluster.deploy(services(image, 2, recreate));
        let new = containers(&cluster, &app);
        assert!(new.len() == 2 && new.iter().all(|it| !seen.contains(it)), "{new:?}");
        seen.extend(new);
    }
}

#[test]
fn a_container_outlives_its_task_without_a_task_history() {
    let (mut cluster, app) = deployed(2, stateless("web:1", RestartCondition::Any));
    let mut record = cluster.world.state.cluster().expect("a cluster").as_ref().clone();
    record.cluster.spec.orchestration.task_history_retention_limit = Some(0);
    cluster.world.apply(&[Change::replace(gantry_planner::Object::Cluster(Box::new(record)))]);
    let (first, old) = (containers(&cluster, &app), cluster.world.running(&app).remove(0));
    let status = TaskStatus { state: TaskState::Failed, ..old.status.clone() };
    cluster.world.apply(&[Change::Status { task: old.id.clone(), status }]);
    cluster.world.until("the container runs again", |world| {
        let is_taken = tasks(world, &app).iter().any(|it| it.id != old.id && it.container_id().is_some());
        assert!(is_taken || world.state.task(&old.id).is_some(), "the node would remove the container");
        !world.running(&app).is_empty()
    });
    assert_eq!(containers(&cluster, &app), first);
    cluster.world.steps(3);
    assert_eq!(tasks(&cluster.world, &app).len(), 1);
}

#[test]
fn a_rename_is_noticed_as_a_second_writer_or_as_a_switch_to_other_data() {
    let (mut cluster, app) = deployed(1, stateful("db:1"));
    bind(&mut cluster.world, "data", &Volume { node_id: node(1), ..Volume::default() });
    let old = cluster.world.service(&app).spec;
    let check = |change: fn(&mut ServiceSpec), remove_first: Vec<String>| {
        let mut spec = old.clone();
        change(&mut spec);
        let services = [("db".to_owned(), spec.into())].into();
        let request = &DeployRequest { services, remove_first, ..DeployRequest::default() };
        let application = &old.labels[LABEL_STACK];
        let proposal = Proposal { state: &cluster.world.state, application, request, is_restore: false };
        let switches = proposal.switches(|_| true).into_iter().map(|switch| switch.data);
        (proposal.second_writer().map(|found| found.data), Vec::from_iter(switches))
    };
    assert_eq!(check(|spec| spec.name += "2", Vec::new()), (Some("data".into()), Vec::new()));
    assert_eq!(check(|spec| spec.name += "2", vec![old.name.clone()]), (None, Vec::new()));
    let rename_volume = |spec: &mut ServiceSpec| {
        spec.task_template.container_spec.as_mut().expect("a container").mounts[0].source += "2";
    };
    assert_eq!(check(rename_volume, Vec::new()), (None, vec!["data".into()]));
    let add_subpath = |spec: &mut ServiceSpec| {
        let mount = &mut spec.task_template.container_spec.as_mut().expect("a container").mounts[0];
        mount.volume_options.get_or_insert_default().subpath = "sub".into();
    };
    assert_eq!(check(add_subpath, Vec::new()), (None, vec!["data".into()]));

    let is_refused = |change: fn(&mut ServiceSpec)| {
        let mut spec = ServiceSpec { name: "renamed".into(), ..old.clone() };
        change(&mut spec);
        gantry_planner::volume::change::rename_refusal(&cluster.world.state, &spec).is_some()
    };
    let other = ServiceSpec { name: "other".into(), ..old.clone() };
    assert!(gantry_planner::volume::change::second_writer_warning(&cluster.world.state, &other).is_some());
    assert!(is_refused(|_| ()) && !is_refused(rename_volume));
    assert!(!is_refused(|spec| spec.task_template.placement.constraints.push("node.role==worker".into())));
}

#[test]
fn starting_one_replica_leaves_the_others_running() {
    for (stopped, parallelism) in [(0, 1), (1, 1), (0, 0), (1, 0)] {
        let mut services = changed(stateless("web:1", RestartCondition::Any), |spec| {
            spec.mode = ServiceMode::Replicated { replicas: 2 };
        });
        let spec = &mut services.get_mut("app").expect("the service").spec;
        spec.update_config.as_mut().expect("a configuration").parallelism = parallelism;
        let (mut cluster, app) = deployed(1, services.clone());
        let (first, task) = (containers(&cluster, &app), cluster.world.running(&app).remove(stopped));
        let sibling = cluster.world.running(&app).remove(1 - stopped);
        let status = TaskStatus { condition: Some(TaskCondition::Stopped), ..task.status.clone() };
        cluster.world.apply(&[Change::Status { task: task.id.clone(), status }]);
        cluster.submit(services).expect("a deployment");
        let ended = cluster.finish_with(|cluster| {
            let status = service_status(&cluster.world.state, &cluster.world.service(&app));
            assert!(status.running_tasks > 0, "replica {stopped}, parallelism {parallelism}");
        });
        assert_eq!((ended.state, containers(&cluster, &app)), (OperationState::Succeeded, first));
        let running = Vec::from_iter(cluster.world.running(&app).into_iter().map(|it| it.id.clone()));
        assert!(running.len() == 2 && running.contains(&sibling.id) && !running.contains(&task.id));
    }
}

#[test]
fn a_failed_replica_is_started_alone_even_while_the_service_is_scaled() {
    let replicas = |replicas| {
        changed(stateless("web:1", RestartCondition::Never), |spec| {
            spec.mode = ServiceMode::Replicated { replicas }
        })
    };
    let (mut cluster, app) = deployed(1, replicas(2));
    let running = cluster.world.running(&app);
    let status = TaskStatus { state: TaskState::Failed, ..running[0].status.clone() };
    cluster.world.apply(&[Change::Status { task: running[0].id.clone(), status }]);
    cluster.world.steps(3);
    cluster.submit(replicas(3)).expect("a deployment");
    assert_eq!(cluster.finish_with(|_| ()).state, OperationState::Succeeded);
    let after = cluster.world.running(&app);
    assert!(after.len() == 3 && after.iter().any(|task| task.id == running[1].id));
}

#[test]
fn a_stopped_replica_on_a_drained_node_does_not_hold_up_a_global_service() {
    let services = changed(stateless("web:1", RestartCondition::Any), |spec| spec.mode = ServiceMode::Global);
    let (mut cluster, app) = deployed(2, services.clone());
    let task = cluster.world.running(&app).remove(0);
    let status = TaskStatus { condition: Some(TaskCondition::Stopped), ..task.status.clone() };
    cluster.world.apply(&[Change::Status { task: task.id.clone(), status }]);
    let number = if task.node_id == node(1) { 1 } else { 2 };
    cluster
        .world
        .change_node(number, |node| node.spec.availability = gantry_model::node::Availability::Drain);
    cluster.world.steps(3);
    let other = cluster.world.running(&app).into_iter().find(|it| it.id != task.id).expect("a replica");
    cluster.submit(services).expect("a deployment");
    assert_eq!(cluster.finish_with(|_| ()).state, OperationState::Succeeded);
    assert!(cluster.world.running(&app).iter().any(|it| it.id == other.id), "the other was restarted");
}
