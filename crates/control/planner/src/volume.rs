//! Keeps each task with its data.
//!
//! A local volume has a [`Volume`] record that binds it to a node. The scheduler asks [`locate`] for the node of a
//! task, and calls [`claim`] when it assigns one. [`observe`] completes the records from what nodes report.
//!
//! The bind mounts of applications have such records too. A deployment writes them, with [`pin`].

pub mod change;
pub mod pin;

use crate::constraint::Constraints;
use crate::draft::Draft;
use crate::eligibility::is_open;
use crate::index::{holds_resources, is_live, is_placed};
use crate::resource::Typed;
use crate::state::State;
use crate::table::Handle;
use gantry_model::container::{check_volume_name, clean_path};
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::node::{Availability, Node, NodeState};
use gantry_model::service::{PortConfig, PublishMode, Service, ServiceMode, ServiceSpec, TaskSpec};
use gantry_model::task::{Task, TaskState, TaskVolume};
use gantry_model::task_volume::{LocalVolume, inventory_key};
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::VolumeMove;
use gantry_resources::{RawResource, Resource};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Limits for the anonymous volumes of a service. Images and nodes are not trusted.
const MAX_ANONYMOUS_VOLUMES: usize = 64;
const MAX_PATH_LEN: usize = 4096;

/// The node that a task must run on.
#[derive(Debug, Clone)]
pub struct Location {
    /// The node.
    pub node: Arc<Node>,
    /// The name of the record of a volume that is there.
    pub volume: String,
}

impl Location {
    /// Says that the node takes no tasks at all, if that is so.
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

/// Why no node can give a task its data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// The node was removed.
    #[error(
        "volume {volume} is on node {node}, which is no longer in the cluster. To use a restored copy or an empty volume, run `gantry volume bind {volume} NODE`"
    )]
    NodeRemoved {
        /// The name of the record.
        volume: String,
        /// The node's id.
        node: NodeId,
    },
    /// The node has no such volume, or another one with its name.
    #[error(
        "volume {volume} is missing on node {hostname}, or was replaced. Put its directory back. To use a restored copy or an empty volume, run `gantry volume bind {volume} {hostname}`"
    )]
    Missing {
        /// The name of the record.
        volume: String,
        /// The node's host name.
        hostname: String,
    },
    /// There is no record, and several nodes have data under the name.
    #[error("several nodes have a volume {volume}: {}. Choose one with `gantry volume bind {volume} NODE`", .hostnames.join(", "))]
    Ambiguous {
        /// The name of the volume.
        volume: String,
        /// The nodes' host names.
        hostnames: Vec<String>,
    },
    /// Two volumes of the task are on different nodes.
    #[error("its volumes are on different nodes: {} on {}, and {} on {}. Bring them together with `gantry volume move VOLUME NODE`", .0[0].0, .0[0].1, .0[1].0, .0[1].1)]
    Split(Box<[(String, String); 2]>),
    /// There is no record, and a node that may have the volume runs the previous release.
    #[error(
        "volume {volume} may be on node {hostname}, which has not reported its volumes. Upgrade that node, or run `gantry volume bind {volume} NODE`"
    )]
    Unreported {
        /// The name of the volume.
        volume: String,
        /// The node's host name.
        hostname: String,
    },
    /// Nothing tells which node has the source of a bind mount.
    #[error("{} is not pinned to a node. Run `gantry up` on the node that has it, or `gantry volume bind {record} NODE`", Volume::describe(.record))]
    Unpinned {
        /// The name of the missing record.
        record: String,
    },
    /// This release cannot parse the record.
    #[error("the record of volume {0} is invalid. Replace it with `gantry volume bind {0} NODE`")]
    Invalid(String),
    /// A move has stopped the tasks of the volume with this record.
    #[error("volume {0} is moving to another node. See `gantry volume ls --cluster`")]
    Moving(String),
}

/// A volume or a host path that a task needs.
struct Need {
    /// Its name on the node. For a host path, the name of the record that the replicas share.
    name: String,
    /// The name of its record, which may not exist yet.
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

/// Returns what a node has reported under a volume's name.
pub fn reported<'n>(node: &'n Node, name: &str) -> Option<&'n LocalVolume> {
    node.volumes.as_ref()?.get(&inventory_key(name))
}

/// Returns the id of the data that a node has under a volume's name. It is empty if no task has used the data.
pub(crate) fn data_id<'n>(node: &'n Node, name: &str) -> Option<&'n str> {
    match reported(node, name)? {
        LocalVolume::Data(id) => Some(id.as_str()),
        LocalVolume::Portable | LocalVolume::Empty => None,
    }
}

/// Returns the mount points of a service's anonymous volumes, except those at which `template` mounts something else.
fn anonymous_paths<'s>(service: &'s Service, template: &'s TaskSpec) -> impl Iterator<Item = &'s String> {
    service.anonymous_volumes.iter().filter(|path| {
        let mount =
            template.mounts().iter().find(|mount| clean_path(&mount.target).as_os_str() == path.as_str());
        mount.is_none_or(|mount| mount.source.is_empty() && mount.is_node_bound())
    })
}

/// Whether a slot's new task must not run beside its old one.
pub(crate) fn is_exclusive(service: &Service) -> bool {
    let has_anonymous = anonymous_paths(service, &service.spec.task_template).next().is_some();
    service.spec.task_template.handover.is_empty()
        && (has_anonymous || exclusive_source(&service.spec).is_some())
}

/// Returns a volume or host path that only one container writes to. If several replicas write to the same one, the
/// user has declared that they can share it.
pub(crate) fn exclusive_source(spec: &ServiceSpec) -> Option<&str> {
    let template = &spec.task_template;
    let is_shared = matches!(spec.mode, ServiceMode::Replicated { replicas: 2.. }) && !is_spread(spec);
    let writable = template.mounts().iter().filter(|mount| mount.is_writable_data());
    let mut sources =
        writable.map(|mount| &mount.source).chain(template.writable_volumes_from()).map(String::as_str);
    sources.find(|source| template.handover.is_empty() && (!is_shared || source.contains(".Task.Slot")))
}

/// Whether no two replicas of a service can run on one node. Then each has its own volumes, as in Swarm.
pub(crate) fn is_spread(spec: &ServiceSpec) -> bool {
    excludes_siblings(&spec.task_template, spec.ports())
}

fn excludes_siblings(template: &TaskSpec, ports: &[PortConfig]) -> bool {
    let is_fixed = |port: &PortConfig| port.publish_mode == PublishMode::Host && port.published_port != 0;
    template.placement.max_replicas == 1 || ports.iter().any(is_fixed)
}

/// Returns a volume that the replicas of a service write to together, and so keeps them on one node.
pub(crate) fn shared_by_replicas(spec: &ServiceSpec) -> Option<&str> {
    let is_shared = matches!(spec.mode, ServiceMode::Replicated { replicas: 2.. }) && !is_spread(spec);
    let mut mounts =
        spec.task_template.mounts().iter().filter(|mount| is_shared && !mount.source.contains("{{"));
    mounts.find(|mount| mount.is_node_bound() && mount.is_writable_data()).map(|mount| mount.source.as_str())
}

/// Whether a replica of this service has a volume with this name to itself.
pub(crate) fn has_own_copy(state: &State, service: &Service, volume: &str) -> bool {
    state
        .tasks_of_service(&service.id)
        .any(|task| needs(state, task).iter().any(|it| it.name == volume && it.record != volume))
}

/// Whether it matters which slots of a service exist, because each may have its own data.
pub(crate) fn has_bound_volumes(service: &Service) -> bool {
    let template = &service.spec.task_template;
    template.mounts().iter().any(|mount| mount.is_node_bound())
        || anonymous_paths(service, template).next().is_some()
        || !pin::records_of(&service.spec).is_empty()
}

fn needs(state: &State, task: &Task) -> Vec<Need> {
    // A task without a service id stands for a service that does not exist yet.
    let service = state.service(&task.service_id);
    let is_orphan = service.is_none() && !task.service_id.is_empty();
    let has_mounts =
        !task.spec.mounts().is_empty() || service.is_some_and(|it| !it.anonymous_volumes.is_empty());
    if task.slot == 0 || task.call().is_some() || is_orphan || !has_mounts {
        return Vec::new();
    }
    let replica = task.replica();
    let named = task.spec.mounts().iter().filter_map(|mount| {
        let is_own = !mount.read_only
            && !mount.source.contains(".Task.Slot")
            && excludes_siblings(&task.spec, &task.host_ports);
        Some((replica.bound_volume(mount)?, is_own))
    });
    let anonymous = service.into_iter().flat_map(|service| anonymous_paths(service, &task.spec));
    let anonymous = anonymous.map(|path| (replica.anonymous_volumes().name(path), false));
    let host_paths = Volume::host_path_records(&task.service_labels, &task.spec);
    let need = |(name, is_own): (String, bool)| {
        let of_replica = Volume::replica_record(&name, &task.service_name, task.slot);
        let of_slot = Some(Volume::slot_record(&name, task.slot)).filter(|_| task.slot > 1);
        let record = Some(of_replica)
            .filter(|record| stored(state, record).is_some())
            .or(of_slot.filter(|_| is_own))
            .unwrap_or_else(|| name.clone());
        Need { name, record }
    };
    // The node refuses an invalid name, and says why.
    let volumes = named.chain(anonymous).filter(|(name, _)| check_volume_name(name).is_ok());
    host_paths.into_iter().map(|name| (name, false)).chain(volumes).map(need).collect()
}

/// Returns the names of the records of a task's volumes. Some may not exist yet.
pub(crate) fn record_names(state: &State, task: &Task) -> Vec<String> {
    needs(state, task).into_iter().map(|need| need.record).collect()
}

/// Returns the node that has the volumes and host paths of a task, or `None` if it may run anywhere.
///
/// # Errors
///
/// Says why the task has to wait.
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
    // A user may have created a volume with labels or a size. It is empty, so it is no reason to wait.
    let prepared = |need: &Need| {
        let is_empty =
            |node: &&Arc<Node>| reported(node, &need.name) == Some(&LocalVolume::Empty) && is_open(node);
        let node = only(eligible(state, task).filter(is_empty))?;
        Some(Location { node: Arc::clone(node), volume: need.record.clone() })
    };
    let found = found.or_else(|| pin::of_sharer(state, task, &needs));
    Ok(found.or_else(|| needs.iter().filter(|need| need.record == need.name).find_map(prepared)))
}

/// Like [`locate`], for the first replica of a service that need not exist.
///
/// # Errors
///
/// Says why its task would have to wait.
pub fn locate_service(state: &State, spec: &ServiceSpec) -> Result<Option<Location>, Unavailable> {
    locate(state, &first_task(state, spec))
}

/// Returns the names of the records that a service needs for its first replica and for its current tasks.
pub fn service_records(state: &State, service: &Service) -> BTreeSet<String> {
    if !has_bound_volumes(service) {
        return BTreeSet::new();
    }
    let first = first_task(state, &service.spec);
    let tasks = state.tasks_of_service(&service.id).map(AsRef::as_ref).filter(|task| is_live(task));
    tasks.chain([&first]).flat_map(|task| record_names(state, task)).collect()
}

fn first_task(state: &State, spec: &ServiceSpec) -> Task {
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

/// Returns the nodes that meet a task's constraints, and are not reserved for another owner.
fn eligible<'s>(state: &'s State, task: &Task) -> impl Iterator<Item = &'s Arc<Node>> {
    let constraints = Constraints::parse(&task.spec.placement.constraints).ok();
    let is_eligible = move |node: &&Arc<Node>| {
        node.is_for(&task.spec.owner) && constraints.as_ref().is_some_and(|all| all.met_by(node))
    };
    state.nodes().iter().filter(is_eligible)
}

/// Returns the only node on which a waiting task can run, if it has one.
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
        // A machine that joins again has a new id, but the same disk.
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
        return Err(Unavailable::Missing { volume: volume(), hostname: node.description.hostname.clone() });
    }
    Ok(Some(node))
}

/// Whether a provisional record protects nothing: its node has no such data, and no task is about to create it.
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

/// Looks for a volume that existed before its record: a user has created or restored it, or an earlier release.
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
    // A service that was stopped before an upgrade has no task that would tell.
    let was_stopped = state
        .service(&task.service_id)
        .and_then(|service| service.previous_spec.as_deref())
        .is_some_and(ServiceSpec::is_stopped);
    let unreported = eligible(state, task)
        .filter(|node| was_stopped && state.feature_version() == 0 && node.volumes.is_none());
    match unreported.map(|node| &node.description.hostname).min() {
        Some(hostname) => {
            Err(Unavailable::Unreported { volume: need.name.clone(), hostname: hostname.clone() })
        }
        None => Ok(None),
    }
}

/// Returns the node on which a job's shard ran last. Jobs have no task between their runs.
fn last_node<'s>(state: &'s State, task: &Task) -> Option<&'s Arc<Node>> {
    let (shard, runs) = (usize::try_from(task.slot).ok()?.checked_sub(1)?, state.runs_of(&task.service_id));
    let mut attempts = runs.iter().filter_map(|run| run.shards.get(shard)).flat_map(|shard| &shard.attempts);
    state.node(&attempts.rfind(|attempt| attempt.started_at.is_some())?.node_id)
}

/// Returns all records of a volume name.
pub(crate) fn records<'s>(state: &'s State, name: &'s str) -> impl Iterator<Item = Typed<'s, Volume>> {
    state.resources().all::<Volume>().filter(move |record| Volume::name_of(&record.metadata.name) == name)
}

/// Returns the node to which a name is bound, unless that protects nothing.
pub(crate) fn bound_node<'s>(state: &'s State, name: &str) -> Option<&'s NodeId> {
    let need = Need { name: name.to_owned(), record: name.to_owned() };
    record(state, name).filter(|bound| !is_void(state, &need, bound)).map(|bound| &bound.node_id)
}

/// All records by the name of their volume, for callers that ask about many volumes.
pub struct RecordIndex<'s> {
    state: &'s State,
    by_name: HashMap<&'s str, Vec<Typed<'s, Volume>>>,
}

impl<'s> RecordIndex<'s> {
    /// Reads all records once.
    pub fn new(state: &'s State) -> Self {
        let mut by_name: HashMap<&'s str, Vec<Typed<'s, Volume>>> = HashMap::new();
        for record in state.resources().all::<Volume>() {
            by_name.entry(Volume::name_of(&record.metadata.name)).or_default().push(record);
        }
        Self { state, by_name }
    }

    /// Returns all records of a volume name.
    pub(crate) fn get(&self, name: &str) -> &[Typed<'s, Volume>] {
        self.by_name.get(name).map(Vec::as_slice).unwrap_or_default()
    }

    /// Whether a node's volume is a spare copy: its name is bound to another node, which has other data under that name.
    pub fn is_copy(&self, node: &Node, name: &str) -> bool {
        let Some(own) = data_id(node, name) else { return false };
        let bound = record(self.state, name).filter(|bound| bound.node_id != node.id);
        let other = bound.and_then(|bound| data_id(self.state.node(&bound.node_id)?, name));
        // A machine that has joined again is in the cluster twice, with the same volume.
        other.is_some_and(|other| other != own || own.is_empty())
            && !self
                .get(name)
                .iter()
                .any(|it| it.spec.node_id == node.id || !own.is_empty() && it.spec.id == own)
    }
}

/// Returns a task that uses a volume on a node that is up, and its node.
pub(crate) fn writer<'s>(state: &'s State, record: &str, node: &NodeId) -> Option<(&'s Task, &'s Node)> {
    let node = state.node(node).filter(|node| node.status.state == NodeState::Ready)?;
    let uses = |task: &&Arc<Task>| {
        holds_resources(task)
            && task.status.state >= TaskState::Starting
            && needs(state, task).iter().any(|need| need.record == record)
    };
    Some((&**state.tasks_of_node(&node.id).find(uses)?, &**node))
}

/// Binds the volumes of a task to the node that it is about to get, and tells the task which ids to expect there.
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

/// Returns a task of a restored state with the present ids of its volumes, if it lacks any. A task that was assigned
/// before its volume existed would accept an empty one.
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
    let mut resource = RawResource::new(Volume::KIND, name, volume);
    match stored(&draft.state, name) {
        Some(old) => resource.metadata = old.metadata.clone(),
        None => resource.metadata.id = draft.ids.resource(),
    }
    draft.put_volume(resource);
}

/// Whether a user has bound one of a task's volumes to another node.
pub(crate) fn is_displaced(state: &State, task: &Task) -> bool {
    let is_elsewhere = |need: &Need| {
        record(state, &need.record).is_some_and(|bound| bound.node_id != task.node_id && !bound.provisional)
    };
    needs(state, task).iter().any(is_elsewhere)
}

/// Records what the tasks of a service tell about its volumes: the mount points of anonymous ones, the ids, and the
/// nodes of those that the scheduler did not know when it placed the task.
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
        // A task that ended before `gantry volume bind` knows only the earlier volume.
        let is_current =
            !task.status.state.is_terminal() || bound.provisional || task.ended_at > old.metadata.updated_at;
        if bound.id.is_empty() && !here.provisional && is_current {
            put(draft, &need.record, &here);
        }
    } else if is_live(task) && old.metadata.updated_at.is_none() && need.record == need.name {
        // The record is new in this plan, so the task was placed without one, by the previous release. That gave each
        // node its own volume of this name. Every replica keeps the one that it uses.
        put(draft, &Volume::replica_record(&need.name, &task.service_name, task.slot), &here);
    }
}
