//! Secondary indexes over the cluster state, updated on every change.

mod accounts;
mod names;
mod service_sets;

pub use accounts::Accounts;
pub(crate) use accounts::yields;
pub use names::Names;
pub use service_sets::ServiceSets;

use crate::number_set::NumberSet;
use crate::object::ClusterNetwork;
use crate::radix::Radix;
use crate::resource::{StoredResource, Typed};
use crate::settings::ServiceSettings;
use crate::subnet::{AddressSet, address_of};
use crate::table::{Handle, Keyed, Table, TableBuilder};
use gantry_model::id::{ConfigId, NetworkId, NodeId, SecretId, ServiceId};
use gantry_model::job::{self, Run};
use gantry_model::member::{Member, Reservation};
use gantry_model::node::{Node, NodeState};
use gantry_model::overlay::Transport;
use gantry_model::secret::{Config, Secret};
use gantry_model::service::{PortConfig, PublishMode, Service};
use gantry_model::task::{Task, TaskState};
use gantry_resources::Resource as _;
use gantry_resources::application::LABEL_STACK;
use gantry_resources::release::Release;
use gantry_resources::reservation::Reservation as SchedulerReservation;
use names::NamesBuilder;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The tasks of one service. Network attachment tasks are grouped under the empty ID.
#[derive(Debug, Clone, Default)]
pub struct TaskGroup {
    key: String,
    /// Store index at which the service or one of its tasks last changed.
    pub touched: u64,
    /// Handles of the tasks.
    pub tasks: NumberSet,
    /// Handles of the runs, if the service is a job.
    pub runs: NumberSet,
}

impl Keyed for TaskGroup {
    fn key(&self) -> &str {
        &self.key
    }
}

/// The tasks of one node, and the resources that they use.
#[derive(Debug, Clone, Default)]
pub struct NodeTasks {
    key: String,
    /// Store index at which one of the tasks was last created, changed or deleted.
    pub touched: u64,
    /// Handles of the tasks, including terminal ones.
    pub tasks: NumberSet,
    /// Resources held by the tasks.
    pub load: NodeLoad,
}

impl Keyed for NodeTasks {
    fn key(&self) -> &str {
        &self.key
    }
}

/// The members and addresses of one network.
#[derive(Debug, Clone, Default)]
pub struct NetworkUse {
    key: String,
    /// Handles of the network's non-terminal tasks.
    pub members: NumberSet,
    /// Addresses of tasks, services and the network itself.
    pub addresses: AddressSet,
}

impl NetworkUse {
    fn new(key: String) -> Self {
        Self { key, ..Self::default() }
    }
}

impl Keyed for NetworkUse {
    fn key(&self) -> &str {
        &self.key
    }
}

/// Resources held by the tasks, members and schedulers' reservations on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeLoad {
    /// Reserved CPU, in billionths of a core.
    pub nano_cpus: i64,
    /// Reserved memory, in bytes.
    pub memory_bytes: i64,
    /// Number of tasks that are meant to run.
    pub active: u32,
    /// Nano-CPUs and memory bytes reserved by tasks that other owners can preempt.
    pub yielding: (i64, i64),
    /// Number of preemptible tasks that are being stopped.
    pub leaving: u32,
    /// Number of tasks publishing each host port, by protocol and port number.
    pub host_ports: BTreeMap<(Transport, u16), u32>,
    /// The names of the schedulers' reservations.
    pub reservations: BTreeSet<String>,
}

/// Returns whether a task has been assigned to a node. A global task has a node ID from the moment it is
/// created, but is not considered placed until it reaches the `Assigned` state.
pub fn is_placed(task: &Task) -> bool {
    task.status.state >= TaskState::Assigned && !task.node_id.is_empty()
}

/// Marks a running task that a restored backup does not know.
pub(crate) const OUTLIVES_RESTORE_LABEL: &str = "gantry.task.outlives-restore";

/// Returns whether a restore has kept the task only so that its successor waits for it.
pub(crate) fn outlives_restore(task: &Task) -> bool {
    task.service_labels.contains_key(OUTLIVES_RESTORE_LABEL)
}

/// Returns whether a task holds its reservations, meaning that it is assigned and not terminal.
pub fn holds_resources(task: &Task) -> bool {
    is_placed(task) && !task.status.state.is_terminal()
}

/// Returns whether a task may be prepared but must not start yet.
pub fn is_gated(task: &Task) -> bool {
    task.desired_state <= TaskState::Ready && !task.status.state.is_terminal()
}

/// Returns whether a task is still meant to run, that is, its desired state is earlier than `Shutdown`.
pub(crate) fn wanted(task: &Task) -> bool {
    task.desired_state <= TaskState::Complete
}

/// Returns whether a task is meant to run and has not terminated.
pub fn is_live(task: &Task) -> bool {
    task.desired_state <= TaskState::Complete && !task.status.state.is_terminal()
}

/// Returns whether a task is waiting to be scheduled.
pub fn is_unplaced(task: &Task) -> bool {
    task.status.state < TaskState::Assigned && task.desired_state <= TaskState::Complete
}

impl NodeLoad {
    /// Adds a task's resources.
    pub fn add(&mut self, task: &Task) {
        self.count(task, 1);
    }

    /// Subtracts a task's resources.
    pub fn remove(&mut self, task: &Task) {
        self.count(task, -1);
    }

    fn count_reservation(&mut self, reserved: &Reservation, sign: i32) {
        self.nano_cpus = self.nano_cpus.saturating_add(reserved.nano_cpus.saturating_mul(i64::from(sign)));
        self.memory_bytes =
            self.memory_bytes.saturating_add(reserved.memory_bytes.saturating_mul(i64::from(sign)));
        reserved.ports.iter().for_each(|port| adjust(&mut self.host_ports, *port, sign));
    }

    fn count(&mut self, task: &Task, sign: i32) {
        if holds_resources(task) && task.is_on_reservation() {
            // The reservation holds the resources, so that they stay reserved between its tasks.
            self.active = self.active.saturating_add_signed(if is_live(task) { sign } else { 0 });
        } else if holds_resources(task) {
            if let Some(reserved) = task.spec.reserved() {
                self.nano_cpus =
                    self.nano_cpus.saturating_add(reserved.nano_cpus.saturating_mul(i64::from(sign)));
                self.memory_bytes =
                    self.memory_bytes.saturating_add(reserved.memory_bytes.saturating_mul(i64::from(sign)));
                if yields(task) {
                    self.yielding.0 += reserved.nano_cpus * i64::from(sign);
                    self.yielding.1 += reserved.memory_bytes * i64::from(sign);
                    self.leaving = self.leaving.saturating_add_signed(if is_live(task) { 0 } else { sign });
                }
            }
            for port in task.host_ports.iter().filter(|port| port.published_port != 0) {
                adjust(&mut self.host_ports, (port.protocol, port.published_port), sign);
            }
            if is_live(task) {
                self.active = self.active.saturating_add_signed(sign);
            }
        }
    }
}

/// Returns the service's published ports that have a requested or allocated number. The stable version
/// of a staged update keeps its ports, because an abort needs them.
pub(crate) fn published(service: &Service) -> impl Iterator<Item = &PortConfig> {
    let stable = service.staged_update.iter().flat_map(|staged| staged.stable_spec.ports());
    stable.chain(service.spec.ports()).chain(&service.endpoint.ports).filter(|port| port.published_port != 0)
}

/// Returns the IDs or names by which a service or its members refer to networks. A transient job has none,
/// because it has no endpoints of its own.
pub(crate) fn network_keys(service: &Service) -> Vec<&str> {
    if job::is_transient(&service.spec) {
        return Vec::new();
    }
    let targets = service.spec.task_template.networks.iter().chain(service.spec.networks.iter().flatten());
    let of_members = service.members.iter().flat_map(|member| &member.addresses);
    let mut keys = Vec::from_iter(
        targets.map(|it| it.target.as_str()).chain(of_members.map(|it| it.network_id.as_str())),
    );
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// Updates `set` after the object identified by `handle` changes from `old` to `new`. If the object now
/// satisfies `belongs`, inserts `handle`. If the object no longer satisfies `belongs`, removes `handle`.
fn move_between<T>(
    set: &mut NumberSet,
    handle: Handle,
    old: Option<&T>,
    new: Option<&T>,
    belongs: fn(&T) -> bool,
) {
    match (old.is_some_and(belongs), new.is_some_and(belongs)) {
        (false, true) => {
            set.insert(handle);
        }
        (true, false) => {
            set.remove(handle);
        }
        _ => {}
    }
}

fn adjust<K: Ord>(counts: &mut BTreeMap<K, u32>, key: K, sign: i32) {
    use std::collections::btree_map::Entry;
    match counts.entry(key) {
        Entry::Occupied(mut entry) => {
            *entry.get_mut() = entry.get().saturating_add_signed(sign);
            if *entry.get() == 0 {
                entry.remove();
            }
        }
        Entry::Vacant(entry) if sign > 0 => {
            entry.insert(1);
        }
        Entry::Vacant(_) => {}
    }
}

/// The secondary indexes of a cluster state.
#[derive(Debug, Clone, Default)]
pub struct Indexes {
    /// Tasks by service.
    pub by_service: Table<TaskGroup>,
    /// Tasks by node.
    pub by_node: Table<NodeTasks>,
    /// Handles of the tasks waiting to be scheduled.
    pub unplaced: NumberSet,
    /// Handles of the tasks that may be prepared but must not start yet.
    pub gated: NumberSet,
    /// Handles of the tasks that are marked for removal but may still be running, and that a singleton or a
    /// member may have to wait for.
    pub leaving: NumberSet,
    /// Handles of the tasks that claim cluster volumes and have not terminated.
    pub with_cluster_volumes: NumberSet,
    /// Unresponsive or removed nodes. Their tasks, if any, are eventually orphaned.
    pub silent: Arc<BTreeSet<NodeId>>,
    /// Services by name.
    pub service_names: Names<ServiceId>,
    /// Nodes by hostname.
    pub node_names: Names<NodeId>,
    /// Networks by name.
    pub network_names: Names<NetworkId>,
    /// Secrets by name.
    pub secret_names: Names<SecretId>,
    /// Configs by name.
    pub config_names: Names<ConfigId>,
    /// Secrets by the application that owns them.
    pub application_secrets: Names<SecretId>,
    /// Configs by the application that owns them.
    pub application_configs: Names<ConfigId>,
    /// The names of releases, by application.
    pub releases: Names<String>,
    /// Handles of the nodes that have no index yet.
    pub unnumbered_nodes: NumberSet,
    /// Handles of the networks that lack a VNI or a subnet.
    pub unallocated_networks: NumberSet,
    /// The handle of the ingress network. A restore may create one before it removes the other.
    pub ingress_networks: NumberSet,
    /// Handles of all services except transient jobs.
    pub persistent: NumberSet,
    /// Services by their stack label.
    pub by_stack: ServiceSets,
    /// Services other than transient jobs, by each of their [`network_keys`].
    pub by_network: ServiceSets,
    /// Handles of the global services and global jobs, except transient ones.
    pub global: NumberSet,
    /// Handles of the services that have members.
    pub with_members: NumberSet,
    /// Parsed labels, by service handle. Services without any of these labels have no entry.
    pub settings: Radix<ServiceSettings>,
    /// Handles of the services whose labels do not parse.
    pub invalid_labels: NumberSet,
    /// Handles of the services that have affinity or anti-affinity rules.
    pub with_affinity: NumberSet,
    /// Downstream jobs, by the name of the upstream job.
    pub followers: Names<ServiceId>,
    /// Handles of the unfinished runs.
    pub open_runs: NumberSet,
    /// Handles of the runs with a pending webhook notification.
    pub unnotified_runs: NumberSet,
    /// For each published port, the services that publish it and their publish modes.
    pub ports: Arc<BTreeMap<(Transport, u16), BTreeMap<ServiceId, PublishMode>>>,
    /// Tasks and addresses in use, by network.
    pub networks: Table<NetworkUse>,
    /// Usage and quota of each owner.
    pub accounts: Accounts,
    /// Store index at which a node last changed.
    pub nodes_touched: u64,
    /// Store index at which the cluster or its ingress network last changed.
    pub cluster_touched: u64,
    /// Store index at which a resource last changed.
    pub resources_touched: u64,
}

impl Indexes {
    /// Updates the indexes after a change to a task.
    pub fn task(&mut self, index: u64, handle: Handle, old: Option<&Task>, new: Option<&Task>) {
        let service = old.or(new).map(|task| task.service_id.as_str()).unwrap_or_default();
        let group = self.group(service);
        group.touched = index;
        move_between(&mut group.tasks, handle, old, new, |_| true);
        self.task_on_node(index, handle, old, new);
        move_between(&mut self.unplaced, handle, old, new, is_unplaced);
        move_between(&mut self.gated, handle, old, new, is_gated);
        move_between(&mut self.leaving, handle, old, new, |task| {
            task.desired_state == TaskState::Remove
                && holds_resources(task)
                && (task.spec.singleton || outlives_restore(task))
        });
        move_between(&mut self.with_cluster_volumes, handle, old, new, |task| {
            !task.cluster_volumes.is_empty() && !task.status.state.is_terminal()
        });
        self.task_addresses(handle, old, new);
    }

    /// Updates the indexes after a change to a run.
    pub fn run(&mut self, index: u64, handle: Handle, old: Option<&Run>, new: Option<&Run>) {
        let Some(run) = old.or(new) else { return };
        let group = self.group(run.job_id.as_str());
        group.touched = index;
        move_between(&mut group.runs, handle, old, new, |_| true);
        move_between(&mut self.open_runs, handle, old, new, |run| !run.state.has_ended());
        move_between(&mut self.unnotified_runs, handle, old, new, |run| run.unnotified);
    }

    fn group(&mut self, service: &str) -> &mut TaskGroup {
        self.by_service.entry(service, |key| TaskGroup { key, ..TaskGroup::default() })
    }

    fn task_on_node(&mut self, index: u64, handle: Handle, old: Option<&Task>, new: Option<&Task>) {
        let (old, new) = (old.filter(|task| is_placed(task)), new.filter(|task| is_placed(task)));
        let stays = matches!((old, new), (Some(old), Some(new)) if old.node_id == new.node_id);
        if let Some(old) = old
            && let Some(node) = self.by_node.get_mut(old.node_id.as_str())
        {
            node.touched = index;
            if new.is_none_or(|new| !stays || takes_otherwise(old, new)) {
                node.load.remove(old);
                self.accounts.task(old, -1);
            }
            if !stays {
                node.tasks.remove(handle);
            }
        }
        if let Some(new) = new.filter(|new| !stays || old.is_some_and(|old| takes_otherwise(old, new))) {
            self.on_node(index, handle, new);
        }
    }

    /// Adds a task to the index entry of its node.
    fn on_node(&mut self, index: u64, handle: Handle, task: &Task) {
        let node = self.by_node.entry(task.node_id.as_str(), |key| NodeTasks { key, ..NodeTasks::default() });
        node.touched = index;
        node.tasks.insert(handle);
        node.load.add(task);
        self.accounts.task(task, 1);
    }

    /// Updates the indexes after a pending task is assigned to a node.
    pub fn placed(&mut self, index: u64, handle: Handle, task: &Task, addresses: Addresses) {
        self.group(task.service_id.as_str()).touched = index;
        self.on_node(index, handle, task);
        self.unplaced.remove(handle);
        if addresses == Addresses::New {
            self.mark_attachments(task, Mark::Use);
            self.join(handle, task);
        }
    }

    fn task_addresses(&mut self, handle: Handle, old: Option<&Task>, new: Option<&Task>) {
        // A terminal task releases its addresses, although its record still lists them.
        let holds = |task: &&Task| !task.status.state.is_terminal() && !task.networks_attachments.is_empty();
        let (old, new) = (old.filter(holds), new.filter(holds));
        if let (Some(old), Some(new)) = (old, new)
            && old.networks_attachments == new.networks_attachments
        {
            return;
        }
        for (task, mark) in [(new, Mark::Use), (old, Mark::Free)] {
            if let Some(task) = task {
                self.mark_attachments(task, mark);
            }
        }
        if let Some(old) = old {
            self.leave(handle, old);
        }
        if let Some(new) = new {
            self.join(handle, new);
        }
    }

    fn join(&mut self, handle: Handle, task: &Task) {
        for attachment in &task.networks_attachments {
            self.network_use(&attachment.network_id).members.insert(handle);
        }
    }

    fn network_use(&mut self, network: &NetworkId) -> &mut NetworkUse {
        self.networks.entry(network.as_str(), NetworkUse::new)
    }

    fn leave(&mut self, handle: Handle, task: &Task) {
        for attachment in &task.networks_attachments {
            if let Some(network) = self.networks.get_mut(attachment.network_id.as_str()) {
                network.members.remove(handle);
                if network.members.is_empty() && network.addresses.is_empty() {
                    self.networks.remove(attachment.network_id.as_str());
                }
            }
        }
    }

    fn mark_attachments(&mut self, task: &Task, mark: Mark) {
        for attachment in &task.networks_attachments {
            for address in &attachment.addresses {
                self.mark(&attachment.network_id, address, mark);
            }
        }
    }

    /// Updates the indexes after a change to a service.
    pub fn service(&mut self, index: u64, handle: Handle, old: Option<&Service>, new: Option<&Service>) {
        self.service_uses(handle, old, new);
        // Comparing labels is not enough: the parsers also read the mode, constraints and resource limits.
        let is_same_spec = old.zip(new).is_some_and(|(old, new)| old.spec == new.spec);
        let Some(Service { id, .. }) = new.or(old) else { return };
        if !is_same_spec {
            self.service_labels(handle, id, new.and_then(|new| ServiceSettings::parse_shared(&new.spec)));
        }
        self.service_names.update(id, old.map(|it| &*it.spec.name), new.map(|it| &*it.spec.name));
        self.touch_service(index, id.as_str());
    }

    /// Updates the indexes of persistent services, stacks, networks, published ports, owners, virtual IPs and
    /// members after a service changes.
    fn service_uses(&mut self, handle: Handle, old: Option<&Service>, new: Option<&Service>) {
        move_between(&mut self.persistent, handle, old, new, |service| !job::is_transient(&service.spec));
        move_between(&mut self.global, handle, old, new, |service| {
            service.spec.mode.is_by_node() && !job::is_transient(&service.spec)
        });
        move_between(&mut self.with_members, handle, old, new, |service| !service.members.is_empty());
        let stacks = [old, new].map(|service| service?.spec.labels.get(LABEL_STACK).map(String::as_str));
        self.by_stack.update(handle, stacks[0].as_slice(), stacks[1].as_slice());
        let networks = [old, new].map(|service| service.map(network_keys).unwrap_or_default());
        self.by_network.update(handle, &networks[0], &networks[1]);
        self.service_ports(old, new);
        self.accounts.service(old, new);
        // Mark new addresses first, so a retained address is never temporarily free.
        for (service, mark) in [(new, Mark::Use), (old, Mark::Free)] {
            for vip in service.iter().flat_map(|service| &service.endpoint.virtual_ips) {
                self.mark(&vip.network_id, &vip.addr, mark);
            }
        }
        let [old, new] = [old, new].map(|service| service.map_or(&[][..], |service| &service.members));
        if old != new {
            new.iter().for_each(|member| self.member(member, Mark::Use));
            old.iter().for_each(|member| self.member(member, Mark::Free));
        }
    }

    /// Takes or releases a member's addresses and its reservation.
    fn member(&mut self, member: &Member, mark: Mark) {
        for network in &member.addresses {
            network.addresses.iter().for_each(|address| self.mark(&network.network_id, address, mark));
        }
        if !member.node_id.is_empty() && member.reservation != Reservation::default() {
            let node =
                self.by_node.entry(member.node_id.as_str(), |key| NodeTasks { key, ..NodeTasks::default() });
            node.load.count_reservation(&member.reservation, if matches!(mark, Mark::Use) { 1 } else { -1 });
        }
    }

    /// Adds a resource to the indexes if `sign` is 1, or removes it if `sign` is -1.
    pub fn resource(&mut self, stored: &StoredResource, sign: i8) {
        self.accounts.resource(stored, sign);
        if stored.raw.kind == Release::KIND {
            let metadata = &stored.raw.metadata;
            let application = metadata.labels.get(LABEL_STACK).map_or("", String::as_str);
            self.releases.update(
                &metadata.name,
                (sign < 0).then_some(application),
                (sign > 0).then_some(application),
            );
        }
        if stored.raw.kind == SchedulerReservation::KIND
            && let Ok(Typed { metadata, spec, .. }) = stored.typed::<SchedulerReservation>()
        {
            self.accounts.reservation(spec, sign);
            let node =
                self.by_node.entry(spec.node_id.as_str(), |key| NodeTasks { key, ..NodeTasks::default() });
            node.load.count_reservation(&spec.resources.held(), sign.into());
            node.load.reservations.remove(&metadata.name);
            node.load.reservations.extend((sign > 0).then(|| metadata.name.clone()));
        }
    }

    /// Replaces a service's parsed labels and updates the derived indexes.
    fn service_labels(&mut self, handle: Handle, id: &ServiceId, new: Option<Arc<ServiceSettings>>) {
        let old = match &new {
            Some(new) => self.settings.set(handle, Arc::clone(new)),
            None => self.settings.take(handle),
        };
        let (old, new) = (old.as_deref(), new.as_deref());
        move_between(&mut self.invalid_labels, handle, old, new, |labels| labels.error().is_some());
        move_between(&mut self.with_affinity, handle, old, new, |labels| labels.affinity.is_some());
        for leader in old.into_iter().flat_map(ServiceSettings::dependencies) {
            self.followers.remove(&leader.job, id);
        }
        for leader in new.into_iter().flat_map(ServiceSettings::dependencies) {
            self.followers.insert(&leader.job, id);
        }
    }

    fn service_ports(&mut self, old: Option<&Service>, new: Option<&Service>) {
        let ports = |service: Option<&Service>| -> Vec<PortConfig> {
            service.into_iter().flat_map(published).cloned().collect()
        };
        if ports(old) == ports(new) {
            return;
        }
        if let Some(old) = old {
            self.free_ports(old);
        }
        if let Some(new) = new {
            self.use_ports(new);
        }
    }

    fn use_ports(&mut self, service: &Service) {
        for port in published(service) {
            let services =
                Arc::make_mut(&mut self.ports).entry((port.protocol, port.published_port)).or_default();
            services.insert(service.id.clone(), port.publish_mode);
        }
    }

    fn free_ports(&mut self, service: &Service) {
        for port in published(service) {
            let (ports, key) = (Arc::make_mut(&mut self.ports), (port.protocol, port.published_port));
            if let Some(services) = ports.get_mut(&key) {
                services.remove(&service.id);
                if services.is_empty() {
                    ports.remove(&key);
                }
            }
        }
    }

    /// Updates the indexes after a change to a secret.
    pub fn secret(&mut self, old: Option<&Secret>, new: Option<&Secret>) {
        let Some(Secret { id, .. }) = new.or(old) else { return };
        self.secret_names.update(id, old.map(|it| &*it.spec.name), new.map(|it| &*it.spec.name));
        let [old, new] = [old, new].map(|it| it?.application.as_deref());
        self.application_secrets.update(id, old, new);
    }

    /// Updates the indexes after a change to a config.
    pub fn config(&mut self, old: Option<&Config>, new: Option<&Config>) {
        let Some(Config { id, .. }) = new.or(old) else { return };
        self.config_names.update(id, old.map(|it| &*it.spec.name), new.map(|it| &*it.spec.name));
        let [old, new] = [old, new].map(|it| it?.application.as_deref());
        self.application_configs.update(id, old, new);
    }

    /// Updates the indexes after a change to a node.
    pub fn node(&mut self, index: u64, handle: Handle, old: Option<&Node>, new: Option<&Node>) {
        let Some(Node { id, .. }) = new.or(old) else { return };
        self.nodes_touched = index;
        let names =
            [old, new].map(|node| Some(node?.description.hostname.as_str()).filter(|it| !it.is_empty()));
        self.node_names.update(id, names[0], names[1]);
        move_between(&mut self.unnumbered_nodes, handle, old, new, |node| node.index == 0);
        let answers =
            new.is_some_and(|node| !matches!(node.status.state, NodeState::Down | NodeState::Disconnected));
        if answers == self.silent.contains(id) {
            let silent = Arc::make_mut(&mut self.silent);
            if answers {
                silent.remove(id);
            } else {
                silent.insert(id.clone());
            }
        }
        self.forget_node(id, new.is_some());
    }

    /// Drops a removed node from the indexes once it has no tasks left.
    pub fn forget_node(&mut self, id: &NodeId, is_there: bool) {
        let empty = self.by_node.get(id.as_str()).is_none_or(|node| node.tasks.is_empty());
        if !is_there && empty {
            if self.by_node.get(id.as_str()).is_some_and(|node| node.load == NodeLoad::default()) {
                self.by_node.remove(id.as_str());
            }
            if self.silent.contains(id) {
                Arc::make_mut(&mut self.silent).remove(id);
            }
        }
    }

    /// Records that a task refers to a node that does not exist.
    pub fn missing_node(&mut self, id: &NodeId) {
        if !self.silent.contains(id) {
            Arc::make_mut(&mut self.silent).insert(id.clone());
        }
    }

    /// Updates the indexes after a network changes. Task addresses need no update, because a network cannot
    /// be deleted or given a new subnet while tasks use the network.
    pub fn network(
        &mut self,
        index: u64,
        handle: Handle,
        old: Option<&ClusterNetwork>,
        new: Option<&ClusterNetwork>,
    ) {
        let Some(ClusterNetwork { network, .. }) = new.or(old) else { return };
        let names = [old, new].map(|it| Some(it?.network.spec.name.as_str()));
        self.network_names.update(&network.id, names[0], names[1]);
        move_between(&mut self.unallocated_networks, handle, old, new, |it| !it.is_allocated());
        move_between(&mut self.ingress_networks, handle, old, new, |it| it.network.spec.ingress);
        if network.spec.ingress {
            self.cluster_touched = index;
        }
        match new {
            None => {
                if let Some(old) = old {
                    self.networks.remove(old.network.id.as_str());
                }
            }
            Some(new) => {
                // Mark new addresses first, as in `service_uses`.
                self.mark_kept(new, Mark::Use);
                if let Some(old) = old {
                    self.mark_kept(old, Mark::Free);
                }
            }
        }
    }

    /// Marks a network's gateway and auxiliary addresses as used or free, according to `mark`.
    fn mark_kept(&mut self, network: &ClusterNetwork, mark: Mark) {
        for config in &network.network.spec.ipam.config {
            for kept in std::iter::once(&config.gateway).chain(config.aux_addresses.values()) {
                self.mark(&network.network.id, kept, mark);
            }
        }
    }

    fn mark(&mut self, network: &NetworkId, address: &str, mark: Mark) {
        let Some(address) = address_of(address) else { return };
        match mark {
            Mark::Use => {
                self.network_use(network).addresses.insert(address);
            }
            Mark::Free => {
                if let Some(network) = self.networks.get_mut(network.as_str()) {
                    network.addresses.remove(address);
                }
            }
        }
    }

    /// Marks a service as changed at `index`.
    pub fn touch_service(&mut self, index: u64, service: &str) {
        self.group(service).touched = index;
    }

    /// Drops a removed service's [`TaskGroup`] once it has no tasks or runs left.
    pub fn forget_service(&mut self, service: &str) {
        if self.by_service.get(service).is_some_and(|group| group.tasks.is_empty() && group.runs.is_empty()) {
            self.by_service.remove(service);
        }
    }
}

/// Builder for the service indexes when loading a snapshot. Indexes with an entry for every service are built
/// in bulk.
#[derive(Default)]
pub(crate) struct IndexesBuilder {
    groups: TableBuilder<TaskGroup>,
    names: NamesBuilder<ServiceId>,
    others: Indexes,
}

impl IndexesBuilder {
    /// Indexes a new service, like [`Indexes::service`].
    pub fn service(
        &mut self,
        index: u64,
        handle: Handle,
        service: &Service,
        labels: Option<Arc<ServiceSettings>>,
    ) {
        let key = service.id.as_str().to_owned();
        self.groups.push(Arc::new(TaskGroup { key, touched: index, ..TaskGroup::default() }));
        self.names.push(&service.spec.name, &service.id);
        self.others.service_uses(handle, None, Some(service));
        self.others.service_labels(handle, &service.id, labels);
    }

    pub fn finish(self) -> Indexes {
        Indexes { by_service: self.groups.finish().0, service_names: self.names.finish(), ..self.others }
    }
}

#[derive(Clone, Copy)]
enum Mark {
    Use,
    Free,
}

/// Whether a task received its addresses when it was scheduled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Addresses {
    /// The task already had addresses or needs none.
    Kept,
    /// The task received new addresses.
    New,
}

/// Returns whether a change to a task alters its contribution to the node's load.
fn takes_otherwise(old: &Task, new: &Task) -> bool {
    let holds = holds_resources(old);
    holds != holds_resources(new)
        || holds
            && (is_live(old) != is_live(new)
                || old.host_ports != new.host_ports
                || !old.spec.is_same(&new.spec) && old.spec.reserved() != new.spec.reserved())
}
