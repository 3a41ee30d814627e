//! The bind mounts of an application pin its services to the node where `gantry up` first ran.

use crate::world::{World, global, node, replicated};
use gantry_model::container::{BindOptions, Mount};
use gantry_model::id::NodeId;
use gantry_model::node::Availability;
use gantry_model::service::{ServiceMode, ServiceSpec};
use gantry_model::task::PendingCause;
use gantry_planner::Change;
use gantry_planner::application::{self, Submission};
use gantry_planner::validate::ValidationError;
use gantry_planner::volume::pin::{Origin, locate_one_off};
use gantry_resources::Resource;
use gantry_resources::application::{Application, Component, LABEL_DIR, LABEL_SERVICE, LABEL_STACK};
use gantry_resources::volume::Volume;

const DATA: &str = "/shop/data";

/// Builds a service of the application `shop` as `gantry up` would. A source with a slash is a host path.
fn service(key: &str, sources: &[&str]) -> ServiceSpec {
    let mut spec = replicated(key, 1);
    let labels = [(LABEL_STACK, "shop"), (LABEL_SERVICE, key), (LABEL_DIR, "/shop")];
    spec.labels.extend(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let mount = |(number, source): (usize, &&str)| {
        let is_bind = source.contains('/');
        Mount {
            r#type: if is_bind { "bind" } else { "volume" }.into(),
            source: (*source).into(),
            target: format!("/{number}"),
            bind_options: is_bind.then(|| BindOptions { create_mountpoint: true, ..BindOptions::default() }),
            ..Mount::default()
        }
    };
    spec.task_template.container_spec.as_mut().expect("a container").mounts =
        sources.iter().enumerate().map(mount).collect();
    spec
}

fn constrained(mut spec: ServiceSpec, constraint: &str) -> ServiceSpec {
    spec.task_template.placement.constraints = vec![constraint.to_owned()];
    spec
}

fn stopped(spec: ServiceSpec) -> ServiceSpec {
    ServiceSpec { mode: ServiceMode::Replicated { replicas: 0 }, ..spec }
}

fn from(number: usize) -> Origin {
    Origin { node: Some(node(number)), is_rollback: false }
}

/// Submits a deployment, and writes its services one after the other.
fn up<const N: usize>(
    world: &mut World,
    origin: Origin,
    specs: [ServiceSpec; N],
) -> Result<(), ValidationError> {
    let services = specs.iter().map(|spec| (spec.name.clone(), Component::from(spec.clone()))).collect();
    let submission = Submission {
        name: "shop".into(),
        spec: Application { services, ..Application::default() },
        origin,
        ids: [world.ids.resource(), world.ids.resource()],
        ..Submission::default()
    };
    let changes = application::submit(&world.state, &submission, world.now)?;
    world.write(changes);
    for spec in &specs {
        match world.state.service_named(&spec.name).map(|service| service.id.clone()) {
            Some(id) => world.update(&id, |old| old.clone_from(spec)),
            None => drop(world.create(spec.clone())),
        }
        world.steps(20);
    }
    // No controller finishes the deployment here, and the next one would have to wait for it.
    let stored = world.state.resources().get::<Application>("shop").expect("the application");
    let finished = stored.raw.with_status(&<Application as Resource>::Status::default());
    world.write(vec![Change::replace(finished.into())]);
    Ok(())
}

fn refusal<const N: usize>(world: &mut World, origin: Origin, specs: [ServiceSpec; N]) -> String {
    up(world, origin, specs).expect_err("a refusal").to_string()
}

fn down(world: &mut World) {
    for id in Vec::from_iter(world.state.services().iter().map(|service| service.id.clone())) {
        world.remove(&id);
    }
    world.steps(8);
    world.remove_resource(Application::KIND, "shop").expect("no service is left");
}

fn nodes_of(world: &World, name: &str) -> Vec<NodeId> {
    let service = world.state.service_named(name).expect("the service");
    world.running(&service.id).iter().map(|task| task.node_id.clone()).collect()
}

fn set_availability(world: &mut World, number: usize, availability: Availability) {
    world.change_node(number, |node| node.spec.availability = availability);
}

#[test]
fn a_pin_outlives_tasks_services_and_deployments_from_other_nodes() {
    let (mut world, db) = (World::new(3), service("db", &[DATA]));
    world.create(constrained(replicated("load", 5), "node.hostname==host2"));
    up(&mut world, from(2), [db.clone()]).unwrap();
    assert_eq!(nodes_of(&world, "db"), [node(2)]);
    up(&mut world, Origin::default(), [stopped(db.clone())]).unwrap();
    up(&mut world, Origin::default(), [db.clone()]).unwrap();
    assert_eq!(nodes_of(&world, "db"), [node(2)], "after stop and start");
    down(&mut world);
    up(&mut world, from(3), [db]).unwrap();
    assert_eq!(nodes_of(&world, "db"), [node(2)], "after down");
    down(&mut world);
    up(&mut world, from(1), [service("pg", &[DATA])]).unwrap();
    assert_eq!(nodes_of(&world, "pg"), [node(2)], "after a rename");
}

#[test]
fn another_project_directory_on_another_node_is_refused_until_the_old_pin_is_removed() {
    let (mut world, moved) = (World::new(2), [service("db", &["/home/shop/data"])]);
    up(&mut world, from(1), [service("db", &[DATA])]).unwrap();
    let in_use = world.remove_resource(Volume::KIND, "shop/db:/shop/data").unwrap_err();
    assert!(in_use.to_string().ends_with("services: db"), "{in_use}");
    down(&mut world);
    assert!(
        refusal(&mut world, from(2), moved.clone()).contains("has used host path /shop/data on node host1")
    );
    world.remove_resource(Volume::KIND, "shop/db:/shop/data").unwrap();
    up(&mut world, from(2), moved).unwrap();
    assert_eq!(nodes_of(&world, "db"), [node(2)]);
}

#[test]
fn a_remote_client_must_name_a_node_unless_there_is_only_one() {
    let (mut world, db) = (World::new(2), service("db", &[DATA]));
    assert!(refusal(&mut world, Origin::default(), [db.clone()]).contains("node.hostname == NAME"));
    let specs = [service("backup", &[DATA]), constrained(db.clone(), "node.hostname==host2")];
    up(&mut world, Origin::default(), specs).unwrap();
    assert_eq!([nodes_of(&world, "backup"), nodes_of(&world, "db")], [[node(2)], [node(2)]]);

    let mut world = World::new(1);
    up(&mut world, Origin::default(), [db]).unwrap();
    world.add_node(2);
    set_availability(&mut world, 1, Availability::Drain);
    world.steps(40);
    let waiting =
        Vec::from_iter(world.state.unplaced().map(|it| (it.status.err.as_str(), it.status.pending_cause)));
    assert_eq!(
        waiting,
        [("host path /shop/data is on node host1, which is drained", Some(PendingCause::Volume))]
    );
    set_availability(&mut world, 1, Availability::Active);
    world.until("it runs again", |world| nodes_of(world, "db") == [node(1)]);
}

#[test]
fn global_services_and_those_of_other_clients_pin_nothing() {
    let mut world = World::new(2);
    let everywhere = ServiceSpec { mode: global("all").mode, ..service("all", &[DATA]) };
    let mut stack = service("stack", &[DATA]);
    stack.labels.remove(LABEL_DIR);
    up(&mut world, Origin::default(), [everywhere, stack]).unwrap();
    assert_eq!((nodes_of(&world, "all").len(), nodes_of(&world, "stack").len()), (2, 1));
    assert_eq!(world.state.resources().all::<Volume>().count(), 0);
}

#[test]
fn only_a_constraint_that_names_a_node_moves_a_pin_and_only_while_it_is_unused() {
    let (mut world, db, backup) = (World::new(3), service("db", &[DATA]), service("backup", &[DATA]));
    let on = |constraint: &str| [constrained(db.clone(), constraint), backup.clone()];
    up(&mut world, from(1), [db.clone(), backup.clone()]).unwrap();
    assert!(
        refusal(&mut world, from(1), on("node.hostname!=host1"))
            .contains("does not meet the service's placement constraints")
    );
    assert!(
        refusal(&mut world, from(1), on("node.hostname==host2"))
            .contains("still uses the data on node host1")
    );
    up(&mut world, from(1), [stopped(db.clone()), stopped(backup.clone())]).unwrap();
    up(&mut world, from(1), on("node.hostname==host2")).unwrap();
    assert_eq!([nodes_of(&world, "db"), nodes_of(&world, "backup")], [[node(2)], [node(2)]]);
    let rollback = || Origin { node: None, is_rollback: true };
    assert!(refusal(&mut world, rollback(), on("node.hostname==host1")).contains("is on node host2"));
    up(&mut world, rollback(), [db.clone(), backup.clone()]).unwrap();
    assert_eq!(nodes_of(&world, "db"), [node(2)]);
}

#[test]
fn constraints_keep_two_services_with_one_path_apart() {
    let (mut world, one, two) = (World::new(2), service("one", &[DATA]), service("two", &[DATA]));
    let specs =
        [constrained(one.clone(), "node.hostname==host1"), constrained(two.clone(), "node.hostname==host2")];
    up(&mut world, from(1), specs).unwrap();
    up(&mut world, from(1), [one, two]).unwrap();
    assert_eq!([nodes_of(&world, "one"), nodes_of(&world, "two")], [[node(1)], [node(2)]]);
}

#[test]
fn a_pin_and_the_volumes_of_its_service_are_on_one_node() {
    let mut world = World::new(3);
    set_availability(&mut world, 2, Availability::Pause);
    up(&mut world, from(2), [service("seed", &["files"]), service("web", &[DATA, "files"])]).unwrap();
    assert_eq!(world.state.unplaced().count(), 2, "{}", world.table());
    set_availability(&mut world, 2, Availability::Active);
    world.steps(10);
    assert_eq!([nodes_of(&world, "seed"), nodes_of(&world, "web")], [[node(2)], [node(2)]]);
    let split = refusal(&mut world, from(1), [service("seed", &["/shop/conf", "files"])]);
    assert!(split.contains("on different nodes"), "{split}");
}

#[test]
fn a_one_off_container_runs_where_its_service_has_data() {
    let mut world = World::new(2);
    up(&mut world, from(2), [service("db", &[DATA, "data-{{.Task.Slot}}"])]).unwrap();
    let located = |sources: &[&str]| {
        let found = locate_one_off(&world.state, &service("tool", sources), &node(1), world.now);
        found.map(|location| location.map(|location| location.node.id.clone()))
    };
    assert_eq!(located(&["new"]), Ok(None));
    let elsewhere = locate_one_off(&world.state, &service("db", &["/home/shop/data"]), &node(1), world.now);
    assert!(elsewhere.unwrap_err().to_string().contains("is not pinned"));
    assert_eq!(located(&[DATA]), Ok(Some(node(2))));
    assert_eq!(located(&["data-{{.Task.Slot}}"]), Ok(Some(node(2))));
    assert_eq!(located(&["/shop/out"]), Ok(Some(node(1))));
    assert!(located(&["/shop/out", "data-1"]).unwrap_err().to_string().contains("on different nodes"));
}

#[test]
fn a_stopped_service_of_a_single_machine_is_pinned() {
    let mut world = World::new(1);
    world.create(stopped(service("db", &[DATA])));
    world.settle();
    let pin = world.state.resources().get::<Volume>("shop/db:/shop/data").expect("a pin");
    assert_eq!(pin.spec.node_id, node(1));
}
