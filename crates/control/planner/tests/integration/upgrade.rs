//! Tests for raising the cluster's feature version.

use crate::world::World;
use gantry_model::swarm::FEATURE_VERSION;
use gantry_planner::{Change, ClusterRecord, Object, upgrade};

#[test]
fn the_feature_version_is_raised_only_when_every_node_supports_it() {
    let mut world = World::new(2);
    assert_eq!(upgrade::raise(&world.state), Ok(Vec::new()), "a new cluster has the current version");
    let mut record = ClusterRecord::clone(world.state.cluster().expect("a cluster"));
    record.cluster.feature_version = FEATURE_VERSION - 1;
    world.apply(&[Change::replace(Object::Cluster(Box::new(record)))]);
    world.change_node(2, |node| {
        node.description.engine.engine_version = "0.1.0".into();
        node.description.engine.feature_version = FEATURE_VERSION - 1;
    });
    let refusal = upgrade::raise(&world.state).unwrap_err().to_string();
    assert!(refusal.contains("run an older release: host2"), "{refusal}");

    world.change_node(2, |node| node.description.engine.feature_version = FEATURE_VERSION);
    world.apply(&upgrade::raise(&world.state).unwrap());
    assert_eq!(world.state.feature_version(), FEATURE_VERSION);
}
