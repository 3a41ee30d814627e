//! Tests for the reservations and persistent volumes of external schedulers.

use super::{events, launch, states, subscribe, task};
use crate::disk::{GIB, sized};
use crate::teams::{CPU, owned};
use crate::volumes::with_volumes;
use crate::world::{World, node, replicated};
use gantry_model::cluster_volume::ClusterVolume;
use gantry_model::job::JobAction;
use gantry_model::offer::RESERVATION_LABEL;
use gantry_model::service::ServiceSpec;
use gantry_planner::offer::{self, Event, Launch, Offer, Progress};
use gantry_planner::usage::{self, Scope};
use gantry_planner::{Planner, State, job, kinds, reservation, validate};
use gantry_resources::{RawResource, Resource as _, ResourceKey};
use serde_json::{Value, json};
use std::time::Duration;

/// Returns one node with 4 CPUs and 100 GiB, of which scheduler `a` has reserved 3 CPUs, 60 GiB and a port.
fn reserved() -> World {
    let mut world = World::new(1);
    world.set_disk(1, 100);
    accept(&mut world, "a", json!([reserve("db", 3, 60, &[20000]), create("data", 40)]), vec![]).unwrap();
    world
}

fn reserve(name: &str, cpus: i64, gibibytes: i64, ports: &[u16]) -> Value {
    let (cpus, disk) = (cpus * CPU, gibibytes * GIB);
    json!({"Type": "reserve", "Name": name, "NanoCPUs": cpus, "DiskBytes": disk, "Ports": ports})
}

fn create(name: &str, gibibytes: i64) -> Value {
    json!({"Type": "create", "Name": name, "Reservation": "db", "SizeBytes": gibibytes * GIB})
}

fn accept(world: &mut World, owner: &str, operations: Value, tasks: Vec<ServiceSpec>) -> Result<(), String> {
    let operations = serde_json::from_value(operations).expect("operations");
    let wanted =
        Launch { scheduler: owner.into(), owner: owner.into(), node: Some(node(1)), operations, tasks };
    let changes =
        offer::launch(&world.state, &wanted, world.now, &mut world.ids).map_err(|it| it.to_string())?;
    world.apply(&changes);
    Ok(())
}

fn publishing(mut spec: ServiceSpec, mode: &str, port: u16) -> ServiceSpec {
    let ports = json!({"Ports": [{"TargetPort": 80, "PublishedPort": port, "PublishMode": mode}]});
    spec.endpoint_spec = serde_json::from_value(ports).expect("ports");
    spec
}

fn on_reservation(name: &str, cpus: i64, volumes: &[&str]) -> ServiceSpec {
    let mut spec = owned(with_volumes(name, 1, volumes), "", cpus, 0);
    spec.labels.insert(RESERVATION_LABEL.into(), "db".into());
    spec
}

fn first_offer(world: &World, owner: &str) -> Offer {
    match events(&mut subscribe(world, owner), world).pop() {
        Some(Event::Offer(offer)) => offer,
        other => panic!("no offer: {other:?}"),
    }
}

fn kill(world: &mut World, job: &str) {
    world.apply(&job::apply(&world.state, job, JobAction::Stop(None), world.now).unwrap().0);
    world.steps(5);
}

#[test]
fn reserved_resources_are_offered_only_to_their_scheduler_and_kept_from_services() {
    let mut world = reserved();
    let (own, other) = (first_offer(&world, "a"), first_offer(&world, "b"));
    assert_eq!((other.nano_cpus, other.disk_bytes, other.ports), (CPU, 40 * GIB, vec![[20001, 29999]]));
    assert!(other.reservations.is_empty());
    let db = &own.reservations["db"];
    assert_eq!((db.nano_cpus, db.disk_bytes, db.volumes["data"].size_bytes), (3 * CPU, 20 * GIB, 40 * GIB));

    for (spec, reason) in [
        (with_volumes("thief", 1, &["data"]), "belongs to a scheduler's reservation"),
        (with_volumes("data", 1, &["{{.Service.Name}}"]), "belongs to a scheduler's reservation"),
        (on_reservation("forger", 1, &["data"]), "belongs to a scheduler's reservation"),
        (publishing(replicated("mesh", 1), "ingress", 20000), "has reserved port 20000"),
    ] {
        let refusal = validate::service_spec(&world.state, spec, None).expect_err(reason).to_string();
        assert!(refusal.contains(reason), "{refusal}");
    }

    world.create(owned(replicated("cpu", 1), "", 2, 0));
    world.create(sized(with_volumes("disk", 1, &["other"]), 41));
    world.create(publishing(replicated("port", 1), "host", 20000));
    world.steps(8);
    assert_eq!(world.pending_reasons().len(), 3, "{}", world.table());

    world.apply(&kinds::remove(&world.state, &ResourceKey::new("reservation", "db"), world.now).unwrap());
    world.steps(8);
    assert_eq!(world.pending_reasons(), [""; 0]);
}

#[test]
fn a_reservation_counts_once_and_outlives_its_tasks_and_the_leader() {
    let mut world = reserved();
    world.quota("a", "cpu=3|storage=60g");
    let taken =
        |world: &World| reservation::reserved(&world.state, world.state.node(&node(1)).expect("a node"));
    let before = taken(&world);
    let server = |name| vec![publishing(on_reservation(name, 2, &["data"]), "host", 20000)];
    accept(&mut world, "a", json!([]), server("first")).unwrap();
    world.steps(8);
    world.report_sizes(1, &[("data", 40)]);
    assert_eq!((states(&world, "a"), world.used("a")), (vec![Progress::Running], 3));
    assert_eq!(taken(&world), before);
    let offer = first_offer(&world, "a");
    let left = &offer.reservations["db"];
    assert_eq!((offer.nano_cpus, left.nano_cpus, left.ports.len(), left.volumes.len()), (0, CPU, 0, 0));
    assert!(launch(&mut world, "a", Some(1), vec![task("t", "app", 1)]).unwrap_err().contains("quota of a"));
    assert!(kinds::remove(&world.state, &ResourceKey::new("reservation", "db"), world.now).is_err());

    let mut session = subscribe(&world, "a");
    events(&mut session, &world);
    session.close("o-1", Duration::from_hours(1), world.now);
    kill(&mut world, "a_first");
    assert!(matches!(events(&mut session, &world).last(), Some(Event::Offer(_))), "despite the decline");
    world.remove(&offer::find_task(&world.state, "a", "first").unwrap().0.id);
    let snapshot: State = serde_json::from_value(json!(world.state)).expect("a snapshot");
    (world.state, world.planner) = (snapshot, Planner::default());
    assert_eq!((taken(&world), world.used("a")), (before, 3));
    let (changes, users) =
        usage::release_volumes(&world.state, &node(1), &["data".to_owned()].into(), Scope::All);
    assert_eq!((changes.len(), users["data"].to_string().as_str()), (0, "reservation db"));
    accept(&mut world, "a", json!([]), server("second")).unwrap();
    world.settle();
    assert_eq!(states(&world, "a"), [Progress::Starting]);
}

#[test]
fn an_acceptance_that_exceeds_a_reservation_or_takes_anothers_is_rejected() {
    let mut world = reserved();
    world.quota("b", "storage=10g");
    let mut shared = RawResource::new(ClusterVolume::KIND, "shared", &json!({"Driver": "disks"}));
    shared.metadata.id = world.ids.resource();
    world.apply(&kinds::put(&world.state, &shared, kinds::PutMode::Create, world.now).unwrap());
    // No plan has been made yet.
    accept(&mut world, "a", json!([]), vec![on_reservation("first", 2, &["data"])]).unwrap();
    let (destroy, unreserve) =
        (json!({"Type": "destroy", "Name": "data"}), json!({"Type": "unreserve", "Name": "db"}));
    let port = |name, port| publishing(on_reservation(name, 1, &[]), "host", port);
    for (owner, operations, tasks, reason) in [
        ("a", json!([]), vec![on_reservation("t", 2, &[])], "insufficient cpu in reservation db: 1 unused"),
        ("a", json!([]), vec![on_reservation("t", 1, &["data"])], "another task uses volume data"),
        ("a", json!([]), vec![port("t", 20001)], "port 20001 is not an unused port"),
        (
            "a",
            json!([reserve("db", 4, 60, &[20000])]),
            vec![port("t", 20000), port("u", 20000)],
            "task u cannot",
        ),
        ("a", json!([]), vec![sized(on_reservation("t", 1, &["new"]), 1)], "Create it there first"),
        ("a", json!([create("more", 21)]), vec![], "cannot create volume more"),
        ("a", json!([create("data", 10)]), vec![], "already exists"),
        ("a", json!([create("shared", 10)]), vec![], "already exists"),
        ("a", json!([reserve("db", 1, 60, &[])]), vec![], "cannot shrink"),
        ("a", json!([reserve("db", 3, 30, &[])]), vec![], "cannot shrink"),
        ("a", json!([reserve("x", -1, 1, &[])]), vec![], "expected positive amounts"),
        ("a", json!([reserve("x", 1, 0, &[]), reserve("y", 1, 0, &[])]), vec![], "insufficient cpu on host1"),
        ("a", json!([reserve("x", 0, 41, &[])]), vec![], "insufficient storage on host1: 40GiB free"),
        ("a", json!([destroy]), vec![], "a_first mounts it"),
        ("a", json!([unreserve]), vec![], "job a_first runs on it"),
        ("b", json!([reserve("x", 0, 11, &[])]), vec![], "quota of b exceeded: storage"),
        ("b", json!([reserve("x", 0, 0, &[20000])]), vec![], "port 20000 is not offered"),
        ("b", json!([reserve("x", 0, 0, &[22])]), vec![], "port 22 is not offered"),
        ("b", json!([reserve("db", 1, 0, &[])]), vec![], "already exists"),
        ("b", json!([destroy]), vec![], "scheduler b has no reservation db"),
        ("b", json!([unreserve]), vec![], "scheduler b has no reservation db"),
        ("b", json!([]), vec![on_reservation("t", 1, &[])], "scheduler b has no reservation db"),
    ] {
        let refusal = accept(&mut world, owner, operations, tasks).expect_err(reason);
        assert!(refusal.contains(reason), "{reason}: {refusal}");
    }

    world.steps(8);
    world.report_sizes(1, &[("data", 40)]);
    kill(&mut world, "a_first");
    world.remove(&offer::find_task(&world.state, "a", "first").unwrap().0.id);
    assert!(accept(&mut world, "a", json!([unreserve]), vec![]).unwrap_err().contains("it has volume data"));
    accept(&mut world, "a", json!([destroy, unreserve]), vec![]).unwrap();
    assert_eq!((first_offer(&world, "b").nano_cpus, world.used("a")), (4 * CPU, 0));
    assert_eq!(world.reserved_disk(1), 40, "until the node has removed the data");
}

#[test]
fn no_job_is_preempted_for_capacity_that_is_reserved() {
    let mut world = reserved();
    let low = world.batch("low", "", "priority=-5");
    world.steps(8);
    world.create(owned(crate::runs::spec("high", "endless", "priority=5"), "", 2, 0));
    world.apply(&job::apply(&world.state, "high", JobAction::Run, world.now).unwrap().0);
    let running = |world: &World| Vec::from_iter(world.running(&low).iter().map(|task| task.id.clone()));
    let before = running(&world);
    world.steps(8);
    assert_eq!((before.len(), running(&world)), (1, before));
}

#[test]
fn a_volume_of_a_reservation_cannot_be_bound_to_another_node() {
    let mut world = World::new(2);
    world.set_disk(1, 100);
    accept(&mut world, "a", json!([reserve("db", 3, 60, &[]), create("data", 40)]), vec![]).unwrap();
    let bind = |world: &World, name: &str, number: usize| {
        let record = RawResource::new("volume", name, &json!({"NodeID": node(number)}));
        kinds::put(&world.state, &record, kinds::PutMode::Apply, world.now).map_err(|it| it.to_string())
    };
    for name in ["data", "data@2"] {
        assert!(bind(&world, name, 2).unwrap_err().contains("belongs to reservation db"));
    }
    bind(&world, "data", 1).unwrap();
    world.apply(&kinds::remove(&world.state, &ResourceKey::new("reservation", "db"), world.now).unwrap());
    bind(&world, "data", 2).unwrap();
}
