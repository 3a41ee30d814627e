//! Tests that tasks stay with their data and that each slot has only one writer at a time.

mod model;
mod standby;

use crate::world::{World, global, node, replicated, set_image};
use gantry_model::container::Mount;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::node::Availability;
use gantry_model::service::{
    EndpointSpec, FailureAction, PortConfig, PublishMode, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder,
};
use gantry_model::task::{FirstStart, TaskState};
use gantry_model::task_volume::{CACHE_LABEL, LocalVolume, inventory_key};
use gantry_planner::usage::{self, Scope, User};
use gantry_planner::{Change, ObjectRef, kinds, validate};
use gantry_resources::application::LABEL_STACK;
use gantry_resources::volume::Volume;
use gantry_resources::{RawResource, Resource};

pub fn with_volumes(name: &str, replicas: u64, volumes: &[&str]) -> ServiceSpec {
    let mut spec = replicated(name, replicas);
    let mount = |(number, source): (usize, &&str)| Mount {
        r#type: "volume".into(),
        source: (*source).into(),
        target: format!("/{number}"),
        ..Mount::default()
    };
    spec.task_template.container_spec.as_mut().expect("a container").mounts =
        volumes.iter().enumerate().map(mount).collect();
    spec
}

fn on_nfs(mut spec: ServiceSpec) -> ServiceSpec {
    for mount in &mut spec.task_template.container_spec.as_mut().expect("a container").mounts {
        let driver = mount.volume_options.get_or_insert_default().driver_config.get_or_insert_default();
        driver.options.insert("type".into(), "nfs".into());
    }
    spec
}

fn start_first(spec: &mut ServiceSpec) {
    spec.update_config =
        Some(UpdateConfig { order: Some(UpdateOrder::StartFirst), ..UpdateConfig::standard() });
}

fn run(world: &mut World, spec: ServiceSpec) -> ServiceId {
    let id = world.create(spec);
    world.steps(8);
    id
}

fn nodes_of(world: &World, service: &ServiceId) -> Vec<NodeId> {
    world.running(service).iter().map(|task| task.node_id.clone()).collect()
}

fn reason(world: &World) -> String {
    world.state.unplaced().map(|task| task.status.err.clone()).collect()
}

fn report(world: &mut World, number: usize, name: &str, found: LocalVolume) {
    world.change_node(number, |node| {
        node.volumes = Some(std::collections::BTreeMap::from([(inventory_key(name), found)]).into())
    });
}

pub fn bind(world: &mut World, name: &str, volume: &Volume) {
    let mut wanted = RawResource::new(Volume::KIND, name, volume);
    wanted.metadata.id = world.ids.resource();
    let changes = kinds::put(&world.state, &wanted, kinds::PutMode::Apply, world.now);
    world.apply(&changes.expect("a valid record"));
}

#[test]
fn a_task_waits_for_the_node_of_its_volume_unless_that_is_a_cache() {
    let mut world = World::new(2);
    let mut cache = with_volumes("cache", 1, &["tmp"]);
    let mount = &mut cache.task_template.container_spec.as_mut().expect("a container").mounts[0];
    mount.volume_options.get_or_insert_default().labels.insert(CACHE_LABEL.into(), "true".into());
    world.change_node(2, |node| node.spec.availability = Availability::Pause);
    let (db, cache) = (run(&mut world, with_volumes("db", 1, &["data"])), run(&mut world, cache));
    world.change_node(2, |node| node.spec.availability = Availability::Active);
    world.lose(1);
    world.steps(30);
    assert_eq!(reason(&world), "volume data is on node host1, which is down");
    assert_eq!((nodes_of(&world, &db), nodes_of(&world, &cache)), (vec![node(1)], vec![node(2)]));
    bind(&mut world, "data", &Volume { node_id: node(2), ..Volume::default() });
    world.until("it runs on the other node", |world| nodes_of(world, &db) == [node(2)]);
}

#[test]
fn other_nodes_learn_where_a_volume_is() {
    use gantry_planner::volume::{Elsewhere, elsewhere};
    let mut world = World::new(2);
    bind(&mut world, "data", &Volume { node_id: node(2), ..Volume::default() });
    let ask = |number| Vec::from_iter(elsewhere(&world.state, &node(number), &["data".into(), "new".into()]));
    assert_eq!(ask(1), [("data".into(), Elsewhere::Node("host2".into()))]);
    assert_eq!(ask(2), []);
}

#[test]
fn an_update_that_cannot_run_beside_the_data_leaves_the_old_task_running() {
    let mut world = World::new(2);
    let mut spec = with_volumes("db", 1, &["data"]);
    // The node also lacks the capacity for both tasks.
    spec.task_template.resources.reservations.get_or_insert_default().memory_bytes = 6 << 30;
    let db = run(&mut world, spec);
    let before = world.running(&db);
    world.update(&db, |spec| {
        spec.task_template.placement.constraints = vec![format!("node.id!={}", before[0].node_id)]
    });
    world.steps(30);
    assert!(reason(&world).contains("scheduling constraints not satisfied"), "{}", world.table());
    assert_eq!(Vec::from_iter(world.running(&db).iter().map(|task| &task.id)), [&before[0].id]);
}

#[test]
fn a_drain_stops_a_writer_on_shared_storage_before_its_replacement_starts() {
    let mut world = World::new(2);
    let db = run(&mut world, on_nfs(with_volumes("db", 1, &["data"])));
    assert_eq!(nodes_of(&world, &db), [node(1)]);
    world.change_node(1, |node| node.spec.availability = Availability::Drain);
    world.until("it runs on the other node", |world| {
        let has_started = |state| matches!(state, TaskState::Starting | TaskState::Running);
        let writers = world.state.tasks_of_service(&db).filter(|task| has_started(task.status.state));
        assert!(writers.count() <= 1, "{}", world.table());
        nodes_of(world, &db) == [node(2)]
    });
}

#[test]
fn a_writer_on_shared_storage_is_reported_until_its_node_confirms_the_stop() {
    let mut world = World::new(2);
    let spec = on_nfs(with_volumes("db", 1, &["data"]));
    assert!(validate::service_warnings(&world.state, &spec).concat().contains("gantry.singleton=true"));
    let db = run(&mut world, spec);
    let unconfirmed = |world: &World| {
        let service = world.service(&db);
        gantry_planner::volume::unconfirmed_writer(&world.state, &service)
            .map(|(task, _)| task.node_id.clone())
    };
    world.lose(1);
    assert_eq!(unconfirmed(&world), None);
    world.until("the replacement runs", |world| nodes_of(world, &db) == [node(2)]);
    assert_eq!(unconfirmed(&world), Some(node(1)));
    world.regain(1);
    world.steps(8);
    assert_eq!(unconfirmed(&world), None);
}

#[test]
fn only_the_first_start_on_new_data_or_with_a_new_image_is_spared() {
    use FailureAction::{Continue, Pause, Rollback};
    use FirstStart::{NewData, NewImage};
    for (volumes, action, expected) in [
        (&["data"][..], Pause, Some(NewImage)),
        (&["data"], Continue, Some(NewImage)),
        (&["data"], Rollback, None),
        (&[], Pause, Some(NewImage)),
        (&[], Continue, None),
    ] {
        let mut world = World::new(1);
        let mut spec = with_volumes("db", 1, volumes);
        spec.update_config = Some(UpdateConfig { failure_action: Some(action), ..UpdateConfig::standard() });
        let db = run(&mut world, spec);
        let mut after = |change: fn(&mut ServiceSpec)| {
            world.update(&db, change);
            world.steps(20);
            world.running(&db)[0].first_start
        };
        assert_eq!(after(|_| ()), Some(NewData));
        assert_eq!(after(|spec| spec.task_template.force_update += 1), None);
        assert_eq!(after(|spec| set_image(spec, "db:2")), expected, "{volumes:?} {action}");
    }
}

/// Creates a service with a bind mount, whose node reports `local_paths`.
fn with_directory(world: &mut World, replicas: u64, local_paths: &[&str]) -> ServiceId {
    let mut spec = with_volumes("db", replicas, &["/srv/db"]);
    spec.task_template.container_spec.as_mut().expect("a container").mounts[0].r#type = "bind".into();
    let db = run(world, spec);
    report_paths(world, &db, local_paths);
    db
}

fn report_paths(world: &mut World, service: &ServiceId, local_paths: &[&str]) {
    for task in world.running(service) {
        let mut status = task.status.clone();
        status.container_status.get_or_insert_default().local_paths =
            local_paths.iter().map(|it| (*it).to_owned()).collect();
        world.apply(&[Change::Status { task: task.id.clone(), status }]);
    }
    world.steps(2);
}

#[test]
fn only_a_local_directory_of_a_single_replica_pins_a_swarm_service() {
    for (replicas, reported, is_pinned) in
        [(1, "/srv/db", true), (1, "/elsewhere", false), (2, "/srv/db", false)]
    {
        let mut world = World::new(3);
        let db = with_directory(&mut world, replicas, &[reported]);
        assert_eq!(world.spread(&db)[0], 1);
        world.lose(1);
        world.steps(30);
        assert_eq!(reason(&world) == "host path /srv/db is on node host1, which is down", is_pinned);
        assert_eq!(world.spread(&db)[1..].iter().sum::<usize>() as u64 == replicas, !is_pinned);
    }
}

#[test]
fn a_constraint_moves_the_pin_of_a_swarm_service() {
    let mut world = World::new(3);
    let db = with_directory(&mut world, 1, &["/srv/db"]);
    world.update(&db, |spec| spec.task_template.placement.constraints = vec!["node.hostname==host3".into()]);
    world.steps(30);
    report_paths(&mut world, &db, &["/srv/db"]);
    world.update(&db, |spec| {
        spec.task_template.placement.constraints.clear();
        set_image(spec, "db:2");
    });
    world.steps(30);
    assert_eq!(nodes_of(&world, &db), [node(3)]);
    world.lose(3);
    world.steps(30);
    assert_eq!(reason(&world), "host path /srv/db is on node host3, which is down");
}

#[test]
fn a_constraint_that_its_node_meets_keeps_the_pin_of_a_swarm_service() {
    let mut world = World::new(3);
    let db = with_directory(&mut world, 1, &["/srv/db"]);
    world.update(&db, |spec| spec.task_template.placement.constraints = vec!["node.hostname!=host3".into()]);
    world.steps(30);
    world.lose(1);
    world.steps(30);
    assert_eq!(reason(&world), "host path /srv/db is on node host1, which is down");
    let other = ServiceSpec { name: "other".into(), ..world.service(&db).spec };
    assert!(validate::service_warnings(&world.state, &other).concat().contains("that meets its constraints"));
}

#[test]
fn a_renamed_service_of_a_stack_follows_its_directory() {
    let mut world = World::new(3);
    let named = |name: &str| {
        let mut spec = with_volumes(name, 1, &["/srv/db"]);
        spec.task_template.container_spec.as_mut().expect("a container").mounts[0].r#type = "bind".into();
        spec.labels.insert(LABEL_STACK.into(), "shop".into());
        spec
    };
    let db = run(&mut world, named("shop_db"));
    report_paths(&mut world, &db, &["/srv/db"]);
    assert!(gantry_planner::volume::change::rename_refusal(&world.state, &named("shop_pg")).is_some());
    world.apply(&[Change::delete(gantry_planner::ObjectRef::Service(db))]);
    world.steps(5);
    world.lose(1);
    world.create(named("shop_pg"));
    world.steps(30);
    assert_eq!(reason(&world), "host path /srv/db is on node host1, which is down");
}

#[test]
fn a_writer_on_shared_storage_survives_an_outage_if_no_other_node_can_run_it() {
    let mut world = World::new(2);
    world.change_node(2, |node| node.spec.availability = Availability::Pause);
    let db = run(&mut world, on_nfs(with_volumes("db", 1, &["data"])));
    let before = world.running(&db)[0].id.clone();
    world.lose(1);
    world.steps(120);
    world.regain(1);
    world.steps(8);
    assert_eq!(Vec::from_iter(world.running(&db).iter().map(|task| &task.id)), [&before]);
}

#[test]
fn replicas_share_a_volume_unless_they_cannot_share_a_node() {
    let mut world = World::new(3);
    let shared = with_volumes("shared", 3, &["one"]);
    assert!(validate::service_warnings(&world.state, &shared).concat().contains("one-{{.Task.Slot}}"));
    let mut spread = with_volumes("spread", 3, &["each"]);
    spread.task_template.placement.max_replicas = 1;
    let everywhere = ServiceSpec { mode: global("all").mode, ..with_volumes("all", 1, &["any"]) };
    let [shared, spread, everywhere] = [shared, spread, everywhere].map(|spec| run(&mut world, spec));
    assert!(world.spread(&shared).contains(&3));
    assert_eq!([world.spread(&spread), world.spread(&everywhere)], [[1, 1, 1]; 2]);
    let before = nodes_of(&world, &spread);
    for replicas in [1, 0, 3] {
        world.update(&spread, |spec| spec.mode = ServiceMode::Replicated { replicas });
        world.steps(8);
        assert_eq!(nodes_of(&world, &spread), before[..usize::try_from(replicas).expect("a small number")]);
    }
}

#[test]
fn services_that_share_volumes_get_one_node_that_suits_them_all() {
    let mut world = World::new(3);
    let mut backup = with_volumes("backup", 1, &["a1", "b1"]);
    backup.task_template.placement.constraints = vec!["node.hostname==host3".into()];
    let services = [with_volumes("a", 1, &["a1"]), with_volumes("b", 1, &["b1"]), backup].map(|mut spec| {
        spec.labels.insert(LABEL_STACK.into(), "shop".into());
        world.create(spec)
    });
    world.steps(8);
    assert_eq!(services.map(|service| world.spread(&service)), [[0, 0, 1]; 3]);
}

#[test]
fn a_volume_that_was_never_created_does_not_hold_a_service() {
    let mut world = World::new(2);
    (1..=2).for_each(|number| report(&mut world, number, "other", LocalVolume::Empty));
    world.unpullable.insert("app:1".into());
    let db = run(&mut world, with_volumes("db", 1, &["data"]));
    world.remove(&db);
    world.steps(8);
    world.unpullable.clear();
    let first = world.state.resources().get::<Volume>("data").expect("a record").spec.node_id.clone();
    let mut spec = with_volumes("db", 1, &["data"]);
    spec.task_template.placement.constraints = vec![format!("node.id!={first}")];
    let db = run(&mut world, spec);
    assert_eq!(world.running(&db).len(), 1, "{}", world.table());
}

#[test]
fn a_volume_is_found_on_a_machine_that_has_joined_again() {
    let mut world = World::new(3);
    bind(&mut world, "data", &Volume { node_id: node(2), id: "1".into(), provisional: false });
    world.apply(&[Change::delete(ObjectRef::Node(node(2)))]);
    report(&mut world, 1, "data", LocalVolume::Data("2".into()));
    let db = run(&mut world, with_volumes("db", 1, &["data"]));
    assert!(reason(&world).contains("no longer in the cluster"), "{}", world.table());
    report(&mut world, 3, "data", LocalVolume::Data("1".into()));
    let users = usage::volumes(&world.state, &node(3), &["data".to_owned()].into(), Scope::Current);
    assert_eq!(users["data"], User::Service("db".into()), "it is not a spare copy");
    world.until("it runs", |world| nodes_of(world, &db) == [node(3)]);
}

#[test]
fn force_removes_only_volumes_that_no_service_would_mount() {
    let mut world = World::new(2);
    let db = run(&mut world, with_volumes("db", 2, &["old", "slot-{{.Task.Slot}}"]));
    let home = nodes_of(&world, &db)[0].clone();
    world.update(&db, |spec| *spec = with_volumes("db", 1, &["slot-{{.Task.Slot}}"]));
    world.steps(30);
    let names = ["old", "slot-1", "slot-2", "slot-x", "app"].map(str::to_owned).into();
    let kept =
        |node: &NodeId, scope| Vec::from_iter(usage::volumes(&world.state, node, &names, scope).into_keys());
    assert_eq!(kept(&home, Scope::All), ["old", "slot-1", "slot-2"]);
    assert_eq!(kept(&home, Scope::Current), ["slot-1"]);
    let number = |id: &NodeId| if *id == node(1) { 1 } else { 2 };
    report(&mut world, number(&home), "slot-1", LocalVolume::Data("1".into()));
    report(&mut world, 3 - number(&home), "slot-1", LocalVolume::Data("2".into()));
    let kept =
        |node: &NodeId, scope| Vec::from_iter(usage::volumes(&world.state, node, &names, scope).into_keys());
    let other = if home == node(1) { node(2) } else { node(1) };
    assert_eq!(kept(&other, Scope::Current), [""; 0]);
}

#[test]
fn force_removes_the_own_volume_of_a_spread_replica_that_was_scaled_away() {
    let mut world = World::new(2);
    let mut spec = with_volumes("db", 2, &["data"]);
    spec.task_template.placement.max_replicas = 1;
    let db = run(&mut world, spec);
    let homes = nodes_of(&world, &db);
    let release = |world: &World, node: &NodeId| {
        let (changes, users) =
            usage::release_volumes(&world.state, node, &["data".to_owned()].into(), Scope::Current);
        (changes.len(), serde_json::to_string(&users).expect("JSON"))
    };
    let refused = (0, r#"{"data":"service db"}"#.to_owned());
    assert_eq!(release(&world, &homes[1]), refused);
    world.update(&db, |spec| spec.mode = ServiceMode::Replicated { replicas: 1 });
    world.steps(30);
    assert_eq!(release(&world, &homes[0]), refused);
    assert_eq!(release(&world, &homes[1]), (1, "{}".to_owned()));
}

#[test]
fn a_start_first_update_stops_first_if_it_needs_the_old_tasks_host_port() {
    let mut world = World::new(1);
    let mut spec = replicated("web", 1);
    let port = PortConfig {
        published_port: 80,
        target_port: 80,
        publish_mode: PublishMode::Host,
        ..PortConfig::default()
    };
    spec.endpoint_spec = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
    start_first(&mut spec);
    let web = run(&mut world, spec);
    let version = world.service(&web).spec_version;
    world.update(&web, |spec| set_image(spec, "app:2"));
    world.until("the new task runs", |world| {
        world
            .running(&web)
            .iter()
            .any(|task| task.spec_version > version && task.status.state == TaskState::Running)
    });
}

#[test]
fn replicas_that_share_a_volume_cannot_be_spread_and_a_volume_in_use_cannot_be_bound() {
    let mut world = World::new(2);
    let db = run(&mut world, with_volumes("db", 2, &["data"]));
    let mut spec = world.service(&db).spec;
    spec.task_template.placement.max_replicas = 1;
    let refusal = validate::service_spec(&world.state, spec, Some(&world.service(&db))).unwrap_err();
    assert!(refusal.to_string().contains("share the volume data"), "{refusal}");
    let other = if nodes_of(&world, &db)[0] == node(1) { node(2) } else { node(1) };
    let wanted = RawResource::new(Volume::KIND, "data", &Volume { node_id: other, ..Volume::default() });
    let refusal = kinds::put(&world.state, &wanted, kinds::PutMode::Apply, world.now).unwrap_err();
    assert!(refusal.to_string().contains("service db still uses the volume"), "{refusal}");
}

#[test]
fn data_without_a_record_counts_more_than_a_cache_or_an_empty_volume() {
    let mut world = World::new(4);
    report(&mut world, 1, "data", LocalVolume::Portable);
    report(&mut world, 2, "data", LocalVolume::Empty);
    report(&mut world, 3, "data", LocalVolume::Data(String::new()));
    let db = run(&mut world, with_volumes("db", 1, &["data"]));
    assert_eq!(nodes_of(&world, &db), [node(3)]);
}

#[test]
fn a_spread_service_finds_its_volumes_under_a_new_name() {
    let mut world = World::new(4);
    let spread = |name: &str, constraints: &[&str]| {
        let mut spec = with_volumes(name, 2, &["data"]);
        spec.task_template.placement.max_replicas = 1;
        spec.task_template.placement.constraints = constraints.iter().map(|it| (*it).to_owned()).collect();
        spec
    };
    let old = run(&mut world, spread("old", &["node.hostname!=host1", "node.hostname!=host2"]));
    let before = nodes_of(&world, &old);
    world.remove(&old);
    let new = run(&mut world, spread("new", &[]));
    assert_eq!(nodes_of(&world, &new), before);
    let mut spec = world.service(&new).spec;
    spec.task_template.placement.max_replicas = 0;
    let refusal = validate::service_spec(&world.state, spec, Some(&world.service(&new))).unwrap_err();
    assert!(refusal.to_string().contains("separate node and has its own volume data"), "{refusal}");
}

#[test]
fn a_record_stays_while_a_stale_copy_could_take_its_place() {
    let mut world = World::new(2);
    bind(&mut world, "data", &Volume { node_id: node(1), id: "new".into(), provisional: false });
    report(&mut world, 1, "data", LocalVolume::Data("new".into()));
    report(&mut world, 2, "data", LocalVolume::Data("old".into()));
    for (number, records) in [(1, 1), (2, 0)] {
        let (changes, users) =
            usage::release_volumes(&world.state, &node(number), &["data".to_owned()].into(), Scope::All);
        world.apply(&changes);
        report(&mut world, number, "other", LocalVolume::Empty);
        assert_eq!((users.len(), world.state.resources().all::<Volume>().count()), (0, records));
    }
}

#[test]
fn a_task_that_has_waited_for_its_node_starts_after_the_old_one() {
    let mut world = World::new(1);
    let db = run(&mut world, with_volumes("db", 1, &["data"]));
    let old = world.running(&db)[0].id.clone();
    world.update(&db, |spec| spec.task_template.placement.constraints = vec!["node.labels.ssd==1".into()]);
    world.steps(10);
    world.change_node(1, |node| drop(node.spec.labels.insert("ssd".into(), "1".into())));
    world.until("the new task is told to start", |world| {
        world
            .state
            .tasks_of_service(&db)
            .any(|task| task.id != old && task.desired_state == TaskState::Running)
    });
    assert!(world.state.task(&old).is_some_and(|old| old.status.state.is_terminal()), "{}", world.table());
}

#[test]
fn a_restore_brings_back_the_record_of_a_removed_volume_only_for_a_service() {
    let mut world = World::new(1);
    let [used, unused] = ["used", "unused"].map(|name| run(&mut world, with_volumes(name, 1, &[name])));
    world.remove(&unused);
    world.steps(8);
    let backup = world.state.clone();
    world.remove(&used);
    world.steps(8);
    for name in ["used", "unused"] {
        world.remove_resource(Volume::KIND, name).expect("no service uses it");
    }
    let present = std::mem::replace(&mut world.state, backup);
    world.apply(&usage::keep_records(&world.state, &present));
    assert_eq!(
        Vec::from_iter(world.state.resources().all::<Volume>().map(|it| it.metadata.name.as_str())),
        ["used"]
    );
}

#[test]
fn switching_between_a_shared_volume_and_one_per_replica_warns_without_any_task() {
    let mut world = World::new(2);
    let shared = with_volumes("db", 2, &["data"]);
    let mut spread = shared.clone();
    spread.task_template.placement.max_replicas = 1;
    let warnings = |world: &World, spec| validate::service_warnings(&world.state, spec).concat();
    assert_eq!(warnings(&world, &spread), "");
    bind(&mut world, "data", &Volume { node_id: node(1), ..Volume::default() });
    assert!(warnings(&world, &spread).contains("only the first replica can access the data"));
    bind(&mut world, "data@2", &Volume { node_id: node(2), ..Volume::default() });
    assert_eq!(warnings(&world, &spread), "");
    assert!(warnings(&world, &shared).contains("no longer use their own instances of the volume"));
}

#[test]
fn a_restored_task_expects_the_volume_that_was_created_after_the_backup() {
    let mut world = World::new(1);
    let db = world.create(with_volumes("db", 1, &["data"]));
    world.settle();
    let backup = world.state.clone();
    bind(&mut world, "data", &Volume { node_id: node(1), id: "1".into(), provisional: false });
    let present = std::mem::replace(&mut world.state, backup);
    world.apply(&usage::keep_records(&world.state, &present));
    assert_eq!(world.state.tasks_of_service(&db).next().expect("a task").volumes[0].id, "1");
}
