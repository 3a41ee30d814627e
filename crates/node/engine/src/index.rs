//! Container lookup by ID and name, and persistence of container records.

use crate::container::Container;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::events::Event;
use crate::record::{CommitMode, Record, Table};
use gantry_model::container::{ContainerStatus, NetworkMode};
use gantry_model::id::ContainerId;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// An engine's containers, indexed by ID and name.
pub(crate) struct ContainerIndex {
    context: Arc<Context>,
    index: Arc<RwLock<Entries>>,
    scope: Scope,
}

/// The containers that an index lists and finds. This keeps Docker's API and the CRI away from each other's
/// containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// All containers, for the engine's own recovery.
    All,
    /// The containers of Docker's API and of the cluster.
    Docker,
    /// The containers of Kubernetes pods.
    Pods,
}

impl Scope {
    fn contains(self, container: &Container) -> bool {
        self == Self::All || container.is_in_pod == (self == Self::Pods)
    }
}

#[derive(Default)]
struct Entries {
    by_id: BTreeMap<String, Arc<Container>>,
    /// Names in use, including names reserved for containers still being created.
    names: HashMap<String, ContainerId>,
}

impl ContainerIndex {
    /// Creates an empty index.
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, index: Arc::default(), scope: Scope::All }
    }

    /// Returns another view of the same containers.
    pub fn scoped(&self, scope: Scope) -> Self {
        Self { context: Arc::clone(&self.context), index: Arc::clone(&self.index), scope }
    }

    fn read(&self) -> RwLockReadGuard<'_, Entries> {
        self.index.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, Entries> {
        self.index.write()
    }

    /// Returns all containers in the scope, in unspecified order.
    pub fn all(&self) -> Vec<Arc<Container>> {
        self.read().by_id.values().filter(|container| self.scope.contains(container)).cloned().collect()
    }

    /// Returns all containers of the node, in unspecified order.
    pub fn of_all_scopes(&self) -> Vec<Arc<Container>> {
        self.read().by_id.values().cloned().collect()
    }

    /// Looks up a container by full ID, name or unique ID prefix.
    pub fn find(&self, reference: &str) -> Result<Arc<Container>> {
        let index = self.read();
        let reference = reference.strip_prefix('/').unwrap_or(reference);
        let is_in_scope = |container: &&Arc<Container>| self.scope.contains(container);
        if let Some(container) = index.by_id.get(reference).filter(is_in_scope) {
            return Ok(Arc::clone(container));
        }
        let named = index.names.get(reference).and_then(|id| index.by_id.get(id.as_str()));
        if let Some(container) = named.filter(is_in_scope) {
            return Ok(Arc::clone(container));
        }
        let missing = || Error::NoSuchContainer(reference.to_owned());
        if reference.is_empty() {
            return Err(missing());
        }
        let mut fitting = index
            .by_id
            .range(reference.to_owned()..)
            .take_while(|(id, _)| id.starts_with(reference))
            .map(|(_, container)| container)
            .filter(is_in_scope);
        let first = fitting.next().ok_or_else(missing)?;
        match fitting.next() {
            Some(_) => Err(Error::Ambiguous(reference.to_owned())),
            None => Ok(Arc::clone(first)),
        }
    }

    /// Returns a container's hostname. As in Docker, a container without a configured hostname inherits the
    /// hostname if it joins an existing network namespace. The hostname comes from the host or container that
    /// owns the namespace.
    pub fn hostname_of(&self, record: &Record) -> String {
        match &record.spec.network {
            _ if !record.spec.hostname.is_empty() => record.hostname(),
            NetworkMode::Host => host_name(),
            NetworkMode::Container(other) => {
                // The fallback hardly matters: this container cannot start if the other one was removed.
                self.find(other).map_or_else(|_| record.hostname(), |other| other.record().hostname())
            }
            NetworkMode::None | NetworkMode::Sandbox(_) | NetworkMode::Named(_) => record.hostname(),
        }
    }

    /// Reserves a name for a container that is being created or renamed.
    pub fn take_name(&self, name: &str, id: &ContainerId) -> Result<()> {
        let mut index = self.write();
        match index.names.get(name) {
            Some(other) if other != id => {
                Err(Error::NameInUse { name: name.to_owned(), id: other.to_string() })
            }
            _ => {
                index.names.insert(name.to_owned(), id.clone());
                Ok(())
            }
        }
    }

    /// Releases a name.
    pub fn free_name(&self, name: &str) {
        self.write().names.remove(name);
    }

    /// Adds a container under its reserved name.
    pub fn insert(&self, container: Arc<Container>) {
        let name = container.name();
        let mut index = self.write();
        index.names.insert(name, container.id.clone());
        index.by_id.insert(container.id.to_string(), container);
    }

    /// Removes a container from the index.
    pub fn forget(&self, container: &Container) {
        let name = container.name();
        let mut index = self.write();
        index.names.remove(&name);
        index.by_id.remove(container.id.as_str());
    }

    /// Writes a container's record and waits until it is durable.
    pub async fn save(&self, container: &Container) -> Result<()> {
        match self.write_record(container, CommitMode::Now) {
            Some(written) => written.await,
            None => Ok(()),
        }
    }

    /// Asks the database writer thread to save the container's record immediately. Does not wait for the
    /// write to finish. If the write fails, the writer thread logs the error.
    pub fn save_soon(&self, container: &Container) {
        drop(self.write_record(container, CommitMode::Now));
    }

    /// Asks the database writer thread to save the container's record, possibly after a delay. Use this
    /// method after a container starts or exits. If such a write is lost, the engine can recover the state
    /// from the run directory.
    pub fn save_later(&self, container: &Container) {
        drop(self.write_record(container, CommitMode::WithNext));
    }

    /// Queues a write of the container's record. The record lock is held while queuing, so that an older
    /// state can never overwrite a newer state. If the container is being removed, does nothing, because the
    /// write would recreate the deleted record.
    fn write_record(
        &self,
        container: &Container,
        haste: CommitMode,
    ) -> Option<impl Future<Output = Result<()>> + Send + use<>> {
        let record = container.record();
        let is_going = record.state.status == ContainerStatus::Removing;
        (!is_going)
            .then(|| self.context.records.put_with(haste, Table::Containers, container.id.as_str(), &*record))
    }

    /// Publishes an event about a container, with its labels, name and image. Pods have no such events.
    pub fn event(&self, container: &Container, action: &str, more: &[(&str, String)]) {
        if container.is_in_pod {
            return;
        }
        let mut event = Event::local("container", action, container.id.as_str());
        {
            let record = container.record();
            event.actor.attributes.clone_from(&record.spec.program.labels);
            event = event.with("name", &record.name).with("image", &record.spec.image);
        }
        for (key, value) in more {
            event = event.with(key, value);
        }
        self.context.publish(event);
    }
}

/// Returns the node's hostname.
pub(crate) fn host_name() -> String {
    let name = rustix::system::uname();
    name.nodename().to_string_lossy().into_owned()
}
