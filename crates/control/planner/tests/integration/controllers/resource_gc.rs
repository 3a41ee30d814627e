//! Resources with owners and finalizers are created and removed. The collector removes exactly those that
//! were deleted or have lost their owner, and waits for their finalizers.

use super::{Cluster, Scenario};
use crate::teams::settings_of;
use gantry_planner::Change;
use gantry_resources::RawResource;

const KIND: &str = "quota";

/// The resource garbage collection scenario, which is stateless.
pub struct ResourceGc;

fn resources(cluster: &Cluster) -> Vec<RawResource> {
    cluster.world.state.resources().of_kind(KIND).sorted().into_iter().map(|it| it.raw.clone()).collect()
}

fn act(cluster: &mut Cluster) {
    let all = resources(cluster);
    let chosen = (!all.is_empty()).then(|| cluster.pick(&all));
    match (cluster.rng.roll(8), chosen) {
        (0, owner) => {
            let mut new = RawResource::new(KIND, &format!("q{}", cluster.second), &settings_of("cpu=1"));
            new.metadata.id = cluster.world.ids.resource();
            new.metadata.owner = owner.map(|owner| owner.key());
            new.metadata.set_finalizer("test", cluster.one_in(3));
            cluster.world.write(vec![Change::write(new)]);
        }
        (1, Some(old)) => cluster.world.remove_resource(KIND, &old.metadata.name).expect("it is unused"),
        (2, Some(mut old)) if old.metadata.deleted_at.is_some() => {
            old.metadata.set_finalizer("test", false);
            cluster.world.write(vec![Change::write(old)]);
        }
        _ => {}
    }
}

impl Scenario for ResourceGc {
    fn expected_events(&self) -> &'static [&'static str] {
        &["resource gc: orphan removed", "resource gc: orphan held", "resource gc: finalized"]
    }

    fn step(&mut self, cluster: &mut Cluster) {
        act(cluster);
        let before = resources(cluster);
        cluster.world.collect_garbage();
        let after = cluster.world.state.resources().clone();
        for old in before {
            let is_orphan = old.metadata.owner.as_ref().is_some_and(|owner| after.raw(owner).is_none());
            let (was_deleted, is_held) =
                (old.metadata.deleted_at.is_some(), !old.metadata.finalizers.is_empty());
            let is_garbage = is_orphan || was_deleted;
            // `None` if it is gone, and otherwise whether it is marked for removal.
            let expected = (is_held || !is_garbage).then_some(is_garbage);
            assert_eq!(
                after.raw(&old.key()).map(|new| new.metadata.deleted_at.is_some()),
                expected,
                "{old:#?}"
            );
            cluster.record("resource gc: orphan removed", is_orphan && !was_deleted && !is_held);
            cluster.record("resource gc: orphan held", is_orphan && !was_deleted && is_held);
            cluster.record("resource gc: finalized", was_deleted && !is_held);
        }
    }
}
