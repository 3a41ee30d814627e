//! Tests the placement, promotion and removal of standby copies.

use super::{bind, nodes_of, reason, report, run, with_volumes};
use crate::world::{World, node};
use gantry_model::id::ServiceId;
use gantry_model::node::Availability;
use gantry_model::task_volume::LocalVolume;
use gantry_model::volume_standby::{StandbyEvent, StandbyReport, StandbyRole};
use gantry_planner::{kinds, volume_standby};
use gantry_resources::volume::Volume;
use gantry_resources::volume_standby::{VolumeStandby, VolumeStandbyStatus};
use gantry_resources::{RawResource, Resource};

fn put(world: &mut World, kind: &str, spec: &impl serde::Serialize) -> Result<(), String> {
    let mut wanted = RawResource::new(kind, "data", spec);
    wanted.metadata.id = world.ids.resource();
    let changes = kinds::put(&world.state, &wanted, kinds::PutMode::Apply, world.now);
    world.apply(&changes.map_err(|error| error.to_string())?);
    Ok(())
}

fn status(world: &World) -> VolumeStandbyStatus {
    world.state.resources().get::<VolumeStandby>("data").expect("a standby").status.clone()
}

fn roles(world: &World, number: usize) -> Vec<(String, StandbyRole)> {
    let all = gantry_planner::assignment(&world.state, &node(number)).standbys;
    all.into_iter().map(|it| (it.id, it.role)).collect()
}

fn send(world: &mut World, number: usize, id: &str, event: StandbyEvent) {
    let report = StandbyReport { id: id.to_owned(), event };
    world.apply(&volume_standby::report(&world.state, &node(number), &report));
}

fn report_copy(world: &mut World, number: usize) {
    let event = StandbyEvent::Status { copied_at: Some(world.now.into()), error: String::new() };
    send(world, number, &status(world).id, event);
}

fn promote(world: &mut World) -> Result<(), String> {
    let VolumeStandbyStatus { node_id, id, .. } = status(world);
    put(world, Volume::KIND, &Volume { node_id, id, ..Volume::default() })
}

fn remove(world: &mut World) {
    let key = world.state.resources().get::<VolumeStandby>("data").expect("a standby").raw.key();
    world.apply(&kinds::remove(&world.state, &key, world.now).expect("no users"));
    world.steps(2);
    world.apply(&kinds::GarbageCollector::default().plan(&world.state, world.now));
}

/// Runs a service on node 1 with the volume `old`. Only node 3 is in another zone.
fn cluster() -> (World, ServiceId) {
    let mut world = World::new(3);
    for (number, zone) in [(1, "a"), (2, "a"), (3, "b")] {
        world.change_node(number, |node| drop(node.spec.labels.insert("zone".into(), zone.into())));
        report(&mut world, number, "other", LocalVolume::Empty);
    }
    report(&mut world, 1, "data", LocalVolume::Data("old".into()));
    bind(&mut world, "data", &Volume { node_id: node(1), id: "old".into(), ..Volume::default() });
    let db = run(&mut world, with_volumes("db", 1, &["data"]));
    put(&mut world, VolumeStandby::KIND, &VolumeStandby { interval_seconds: 60, ..VolumeStandby::default() })
        .unwrap();
    assert_eq!(status(&world).node_id, node(3));
    (world, db)
}

#[test]
fn a_promoted_copy_gets_the_task_and_the_old_volume_is_set_aside() {
    let (mut world, db) = cluster();
    report_copy(&mut world, 2);
    assert_eq!(status(&world).copied_at, None, "only the standby node may report");
    assert!(promote(&mut world).unwrap_err().contains("still uses the volume"));
    world.lose(1);
    assert!(promote(&mut world).unwrap_err().contains("has no complete copy"));
    report_copy(&mut world, 3);
    promote(&mut world).unwrap();
    let id = status(&world).id;
    // Not even the removal of the standby ends a promotion.
    remove(&mut world);
    world.steps(30);
    assert_eq!((roles(&world, 1), roles(&world, 3)), (vec![], vec![(id.clone(), StandbyRole::Promote)]));
    assert!(reason(&world).contains("is being promoted"), "{}", world.table());

    report(&mut world, 3, "data", LocalVolume::Data(id));
    world.until("it runs on the standby node", |world| nodes_of(world, &db) == [node(3)]);
    world.regain(1);
    world.steps(30);
    assert_eq!(
        (nodes_of(&world, &db), roles(&world, 1)),
        (vec![node(3)], vec![("old".into(), StandbyRole::SetAside)])
    );
    send(&mut world, 1, "old", StandbyEvent::SetAside);
    remove(&mut world);
    assert_eq!(world.state.resources().all::<VolumeStandby>().count(), 0);
}

#[test]
fn the_old_volume_stays_if_a_user_binds_it_again() {
    let (mut world, _) = cluster();
    report_copy(&mut world, 3);
    world.lose(1);
    promote(&mut world).unwrap();
    let id = status(&world).id;
    report(&mut world, 3, "data", LocalVolume::Data(id));
    world.steps(2);
    assert_eq!(roles(&world, 1).len(), 1);
    world.lose(3);
    bind(&mut world, "data", &Volume { node_id: node(1), ..Volume::default() });
    assert_eq!(roles(&world, 1), []);
}

#[test]
fn a_copy_is_not_overwritten_with_other_data() {
    let (mut world, _) = cluster();
    report_copy(&mut world, 3);
    let id = status(&world).id;
    world.lose(1);
    report(&mut world, 2, "data", LocalVolume::Data("empty".into()));
    bind(&mut world, "data", &Volume { node_id: node(2), id: "empty".into(), ..Volume::default() });
    world.steps(2);
    assert!(roles(&world, 3).contains(&(id.clone(), StandbyRole::SetAside)));
    let now = status(&world);
    assert!(now.id != id && now.node_id == node(3) && now.copied_at.is_none(), "{now:?}");
}

#[test]
fn a_copy_leaves_a_drained_node_only_while_another_can_be_made() {
    let (mut world, _) = cluster();
    report_copy(&mut world, 3);
    world.lose(1);
    world.change_node(3, |node| node.spec.availability = Availability::Drain);
    world.steps(2);
    assert!(status(&world).node_id == node(3) && status(&world).copied_at.is_some());
    world.regain(1);
    world.steps(2);
    assert_eq!((status(&world).node_id, status(&world).copied_at, roles(&world, 3)), (node(2), None, vec![]));
}

#[test]
fn a_copy_respects_the_constraints_of_the_service() {
    let (mut world, db) = cluster();
    world.update(&db, |spec| spec.task_template.placement.constraints = vec!["node.labels.zone==b".into()]);
    let refused =
        put(&mut world, VolumeStandby::KIND, &VolumeStandby { interval_seconds: 60, node_id: node(2) });
    assert!(refused.unwrap_err().contains("service db would not be able to run on node host2"));
}

#[test]
fn a_copy_needs_and_reserves_the_size_of_its_volume() {
    let (mut world, _) = cluster();
    world.report_sizes(1, &[("data", 20)]);
    assert_eq!([2, 3].map(|number| world.reserved_disk(number)), [0, 20]);
    world.set_disk(2, 15);
    let refused =
        put(&mut world, VolumeStandby::KIND, &VolumeStandby { interval_seconds: 60, node_id: node(2) });
    assert!(refused.unwrap_err().contains("only 15GiB is unreserved"));
}
