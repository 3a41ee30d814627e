//! What is reserved on a node. The scheduler, resource offers, volume moves and the API all ask here.
//!
//! Tasks, members and the [`Reservation`]s of external schedulers hold CPU, memory and host ports, which the
//! index sums in the node's load. A task that runs on a reservation adds nothing to that load.
//!
//! Disk space belongs to volumes, for as long as their node reports them. Until it does, the task, move or
//! reservation that will create a volume holds the space under the volume's name, so it is counted once. A
//! standby copy holds the size of its volume in the same way.

use crate::amounts::{Amounts, Resource};
use crate::error::{self, ValidationError};
use crate::index::{holds_resources, is_live};
use crate::resource::Typed;
use crate::state::State;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::node::{Node, Reserved};
use gantry_model::offer::{ReservedResources, reservation_of};
use gantry_model::service::{PublishMode, ServiceSpec};
use gantry_model::task::Task;
use gantry_model::task_volume::{Replica, VolumeSizes, inventory_key};
use gantry_resources::reservation::Reservation;
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::VolumeMove;
use gantry_resources::volume_standby::VolumeStandby;
use std::collections::BTreeSet;

/// Returns what is reserved on a node.
pub fn reserved(state: &State, node: &Node) -> Reserved {
    let load = state.load_of(&node.id);
    Reserved {
        nano_cpus: load.map_or(0, |load| load.nano_cpus),
        memory_bytes: load.map_or(0, |load| load.memory_bytes),
        disk_bytes: Disk::new(state, node).reserved(),
        ports: load.iter().flat_map(|load| load.host_ports.keys()).map(|(_, port)| *port).collect(),
    }
}

/// The reserved disk space of one node.
pub(crate) struct Disk {
    capacity: Option<i64>,
    volumes: VolumeSizes,
    /// Space that schedulers have reserved, and not yet given to volumes.
    spare: i64,
}

impl Disk {
    pub fn new(state: &State, node: &Node) -> Self {
        let reported = node.volume_sizes.as_deref().cloned().unwrap_or_default();
        let mut disk = Self { capacity: node.disk_bytes(), volumes: reported, spare: 0 };
        for task in state.tasks_of_node(&node.id).filter(|task| holds_resources(task)) {
            disk.add(task.volume_sizes());
        }
        let moves = state.resources().all::<VolumeMove>().map(|it| it.status);
        for status in moves.filter(|status| status.phase.is_active() && status.target == node.id) {
            let Some(source) = state.node(&status.source) else { continue };
            disk.add(reported_sizes(source, status.volumes.iter().map(|volume| volume.name.as_str())));
        }
        for copy in state.resources().all::<VolumeStandby>().filter(|it| it.status.node_id == node.id) {
            let Some(source) = state.node(&copy.status.source.node_id) else { continue };
            disk.add(reported_sizes(source, [Volume::name_of(&copy.metadata.name)].into_iter()));
        }
        for Reservation { resources, .. } in on_node(state, &node.id).map(|it| it.spec) {
            disk.add(resources.volumes.iter().map(|(name, it)| (inventory_key(name), it.size_bytes)));
            disk.spare = disk.spare.saturating_add(resources.spare_disk_bytes());
        }
        disk
    }

    fn add(&mut self, volumes: impl IntoIterator<Item = (String, i64)>) {
        for (key, bytes) in volumes {
            let more = self.growth(&key, bytes);
            *self.volumes.entry(key).or_default() += more;
        }
    }

    /// Returns the additional space that a volume needs to have the size `bytes`.
    fn growth(&self, key: &str, bytes: i64) -> i64 {
        match self.volumes.get(key) {
            None => bytes,
            // The volume is a clone, and its space is counted with another volume.
            Some(..=0) => 0,
            Some(has) => (bytes - has).max(0),
        }
    }

    fn reserved(&self) -> i64 {
        self.volumes.values().fold(self.spare, |sum, bytes| sum.saturating_add((*bytes).max(0)))
    }

    /// Returns the additional space that is needed to create or grow `volumes`.
    pub fn needed(&self, volumes: &VolumeSizes) -> i64 {
        volumes.iter().fold(0, |sum, (key, bytes)| sum.saturating_add(self.growth(key, *bytes)))
    }

    /// Returns why `bytes` more do not fit. They always fit on a node whose capacity is unknown.
    pub fn shortage(&self, bytes: i64) -> Option<String> {
        let free = (self.capacity? - self.reserved()).max(0);
        (bytes > free).then(|| {
            let [bytes, free] = [bytes, free].map(|amount| Resource::Storage.show(amount.into()));
            format!("the volumes need {bytes} of disk space, but only {free} is unreserved")
        })
    }
}

/// Checks that `target` has room for copies of the named volumes, which may have grown beyond the sizes in
/// their mounts.
pub(crate) fn check_copies<'n>(
    state: &State,
    source: &Node,
    target: &Node,
    names: impl Iterator<Item = &'n str>,
) -> Result<(), ValidationError> {
    let (disk, host) = (Disk::new(state, target), &target.description.hostname);
    let shortage = disk.shortage(disk.needed(&reported_sizes(source, names)));
    shortage.map_or(Ok(()), |reason| Err(ValidationError::Precondition(format!("on node {host}, {reason}"))))
}

/// Returns the sizes that a node reports for the named volumes. Clones are omitted.
fn reported_sizes<'n>(node: &Node, names: impl Iterator<Item = &'n str>) -> VolumeSizes {
    let sized = |key: String| {
        let bytes = *node.volume_sizes.as_ref()?.get(&key)?;
        (bytes > 0).then_some((key, bytes))
    };
    names.map(inventory_key).filter_map(sized).collect()
}

/// Returns the schedulers' reservations on a node, sorted by name.
pub(crate) fn on_node<'s>(
    state: &'s State,
    node: &NodeId,
) -> impl Iterator<Item = Typed<'s, Reservation>> + use<'s> {
    let names = state.load_of(node).into_iter().flat_map(|load| &load.reservations);
    names.filter_map(|name| state.resources().get(name))
}

/// Returns the reservation that has the persistent volume `name`.
pub(crate) fn with_volume<'s>(state: &'s State, name: &str) -> Option<Typed<'s, Reservation>> {
    state.resources().all::<Reservation>().find(|it| it.spec.resources.volumes.contains_key(name))
}

/// Returns the names of the jobs that run on a reservation or are about to.
pub(crate) fn users(state: &State, name: &str) -> Vec<String> {
    let Some(node) = state.resources().get::<Reservation>(name).map(|it| &it.spec.node_id) else {
        return Vec::new();
    };
    // A task on an unreachable node cannot report that it has stopped.
    let is_silent = state.indexes.silent.contains(node);
    let tasks = state.tasks_of_node(node).chain(state.unplaced());
    let tasks = tasks.filter(|task| is_live(task) || holds_resources(task) && !is_silent);
    tasks.filter(|task| task.reservation() == Some(name)).map(|task| task.service_name.clone()).collect()
}

/// What a task takes from the reservation that it runs on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Claim {
    reservation: String,
    owner: String,
    /// Includes the task's limits, because the reservation is all that counts against the quota.
    amounts: Amounts,
    ports: BTreeSet<u16>,
    volumes: BTreeSet<String>,
}

impl Claim {
    /// Returns a task's claim, or `None` if it does not run on a reservation.
    pub fn for_task(task: &Task) -> Option<Self> {
        let reservation = task.reservation()?.to_owned();
        let volumes = task.spec.mounts().iter().filter(|mount| mount.is_volume());
        Some(Self {
            reservation,
            owner: task.spec.owner.clone(),
            amounts: Amounts::cost(&task.spec),
            ports: task.host_ports.iter().map(|port| port.published_port).filter(|port| *port != 0).collect(),
            volumes: volumes.map(|mount| mount.source.clone()).collect(),
        })
    }

    /// Returns why the task cannot run on its reservation on `node`.
    pub fn obstacle(&self, state: &State, node: &NodeId) -> Option<String> {
        let name = &self.reservation;
        let found = state.resources().get::<Reservation>(name);
        let Some(found) = found.filter(|it| it.spec.node_id == *node && it.spec.owner == self.owner) else {
            return Some(format!("its owner has no reservation {name} on the node"));
        };
        let left = unused(state, found);
        let free = Amounts::new(left.nano_cpus, left.memory_bytes);
        if let Some(short) =
            [Resource::Cpu, Resource::Memory].into_iter().find(|it| self.amounts[*it] > free[*it])
        {
            let [free, wanted] = [free, self.amounts].map(|amounts| short.show(amounts[short].max(0)));
            return Some(format!(
                "insufficient {} in reservation {name}: {free} unused, {wanted} requested",
                short.key()
            ));
        }
        if let Some(port) = self.ports.difference(&left.ports).next() {
            return Some(format!("port {port} is not an unused port of reservation {name}"));
        }
        let is_busy =
            |it: &&String| found.spec.resources.volumes.contains_key(*it) && !left.volumes.contains_key(*it);
        self.volumes.iter().find(is_busy).map(|volume| format!("another task uses volume {volume}"))
    }
}

/// Returns what the tasks on a reservation have claimed.
fn claims<'s>(state: &'s State, reservation: Typed<'s, Reservation>) -> impl Iterator<Item = Claim> {
    let tasks = state.tasks_of_node(&reservation.spec.node_id).filter(|task| holds_resources(task));
    let claims = tasks.filter_map(|task| Claim::for_task(task));
    claims.filter(move |claim| claim.reservation == reservation.metadata.name)
}

/// Returns the part of a reservation that no task uses. Its disk space is the part that no volume has.
pub(crate) fn unused(state: &State, reservation: Typed<'_, Reservation>) -> ReservedResources {
    let all = &reservation.spec.resources;
    let mut left = ReservedResources { disk_bytes: all.spare_disk_bytes(), ..all.clone() };
    for claim in claims(state, reservation) {
        left.nano_cpus = left.nano_cpus.saturating_sub(claim.amounts.api_value(Resource::Cpu));
        left.memory_bytes = left.memory_bytes.saturating_sub(claim.amounts.api_value(Resource::Memory));
        left.ports.retain(|port| !claim.ports.contains(port));
        left.volumes.retain(|name, _| !claim.volumes.contains(name));
    }
    left
}

/// Returns whether a reservation has everything that its tasks and volumes use.
pub(crate) fn covers_users(state: &State, reservation: Typed<'_, Reservation>) -> bool {
    let left = unused(state, reservation);
    left.nano_cpus.min(left.memory_bytes).min(left.disk_bytes) >= 0
        && claims(state, reservation).all(|claim| claim.ports.is_subset(&reservation.spec.resources.ports))
}

/// Rejects a service that would take a reservation's volume, or publish a reserved port on every node.
pub(crate) fn check_service(state: &State, wanted: &ServiceSpec) -> Result<(), ValidationError> {
    let own = reservation_of(&wanted.labels);
    let no_id = ServiceId::default();
    let replica = Replica { service_id: &no_id, service_name: &wanted.name, labels: &wanted.labels, slot: 1 };
    for other in state.resources().all::<Reservation>().filter(|it| own != Some(it.metadata.name.as_str())) {
        let node = &other.spec.node_id;
        let hostname = state.hostname(node);
        let names: BTreeSet<String> = other.spec.resources.volumes.keys().cloned().collect();
        for mount in wanted.task_template.mounts().iter().filter(|mount| mount.is_volume()) {
            let pattern = replica.pattern(mount, node.as_str(), hostname);
            let matched = pattern.and_then(|it| it.matches(&names).first().map(|(name, _)| *name));
            if let Some(name) = names.get(&mount.source).or(matched) {
                return error::spec(format!(
                    "volume {name} belongs to a scheduler's reservation, and only tasks on that reservation \
                     can mount it"
                ));
            }
        }
    }
    let meshed = wanted.ports().iter().filter(|port| port.publish_mode == PublishMode::Ingress);
    for port in meshed.map(|port| port.published_port) {
        if state.resources().all::<Reservation>().any(|it| it.spec.resources.ports.contains(&port)) {
            return error::spec(format!("a scheduler has reserved port {port}. Publish another port"));
        }
    }
    Ok(())
}
