//! Tests for the revocation of removed nodes' certificates.

use crate::world::{World, node};
use gantry_planner::{State, revocation};
use jiff::SignedDuration;

fn revoke(world: &mut World, number: usize) {
    world.apply(&revocation::revoke(&world.state, &node(number), world.now));
}

#[test]
fn a_revocation_is_one_small_record_however_many_there_are() {
    let mut world = World::new(1);
    let cluster = world.state.cluster().cloned();
    (2..1000).for_each(|number| revoke(&mut world, number));
    let changes = revocation::revoke(&world.state, &node(1000), world.now);
    assert!(serde_json::to_vec(&changes).unwrap().len() < 200, "{changes:?}");
    assert_eq!(world.state.cluster().cloned(), cluster, "the cluster object is not written");

    let snapshot: State = serde_json::from_value(serde_json::to_value(&world.state).unwrap()).unwrap();
    assert!(snapshot == world.state);
    assert!(snapshot.is_revoked(&node(2)) && !snapshot.is_revoked(&node(1)));
}

#[test]
fn a_revocation_is_deleted_only_after_the_certificate_has_expired() {
    let mut world = World::new(1);
    revoke(&mut world, 2);
    world.now += SignedDuration::from_hours(179 * 24);
    revoke(&mut world, 3);
    assert!(world.state.is_revoked(&node(2)));
    world.now += SignedDuration::from_hours(2 * 24);
    revoke(&mut world, 4);
    assert_eq!([2, 3, 4].map(|number| world.state.is_revoked(&node(number))), [false, true, true]);
}
