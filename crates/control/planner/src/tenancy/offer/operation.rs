//! Applies a scheduler's operations to its reservations and persistent volumes on one node.

use super::capacity::Capacity;
use crate::amounts::Amounts;
use crate::change::Change;
use crate::error::{self, ValidationError};
use crate::ids::Ids;
use crate::object::ObjectRef;
use crate::resource::Typed;
use crate::state::State;
use crate::usage::{self, Scope};
use crate::{cluster_volume, reservation, volume};
use gantry_model::container::check_volume_name;
use gantry_model::node::Node;
use gantry_model::offer::{OfferOperation, PORTS, PersistentVolume, ReservedResources};
use gantry_model::team::{self, SCHEDULER_LABEL, TEAM_LABEL};
use gantry_resources::reservation::Reservation;
use gantry_resources::volume::Volume;
use gantry_resources::{RawResource, Resource as _, ResourceKey};
use jiff::Timestamp;

/// Maximum number of ports, and of volumes, in one reservation.
const MAX_ITEMS: usize = 100;
/// The smallest btrfs volume that a node creates.
const MIN_BTRFS_BYTES: i64 = 256 << 20;

type Result<T> = std::result::Result<T, ValidationError>;

fn refuse<T>(reason: String) -> Result<T> {
    Err(ValidationError::Precondition(reason))
}

/// A scheduler that has accepted an offer.
pub struct Acceptor<'a> {
    pub state: &'a State,
    pub scheduler: &'a str,
    pub owner: &'a str,
    pub node: &'a Node,
    pub now: Timestamp,
}

impl<'a> Acceptor<'a> {
    /// Returns the changes for one operation. They have no preconditions, because a batch may write the same
    /// reservation several times.
    pub fn apply(&self, operation: &OfferOperation, ids: &mut Ids) -> Result<Vec<Change>> {
        match operation.clone() {
            OfferOperation::Reserve { name, nano_cpus, memory_bytes, disk_bytes, ports } => {
                let volumes = Default::default();
                let wanted = ReservedResources { nano_cpus, memory_bytes, disk_bytes, ports, volumes };
                Ok(vec![self.reserve(&name, wanted, ids)?])
            }
            OfferOperation::Unreserve { name } => Ok(vec![self.unreserve(&name)?]),
            OfferOperation::Create { name, reservation, size_bytes, filesystem } => Ok(vec![self.create(
                self.own(&reservation)?,
                name,
                PersistentVolume { size_bytes, filesystem },
            )?]),
            OfferOperation::Destroy { name } => self.destroy(&name),
        }
    }

    /// Returns the scheduler's reservation `name` on the node.
    pub fn own(&self, name: &str) -> Result<Typed<'a, Reservation>> {
        let is_own = |it: &Typed<'_, Reservation>| {
            it.spec.scheduler == self.scheduler
                && it.spec.owner == self.owner
                && it.spec.node_id == self.node.id
        };
        self.state.resources().get(name).filter(is_own).ok_or_else(|| {
            let (scheduler, host) = (self.scheduler, &self.node.description.hostname);
            ValidationError::Precondition(format!(
                "scheduler {scheduler} has no reservation {name} on {host}"
            ))
        })
    }

    fn reserve(&self, name: &str, mut wanted: ReservedResources, ids: &mut Ids) -> Result<Change> {
        team::check_name(name)
            .or_else(|reason| error::spec(format!("invalid reservation name: {reason}")))?;
        let is_negative = wanted.nano_cpus.min(wanted.memory_bytes).min(wanted.disk_bytes) < 0;
        if is_negative || wanted == ReservedResources::default() || wanted.ports.len() > MAX_ITEMS {
            return error::spec(format!(
                "invalid reservation {name}: expected positive amounts, or between 1 and {MAX_ITEMS} ports"
            ));
        }
        let old = self.own(name).ok();
        if old.is_none() && self.state.resources().of_kind(Reservation::KIND).contains(name) {
            return Err(ValidationError::NameConflict { kind: "reservation", name: name.to_owned() });
        }
        let had = old.map(|old| old.spec.resources.clone()).unwrap_or_default();
        let (host, capacity) =
            (&self.node.description.hostname, Capacity::new(self.state, self.owner, self.now.into()));
        let Some(free) = capacity.on(self.node, self.scheduler) else {
            return refuse(format!("cannot reserve {name}: {host} does not accept the owner's tasks"));
        };
        let more = Amounts::of_reservation(&wanted) - Amounts::of_reservation(&had);
        if let Some(reason) = capacity.shortage(self.node, free.amounts, more, more) {
            return refuse(format!("cannot reserve {name}: {reason}"));
        }
        let is_taken = |port: &&u16| !PORTS.contains(*port) || free.taken_ports.contains(*port);
        if let Some(port) = wanted.ports.difference(&had.ports).find(is_taken) {
            return refuse(format!("cannot reserve {name}: port {port} is not offered on {host}"));
        }
        wanted.volumes = had.volumes;
        let change = match old {
            Some(old) => rewritten(old, wanted),
            None => self.created(name, wanted, ids),
        };
        let after = capacity.state.preview(self.now, std::slice::from_ref(&change))?;
        match after.resources().get(name).is_some_and(|new| reservation::covers_users(&after, new)) {
            true => Ok(change),
            false => refuse(format!("cannot shrink reservation {name} below what its tasks and volumes use")),
        }
    }

    fn created(&self, name: &str, resources: ReservedResources, ids: &mut Ids) -> Change {
        let (scheduler, owner) = (self.scheduler.to_owned(), self.owner.to_owned());
        let spec = Reservation { scheduler, owner, node_id: self.node.id.clone(), resources };
        let mut raw = RawResource::new(Reservation::KIND, name, &spec);
        let labels = [(SCHEDULER_LABEL, spec.scheduler), (TEAM_LABEL, spec.owner)].into_iter();
        raw.metadata.labels = labels
            .filter(|(_, value)| !value.is_empty())
            .map(|(key, value)| (key.to_owned(), value))
            .collect();
        raw.metadata.id = ids.resource();
        Change::force(raw.into())
    }

    fn unreserve(&self, name: &str) -> Result<Change> {
        let old = self.own(name)?;
        if let Some(job) = reservation::users(self.state, name).first() {
            return refuse(format!("cannot unreserve {name}: job {job} runs on it. Kill the task first"));
        }
        match old.spec.resources.volumes.keys().next() {
            Some(volume) => {
                refuse(format!("cannot unreserve {name}: it has volume {volume}. Destroy it first"))
            }
            None => Ok(Change::delete(ObjectRef::Resource(old.raw.key()))),
        }
    }

    fn create(&self, old: Typed<'_, Reservation>, name: String, wanted: PersistentVolume) -> Result<Change> {
        let invalid = |reason: &str| error::spec(format!("invalid volume {name}: {reason}"));
        check_volume_name(&name).or_else(error::spec)?;
        match (wanted.filesystem.as_str(), wanted.size_bytes) {
            ("", 1..) | ("btrfs", MIN_BTRFS_BYTES..) => {}
            ("" | "btrfs", _) => {
                return invalid("SizeBytes must be positive, and at least 256 MiB for btrfs");
            }
            _ => return invalid("Filesystem must be btrfs or empty"),
        }
        let (state, mut resources) = (self.state, old.spec.resources.clone());
        if resources.volumes.get(&name) == Some(&wanted) {
            return Ok(rewritten(old, resources));
        }
        // A task would otherwise be given another volume's data, or be sent to its node.
        let is_taken = volume::bound_node(state, &name).is_some()
            || reservation::with_volume(state, &name).is_some()
            || cluster_volume::check_local_name(state, &name).is_err()
            || state.nodes().iter().any(|node| volume::reported(node, &name).is_some())
            || !usage::volumes(state, &self.node.id, &[name.clone()].into(), Scope::All).is_empty();
        if is_taken {
            return Err(ValidationError::NameConflict { kind: "volume", name });
        }
        if wanted.size_bytes > resources.spare_disk_bytes() || resources.volumes.len() >= MAX_ITEMS {
            return refuse(format!(
                "cannot create volume {name}: reservation {} has {} bytes of disk space left, and {} of at \
                 most {MAX_ITEMS} volumes",
                old.metadata.name,
                resources.spare_disk_bytes(),
                resources.volumes.len()
            ));
        }
        resources.volumes.insert(name, wanted);
        Ok(rewritten(old, resources))
    }

    /// Forgets a volume. Its space stays reserved until the caller has removed the data from the node.
    fn destroy(&self, name: &str) -> Result<Vec<Change>> {
        let Some(holder) = reservation::with_volume(self.state, name) else {
            return Err(ValidationError::NotFound { kind: "volume", name: name.to_owned() });
        };
        let old = self.own(&holder.metadata.name)?;
        let mut resources = old.spec.resources.clone();
        resources.volumes.remove(name);
        let record = ObjectRef::Resource(ResourceKey::new(Volume::KIND, name));
        let changes = vec![rewritten(old, resources), Change::delete(record)];
        let after = self.state.preview(self.now, &changes)?;
        match usage::volumes(&after, &self.node.id, &[name.to_owned()].into(), Scope::Current).remove(name) {
            Some(user) => {
                refuse(format!("cannot destroy volume {name}: {user} mounts it. Acknowledge the task first"))
            }
            None => Ok(changes),
        }
    }
}

fn rewritten(old: Typed<'_, Reservation>, resources: ReservedResources) -> Change {
    let new = RawResource::new(
        Reservation::KIND,
        &old.metadata.name,
        &Reservation { resources, ..old.spec.clone() },
    );
    Change::force(RawResource { metadata: old.metadata.clone(), ..new }.into())
}
