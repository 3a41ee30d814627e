//! The parsed labels that the state keeps for its services.

use crate::runs::spec as job_spec;
use crate::world::{World, replicated};
use gantry_model::id::ServiceId;
use gantry_model::job::{JobAction, RunState};
use gantry_model::service::{Scale, Service, ServiceMode};
use gantry_model::task::TaskState;
use gantry_planner::{Change, Object, State, application, assignment, find, job};
use gantry_resources::application::LABEL_STACK;
use jiff::SignedDuration;
use std::sync::Arc;

/// Writes a service without validation, as a release with other rules could have.
fn store(world: &mut World, id: &ServiceId, change: impl FnOnce(&mut Service)) {
    let mut service = world.service(id);
    change(&mut service);
    world.apply(&[Change::replace(Object::Service(Box::new(service)))]);
}

fn store_label(world: &mut World, id: &ServiceId, key: &str, value: &str) {
    store(world, id, |service| drop(service.spec.labels.insert(key.into(), value.into())));
}

fn reloaded(state: &State) -> State {
    serde_json::from_str(&serde_json::to_string(state).unwrap()).unwrap()
}

fn errors(state: &State) -> Vec<String> {
    state.invalid_labels().map(|(service, error)| format!("{}: {error}", service.spec.name)).collect()
}

#[test]
fn parsed_labels_follow_create_update_snapshot_and_remove() {
    let mut world = World::new(1);
    let id = world.create(job_spec("report", "app", "retries=2|after=import"));
    let retries = |state: &State| state.settings(&id).valid_job().map(|job| job.retries);
    let before = world.state.clone();
    assert_eq!(retries(&before), Some(2));

    world.update(&id, |spec| drop(spec.labels.insert("gantry.job.retries".into(), "3".into())));
    assert_eq!((retries(&before), retries(&world.state)), (Some(2), Some(3)));

    world.state = reloaded(&world.state);
    assert_eq!(retries(&world.state), Some(3));
    assert_eq!(job::followers(&world.state, "import").len(), 1);

    world.update(&id, |spec| spec.labels = [("gantry.function".into(), "cgi".into())].into());
    assert!(world.state.settings(&id).job.is_none());
    assert!(matches!(world.state.settings(&id).function, Some(Ok(_))));

    world.remove(&id);
    assert!(world.state.settings(&id).function.is_none());
    // This service gets the handle of the removed one.
    let plain = world.create(replicated("web", 1));
    assert!(world.state.settings(&plain).function.is_none());
}

#[test]
fn labels_are_parsed_again_only_when_the_spec_changes() {
    let mut world = World::new(1);
    let id = world.create(job_spec("report", "app", "retries=2"));
    let parsed = |world: &World| Arc::clone(world.state.settings(&id).valid_job().unwrap());
    let first = parsed(&world);
    store(&mut world, &id, |service| service.trace = "other".into());
    assert!(Arc::ptr_eq(&first, &parsed(&world)));

    world.update(&id, |spec| spec.mode = ServiceMode::Replicated { replicas: 3 });
    assert_eq!((first.shards.len(), parsed(&world).shards.len()), (1, 3));
}

#[test]
fn a_job_whose_labels_do_not_parse_is_reported_and_keeps_its_runs() {
    let mut world = World::new(1);
    world.short.insert("short".into());
    let id = world.create(job_spec("report", "short", "retries=2"));
    let run = |world: &mut World| {
        world.apply(&job::apply(&world.state, "report", JobAction::Run, world.now).unwrap().0);
        world.until("the run has ended", |world| world.state.open_runs().next().is_none());
    };
    run(&mut world);

    store_label(&mut world, &id, "gantry.job.retries", "many");
    world.steps(3);
    let error = r#"label gantry.job.retries: "many" is not a number from 0 to 100"#;
    assert_eq!(errors(&world.state), [format!("report: {error}")]);
    assert_eq!(errors(&reloaded(&world.state)), errors(&world.state));
    assert!(find::job(&world.state, "report").unwrap_err().to_string().contains(error));
    assert_eq!(world.service(&id).spec.labels["gantry.job.retries"], "many");
    assert!(world.state.tasks_of_service(&id).all(|task| task.work.is_some()), "it runs as a service");

    world.update(&id, |spec| drop(spec.labels.insert("gantry.job.retries".into(), "1".into())));
    assert_eq!(errors(&world.state), Vec::<String>::new());
    run(&mut world);
    let runs: Vec<_> = world.state.runs_of(&id).iter().map(|run| (run.number, run.state)).collect();
    assert_eq!(runs, [(1, RunState::Succeeded), (2, RunState::Succeeded)]);
}

#[test]
fn invalid_autoscaling_and_function_labels_are_reported_until_the_service_is_removed() {
    for key in ["gantry.scale.max", "gantry.function"] {
        let mut world = World::new(1);
        let id = world.create(replicated("web", 1));
        store_label(&mut world, &id, key, "many");
        let found = errors(&world.state);
        assert!(
            matches!(&found[..], [error] if error.starts_with(&format!("web: label {key}:"))),
            "{found:?}"
        );
        world.remove(&id);
        assert_eq!(errors(&world.state), Vec::<String>::new());
    }
}

#[test]
fn docker_clients_see_and_keep_a_stop_as_a_constraint() {
    use gantry_model::service::Placement;
    let stopped =
        Placement { is_stopped: true, constraints: vec!["node.role==worker".into()], ..Placement::default() };
    let json = serde_json::json!({"Constraints": ["node.role==worker", "node.id==(stopped)"]});
    assert_eq!(serde_json::to_value(&stopped).unwrap(), json);
    assert_eq!(serde_json::from_value::<Placement>(json).unwrap(), stopped);
}

#[test]
fn connections_do_not_wake_a_stopped_service() {
    let mut world = World::new(1);
    let mut spec = replicated("web", 0);
    spec.labels.insert("gantry.scale.min".into(), "0".into());
    spec.labels.insert("gantry.scale.max".into(), "2".into());
    let id = world.create(spec);
    let wakes = |world: &World| assignment::http_ingress_services(&world.state)[0].wakes;
    let scale_up = |world: &mut World| {
        store(world, &id, |service| service.scale = Some(Scale { replicas: 1, ..Scale::default() }));
        world.settle();
    };
    let wanted_tasks = |world: &World| {
        world.state.tasks_of_service(&id).filter(|task| task.desired_state <= TaskState::Running).count()
    };
    assert!(wakes(&world));
    scale_up(&mut world);
    assert_eq!(wanted_tasks(&world), 1, "0 replicas are only the initial number");

    world.update(&id, |spec| spec.task_template.placement.is_stopped = true);
    assert!(world.service(&id).scale.is_none());
    // The autoscaler may write a decision that it made before the stop.
    scale_up(&mut world);
    assert_eq!((wakes(&world), wanted_tasks(&world)), (false, 0));

    world.update(&id, |spec| spec.task_template.placement.is_stopped = false);
    assert!(wakes(&world));
}

#[test]
fn a_schedule_that_does_not_parse_is_reported() {
    let mut world = World::new(1);
    let id = world.create(job_spec("report", "app", "schedule=30 2 * * *"));
    world.settle();
    store_label(&mut world, &id, "gantry.job.zone", "Mars/Olympus");
    world.settle();
    let found: Vec<String> = job::invalid_schedules(&world.state).map(|(_, error)| error).collect();
    assert!(matches!(&found[..], [error] if error.starts_with("label gantry.job.zone:")), "{found:?}");

    // The run that becomes due in the meantime starts after the correction.
    world.now += SignedDuration::from_hours(3);
    world.settle();
    assert_eq!(world.state.runs_of(&id).len(), 0);
    world.update(&id, |spec| drop(spec.labels.remove("gantry.job.zone")));
    world.settle();
    assert_eq!(job::invalid_schedules(&world.state).count(), 0);
    assert_eq!(world.state.runs_of(&id).len(), 1);
}

#[test]
fn the_services_of_an_application_follow_the_stack_label() {
    let names = |state: &State, stack: &str| -> Vec<String> {
        application::services(state, stack).map(|service| service.spec.name.clone()).collect()
    };
    let mut world = World::new(1);
    let [api, db] = ["api", "db"].map(|name| {
        let mut spec = replicated(name, 1);
        spec.labels.insert(LABEL_STACK.into(), "shop".into());
        world.create(spec)
    });
    assert_eq!(names(&world.state, "shop"), ["api", "db"]);

    store_label(&mut world, &api, LABEL_STACK, "Shop");
    for state in [world.state.clone(), reloaded(&world.state)] {
        assert_eq!(names(&state, "shop"), ["db"]);
        assert_eq!(names(&state, "Shop"), ["api"]);
    }

    world.remove(&db);
    // This service gets the handle of the removed one.
    world.create(replicated("web", 1));
    assert_eq!(names(&world.state, "shop"), Vec::<String>::new());
}
