//! The Raft state machine's content: all cluster objects in memory, with indexes.
//!
//! Cloning is cheap (see [`crate::table`]). [`State::apply`] is the only public mutation and is
//! deterministic, so managers that apply the same log reach the same state.

mod snapshot;

pub use snapshot::{Part, Reader};

use crate::change::{Change, ChangeError, Precondition, RejectedBatch};
use crate::error::ValidationError;
use crate::index::{Addresses, Indexes, NodeLoad};
use crate::number_set::NumberSet;
use crate::object::{ClusterNetwork, ClusterRecord, Object, ObjectRef, Revocation};
use crate::resource::{Resources, StoredResource};
use crate::settings::{NO_SETTINGS, ServiceSettings};
use crate::subnet::AddressSet;
use crate::table::{Handle, Table};
use gantry_model::id::{ConfigId, NetworkId, NodeId, SecretId, ServiceId, TaskId};
use gantry_model::ingress_config::{self, EntryPointConfig, IngressConfig};
use gantry_model::job::{JobRecord, Run, RunId};
use gantry_model::network::Network;
use gantry_model::node::{Node, NodeState};
use gantry_model::secret::{Config, Secret};
use gantry_model::service::{PortConfig, PublishMode, Service, Version};
use gantry_model::shared::Shared;
use gantry_model::task::{NetworkAttachment, Task, TaskState, TaskStatus};
use gantry_model::time::Time;
use gantry_rbac::record::Entry;
use gantry_resources::Resource as _;
use gantry_resources::recovery::DisasterRecovery;
use gantry_resources::{RawResource, ResourceKey};
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::sync::Arc;

/// All objects of the cluster, with indexes.
#[derive(Debug, Clone, Default)]
pub struct State {
    pub(crate) index: u64,
    pub(crate) cluster: Option<Arc<ClusterRecord>>,
    pub(crate) nodes: Table<Node>,
    pub(crate) services: Table<Service>,
    pub(crate) tasks: Table<Task>,
    pub(crate) networks: Table<ClusterNetwork>,
    pub(crate) secrets: Table<Secret>,
    pub(crate) configs: Table<Config>,
    pub(crate) jobs: Table<JobRecord>,
    pub(crate) runs: Table<Run>,
    pub(crate) rbac: Table<Entry>,
    pub(crate) revocations: Table<Revocation>,
    pub(crate) resources: Resources,
    pub(crate) indexes: Indexes,
}

/// Compares the objects and the log index. Secondary indexes are not compared, because they are derived data.
impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        self.index == other.index
            && self.cluster == other.cluster
            && self.nodes == other.nodes
            && self.services == other.services
            && self.tasks == other.tasks
            && self.networks == other.networks
            && self.secrets == other.secrets
            && self.configs == other.configs
            && self.jobs == other.jobs
            && self.runs == other.runs
            && self.rbac == other.rbac
            && self.revocations == other.revocations
            && self.resources == other.resources
    }
}

impl State {
    /// Returns the cluster's ingress configuration, or `None` if it has none.
    ///
    /// A stored configuration that does not parse may have restricted access. It is replaced by one with an
    /// undefined default middleware, for which the reverse proxies disable all HTTP routes, and which only
    /// managers get.
    pub fn ingress_config(&self) -> Option<Shared<IngressConfig>> {
        let stored = self.resources().of_kind(IngressConfig::KIND).get(ingress_config::DEFAULT_NAME)?;
        let config = stored.typed::<IngressConfig>().map(|it| it.spec.clone()).unwrap_or_else(|_| {
            let middlewares = vec!["invalid-ingress-config".to_owned()];
            let http = EntryPointConfig { middlewares, ..EntryPointConfig::default() };
            let constraints = vec!["node.role==manager".to_owned()];
            IngressConfig { https: http.clone(), http, constraints, ..IngressConfig::default() }
        });
        Some(config.into())
    }

    /// Returns the log index of the last applied batch.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the cluster object, or `None` before initialization.
    pub fn cluster(&self) -> Option<&Arc<ClusterRecord>> {
        self.cluster.as_ref()
    }

    /// Looks up a node by ID.
    pub fn node(&self, id: &NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(id.as_str())
    }

    /// Returns the hostname of a node, or its ID if the node was removed.
    pub fn hostname<'s>(&'s self, id: &'s NodeId) -> &'s str {
        self.node(id).map_or(id.as_str(), |node| &node.description.hostname)
    }

    /// Looks up a service by ID.
    pub fn service(&self, id: &ServiceId) -> Option<&Arc<Service>> {
        self.services.get(id.as_str())
    }

    /// Looks up a service by exact name.
    pub fn service_named(&self, name: &str) -> Option<&Arc<Service>> {
        let alike = self.indexes.service_names.get(name).iter();
        alike.filter_map(|id| self.service(id)).find(|service| service.spec.name == name)
    }

    /// Looks up a task by ID.
    pub fn task(&self, id: &TaskId) -> Option<&Arc<Task>> {
        self.tasks.get(id.as_str())
    }

    /// Looks up a network by ID.
    pub fn network(&self, id: &NetworkId) -> Option<&Arc<ClusterNetwork>> {
        self.networks.get(id.as_str())
    }

    /// Looks up a network by exact name.
    pub fn network_named(&self, name: &str) -> Option<&Arc<ClusterNetwork>> {
        let mut alike = self.indexes.network_names.get(name).iter().filter_map(|id| self.network(id));
        alike.find(|network| network.network.spec.name == name)
    }

    /// Returns the routing mesh's ingress network.
    pub fn ingress_network(&self) -> Option<&Arc<ClusterNetwork>> {
        self.networks.at(self.indexes.ingress_networks.first()?)
    }

    /// Looks up a secret by ID.
    pub fn secret(&self, id: &SecretId) -> Option<&Arc<Secret>> {
        self.secrets.get(id.as_str())
    }

    /// Looks up a config by ID.
    pub fn config(&self, id: &ConfigId) -> Option<&Arc<Config>> {
        self.configs.get(id.as_str())
    }

    /// Looks up a secret by exact name.
    pub fn secret_named(&self, name: &str) -> Option<&Arc<Secret>> {
        let mut alike = self.indexes.secret_names.get(name).iter().filter_map(|id| self.secret(id));
        alike.find(|secret| secret.spec.name == name)
    }

    /// Looks up a config by exact name.
    pub fn config_named(&self, name: &str) -> Option<&Arc<Config>> {
        let mut alike = self.indexes.config_names.get(name).iter().filter_map(|id| self.config(id));
        alike.find(|config| config.spec.name == name)
    }

    /// Returns all nodes.
    pub fn nodes(&self) -> &Table<Node> {
        &self.nodes
    }

    /// Returns all services.
    pub fn services(&self) -> &Table<Service> {
        &self.services
    }

    /// Returns all services except transient jobs, which can be numerous and have no ports or long-running
    /// tasks.
    pub fn persistent_services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.listed(Some(&self.indexes.persistent))
    }

    /// Returns the services and jobs in the stack `name`.
    pub(crate) fn services_of_stack(&self, name: &str) -> impl Iterator<Item = &Arc<Service>> {
        self.services.listed(self.indexes.by_stack.get(name))
    }

    /// Returns the services that refer to a network, or have a member on it, except transient jobs.
    pub(crate) fn services_of_network(&self, network: &Network) -> Vec<&Arc<Service>> {
        let sets = [network.id.as_str(), &network.spec.name].map(|key| self.indexes.by_network.get(key));
        let handles = BTreeSet::from_iter(sets.into_iter().flatten().flat_map(NumberSet::iter));
        handles.into_iter().filter_map(|handle| self.services.at(handle)).collect()
    }

    /// Returns a service's settings, which are empty if the service does not exist.
    pub fn settings(&self, id: &ServiceId) -> &ServiceSettings {
        let handle = self.services.handle(id.as_str());
        handle.and_then(|handle| self.indexes.settings.get(handle)).map_or(&NO_SETTINGS, Arc::as_ref)
    }

    /// Returns the services whose labels do not parse, each with its first error.
    pub fn invalid_labels(&self) -> impl Iterator<Item = (&Arc<Service>, &crate::settings::ParseError)> {
        let services = self.services.listed(Some(&self.indexes.invalid_labels));
        services.filter_map(|service| Some((service, self.settings(&service.id).error()?)))
    }

    /// Returns all job records.
    pub fn jobs(&self) -> &Table<JobRecord> {
        &self.jobs
    }

    /// Returns the runs of all jobs.
    pub fn runs(&self) -> &Table<Run> {
        &self.runs
    }

    /// Looks up a run by ID.
    pub fn run(&self, id: &RunId) -> Option<&Arc<Run>> {
        self.runs.get(id.as_str())
    }

    /// Returns a job's runs, oldest first.
    pub fn runs_of(&self, job: &ServiceId) -> Vec<Arc<Run>> {
        let handles = self.indexes.by_service.get(job.as_str()).map(|group| &group.runs);
        let mut runs: Vec<Arc<Run>> = self.runs.listed(handles).cloned().collect();
        runs.sort_unstable_by_key(|run| run.number);
        runs
    }

    /// Returns the unfinished runs.
    pub fn open_runs(&self) -> impl Iterator<Item = &Arc<Run>> {
        self.runs.listed(Some(&self.indexes.open_runs))
    }

    /// Returns the runs with a pending webhook notification.
    pub fn unnotified_runs(&self) -> impl Iterator<Item = &Arc<Run>> {
        self.runs.listed(Some(&self.indexes.unnotified_runs))
    }

    /// Returns all tasks, including network attachments.
    pub fn tasks(&self) -> &Table<Task> {
        &self.tasks
    }

    /// Returns all networks.
    pub fn networks(&self) -> &Table<ClusterNetwork> {
        &self.networks
    }

    /// Returns all secrets.
    pub fn secrets(&self) -> &Table<Secret> {
        &self.secrets
    }

    /// Returns all configs.
    pub fn configs(&self) -> &Table<Config> {
        &self.configs
    }

    /// Returns all access control records.
    pub fn rbac(&self) -> &Table<Entry> {
        &self.rbac
    }

    /// Returns the revocations of removed nodes' certificates.
    pub fn revocations(&self) -> &Table<Revocation> {
        &self.revocations
    }

    /// Returns whether a node's certificate was revoked by removing the node from the cluster.
    pub fn is_revoked(&self, node: &NodeId) -> bool {
        self.revocations.contains(node.as_str())
    }

    /// Returns the Gantry-specific resources, such as quotas and applications.
    pub fn resources(&self) -> &Resources {
        &self.resources
    }

    /// Returns the cluster's feature version; see [`gantry_model::swarm::FEATURE_VERSION`].
    pub fn feature_version(&self) -> u32 {
        self.cluster.as_ref().map_or(0, |record| record.cluster.feature_version)
    }

    /// Returns a service's tasks that have their own container, in arbitrary order.
    pub fn tasks_of_service(&self, id: &ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks_and_calls(id).filter(|task| !task.borrows_container())
    }

    /// Returns all of a service's tasks, including calls into a resident job's containers and steps of plans.
    pub fn tasks_and_calls(&self, id: &ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.listed(self.indexes.by_service.get(id.as_str()).map(|group| &group.tasks))
    }

    /// Returns the tasks assigned to a node.
    pub fn tasks_of_node(&self, id: &NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.listed(self.indexes.by_node.get(id.as_str()).map(|node| &node.tasks))
    }

    /// Returns the network attachment tasks of standalone containers.
    pub fn attachments(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.listed(self.indexes.by_service.get("").map(|group| &group.tasks))
    }

    /// Returns the tasks that a set of handles refers to.
    pub(crate) fn listed<'s>(
        &'s self,
        handles: Option<&'s NumberSet>,
    ) -> impl Iterator<Item = &'s Arc<Task>> {
        self.tasks.listed(handles)
    }

    /// Returns the tasks waiting to be scheduled.
    pub fn unplaced(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.listed(Some(&self.indexes.unplaced))
    }

    /// Returns the resources held by a node's tasks.
    pub fn load_of(&self, id: &NodeId) -> Option<&NodeLoad> {
        self.indexes.by_node.get(id.as_str()).map(|node| &node.load)
    }

    /// Returns the non-terminal tasks attached to a network.
    pub fn members_of(&self, network: &NetworkId) -> impl Iterator<Item = &Arc<Task>> {
        self.listed(self.indexes.networks.get(network.as_str()).map(|network| &network.members))
    }

    /// Returns the addresses in use on a network.
    pub fn addresses_of(&self, network: &NetworkId) -> Option<&AddressSet> {
        self.indexes.networks.get(network.as_str()).map(|network| &network.addresses)
    }

    /// Applies a batch of changes atomically. Each written object gets `index` as its version and `now` as
    /// its update time. An object without a creation time also gets `now` as its creation time.
    ///
    /// # Errors
    ///
    /// Fails if a precondition does not hold, or if a name or published port is already in use. The state is
    /// then left unchanged.
    pub fn apply(&mut self, index: u64, now: Timestamp, changes: &[Change]) -> Result<(), RejectedBatch> {
        let mut next = self.clone();
        let moment = LogStamp { index, now: now.into() };
        for (which, change) in changes.iter().enumerate() {
            next.apply_one(&moment, change).map_err(|reason| RejectedBatch { which, reason })?;
        }
        next.index = index;
        *self = next;
        Ok(())
    }

    /// Returns whether the cluster was recovered from backups, and the old one may still run. It must then
    /// change nothing outside itself, because this may be a drill.
    pub fn is_recovering(&self) -> bool {
        !self.resources().of_kind(DisasterRecovery::KIND).is_empty()
    }

    /// Returns the state that applying a batch would produce, so that a caller can base further changes on
    /// it. Written objects get the current log index as their version.
    ///
    /// # Errors
    ///
    /// Returns [`ValidationError::Precondition`] if [`State::apply`] would reject the batch.
    pub fn preview(&self, now: Timestamp, changes: &[Change]) -> Result<State, ValidationError> {
        let mut next = self.clone();
        let applied = next.apply(self.index, now, changes);
        applied.map_err(|refused| ValidationError::Precondition(refused.reason.to_string()))?;
        Ok(next)
    }

    fn apply_one(&mut self, moment: &LogStamp, change: &Change) -> Result<(), ChangeError> {
        match change {
            Change::Put { object, expect } => {
                self.check(&object.reference(), *expect)?;
                self.check_name(object)?;
                self.check_ports(object)?;
                self.put(moment, object);
            }
            Change::Delete { object, expect } => {
                self.check(object, *expect)?;
                self.delete(moment.index, object);
            }
            Change::Status { task, status } => self.observe(moment, task, status),
            Change::Desire { task, state } => self.desire(moment, task, *state),
        }
        Ok(())
    }

    /// Returns an object's stored version, or `None` if it does not exist.
    pub fn version_of(&self, object: &ObjectRef) -> Option<Version> {
        match object {
            ObjectRef::Cluster => self.cluster.as_ref().map(|record| record.cluster.version),
            ObjectRef::Node(id) => self.node(id).map(|node| node.version),
            ObjectRef::Service(id) => self.service(id).map(|service| service.version),
            ObjectRef::Task(id) => self.task(id).map(|task| task.version),
            ObjectRef::Network(id) => self.network(id).map(|network| network.version),
            ObjectRef::Secret(id) => self.secret(id).map(|secret| secret.version),
            ObjectRef::Config(id) => self.config(id).map(|config| config.version),
            ObjectRef::Job(id) => self.jobs.get(id.as_str()).map(|job| job.version),
            ObjectRef::Run(id) => self.run(id).map(|run| run.version),
            ObjectRef::Rbac(key) => self.rbac.get(key).map(|entry| Version { index: entry.version }),
            ObjectRef::Revocation(id) => self.revocations.get(id.as_str()).map(|it| it.version),
            ObjectRef::Resource(key) => self.resources.raw(key).map(|resource| resource.metadata.version),
        }
    }

    fn check(&self, object: &ObjectRef, expect: Precondition) -> Result<(), ChangeError> {
        match (expect, self.version_of(object)) {
            (Precondition::Any, _) | (Precondition::Absent, None) => Ok(()),
            (Precondition::Absent, Some(_)) => Err(ChangeError::Exists(object.clone())),
            (Precondition::At(_), None) => Err(ChangeError::Missing(object.clone())),
            (Precondition::At(wanted), Some(version)) if wanted == version => Ok(()),
            (Precondition::At(_), Some(_)) => Err(ChangeError::OutOfSequence(object.clone())),
        }
    }

    fn check_name(&self, object: &Object) -> Result<(), ChangeError> {
        let (kind, name, taken) = match object {
            Object::Service(new) => {
                let holder = self.service_named(&new.spec.name);
                ("service", &new.spec.name, holder.is_some_and(|other| other.id != new.id))
            }
            Object::Network(new) => {
                let name = &new.network.spec.name;
                let holder = self.network_named(name);
                ("network", name, holder.is_some_and(|other| other.network.id != new.network.id))
            }
            Object::Secret(new) => {
                let holder = self.secret_named(&new.spec.name);
                ("secret", &new.spec.name, holder.is_some_and(|other| other.id != new.id))
            }
            Object::Config(new) => {
                let holder = self.config_named(&new.spec.name);
                ("config", &new.spec.name, holder.is_some_and(|other| other.id != new.id))
            }
            Object::Cluster(_)
            | Object::Node(_)
            | Object::Task(_)
            | Object::Job(_)
            | Object::Run(_)
            | Object::Rbac(_)
            | Object::Revocation(_)
            | Object::Resource(_) => {
                return Ok(());
            }
        };
        if taken {
            Err(ChangeError::NameConflict { kind: kind.to_owned(), name: name.clone() })
        } else {
            Ok(())
        }
    }

    /// Rejects a service change if another service took one of the requested ports after the change was
    /// proposed. Ports that the changed service already publishes are not checked again.
    fn check_ports(&self, object: &Object) -> Result<(), ChangeError> {
        let Object::Service(new) = object else { return Ok(()) };
        let old = self.service(&new.id);
        let had = old.as_ref().map(|old| old.spec.ports()).unwrap_or_default();
        for port in new.spec.ports().iter().filter(|port| !had.contains(port)) {
            if let Some((holder, _)) = self.holder_of(port, Some(&new.id)) {
                let service =
                    self.service(&holder).map(|service| service.spec.name.clone()).unwrap_or_default();
                return Err(ChangeError::PortConflict { port: port.published_port, service });
            }
        }
        Ok(())
    }

    /// Returns a service other than `own` whose published port conflicts with `port`. An ingress port belongs
    /// to a single service. Several services can publish the same host-mode port, because the scheduler
    /// places their tasks on different nodes.
    pub fn holder_of(&self, port: &PortConfig, own: Option<&ServiceId>) -> Option<(ServiceId, PublishMode)> {
        let services = self.indexes.ports.get(&(port.protocol, port.published_port))?;
        let both_on_nodes = |mode| mode == PublishMode::Host && port.publish_mode == PublishMode::Host;
        let meets = |id: &ServiceId| {
            let service = self.service(id);
            let ports = service.into_iter().flat_map(|service| crate::index::published(service));
            let mut same = ports.filter(|other| {
                (other.protocol, other.published_port) == (port.protocol, port.published_port)
            });
            same.any(|other| other.competes_with(port))
        };
        let is_other =
            |(id, mode): &(&ServiceId, &PublishMode)| own != Some(*id) && !both_on_nodes(**mode) && meets(id);
        let mut others = services.iter().filter(is_other);
        others.next().map(|(id, mode)| (id.clone(), *mode))
    }

    fn put(&mut self, moment: &LogStamp, object: &Object) {
        let mut object = object.clone();
        match &mut object {
            Object::Cluster(record) => {
                let cluster = &mut record.cluster;
                moment.mark(&mut cluster.version, &mut cluster.created_at, &mut cluster.updated_at);
            }
            Object::Node(node) => {
                moment.mark(&mut node.version, &mut node.created_at, &mut node.updated_at);
                let known = self.node(&node.id).filter(|old| old.status.state == node.status.state);
                node.status.since = known.map_or(Some(moment.now), |old| old.status.since);
                node.status.gone &= node.status.state == NodeState::Down;
                node.status.left &= node.status.state != NodeState::Ready;
            }
            Object::Service(service) => {
                let stored = self.service(&service.id);
                match stored.filter(|stored| stored.spec == service.spec) {
                    Some(stored) => service.spec_since = stored.spec_since,
                    None => service.spec_since = Version { index: moment.index },
                }
                moment.mark(&mut service.version, &mut service.created_at, &mut service.updated_at);
            }
            Object::Task(task) => {
                moment.mark(&mut task.version, &mut task.created_at, &mut task.updated_at);
                self.share_template(task);
            }
            Object::Network(network) => {
                let created = &mut network.network.created;
                if created.is_empty() {
                    *created = moment.now.to_string();
                }
                (network.version, network.updated_at) = (Version { index: moment.index }, Some(moment.now));
            }
            Object::Secret(secret) => {
                moment.mark(&mut secret.version, &mut secret.created_at, &mut secret.updated_at)
            }
            Object::Config(config) => {
                moment.mark(&mut config.version, &mut config.created_at, &mut config.updated_at)
            }
            Object::Job(job) => job.version = Version { index: moment.index },
            Object::Run(run) => run.version = Version { index: moment.index },
            Object::Rbac(entry) => entry.version = moment.index,
            Object::Revocation(revocation) => revocation.version = Version { index: moment.index },
            Object::Resource(resource) => {
                let metadata = &mut resource.metadata;
                moment.mark(&mut metadata.version, &mut metadata.created_at, &mut metadata.updated_at)
            }
        }
        self.insert(moment.index, object);
    }

    /// If a deserialized task has the same template as the service's newest task, makes both tasks share one
    /// copy of the template to save memory.
    fn share_template(&self, task: &mut Task) {
        let group = self.indexes.by_service.get(task.service_id.as_str());
        let newest = group.and_then(|group| self.tasks.at(group.tasks.last()?));
        if let Some(newest) = newest.filter(|newest| newest.spec_version == task.spec_version)
            && newest.spec == task.spec
        {
            task.spec = newest.spec.clone();
        }
    }

    /// Inserts an object without changing its version or timestamps, and updates the indexes.
    pub(crate) fn insert(&mut self, index: u64, object: Object) {
        match object {
            Object::Cluster(record) => {
                self.indexes.cluster_touched = index;
                self.cluster = Some(Arc::new(*record));
            }
            Object::Node(node) => {
                let node = Arc::new(*node);
                let (handle, old) = self.nodes.put(Arc::clone(&node));
                self.indexes.node(index, handle, old.as_deref(), Some(&node));
            }
            Object::Service(service) => self.put_service(index, Arc::new(*service)),
            Object::Task(task) => self.put_task(index, *task),
            Object::Network(network) => {
                let network = Arc::new(*network);
                let (handle, old) = self.networks.put(Arc::clone(&network));
                self.indexes.network(index, handle, old.as_deref(), Some(&network));
            }
            Object::Secret(secret) => {
                self.indexes.secret(self.secrets.get(secret.id.as_str()).map(Arc::as_ref), Some(&secret));
                self.secrets.insert(Arc::new(*secret));
            }
            Object::Config(config) => {
                self.indexes.config(self.configs.get(config.id.as_str()).map(Arc::as_ref), Some(&config));
                self.configs.insert(Arc::new(*config));
            }
            Object::Resource(resource) => self.put_resource(index, *resource),
            Object::Rbac(entry) => drop(self.rbac.insert(Arc::new(*entry))),
            Object::Revocation(revocation) => drop(self.revocations.insert(Arc::new(*revocation))),
            Object::Job(job) => self.put_job(index, Arc::new(*job)),
            Object::Run(run) => {
                let run = Arc::new(*run);
                let (handle, old) = self.runs.put(Arc::clone(&run));
                self.indexes.run(index, handle, old.as_deref(), Some(&run));
            }
        }
    }

    fn put_service(&mut self, index: u64, service: Arc<Service>) {
        let (handle, old) = self.services.put(Arc::clone(&service));
        self.indexes.service(index, handle, old.as_deref(), Some(&service));
    }

    fn put_resource(&mut self, index: u64, resource: RawResource) {
        self.remove_resource(index, &resource.key());
        let stored = Arc::new(StoredResource::new(resource));
        self.indexes.resource(&stored, 1);
        self.resources.insert(stored);
    }

    fn remove_resource(&mut self, index: u64, key: &ResourceKey) {
        self.indexes.resources_touched = index;
        if let Some(old) = self.resources.remove(key) {
            self.indexes.resource(&old, -1);
        }
    }

    fn put_job(&mut self, index: u64, job: Arc<JobRecord>) {
        self.indexes.touch_service(index, job.id.as_str());
        self.jobs.insert(job);
    }

    fn put_task(&mut self, index: u64, task: Task) {
        let task = Arc::new(task);
        let (handle, old) = self.tasks.put(Arc::clone(&task));
        self.indexes.task(index, handle, old.as_deref(), Some(&task));
        if !task.node_id.is_empty() && !self.nodes.contains(task.node_id.as_str()) {
            self.indexes.missing_node(&task.node_id);
        }
    }

    /// Assigns a pending task to a node. If the task has no network attachments yet, it also receives those
    /// in `placement`.
    pub(crate) fn place(&mut self, index: u64, handle: Handle, placement: Placement<'_>) {
        let Some(task) = self.tasks.at_mut(handle) else { return };
        let task = Arc::make_mut(task);
        let had = &task.networks_attachments;
        let addresses = if placement.attachments.is_empty() || !had.is_empty() {
            Addresses::Kept
        } else {
            Addresses::New
        };
        if addresses == Addresses::New {
            task.networks_attachments = placement.attachments;
        }
        task.node_id.clone_from(placement.node);
        task.status.state = TaskState::Assigned;
        task.status.timestamp = Some(placement.now);
        placement.message.clone_into(&mut task.status.message);
        task.status.err.clear();
        task.status.pending_cause = None;
        self.indexes.placed(index, handle, task, addresses);
    }

    pub(crate) fn delete(&mut self, index: u64, object: &ObjectRef) {
        match object {
            ObjectRef::Cluster => self.cluster = None,
            ObjectRef::Node(id) => {
                if let Some((handle, old)) = self.nodes.take(id.as_str()) {
                    self.indexes.node(index, handle, Some(&old), None);
                }
            }
            ObjectRef::Service(id) => {
                if let Some((handle, old)) = self.services.take(id.as_str()) {
                    self.indexes.service(index, handle, Some(&old), None);
                }
                self.delete(index, &ObjectRef::Job(id.clone()));
            }
            ObjectRef::Task(id) => {
                if let Some((handle, old)) = self.tasks.take(id.as_str()) {
                    self.indexes.task(index, handle, Some(&old), None);
                    self.indexes.forget_node(&old.node_id, self.nodes.contains(old.node_id.as_str()));
                    self.forget_if_gone(&old.service_id);
                }
            }
            ObjectRef::Network(id) => {
                if let Some((handle, old)) = self.networks.take(id.as_str()) {
                    self.indexes.network(index, handle, Some(&old), None);
                }
            }
            ObjectRef::Secret(id) => self.indexes.secret(self.secrets.remove(id.as_str()).as_deref(), None),
            ObjectRef::Config(id) => self.indexes.config(self.configs.remove(id.as_str()).as_deref(), None),
            ObjectRef::Resource(key) => self.remove_resource(index, key),
            ObjectRef::Rbac(key) => drop(self.rbac.remove(key)),
            ObjectRef::Revocation(id) => drop(self.revocations.remove(id.as_str())),
            ObjectRef::Job(id) => {
                self.jobs.remove(id.as_str());
                self.forget_if_gone(id);
            }
            ObjectRef::Run(id) => {
                if let Some((handle, old)) = self.runs.take(id.as_str()) {
                    self.indexes.run(index, handle, Some(&old), None);
                    self.forget_if_gone(&old.job_id);
                }
            }
        }
    }

    fn forget_if_gone(&mut self, service: &ServiceId) {
        if !self.services.contains(service.as_str()) {
            self.indexes.forget_service(service.as_str());
        }
    }

    /// Records an observed status.
    pub(crate) fn observe(&mut self, moment: &LogStamp, task: &TaskId, status: &TaskStatus) {
        let Some(handle) = self.tasks.handle(task.as_str()) else { return };
        let forward = |old: &Task| moves_forward(&old.status, status);
        self.advance(moment, handle, forward, |task| {
            task.status.clone_from(status);
            if status.state == TaskState::Running {
                task.running_at.get_or_insert(moment.now);
            }
            if status.state.is_terminal() {
                task.ended_at.get_or_insert(moment.now);
            }
        });
    }

    /// Moves the desired state forward.
    pub(crate) fn desire(&mut self, moment: &LogStamp, task: &TaskId, state: TaskState) {
        let Some(handle) = self.tasks.handle(task.as_str()) else { return };
        let forward = |old: &Task| old.desired_state < state;
        self.advance(moment, handle, forward, |task| task.desired_state = state);
    }

    fn advance(
        &mut self,
        moment: &LogStamp,
        handle: Handle,
        forward: impl FnOnce(&Task) -> bool,
        change: impl FnOnce(&mut Task),
    ) {
        let Some(old) = self.tasks.at(handle).filter(|old| forward(old)).cloned() else { return };
        let mut task = Task::clone(&old);
        change(&mut task);
        task.version = Version { index: moment.index };
        task.updated_at = Some(moment.now);
        self.indexes.task(moment.index, handle, Some(&old), Some(&task));
        if let Some(place) = self.tasks.at_mut(handle) {
            *place = Arc::new(task);
        }
    }
}

/// Returns whether a status transition is allowed. The state never moves backward, and a terminal task can
/// only become orphaned.
pub fn moves_forward(from: &TaskStatus, to: &TaskStatus) -> bool {
    if from.state.is_terminal() {
        to.state == TaskState::Orphaned && from.state != to.state
    } else {
        to.state >= from.state && from != to
    }
}

/// The fields written when a task is assigned to a node.
pub(crate) struct Placement<'p> {
    /// The chosen node.
    pub node: &'p NodeId,
    /// Network attachments to assign if the task has none yet.
    pub attachments: Vec<NetworkAttachment>,
    /// Timestamp for the task's status.
    pub now: Time,
    /// The message for the task's status.
    pub message: &'p str,
}

/// A batch's log index and timestamp.
#[derive(Debug)]
pub(crate) struct LogStamp {
    pub index: u64,
    pub now: Time,
}

impl LogStamp {
    fn mark(&self, version: &mut Version, created: &mut Option<Time>, updated: &mut Option<Time>) {
        *version = Version { index: self.index };
        *updated = Some(self.now);
        created.get_or_insert(self.now);
    }
}
