//! Tests of disk space as a resource.

use crate::volumes::with_volumes;
use crate::world::{World, node};
use gantry_model::node::DISK_LABEL;
use gantry_model::service::{ServiceMode, ServiceSpec};
use gantry_model::task_volume::{SIZE_LABEL, VolumeSizes, inventory_key};
use gantry_planner::reservation;

pub const GIB: i64 = 1 << 30;

/// Makes each of a service's volumes reserve `gibibytes`.
pub fn sized(mut spec: ServiceSpec, gibibytes: i64) -> ServiceSpec {
    for mount in &mut spec.task_template.container_spec.as_mut().expect("a container").mounts {
        mount
            .volume_options
            .get_or_insert_default()
            .labels
            .insert(SIZE_LABEL.into(), format!("{gibibytes}g"));
    }
    spec
}

impl World {
    pub fn set_disk(&mut self, number: usize, gibibytes: i64) {
        self.change_node(number, |node| node.description.resources.disk_bytes = gibibytes * GIB);
    }

    /// Reports the sizes of a node's volumes, in GiB.
    pub fn report_sizes(&mut self, number: usize, sizes: &[(&str, i64)]) {
        let sizes: VolumeSizes = sizes.iter().map(|(name, size)| (inventory_key(name), size * GIB)).collect();
        self.change_node(number, |node| node.volume_sizes = Some(sizes.into()));
    }

    /// Returns a node's reserved disk space, in GiB.
    pub fn reserved_disk(&self, number: usize) -> i64 {
        reservation::reserved(&self.state, self.state.node(&node(number)).expect("a node")).disk_bytes / GIB
    }

    pub fn pending_reasons(&self) -> Vec<&str> {
        self.state.unplaced().map(|task| task.status.err.as_str()).collect()
    }
}

#[test]
fn new_volumes_go_where_they_fit_and_otherwise_wait() {
    let mut world = World::new(2);
    world.set_disk(1, 10);
    world.set_disk(2, 25);
    let db = world.create(sized(with_volumes("db", 4, &["data-{{.Task.Slot}}"]), 10));
    world.steps(8);
    assert_eq!(world.spread(&db), [1, 2]);
    assert_eq!(
        world.pending_reasons(),
        ["no suitable node (insufficient unreserved disk space for volumes on 2 nodes)"]
    );
    world.change_node(1, |node| drop(node.spec.labels.insert(DISK_LABEL.into(), "20g".into())));
    world.steps(8);
    assert_eq!(world.spread(&db), [2, 2]);
}

#[test]
fn a_volume_keeps_its_space_without_a_task_and_is_counted_once() {
    let mut world = World::new(1);
    world.set_disk(1, 15);
    let db = world.create(sized(with_volumes("db", 1, &["data"]), 10));
    world.steps(8);
    world.report_sizes(1, &[("data", 10)]);
    assert_eq!(world.reserved_disk(1), 10);
    world.update(&db, |spec| spec.mode = ServiceMode::Replicated { replicas: 0 });
    world.steps(8);
    let other = world.create(sized(with_volumes("other", 1, &["more"]), 10));
    world.steps(8);
    assert_eq!((world.spread(&other), world.reserved_disk(1)), (vec![0], 10));

    // The volume has grown beyond the node's capacity, and its task still returns.
    world.report_sizes(1, &[("data", 20)]);
    world.update(&db, |spec| spec.mode = ServiceMode::Replicated { replicas: 1 });
    world.steps(8);
    assert_eq!((world.spread(&db), world.reserved_disk(1)), (vec![1], 20));
    world.remove(&db);
    world.report_sizes(1, &[]);
    world.steps(8);
    assert_eq!(world.spread(&other), [1]);
}

#[test]
fn a_clone_needs_no_space_and_a_node_without_a_known_capacity_has_no_limit() {
    let mut world = World::new(1);
    world.set_disk(1, 10);
    world.report_sizes(1, &[("origin", 10), ("clone", 0)]);
    let test = world.create(sized(with_volumes("test", 1, &["clone"]), 10));
    let large = world.create(sized(with_volumes("large", 1, &["large"]), 1000));
    world.steps(8);
    assert_eq!((world.spread(&test), world.spread(&large), world.reserved_disk(1)), (vec![1], vec![0], 10));
    world.set_disk(1, 0);
    world.steps(8);
    assert_eq!(world.spread(&large), [1]);
}
