//! Volume affinity, which keeps each task on the node that holds its data.
//!
//! A [`Volume`] record binds a local volume to a node. The scheduler calls [`locate`] to find a task's node
//! and [`claim`] when assigning it. [`observe`] completes the records from node reports.
//!
//! Application bind mounts have the same kind of record, which deployments write through [`pin`]. Those of
//! other services get theirs from node reports, in `local_path`.

pub mod change;
pub(crate) mod local_path;
pub mod pin;

use crate::constraint::Constraints;
use crate::draft::Draft;
use crate::eligibility::is_open;
use crate::index::{holds_resources, is_live, is_placed};
use crate::resource::Typed;
use crate::state::State;
use crate::table::Handle;
use gantry_model::cluster_volume::ClusterVolume;
use gantry_model::container::check_volume_name;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::node::{Availability, Node, NodeState};
use gantry_model::service::{Service, ServiceSpec};
use gantry_model::task::{Task, TaskState, TaskVolume};
use gantry_model::task_volume::{LocalVolume, inventory_key};
use gantry_resources::footprint::{Footprint, is_one_per_node};
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::VolumeMove;
use gantry_resources::volume_standby::VolumeStandby;
use gantry_resources::{RawResource, Resource};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// Maximum number of anonymous volumes per service. The limit is needed because their mount points come from
/// images and nodes, which are not trusted.
const MAX_ANONYMOUS_VOLUMES: usize = 64;
const MAX_PATH_LEN: usize = 4096;

/// The node that a task must run on.
#[derive(Debug, Clone)]
pub struct Location {
    /// The node that holds the data.
    pub node: Arc<Node>,
    /// Record name of the volume that determined the node.
    pub volume: String,
}

impl Location {
    /// Returns an explanation if the node is down, drained or paused.
    pub fn outage(&self) -> Option<String> {
        Some(self.explain(match self.node.availability() {
            _ if self.node.status.state != NodeState::Ready => "is down",
            Availability::Drain => "is drained",
            Availability::Pause => "is paused",
            Availability::Active => return None,
        }))
    }

    pub(crate) fn explain(&self, obstacle: &str) -> String {
        format!(
            "{} is on node {}, which {obstacle}",
            Volume::describe(&self.volume),
            self.node.description.hostname
        )
    }
}

/// The reason that a task's data is unavailable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// The node was removed.
    #[error(
        "volume {volume} is on node {node}, which is no longer in the cluster. To continue on another \
         node, run `gantry volume bind {volume} NODE`. Unless you restore a copy on that node first, the \
         volume will be empty. If it has a standby copy, run `gantry volume promote {volume}` instead"
    )]
    NodeRemoved {
        /// The name of the record.
        volume: String,
        /// ID of the removed node.
        node: NodeId,
    },
    /// The volume is missing from its node, or was replaced by another with the same name.
    #[error(
        "volume {volume} is missing on node {hostname}, or was replaced by another volume with the same \
         name. If you still have the original volume's directory, put the directory back. To use a restored \
         copy or an empty volume instead, run `gantry volume bind {volume} {hostname}`"
    )]
    Missing {
        /// The name of the record.
        volume: String,
        /// The node's hostname.
        hostname: String,
    },
    /// The volume has no record, and several nodes have data under its name.
    #[error("volume {volume} exists on several nodes: {}. To choose which node's copy to use, run `gantry volume bind {volume} NODE`", .hostnames.join(", "))]
    Ambiguous {
        /// The name of the volume.
        volume: String,
        /// Hostnames of the nodes that have data.
        hostnames: Vec<String>,
    },
    /// Two of the task's volumes are on different nodes. Holds both `(volume, node)` pairs.
    #[error("the task's volumes are on different nodes: {} on {}, and {} on {}. Move the volumes to the same node with `gantry volume move VOLUME NODE`, or if a node is lost, with `gantry volume promote VOLUME`", .0[0].0, .0[0].1, .0[1].0, .0[1].1)]
    Split(Box<[(String, String); 2]>),
    /// The node that holds a bind mount's source is unknown.
    #[error("{} is not pinned to a node; run `gantry up` on the node that has the data, or run `gantry volume bind {record} NODE`", Volume::describe(.record))]
    Unpinned {
        /// The name of the missing record.
        record: String,
    },
    /// This version of Gantry cannot parse the named volume record.
    #[error("the record of volume {0} is invalid. To replace the record, run `gantry volume bind {0} NODE`")]
    Invalid(String),
    /// The volume is being moved, and its tasks are stopped until the move completes.
    #[error("volume {0} is moving to another node; see `gantry volume ls --cluster`")]
    Moving(String),
    /// The volume's node is turning its standby copy into the volume.
    #[error("the standby copy of volume {0} is being promoted; see `gantry volume standby ls`")]
    Promoting(String),
}

/// A volume or a host path that a task needs.
struct Need {
    /// For a volume, the volume's name on the node. For a host path, the name of the path's record, which all
    /// replicas share.
    name: String,
    /// The name of the volume record, which may not exist yet.
    record: String,
}

impl Need {
    fn is_host_path(&self) -> bool {
        Volume::host_path(&self.name).is_some()
    }
}

fn stored<'s>(state: &'s State, record: &str) -> Option<&'s RawResource> {
    state.resources().of_kind(Volume::KIND).get(record).map(|stored| &stored.raw)
}

fn record<'s>(state: &'s State, name: &str) -> Option<&'s Volume> {
    state.resources().get::<Volume>(name).map(|record| record.spec)
}

/// Returns a node's inventory entry for a volume.
pub fn reported<'n>(node: &'n Node, name: &str) -> Option<&'n LocalVolume> {
    node.volumes.as_ref()?.get(&inventory_key(name))
}

/// Returns whether a node has a volume `name` that no replica has ever had.
pub(crate) fn has_no_id(node: &Node, name: &str) -> bool {
    match reported(node, name) {
        Some(LocalVolume::Empty) => true,
        Some(LocalVolume::Data(id)) => id.is_empty(),
        Some(LocalVolume::Portable) | None => false,
    }
}

/// Returns the data ID of a node's volume. The ID is empty if no task has used the data.
pub(crate) fn data_id<'n>(node: &'n Node, name: &str) -> Option<&'n str> {
    match reported(node, name)? {
        LocalVolume::Data(id) => Some(id.as_str()),
        LocalVolume::Portable | LocalVolume::Empty => None,
    }
}

/// Returns whether any replica has its own instance of `volume`.
pub(crate) fn has_own_copy(state: &State, service: &Service, volume: &str) -> bool {
    state
        .tasks_of_service(&service.id)
        .any(|task| needs(state, task).iter().any(|it| it.name == volume && it.record != volume))
}

fn needs(state: &State, task: &Task) -> Vec<Need> {
    if task.borrows_container() { Vec::new() } else { mounted(state, task) }
}

/// Returns the volumes that a task works on. A step of a plan works on those of its replica.
fn mounted(state: &State, task: &Task) -> Vec<Need> {
    // A task without a service ID is a placeholder for a service that does not exist yet.
    let service = state.service(&task.service_id);
    let is_orphan = service.is_none() && !task.is_attachment();
    let has_mounts =
        !task.spec.mounts().is_empty() || service.is_some_and(|it| !it.anonymous_volumes.is_empty());
    if task.slot == 0 || is_orphan || !has_mounts {
        return Vec::new();
    }
    let replica = task.replica();
    let named = task.spec.mounts().iter().filter_map(|mount| {
        let is_own = !mount.read_only
            && !mount.source.contains(".Task.Slot")
            && is_one_per_node(&task.spec, &task.host_ports);
        Some((replica.bound_volume(mount)?, is_own))
    });
    let anonymous =
        service.into_iter().flat_map(|service| Footprint::from_task(service, task).anonymous_paths());
    let anonymous = anonymous.map(|path| (replica.anonymous_volumes().name(path), false));
    let mut host_paths = Volume::host_path_records(&task.service_labels, &task.spec);
    host_paths.extend(service.into_iter().flat_map(|service| local_path::records(state, service, task)));
    let need = |(name, is_own): (String, bool)| {
        let record =
            if is_own && task.slot > 1 { Volume::slot_record(&name, task.slot) } else { name.clone() };
        Need { name, record }
    };
    // Skip invalid names. The node rejects them and reports the error.
    let volumes = named.chain(anonymous).filter(|(name, _)| check_volume_name(name).is_ok());
    host_paths.into_iter().map(|name| (name, false)).chain(volumes).map(need).collect()
}

/// Returns the record names for a task's volumes. Some records may not exist yet.
pub(crate) fn record_names(state: &State, task: &Task) -> Vec<String> {
    needs(state, task).into_iter().map(|need| need.record).collect()
}

/// Returns the node that has the volumes and host paths of a task, or `None` if it may run anywhere.
///
/// # Errors
///
/// Returns [`Unavailable`] if the data is missing, being moved or split across nodes, or if its node cannot
/// be determined.
pub fn locate(state: &State, task: &Task) -> Result<Option<Location>, Unavailable> {
    let (needs, mut found): (_, Option<Location>) = (needs(state, task), None);
    for need in &needs {
        let Some(node) = node_of(state, task, need)? else { continue };
        match &found {
            Some(first) if first.node.id != node.id => {
                let [one, other] = [&first.node, node].map(|node| node.description.hostname.clone());
                return Err(Unavailable::Split(Box::new([
                    (first.volume.clone(), one),
                    (need.record.clone(), other),
                ])));
            }
            Some(_) => {}
            None => found = Some(Location { node: Arc::clone(node), volume: need.record.clone() }),
        }
    }
    // Prefer a node where a user pre-created the volume, for example with labels or a size. It is empty, so
    // do not wait for an unavailable node.
    let prepared = |need: &Need| {
        let is_empty =
            |node: &&Arc<Node>| reported(node, &need.name) == Some(&LocalVolume::Empty) && is_open(node);
        let node = only(eligible(state, task).filter(is_empty))?;
        Some(Location { node: Arc::clone(node), volume: need.record.clone() })
    };
    let found = found.or_else(|| pin::of_sharer(state, task, &needs));
    Ok(found.or_else(|| needs.iter().filter(|need| need.record == need.name).find_map(prepared)))
}

/// Locates the data of a service's first replica. The service need not exist yet.
///
/// # Errors
///
/// Fails under the same conditions as [`locate`].
pub fn locate_service(state: &State, spec: &ServiceSpec) -> Result<Option<Location>, Unavailable> {
    locate(state, &first_task(state, spec))
}

/// Returns the volume record names needed by a service's first replica and current tasks.
pub fn service_records(state: &State, service: &Service) -> BTreeSet<String> {
    if !Footprint::from_service(service).has_local_data() {
        return BTreeSet::new();
    }
    let first = first_task(state, &service.spec);
    let tasks = state.tasks_of_service(&service.id).map(AsRef::as_ref).filter(|task| is_live(task));
    tasks.chain([&first]).flat_map(|task| record_names(state, task)).collect()
}

/// Returns the names of the records of the replica in `slot`. Some may not exist.
pub(crate) fn slot_records(state: &State, service: &Service, slot: u64) -> Vec<String> {
    record_names(state, &Task { slot, ..first_task(state, &service.spec) })
}

/// Returns whether a task has created any of the volumes of the replica in `slot`.
pub(crate) fn has_data(state: &State, service: &Service, slot: u64) -> bool {
    let task = Task { slot, ..first_task(state, &service.spec) };
    needs(state, &task).iter().any(|need| record(state, &need.record).is_some_and(|bound| !bound.provisional))
}

/// Returns an ID for each volume and host path of the replica in `slot`, which changes when other data takes
/// its place. `None` stands for data that no task has reported yet. Host paths count only if `has_path` says
/// so.
pub(crate) fn data_ids(
    state: &State,
    service: &Service,
    slot: u64,
    has_path: impl Fn(&str) -> bool,
) -> Vec<Option<String>> {
    let task = Task { slot, ..first_task(state, &service.spec) };
    let is_read_only =
        |need: &Need| task.spec.mounts().iter().any(|it| it.read_only && it.source == need.name);
    let id = |need: Need| {
        let bound = record(state, &need.record)?;
        match need.is_host_path() {
            true => Some(format!("{}@{}", need.record, bound.node_id)),
            false => Some(bound.id.clone()).filter(|id| !id.is_empty()),
        }
    };
    needs(state, &task)
        .into_iter()
        .filter(|need| {
            !is_read_only(need) && Volume::host_path(&need.name).is_none_or(|it| has_path(&it.path))
        })
        .map(id)
        .collect()
}

/// Binds a task's volumes to `node`, whatever data that node has.
pub(crate) fn rebind(draft: &mut Draft<'_>, task: &Task, node: &NodeId) {
    for need in needs(&draft.state, task) {
        put(draft, &need.record, &Volume { node_id: node.clone(), ..Volume::default() });
    }
}

pub(crate) fn first_task(state: &State, spec: &ServiceSpec) -> Task {
    Task {
        spec: spec.task_template.clone().into(),
        service_id: state.service_named(&spec.name).map(|service| service.id.clone()).unwrap_or_default(),
        service_name: spec.name.clone(),
        service_labels: spec.labels.clone(),
        slot: u64::from(!spec.mode.is_by_node()),
        ..Task::default()
    }
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

/// Returns the nodes that meet a task's constraints and are not reserved for another owner.
fn eligible<'s>(state: &'s State, task: &Task) -> impl Iterator<Item = &'s Arc<Node>> {
    let constraints = Constraints::from_placement(&task.spec.placement).ok();
    let is_eligible = move |node: &&Arc<Node>| {
        node.is_for(&task.spec.owner) && constraints.as_ref().is_some_and(|all| all.met_by(node))
    };
    state.nodes().iter().filter(is_eligible)
}

/// Returns the node that a pending task is restricted to, or `None` if it is not tied to a single node.
pub(crate) fn required_node(state: &State, task: &Task) -> Option<NodeId> {
    let own = Some(&task.node_id).filter(|node| !node.is_empty()).cloned();
    own.or_else(|| Some(locate(state, task).ok()??.node.id.clone()))
}

fn node_of<'s>(state: &'s State, task: &Task, need: &Need) -> Result<Option<&'s Arc<Node>>, Unavailable> {
    let volume = || need.record.clone();
    let mut moves = state.resources().all::<VolumeMove>().map(|it| it.status);
    if moves.any(|status| status.phase.holds_tasks() && status.is_moving(&need.record)) {
        return Err(Unavailable::Moving(volume()));
    }
    let bound = match record(state, &need.record) {
        None if stored(state, &need.record).is_some() => return Err(Unavailable::Invalid(volume())),
        Some(bound) if !is_void(state, need, bound) => bound,
        _ if need.is_host_path() => {
            let node = only(eligible(state, task)).or_else(|| last_node(state, task));
            return node.map(Some).ok_or_else(|| Unavailable::Unpinned { record: volume() });
        }
        _ => return unrecorded(state, task, need),
    };
    let has_data = |node: &&Arc<Node>| data_id(node, &need.name) == Some(bound.id.as_str());
    let Some(node) = state.node(&bound.node_id) else {
        // A machine that rejoins has a new node ID but the same disk.
        let mut holders = state.nodes().iter().filter(has_data).filter(|_| !bound.id.is_empty());
        return match (holders.next(), holders.next()) {
            (Some(node), None) => Ok(Some(node)),
            _ => Err(Unavailable::NodeRemoved { volume: volume(), node: bound.node_id.clone() }),
        };
    };
    if !bound.id.is_empty()
        && node.volumes.is_some()
        && node.status.state == NodeState::Ready
        && !has_data(&node)
    {
        if state.resources().get::<VolumeStandby>(&need.record).is_some_and(|it| it.status.promoting) {
            return Err(Unavailable::Promoting(volume()));
        }
        return Err(Unavailable::Missing { volume: volume(), hostname: node.description.hostname.clone() });
    }
    Ok(Some(node))
}

/// Returns whether a provisional volume record can be ignored. The record can be ignored if the recorded node
/// has no data for the volume and no task is about to create the volume there.
fn is_void(state: &State, need: &Need, bound: &Volume) -> bool {
    let Some(node) = state.node(&bound.node_id).filter(|node| bound.provisional && node.volumes.is_some())
    else {
        return false;
    };
    let uses = |task: &Arc<Task>| {
        holds_resources(task) && needs(state, task).iter().any(|other| other.name == need.name)
    };
    match reported(node, &need.name) {
        Some(LocalVolume::Portable) => true,
        Some(LocalVolume::Data(_)) => false,
        Some(LocalVolume::Empty) | None => {
            node.status.state == NodeState::Ready && !state.tasks_of_node(&node.id).any(uses)
        }
    }
}

/// Locates a volume that has no record, such as one that a user created.
fn unrecorded<'s>(state: &'s State, task: &Task, need: &Need) -> Result<Option<&'s Arc<Node>>, Unavailable> {
    let has_data = |node: &&Arc<Node>| {
        data_id(node, &need.name).is_some()
            && !records(state, &need.name)
                .any(|it| it.spec.node_id == node.id && it.metadata.name != need.record)
    };
    let last = last_node(state, task).filter(|node| node.volumes.is_none() || has_data(node));
    if need.record != need.name {
        return Ok(last.or_else(|| eligible(state, task).filter(has_data).min_by_key(|node| &node.id)));
    }
    let with_data: Vec<&Arc<Node>> =
        state.nodes().iter().filter(has_data).filter(|node| node.is_for(&task.spec.owner)).collect();
    if let Some(node) = last
        .or_else(|| only(with_data.iter().copied()))
        .or_else(|| only(eligible(state, task).filter(has_data)))
    {
        return Ok(Some(node));
    }
    if !with_data.is_empty() {
        let mut hostnames: Vec<String> =
            with_data.iter().map(|node| node.description.hostname.clone()).collect();
        hostnames.sort_unstable();
        return Err(Unavailable::Ambiguous { volume: need.name.clone(), hostnames });
    }
    Ok(None)
}

/// Returns the node on which a job's shard last ran. The node is looked up in the job's run history, because
/// a job has no tasks between runs.
fn last_node<'s>(state: &'s State, task: &Task) -> Option<&'s Arc<Node>> {
    let (shard, runs) = (usize::try_from(task.slot).ok()?.checked_sub(1)?, state.runs_of(&task.service_id));
    let mut attempts = runs.iter().filter_map(|run| run.shards.get(shard)).flat_map(|shard| &shard.attempts);
    state.node(&attempts.rfind(|attempt| attempt.started_at.is_some())?.node_id)
}

/// Returns all records for the named volume.
pub(crate) fn records<'s>(state: &'s State, name: &'s str) -> impl Iterator<Item = Typed<'s, Volume>> {
    state.resources().all::<Volume>().filter(move |record| Volume::name_of(&record.metadata.name) == name)
}

/// Returns the node that a volume is bound to, ignoring unused provisional records.
pub(crate) fn bound_node<'s>(state: &'s State, name: &str) -> Option<&'s NodeId> {
    let need = Need { name: name.to_owned(), record: name.to_owned() };
    record(state, name).filter(|bound| !is_void(state, &need, bound)).map(|bound| &bound.node_id)
}

/// Where the cluster keeps a volume that a node has been asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Elsewhere {
    /// It is a cluster volume.
    Cluster,
    /// It is bound to the node with this hostname.
    Node(String),
}

/// Returns the volumes among `names` whose data is not in the local volume of that name on `node`.
pub fn elsewhere(state: &State, node: &NodeId, names: &[String]) -> BTreeMap<String, Elsewhere> {
    let find = |name: &String| {
        if state.resources().get::<ClusterVolume>(name).is_some() {
            return Some(Elsewhere::Cluster);
        }
        let bound = record(state, name).filter(|bound| !bound.provisional)?;
        let is_here = records(state, name).any(|record| record.spec.node_id == *node);
        Some(Elsewhere::Node(state.node(&bound.node_id).filter(|_| !is_here)?.description.hostname.clone()))
    };
    names.iter().filter_map(|name| Some((name.clone(), find(name)?))).collect()
}

/// An index of records by volume name, for bulk lookups.
pub struct RecordIndex<'s> {
    state: &'s State,
    by_name: HashMap<&'s str, Vec<Typed<'s, Volume>>>,
}

impl<'s> RecordIndex<'s> {
    /// Builds the index from all volume records.
    pub fn new(state: &'s State) -> Self {
        let mut by_name: HashMap<&'s str, Vec<Typed<'s, Volume>>> = HashMap::new();
        for record in state.resources().all::<Volume>() {
            by_name.entry(Volume::name_of(&record.metadata.name)).or_default().push(record);
        }
        Self { state, by_name }
    }

    /// Returns all records for the named volume.
    pub(crate) fn get(&self, name: &str) -> &[Typed<'s, Volume>] {
        self.by_name.get(name).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns whether the volume `name` on `node` is only a spare copy. A volume is a spare copy if the
    /// record for `name` points to different data on another node.
    pub fn is_copy(&self, node: &Node, name: &str) -> bool {
        let Some(own) = data_id(node, name) else { return false };
        let bound = record(self.state, name).filter(|bound| bound.node_id != node.id);
        let other = bound.and_then(|bound| data_id(self.state.node(&bound.node_id)?, name));
        // A machine that rejoined appears twice with the same volume.
        other.is_some_and(|other| other != own || own.is_empty())
            && !self
                .get(name)
                .iter()
                .any(|it| it.spec.node_id == node.id || !own.is_empty() && it.spec.id == own)
    }
}

/// Returns a task that uses the volume on `node`, together with that node. Returns `None` if there is no such
/// task or the node is not up.
pub(crate) fn writer<'s>(state: &'s State, record: &str, node: &NodeId) -> Option<(&'s Task, &'s Node)> {
    let node = state.node(node).filter(|node| node.status.state == NodeState::Ready)?;
    let uses = |task: &&Arc<Task>| {
        holds_resources(task)
            && task.status.state >= TaskState::Starting
            && task.call().is_none()
            && mounted(state, task).iter().any(|need| need.record == record)
    };
    Some((&**state.tasks_of_node(&node.id).find(uses)?, &**node))
}

/// Returns a task that may still be running on a node that is down, although its replacement has started
/// elsewhere, and the volume or host path that both write to.
pub fn unconfirmed_writer<'s>(state: &'s State, service: &'s Service) -> Option<(&'s Task, &'s str)> {
    let has_started =
        |task: &&Arc<Task>| matches!(task.status.state, TaskState::Starting | TaskState::Running);
    let is_up = |task: &Task| state.node(&task.node_id).is_some_and(|it| it.status.state == NodeState::Ready);
    let mount = Footprint::from_service(service).unfenced_mounts().next()?;
    let started = || state.tasks_of_service(&service.id).filter(has_started);
    let old = started().find(|old| !is_up(old) && started().any(|new| new.slot == old.slot && is_up(new)))?;
    Some((old, &mount.source))
}

/// Binds a task's volumes to `node` and stores the expected data IDs in the task.
pub(crate) fn claim(draft: &mut Draft<'_>, handle: Handle, node: &Node) {
    let Some(task) = draft.state.tasks.at(handle) else { return };
    let needs = needs(&draft.state, task);
    if needs.is_empty() {
        return;
    }
    let mut task = Task::clone(task);
    for need in needs.into_iter().filter(|need| reported(node, &need.name) != Some(&LocalVolume::Portable)) {
        let old = record(&draft.state, &need.record).cloned();
        let new = Volume {
            node_id: node.id.clone(),
            ..old.unwrap_or(Volume { provisional: !need.is_host_path(), ..Volume::default() })
        };
        put(draft, &need.record, &new);
        if !need.is_host_path() {
            task.volumes.push(TaskVolume { name: need.name, id: new.id, ..TaskVolume::default() });
        }
    }
    draft.put_task(task);
}

/// Returns a copy of a task restored from a backup, with its missing volume IDs filled in. Returns `None` if
/// there is nothing to fill in.
///
/// A task lacks a volume's ID if the task was assigned before the volume existed. Without the ID, the task
/// would accept an empty volume in place of its data.
pub(crate) fn with_present_ids(restored: &State, present: &State, task: &Task) -> Option<Task> {
    if !holds_resources(task) {
        return None;
    }
    let mut volumes = task.volumes.clone();
    for Need { name, record: key } in needs(restored, task) {
        let is_known = volumes.iter().any(|own| own.name == name && !own.id.is_empty());
        if let Some(bound) = record(present, &key).filter(|bound| !is_known && !bound.id.is_empty()) {
            volumes.retain(|own| own.name != name);
            volumes.push(TaskVolume { name, id: bound.id.clone(), ..TaskVolume::default() });
        }
    }
    (volumes != task.volumes).then(|| Task { volumes, ..task.clone() })
}

fn put(draft: &mut Draft<'_>, name: &str, volume: &Volume) {
    if record(&draft.state, name) == Some(volume) {
        return;
    }
    let resource = match stored(&draft.state, name) {
        Some(old) => old.with_spec(volume),
        None => RawResource::new(Volume::KIND, name, volume).with_id(draft.ids.resource()),
    };
    draft.put_resource(resource);
}

/// Returns whether a user has rebound one of a task's volumes to another node.
pub(crate) fn is_displaced(state: &State, task: &Task) -> bool {
    let is_elsewhere = |need: &Need| {
        record(state, &need.record).is_some_and(|bound| bound.node_id != task.node_id && !bound.provisional)
    };
    needs(state, task).iter().any(is_elsewhere)
}

/// Updates a service's volume records from its tasks' status reports. Fills in anonymous mount points, data
/// IDs, and the location of any volume that was not known when the task was scheduled.
pub(crate) fn observe(draft: &mut Draft<'_>, id: &ServiceId) {
    let Some(service) = draft.state.service(id).cloned() else { return };
    // The volumes of an earlier spec may have been removed since.
    let counts = |task: &&Arc<Task>| {
        let has_report = !task.reported_volumes().is_empty() && task.spec_version == service.spec_version;
        task.slot != 0
            && is_placed(task)
            && (has_report
                || is_live(task) && !(task.spec.mounts().is_empty() && task.reported_volumes().is_empty()))
    };
    let mut tasks: Vec<Arc<Task>> = draft.state.tasks_of_service(id).filter(counts).cloned().collect();
    tasks.sort_unstable_by(|a, b| {
        (!is_live(a), a.slot, a.created_at, &a.id).cmp(&(!is_live(b), b.slot, b.created_at, &b.id))
    });
    let mut paths = service.anonymous_volumes.clone();
    for volume in
        tasks.iter().filter(|task| task.keeps_anonymous_volumes()).flat_map(|task| task.reported_volumes())
    {
        if (1..=MAX_PATH_LEN).contains(&volume.anonymous_path.len())
            && !paths.contains(&volume.anonymous_path)
            && paths.len() < MAX_ANONYMOUS_VOLUMES
        {
            paths.push(volume.anonymous_path.clone());
        }
    }
    if paths != service.anonymous_volumes {
        draft.put_service(Service { anonymous_volumes: paths, ..Service::clone(&service) });
    }
    for task in &tasks {
        for need in needs(&draft.state, task) {
            observe_volume(draft, task, &need);
        }
    }
    pin::observe_idle(draft, &service);
    local_path::observe(draft, &service);
}

fn observe_volume(draft: &mut Draft<'_>, task: &Task, need: &Need) {
    let state = &draft.state;
    let id = task
        .reported_volumes()
        .iter()
        .find(|volume| volume.name == need.name)
        .map(|volume| volume.id.clone());
    let is_portable = |node: &Arc<Node>| reported(node, &need.name) == Some(&LocalVolume::Portable);
    if state.node(&task.node_id).is_none_or(is_portable) {
        return;
    }
    let provisional = id.is_none() && !need.is_host_path();
    let here = Volume { node_id: task.node_id.clone(), provisional, id: id.unwrap_or_default() };
    let Some(old) = stored(state, &need.record) else {
        if is_live(task) || !here.provisional {
            put(draft, &need.record, &here);
        }
        return;
    };
    let Some(bound) = record(state, &need.record) else { return };
    if bound.node_id == task.node_id {
        // A task that exited before `gantry volume bind` reports the old volume.
        let is_current =
            !task.status.state.is_terminal() || bound.provisional || task.ended_at > old.metadata.updated_at;
        if bound.id.is_empty() && !here.provisional && is_current {
            put(draft, &need.record, &here);
        }
    }
}
