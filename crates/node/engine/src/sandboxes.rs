//! Sandboxes. A sandbox is a network namespace with its endpoints, ports and DNS names.
//!
//! Most sandboxes exist only while one container runs. A standalone sandbox ([`Sandboxes::create`]) can hold
//! several containers. A standalone sandbox continues to exist after its containers exit and after the engine
//! restarts.

use crate::context::{Context, blocking};
use crate::error::{Cause, Conflict, Error, Result};
use crate::record::{SandboxRecord, Table};
use futures_util::future::BoxFuture;
use gantry_model::endpoint::{Endpoint, EndpointSpec};
use gantry_model::id::{ContainerId, NetworkId, SandboxId};
use gantry_network::{Attachment, NetworkError, Networks, Sandbox, SandboxSpec};
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// Provides attachments to cluster networks, which are not defined locally.
pub trait NetworkSource: Send + Sync + 'static {
    /// Attaches a container to a network given by name or ID, and registers the network with [`Networks`].
    /// Returns `None` if the network does not exist.
    fn attach<'a>(
        &'a self,
        network: &'a str,
        container: &'a ContainerId,
        team: &'a str,
        names: Vec<String>,
        wanted: &'a EndpointSpec,
    ) -> BoxFuture<'a, std::result::Result<Option<ClusterAttachment>, Cause>>;

    /// Updates the team and the DNS names of an attached container.
    fn rename<'a>(
        &'a self,
        network_id: &'a NetworkId,
        container: &'a ContainerId,
        team: &'a str,
        names: Vec<String>,
    ) -> BoxFuture<'a, std::result::Result<(), Cause>>;

    /// Releases a container's attachment.
    fn detach<'a>(&'a self, network_id: &'a NetworkId, container: &'a ContainerId) -> BoxFuture<'a, ()>;
}

/// An attachment to a cluster network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterAttachment {
    /// ID of the attached network.
    pub network_id: NetworkId,
    /// The container's addresses, one per address family of the network.
    pub addresses: Vec<IpAddr>,
}

/// Handle for managing an engine's network sandboxes. Cheap to clone.
#[derive(Clone)]
pub struct Sandboxes {
    inner: Arc<Inner>,
}

struct Inner {
    context: Arc<Context>,
    networks: Arc<Networks>,
    source: RwLock<Option<Arc<dyn NetworkSource>>>,
    standalone: Mutex<BTreeMap<SandboxId, StandaloneSandbox>>,
}

struct StandaloneSandbox {
    name: String,
    /// Containers running in the sandbox.
    users: BTreeSet<ContainerId>,
}

impl std::fmt::Debug for Sandboxes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sandboxes").finish_non_exhaustive()
    }
}

/// Converts a network error to an engine error.
pub(crate) fn error(error: NetworkError) -> Error {
    Error::Network(Box::new(error))
}

/// Standalone sandboxes.
impl Sandboxes {
    pub(crate) fn new(context: Arc<Context>, networks: Arc<Networks>, kept: Vec<SandboxRecord>) -> Self {
        let standalone = |record: SandboxRecord| {
            (record.id, StandaloneSandbox { name: record.name, users: BTreeSet::new() })
        };
        let standalone = Mutex::new(kept.into_iter().map(standalone).collect());
        Self { inner: Arc::new(Inner { context, networks, source: RwLock::default(), standalone }) }
    }

    fn standalone(&self) -> MutexGuard<'_, BTreeMap<SandboxId, StandaloneSandbox>> {
        self.inner.standalone.lock()
    }

    /// Creates and persists a standalone sandbox, which containers join with
    /// [`NetworkMode::Sandbox`](gantry_model::container::NetworkMode::Sandbox).
    ///
    /// # Errors
    ///
    /// Fails if the ID is in use, the record cannot be saved, or network setup fails.
    pub async fn create(&self, mut spec: SandboxSpec) -> Result<Sandbox> {
        // Allow unprivileged binding to ports below 1024, as in per-container sandboxes.
        spec.sysctls
            .entry("net.ipv4.ip_unprivileged_port_start".to_owned())
            .or_insert_with(|| "0".to_owned());
        let record =
            SandboxRecord { id: spec.id.clone(), name: spec.name.clone(), created: Timestamp::now() };
        {
            let mut standing = self.standalone();
            if standing.contains_key(&record.id) {
                return Err(Conflict::SandboxExists(record.id.to_string()).into());
            }
            standing.insert(
                record.id.clone(),
                StandaloneSandbox { name: spec.name.clone(), users: BTreeSet::new() },
            );
        }
        // Write the record first: a record without a sandbox is merely not ready, whereas a sandbox without a
        // record would be removed.
        let records = &self.inner.context.records;
        let made = match records.put(Table::Sandboxes, record.id.as_str(), &record).await {
            Ok(()) => self.begin(spec).await,
            Err(error) => Err(error),
        };
        if made.is_err() {
            self.standalone().remove(&record.id);
            drop(records.remove(Table::Sandboxes, record.id.as_str()));
        }
        made
    }

    /// Looks up a standalone sandbox.
    ///
    /// # Errors
    ///
    /// Fails if the sandbox does not exist, or if it was lost in a reboot and must be recreated.
    pub fn get(&self, id: &SandboxId) -> Result<Sandbox> {
        if !self.standalone().contains_key(id) {
            return Err(Error::NoSuchSandbox(id.to_string()));
        }
        self.find(id)
    }

    /// Returns the IDs and names of all standalone sandboxes.
    pub fn list(&self) -> Vec<(SandboxId, String)> {
        self.standalone().iter().map(|(id, sandbox)| (id.clone(), sandbox.name.clone())).collect()
    }

    /// Removes a standalone sandbox.
    ///
    /// # Errors
    ///
    /// Fails if the sandbox does not exist or has running containers, or if its network or record cannot be
    /// removed.
    pub async fn remove(&self, id: &SandboxId) -> Result<()> {
        let sandbox = {
            let mut standing = self.standalone();
            let sandbox = standing.get(id).ok_or_else(|| Error::NoSuchSandbox(id.to_string()))?;
            if let Some(user) = sandbox.users.first() {
                return Err(
                    Conflict::SandboxInUse { sandbox: id.to_string(), container: user.to_string() }.into()
                );
            }
            // From now on, no container can join.
            standing.remove(id)
        };
        let ended = match self.end(id).await {
            Ok(()) => self.inner.context.records.remove(Table::Sandboxes, id.as_str()).await,
            Err(error) => Err(error),
        };
        if ended.is_err() {
            self.standalone().extend(sandbox.map(|sandbox| (id.clone(), sandbox)));
        }
        ended
    }

    /// Adds a starting container to a standalone sandbox.
    pub(crate) fn join(&self, id: &SandboxId, container: &ContainerId) -> Result<Sandbox> {
        let mut standing = self.standalone();
        let sandbox = standing.get_mut(id).ok_or_else(|| Error::NoSuchSandbox(id.to_string()))?;
        let found = self.find(id)?;
        sandbox.users.insert(container.clone());
        Ok(found)
    }

    /// Removes an exited container from a standalone sandbox.
    pub(crate) fn leave(&self, id: &SandboxId, container: &ContainerId) {
        if let Some(sandbox) = self.standalone().get_mut(id) {
            sandbox.users.remove(container);
        }
    }
}

/// Operations common to all sandboxes, and access to cluster networks.
impl Sandboxes {
    /// Sets the provider of cluster network attachments.
    pub fn set_source(&self, source: Arc<dyn NetworkSource>) {
        *self.inner.source.write() = Some(source);
    }

    pub(crate) fn source(&self) -> Option<Arc<dyn NetworkSource>> {
        self.inner.source.read().clone()
    }

    /// Returns the name and ID of a local network.
    pub(crate) fn network(&self, reference: &str) -> Option<(String, NetworkId)> {
        self.inner.networks.inspect(reference).ok().map(|network| (network.spec.name, network.id))
    }

    pub(crate) fn networks(&self) -> &Networks {
        &self.inner.networks
    }

    /// Looks up a sandbox by ID, whether it is standalone or belongs to a container.
    pub(crate) fn find(&self, id: &SandboxId) -> Result<Sandbox> {
        self.inner.networks.sandbox(id).map_err(error)
    }

    /// Creates a sandbox, replacing any left over from a previous run.
    pub(crate) async fn begin(&self, spec: SandboxSpec) -> Result<Sandbox> {
        self.change("creating a sandbox", move |networks| {
            networks.remove_sandbox(&spec.id)?;
            networks.create_sandbox(spec)
        })
        .await
    }

    /// Hands a sandbox over to a replacement container and updates the sandbox's names.
    pub(crate) async fn take_over(&self, spec: SandboxSpec) -> Result<Sandbox> {
        self.change("taking over a sandbox", move |networks| networks.take_over(spec)).await
    }

    /// Removes a sandbox.
    pub(crate) async fn end(&self, id: &SandboxId) -> Result<()> {
        let id = id.clone();
        self.change("removing a sandbox", move |networks| networks.remove_sandbox(&id)).await
    }

    /// Connects a sandbox to a network. Returns the endpoint and the updated sandbox.
    pub(crate) async fn connect(&self, id: &SandboxId, place: Attachment) -> Result<(Endpoint, Sandbox)> {
        let id = id.clone();
        self.change("joining a network", move |networks| {
            let endpoint = networks.connect(&id, &place)?;
            Ok((endpoint, networks.sandbox(&id)?))
        })
        .await
    }

    /// Disconnects a sandbox from the given networks. Returns the updated sandbox.
    pub(crate) async fn disconnect(&self, id: &SandboxId, left: Vec<NetworkId>) -> Result<Sandbox> {
        let id = id.clone();
        self.change("leaving a network", move |networks| {
            left.iter().try_for_each(|network| networks.disconnect(&id, network.as_str()))?;
            networks.sandbox(&id)
        })
        .await
    }

    /// Registers a renamed container's new name on its networks. Returns the container's sandbox, if it has
    /// one.
    pub(crate) async fn rename(&self, id: &SandboxId, name: &str) -> Result<Option<Sandbox>> {
        let (id, name) = (id.clone(), name.to_owned());
        self.change("renaming a sandbox", move |networks| {
            networks.rename(&id, &name)?;
            Ok(networks.sandbox(&id).ok())
        })
        .await
    }

    /// Gives a container the DNS names of `team`.
    pub(crate) async fn change_team(&self, id: SandboxId, team: String) -> Result<()> {
        self.change("changing the team of a sandbox", move |networks| networks.change_team(&id, &team)).await
    }

    /// Removes the sandboxes of containers that no longer run.
    pub(crate) async fn retain(&self, alive: BTreeSet<SandboxId>) -> Result<()> {
        let standing: BTreeSet<SandboxId> = self.standalone().keys().cloned().collect();
        self.change("removing stale sandboxes", move |networks| {
            networks.retain_sandboxes(|id| alive.contains(id) || standing.contains(id))
        })
        .await
    }

    async fn change<T: Send + 'static>(
        &self,
        what: &'static str,
        work: impl FnOnce(&Networks) -> std::result::Result<T, NetworkError> + Send + 'static,
    ) -> Result<T> {
        let networks = Arc::clone(&self.inner.networks);
        blocking(what, move || work(&networks).map_err(error)).await
    }
}
