//! Standby copies in the model-based test.

use super::machine::Directory;
use super::{Model, NODES};
use crate::world::node;
use gantry_model::id::NodeId;
use gantry_model::volume_standby::{StandbyAssignment, StandbyEvent, StandbyReport, StandbyRole};
use gantry_planner::{kinds, volume_standby};
use gantry_resources::volume::Volume;
use gantry_resources::volume_standby::VolumeStandby;
use gantry_resources::{RawResource, Resource};

impl Model {
    /// Writes a resource, and returns whether the managers have accepted it.
    pub(super) fn put(&mut self, mut wanted: RawResource) -> bool {
        wanted.metadata.id = self.world.ids.resource();
        let changes = kinds::put(&self.world.state, &wanted, kinds::PutMode::Apply, self.world.now);
        changes.map(|changes| self.world.apply(&changes)).is_ok()
    }

    pub(super) fn create_standbys(&mut self) {
        let resources = self.world.state.resources().clone();
        let spec = VolumeStandby { interval_seconds: 1, ..VolumeStandby::default() };
        for record in resources.of_kind(Volume::KIND).sorted() {
            self.put(RawResource::new(VolumeStandby::KIND, &record.raw.metadata.name, &spec));
        }
    }

    fn pick_standby(&mut self) -> Option<String> {
        let mut names: Vec<String> =
            volume_standby::all(&self.world.state).map(|it| it.metadata.name.clone()).collect();
        names.sort();
        (!names.is_empty()).then(|| names.swap_remove(self.pick(names.len())))
    }

    pub(super) fn remove_standby(&mut self) {
        let Some(name) = self.pick_standby() else { return };
        let key = self.world.state.resources().get::<VolumeStandby>(&name).expect("a standby").raw.key();
        self.world.apply(&kinds::remove(&self.world.state, &key, self.world.now).expect("no users"));
    }

    /// Turns off the node of a volume, and promotes its copy. The rows that the copy lacks are given up.
    pub(super) fn promote(&mut self) {
        let Some(name) = self.pick_standby() else { return };
        let status =
            self.world.state.resources().get::<VolumeStandby>(&name).expect("a standby").status.clone();
        let source = self.machines.get_mut(&status.source.node_id).expect("a machine");
        // Nothing keeps a user from starting a stopped container on a node that is cut off.
        if status.promoting
            || status.id.is_empty()
            || source.containers.values().any(|it| it.condition.is_some())
        {
            return;
        }
        source.kill_containers();
        self.set_link((1..=NODES).find(|it| node(*it) == status.source.node_id).expect("a node"), false);
        let record = Volume { node_id: status.node_id.clone(), id: status.id.clone(), ..Volume::default() };
        if self.put(RawResource::new(Volume::KIND, &name, &record)) {
            let Some(copy) = self.machines[&status.node_id].standbys.get(&status.id) else {
                self.fail(&format!("the promoted copy of {name} does not exist"));
            };
            self.log.push(format!("promotes {name}"));
            self.acknowledged.insert(name, copy.rows);
        }
    }

    /// Advances each of a node's standby assignments by one step.
    pub(super) fn follow_standbys(&mut self, node: &NodeId) {
        if self.machines[node].unmounted.is_some()
            || self.world.state.resources().all::<VolumeStandby>().next().is_none()
        {
            return;
        }
        let all = gantry_planner::assignment(&self.world.state, node).standbys;
        self.machines
            .get_mut(node)
            .expect("a machine")
            .standbys
            .retain(|id, _| all.iter().any(|it| it.id == *id));
        for StandbyAssignment { id, volume, role } in all {
            let fetched =
                if let StandbyRole::Receive { peer, .. } = &role { self.fetch(peer, &id) } else { None };
            let machine = self.machines.get_mut(node).expect("a machine");
            let event = match (role, fetched) {
                (_, Some(copy)) => {
                    machine.standbys.insert(id.clone(), Directory { id: id.clone(), ..copy });
                    StandbyEvent::Status { copied_at: Some(self.world.now.into()), error: String::new() }
                }
                _ if machine.is_written(&volume) && machine.directory(&volume).id == id => continue,
                (StandbyRole::Promote, _) => {
                    machine.volumes.extend(machine.standbys.remove(&id).map(|copy| (volume, copy)));
                    continue;
                }
                (StandbyRole::SetAside, _) => {
                    machine.volumes.retain(|name, found| *name != volume || found.id != id);
                    StandbyEvent::SetAside
                }
                _ => continue,
            };
            self.world.apply(&volume_standby::report(&self.world.state, node, &StandbyReport { id, event }));
        }
    }

    /// Returns the data that `peer` sends for the copy `id`.
    fn fetch(&self, peer: &NodeId, id: &str) -> Option<Directory> {
        let machine = self.machines.get(peer).filter(|machine| !machine.is_cut_off)?;
        let own = gantry_planner::assignment(&self.world.state, peer)
            .standbys
            .into_iter()
            .find(|it| it.id == id)?;
        let StandbyRole::Send { source_id, .. } = own.role else { return None };
        machine.volumes.get(&own.volume).filter(|found| found.id == source_id).cloned()
    }
}
