//! A cluster volume for one writer in the model-based test, and the lease that fences that writer.

use super::{CLUSTER_VOLUME, Model, NODES};
use crate::cluster_volumes::{Driver, mounting};
use gantry_model::cluster_volume::{ClusterVolume, VolumeAvailability};
use gantry_model::id::NodeId;
use gantry_model::task::TaskState;
use gantry_planner::lease::{self, LEASE_DURATION};
use gantry_planner::{cluster_volume, kinds};
use gantry_resources::{RawResource, Resource, ResourceKey};
use std::time::Duration;

const VOLUME: &str = "san";

impl Model {
    pub(super) fn create_cluster_volume(&mut self) {
        (1..=NODES).for_each(|number| Driver::install(&mut self.world, number, "a"));
        self.set_volume_availability(VolumeAvailability::Active);
        self.world.create(mounting(&self.names[CLUSTER_VOLUME], 1, VOLUME, false));
    }

    pub(super) fn set_volume_availability(&mut self, availability: VolumeAvailability) {
        let mut volume = ClusterVolume { driver: "disks".into(), ..ClusterVolume::default() };
        volume.spec.availability = availability;
        assert!(self.put(RawResource::new(ClusterVolume::KIND, VOLUME, &volume)));
    }

    pub(super) fn remove_cluster_volume(&mut self) {
        let key = ResourceKey::new(ClusterVolume::KIND, VOLUME);
        if kinds::remove(&self.world.state, &key, self.world.now).is_ok() {
            self.fail("the cluster volume can be removed although a service mounts it");
        }
    }

    pub(super) fn call_driver(&mut self, node: &NodeId) {
        for operation in cluster_volume::operations(&self.world.state).remove(node).unwrap_or_default() {
            self.driver.perform(&mut self.world, node, &operation);
        }
    }

    /// Counts a second of a node's lease, on the node and on the leader.
    pub(super) fn expire_lease(&mut self, node: &NodeId) {
        let machine = self.machines.get_mut(node).expect("a machine");
        let silence = if machine.is_cut_off {
            machine.since_heartbeat + Duration::from_secs(1)
        } else {
            Duration::ZERO
        };
        machine.since_heartbeat = silence;
        if silence >= LEASE_DURATION {
            let alive = machine.containers.values_mut().filter(|it| !it.state.is_terminal());
            alive.filter(|it| it.task.needs_lease()).for_each(|it| it.state = TaskState::Failed);
        }
        if lease::has_expired(Some(silence), Duration::MAX, Duration::ZERO) {
            self.world.apply(&lease::fence(&self.world.state, node, self.world.now));
        }
    }

    /// Checks the containers that write to the cluster volume, on all nodes.
    pub(super) fn check_cluster_volume(&self) {
        let containers = self.machines.values().flat_map(|machine| machine.containers.values());
        let writers = containers.filter(|it| it.is_running() && !it.task.cluster_volumes.is_empty());
        match Vec::from_iter(writers.map(|it| it.task.node_id.clone()))[..] {
            [] => {}
            [ref node] if self.driver.attached.contains(&(VOLUME.to_owned(), node.clone())) => {}
            [ref node] => self.fail(&format!("the cluster volume is not attached to its writer on {node}")),
            ref nodes => self.fail(&format!("the cluster volume has writers on {nodes:?}")),
        }
    }
}
