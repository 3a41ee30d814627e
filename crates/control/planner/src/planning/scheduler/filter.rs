//! Scheduling filters, each of which checks one requirement against a node.

use super::affinity::Affinity;
use super::generic;
use crate::allocator::{joined_by, network_of};
use crate::cluster_volume::Demand;
use crate::constraint::Constraints;
use crate::eligibility::{is_named, is_open, runs_platform};
use crate::encryption::is_encrypted;
use crate::index::{NodeLoad, holds_resources, is_live};
use crate::object::ClusterNetwork;
use crate::reservation::{Claim, Disk};
use crate::state::State;
use gantry_model::container::DeviceRequest;
use gantry_model::id::ServiceId;
use gantry_model::member::Reservation;
use gantry_model::node::{Node, NodePlatform};
use gantry_model::overlay::Transport;
use gantry_model::service::{GenericResource, HostOptions};
use gantry_model::task::{Task, TaskState};
use gantry_model::task_volume::VolumeSizes;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

/// Prefix of the status error for an unschedulable task.
pub const NO_NODE: &str = "no suitable node";

/// A host port.
type Port = (Transport, u16);

/// A task's scheduling requirements. Comparisons ignore the service ID, unless the service limits its
/// replicas per node.
#[derive(Debug, Clone)]
pub struct Requirements {
    service: ServiceId,
    /// The slot of the task from which the requirements were collected.
    pub slot: u64,
    /// Rules that depend on where other tasks are.
    pub affinity: Affinity,
    /// The cluster volumes that the task could use.
    pub volumes: Demand,
    /// Requirements that do not depend on node load.
    pub kind: NodeKind,
    /// Reserved CPU, in billionths of a core.
    pub nano_cpus: i64,
    /// Reserved memory, in bytes.
    pub memory_bytes: i64,
    /// Reserved generic resources, such as GPUs.
    pub generic: Vec<GenericResource>,
    /// Placement constraints, or `None` if they are invalid and match no node.
    pub constraints: Option<Constraints>,
    platforms: Vec<NodePlatform>,
    ports: Vec<Port>,
    /// The sizes of the task's volumes. Their names may differ between slots.
    pub disk: VolumeSizes,
    /// What the task takes from a scheduler's reservation.
    claim: Option<Claim>,
    /// Maximum number of the service's tasks per node, or 0 for no limit.
    pub max_replicas: u64,
    /// The task's owner, which determines the dedicated nodes that the task may use. `None` if the
    /// orchestrator has already chosen the task's node.
    owner: Option<String>,
}

/// The requirements that do not depend on a node's current load. The set of nodes that meet these
/// requirements therefore stays the same throughout a plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct NodeKind {
    constraints: Vec<String>,
    platforms: Vec<(String, String)>,
    plugins: Vec<(&'static str, String)>,
    devices: Vec<DeviceRequest>,
    /// Services that must have a running task on the node.
    colocation: Vec<String>,
    /// Whether the task joins an encrypted network.
    encryption: bool,
}

impl NodeKind {
    /// Returns whether every node matches.
    pub fn is_any(&self) -> bool {
        self.constraints.is_empty()
            && self.platforms.is_empty()
            && self.plugins.is_empty()
            && self.devices.is_empty()
            && self.colocation.is_empty()
            && !self.encryption
    }
}

impl Requirements {
    /// Returns the fields used for equality and hashing.
    fn key(&self) -> (&NodeKind, [i64; 2], &[GenericResource], &[Port], u64) {
        (&self.kind, [self.nano_cpus, self.memory_bytes], &self.generic, &self.ports, self.max_replicas)
    }
}

impl PartialEq for Requirements {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
            && self.owner == other.owner
            && (&self.disk, &self.claim) == (&other.disk, &other.claim)
            && self.affinity == other.affinity
            && (self.max_replicas == 0 || self.service == other.service)
    }
}

impl Eq for Requirements {}

impl std::hash::Hash for Requirements {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        let (kind, amounts, generic, ports, most) = self.key();
        (kind, amounts, generic, most, &self.owner).hash(state);
        ports.iter().for_each(|(_, number)| number.hash(state));
    }
}

impl Requirements {
    /// Collects a task's requirements.
    pub fn for_task(state: &State, task: &Task) -> Self {
        let (mut reserved, claim) = (task.spec.reserved().unwrap_or_default(), Claim::for_task(task));
        if claim.is_some() {
            (reserved.nano_cpus, reserved.memory_bytes) = (0, 0);
        }
        let placement = &task.spec.placement;
        let ports = task.host_ports.iter().filter(|port| port.published_port != 0 && claim.is_none());
        Self {
            service: task.service_id.clone(),
            slot: task.slot,
            affinity: Affinity::for_task(state, task),
            volumes: Demand::for_task(state, task),
            kind: NodeKind {
                constraints: placement.effective_constraints().map(str::to_owned).collect(),
                platforms: placement
                    .platforms
                    .iter()
                    .map(|platform| (platform.os.clone(), platform.architecture.clone()))
                    .collect(),
                plugins: plugins(state, task),
                devices: host_options(task).flat_map(|host| host.resources.device_requests.clone()).collect(),
                colocation: task.spec.companions().map(str::to_owned).collect(),
                encryption: networks(state, task).any(|network| is_encrypted(state, network)),
            },
            nano_cpus: reserved.nano_cpus,
            memory_bytes: reserved.memory_bytes,
            generic: reserved.generic_resources,
            constraints: Constraints::from_placement(placement).ok(),
            platforms: placement.platforms.clone(),
            ports: ports.map(|port| (port.protocol, port.published_port)).collect(),
            disk: task.volume_sizes(),
            claim,
            max_replicas: placement.max_replicas,
            owner: (task.slot != 0).then(|| task.spec.owner.clone()),
        }
    }
}

impl Requirements {
    /// Returns a service that the task must run next to, and whose containers are all still starting.
    pub fn starting_companion(&self, state: &State) -> Option<&str> {
        let is_starting = |name: &&str| {
            let tasks = state.service_named(name).into_iter().flat_map(|it| state.tasks_of_service(&it.id));
            let furthest = tasks.filter(|task| is_live(task)).map(|task| task.status.state).max();
            furthest.is_some_and(|state| (TaskState::Assigned..TaskState::Running).contains(&state))
        };
        self.kind.colocation.iter().map(String::as_str).find(is_starting)
    }

    /// Returns whether the reservations fit in the given free CPU and memory.
    pub fn fit_into(&self, nano_cpus: i64, memory_bytes: i64) -> bool {
        (self.nano_cpus <= 0 || nano_cpus >= self.nano_cpus)
            && (self.memory_bytes <= 0 || memory_bytes >= self.memory_bytes)
    }

    /// Reduces the requirements by what a member has already reserved.
    pub fn subtract(&mut self, reserved: &Reservation) {
        self.nano_cpus = (self.nano_cpus - reserved.nano_cpus).max(0);
        self.memory_bytes = (self.memory_bytes - reserved.memory_bytes).max(0);
        self.ports.retain(|port| !reserved.ports.contains(port));
    }

    /// Returns whether a node has enough free generic resources.
    pub fn find_generic(&self, seen: NodeWithLoad<'_>) -> bool {
        generic::share(&self.generic, seen).is_some()
    }

    /// Returns the kind and name of each required plugin that `node` lacks.
    fn plugins_missing_on(&self, node: &Node) -> impl Iterator<Item = &(&'static str, String)> {
        self.kind.plugins.iter().filter(|(kind, name)| !has_plugin(node, kind, name))
    }

    /// If the task's owner has no dedicated nodes, clears the owner's name. Requirements then compare equal
    /// across all owners without dedicated nodes, so those owners can share cached scheduling results.
    pub fn forget_owner(&mut self, with_nodes: &HashSet<String>) {
        self.owner.iter_mut().filter(|owner| !with_nodes.contains(*owner)).for_each(String::clear);
    }

    /// Returns `false` if `node` is dedicated to another team.
    pub fn may_use(&self, node: &Node) -> bool {
        self.owner.as_deref().is_none_or(|owner| node.owner().is_none_or(|own| own == owner))
    }

    /// Returns whether a node has the disk space and the reservation that the task needs.
    pub fn find_reserved(&self, state: &State, node: &Node) -> bool {
        let seen = NodeWithLoad { state, node, load: None };
        Filter::Disk.passes(self, seen) && Filter::Reservation.passes(self, seen)
    }

    /// Returns whether the task publishes host ports.
    pub fn has_ports(&self) -> bool {
        !self.ports.is_empty()
    }
}

fn host_options(task: &Task) -> impl Iterator<Item = &HostOptions> {
    task.spec.container_spec.iter().filter_map(|container| container.host.as_deref())
}

/// Returns the plugins that a task needs for its mounts, log driver and networks. Plugins that are built into
/// every engine are omitted.
fn plugins(state: &State, task: &Task) -> Vec<(&'static str, String)> {
    let mut plugins = Vec::new();
    let mounts = task.spec.container_spec.iter().flat_map(|container| &container.mounts);
    for mount in mounts {
        let driver = mount.volume_options.as_ref().and_then(|options| options.driver_config.as_ref());
        if let Some(driver) = driver.filter(|driver| !driver.name.is_empty() && driver.name != "local") {
            plugins.push(("Volume", driver.name.clone()));
        }
    }
    if let Some(log) = task.spec.log_driver.as_ref().filter(|log| !log.name.is_empty() && log.name != "none")
    {
        plugins.push(("Log", log.name.clone()));
    }
    plugins
        .extend(networks(state, task).filter_map(|network| Some(("Network", network.plugin()?.to_owned()))));
    plugins.sort_unstable();
    plugins.dedup();
    plugins
}

fn networks<'s>(state: &'s State, task: &'s Task) -> impl Iterator<Item = &'s ClusterNetwork> {
    let joined = joined_by(state.service(&task.service_id).map(Arc::as_ref), task);
    joined.iter().filter_map(|config| Some(&**network_of(state, &config.target)?))
}

/// A node and its load.
#[derive(Clone, Copy)]
pub struct NodeWithLoad<'s> {
    /// The cluster state that contains the node.
    pub state: &'s State,
    /// The node being evaluated.
    pub node: &'s Node,
    /// Resources held by the node's tasks, if it has any.
    pub load: Option<&'s NodeLoad>,
}

impl<'s> NodeWithLoad<'s> {
    /// Looks up a node's load in `state`.
    pub fn new(state: &'s State, node: &'s Node) -> Self {
        Self { state, node, load: state.load_of(&node.id) }
    }

    /// Returns whether the node has a running task of `service` that is not being stopped.
    fn runs(self, service: &str) -> bool {
        let Some(service) = self.state.service_named(service) else { return false };
        self.state.tasks_of_node(&self.node.id).any(|task| {
            let runs = task.status.state == TaskState::Running && task.desired_state == TaskState::Running;
            runs && task.service_id == service.id
        })
    }

    /// Counts a service's live tasks on the node.
    fn count_of(self, service: &ServiceId) -> u64 {
        let counts = |task: &&Arc<Task>| {
            task.service_id == *service && !task.borrows_container() && holds_resources(task) && is_live(task)
        };
        u64::try_from(self.state.tasks_of_node(&self.node.id).filter(counts).count()).unwrap_or(u64::MAX)
    }
}

/// A reason that a task cannot run on a node. If several apply, only the first is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Filter {
    /// The node is down, paused or drained.
    Ready,
    /// The node is reserved for another team.
    Reserved,
    /// The node has insufficient unreserved CPU, memory or generic resources.
    Resources,
    /// The node has insufficient unreserved disk space for the task's volumes.
    Disk,
    /// The task runs on a scheduler's reservation that is on another node or is used up.
    Reservation,
    /// The node lacks a driver for volumes, logs or networks.
    Plugins,
    /// The node lacks a device.
    Devices,
    /// The node does not meet a constraint.
    Constraints,
    /// The node's operating system or architecture does not match.
    Platform,
    /// The task joins an encrypted network, but WireGuard does not work on the node.
    Encryption,
    /// The task must run next to another service, for example to join its network namespace, but that service
    /// has no running task on the node.
    Colocation,
    /// A requested host port is in use.
    HostPorts,
    /// The node has reached the service's maximum replicas per node.
    MaxReplicas,
    /// The node breaks an affinity or anti-affinity rule.
    Affinity,
    /// A cluster volume is unavailable on the node.
    ClusterVolumes,
}

impl Filter {
    /// All filters, in the order in which they are applied.
    pub const ALL: [Self; 15] = [
        Self::Ready,
        Self::Reserved,
        Self::Resources,
        Self::Disk,
        Self::Reservation,
        Self::Plugins,
        Self::Devices,
        Self::Constraints,
        Self::Platform,
        Self::Encryption,
        Self::Colocation,
        Self::HostPorts,
        Self::MaxReplicas,
        Self::Affinity,
        Self::ClusterVolumes,
    ];
    /// Filters whose results do not depend on the tasks already placed on a node.
    pub const STATIC: [Self; 6] =
        [Self::Plugins, Self::Devices, Self::Constraints, Self::Platform, Self::Encryption, Self::Colocation];

    /// Returns whether the node passes this filter.
    pub fn passes(self, needs: &Requirements, seen: NodeWithLoad<'_>) -> bool {
        let NodeWithLoad { node, load, .. } = seen;
        match self {
            Self::Ready => is_open(node),
            Self::Reserved => needs.may_use(node),
            Self::Resources => has_resources(needs, node, load) && needs.find_generic(seen),
            Self::Disk => {
                let disk = (!needs.disk.is_empty()).then(|| Disk::new(seen.state, node));
                disk.is_none_or(|disk| disk.shortage(disk.needed(&needs.disk)).is_none())
            }
            Self::Reservation => {
                needs.claim.as_ref().is_none_or(|it| it.obstacle(seen.state, &node.id).is_none())
            }
            Self::Plugins => needs.plugins_missing_on(node).next().is_none(),
            Self::Devices => needs
                .kind
                .devices
                .iter()
                .all(|request| request.choose(&node.description.engine.devices).is_ok()),
            Self::Constraints => {
                needs.constraints.as_ref().is_some_and(|constraints| constraints.met_by(node))
            }
            Self::Platform => runs_platform(node, &needs.platforms),
            // A node reports a failure of its own WireGuard device as a problem with itself.
            Self::Encryption => {
                !needs.kind.encryption || node.paths.iter().all(|it| it.peer != node.id.as_str())
            }
            Self::Colocation => needs.kind.colocation.iter().all(|service| seen.runs(service)),
            Self::HostPorts => {
                !load.is_some_and(|load| needs.ports.iter().any(|port| load.host_ports.contains_key(port)))
            }
            Self::MaxReplicas => {
                needs.max_replicas == 0 || seen.count_of(&needs.service) < needs.max_replicas
            }
            Self::Affinity => needs.affinity.allows(seen.state, &needs.service, needs.slot, node),
            Self::ClusterVolumes => needs.volumes.claims_on(node).is_ok(),
        }
    }

    /// Formats the rejection reason, using Docker's wording if Docker has the same filter.
    fn reason(self, nodes: usize) -> String {
        let on = if nodes == 1 { "1 node".to_owned() } else { format!("{nodes} nodes") };
        match self {
            Self::Ready => format!("{on} not available for new tasks"),
            Self::Reserved => format!("{on} reserved for another team"),
            Self::Resources => format!("insufficient resources on {on}"),
            Self::Disk => format!("insufficient unreserved disk space for volumes on {on}"),
            Self::Reservation => format!("reservation missing or in use on {on}"),
            Self::Plugins => format!("missing plugin on {on}"),
            Self::Devices => format!("requested devices not available on {on}"),
            Self::Constraints => format!("scheduling constraints not satisfied on {on}"),
            Self::Platform => format!("unsupported platform on {on}"),
            Self::Encryption => format!("encrypted networks do not work on {on}"),
            Self::Colocation => format!("required co-located service not running on {on}"),
            Self::HostPorts => format!("host-mode port already in use on {on}"),
            Self::MaxReplicas => "max replicas per node limit exceed".to_owned(),
            Self::Affinity => format!("affinity or anti-affinity rules not satisfied on {on}"),
            Self::ClusterVolumes => format!("cluster volume not available on {on}"),
        }
    }
}

fn has_resources(needs: &Requirements, node: &Node, load: Option<&NodeLoad>) -> bool {
    let has = &node.description.resources;
    let (cpus, memory) = load.map_or((0, 0), |load| (load.nano_cpus, load.memory_bytes));
    needs.fit_into(has.nano_cpus.saturating_sub(cpus), has.memory_bytes.saturating_sub(memory))
}

/// Returns whether a node has a plugin. If the node reports no plugins of this kind at all, the plugin is
/// assumed to be present.
fn has_plugin(node: &Node, kind: &str, name: &str) -> bool {
    let mut listed = node.description.engine.plugins.iter().filter(|plugin| plugin.r#type == kind).peekable();
    listed.peek().is_none() || listed.any(|plugin| is_named(plugin, name))
}

/// Counts of rejected nodes, by filter.
#[derive(Debug, Clone, Default)]
pub struct Failures {
    counts: BTreeMap<Filter, usize>,
    /// Missing plugins that caused a rejection.
    plugins: BTreeSet<(&'static str, String)>,
    /// Why cluster volumes were unavailable.
    volumes: BTreeSet<String>,
}

impl Failures {
    /// Records that `filter` rejected `node`.
    pub fn count(&mut self, filter: Filter, needs: &Requirements, node: &Node) {
        *self.counts.entry(filter).or_default() += 1;
        if filter == Filter::Plugins {
            self.plugins.extend(needs.plugins_missing_on(node).cloned());
        } else if filter == Filter::ClusterVolumes {
            self.volumes.extend(needs.volumes.claims_on(node).err().map(|reason| reason.to_string()));
        }
    }

    /// Formats the task's status error, with the most frequent reason first.
    pub fn explain(&self) -> String {
        if self.counts.is_empty() {
            return NO_NODE.to_owned();
        }
        let mut counts: Vec<(Filter, usize)> =
            self.counts.iter().map(|(filter, count)| (*filter, *count)).collect();
        counts.sort_by_key(|(filter, count)| (std::cmp::Reverse(*count), *filter));
        let reasons: Vec<String> =
            counts.into_iter().map(|(filter, count)| self.reason(filter, count)).collect();
        format!("{NO_NODE} ({})", reasons.join("; "))
    }

    fn reason(&self, filter: Filter, nodes: usize) -> String {
        if filter == Filter::ClusterVolumes {
            let reasons = Vec::from_iter(self.volumes.iter().map(String::as_str));
            return format!("{}: {}", filter.reason(nodes), reasons.join(", "));
        }
        if filter != Filter::Plugins {
            return filter.reason(nodes);
        }
        let named = self.plugins.iter().map(|(kind, name)| format!("{} driver {name}", kind.to_lowercase()));
        format!("{}: {}", filter.reason(nodes), named.collect::<Vec<_>>().join(", "))
    }
}
