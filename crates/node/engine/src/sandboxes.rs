//! Sandboxes: network namespaces with their endpoints, ports and names.
//!
//! Most live as long as one run of one container. A standalone sandbox ([`Sandboxes::create`]) can hold
//! several containers, and outlives them and the engine.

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

/// Provides attachments to networks that this node itself does not know: those of the cluster.
pub trait NetworkSource: Send + Sync + 'static {
    /// Requests an attachment. `network` is the name or id of a network. `None` means that there is no such
    /// network. After `Some`, the network is known to [`Networks`].
    fn attach<'a>(
        &'a self,
        network: &'a str,
        container: &'a ContainerId,
        names: Vec<String>,
        wanted: &'a EndpointSpec,
    ) -> BoxFuture<'a, std::result::Result<Option<ClusterAttachment>, Cause>>;

    /// Changes the names of an attached container.
    fn rename<'a>(
        &'a self,
        network_id: &'a NetworkId,
        container: &'a ContainerId,
        names: Vec<String>,
    ) -> BoxFuture<'a, std::result::Result<(), Cause>>;

    /// Returns the attachment.
    fn detach<'a>(&'a self, network_id: &'a NetworkId, container: &'a ContainerId) -> BoxFuture<'a, ()>;
}

/// An attachment to a network of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterAttachment {
    /// The network.
    pub network_id: NetworkId,
    /// The container's addresses there, one in each family of the network.
    pub addresses: Vec<IpAddr>,
}

/// The sandboxes of one engine. Cloning is cheap.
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

/// A standalone sandbox.
struct StandaloneSandbox {
    name: String,
    /// Containers that run in it.
    users: BTreeSet<ContainerId>,
}

impl std::fmt::Debug for Sandboxes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sandboxes").finish_non_exhaustive()
    }
}

/// Converts an error of the network layer.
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

    /// Creates a sandbox that containers join with
    /// [`NetworkMode::Sandbox`](gantry_model::container::NetworkMode::Sandbox). It is durable when this
    /// returns.
    pub async fn create(&self, mut spec: SandboxSpec) -> Result<Sandbox> {
        // As in a container's own sandbox, ports below 1024 need no privilege.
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
        // The record is written first. A record without a sandbox counts as not ready, but a sandbox without
        // a record would be removed.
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

    /// A standalone sandbox. It is also an error if the machine was restarted since its creation. Then it
    /// must be created again.
    pub fn get(&self, id: &SandboxId) -> Result<Sandbox> {
        if !self.standalone().contains_key(id) {
            return Err(Error::NoSuchSandbox(id.to_string()));
        }
        self.find(id)
    }

    /// Ids and names of the standalone sandboxes.
    pub fn list(&self) -> Vec<(SandboxId, String)> {
        self.standalone().iter().map(|(id, sandbox)| (id.clone(), sandbox.name.clone())).collect()
    }

    /// Removes a standalone sandbox in which no container runs.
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

    /// Registers a container that starts to run in a standalone sandbox.
    pub(crate) fn join(&self, id: &SandboxId, container: &ContainerId) -> Result<Sandbox> {
        let mut standing = self.standalone();
        let sandbox = standing.get_mut(id).ok_or_else(|| Error::NoSuchSandbox(id.to_string()))?;
        let found = self.find(id)?;
        sandbox.users.insert(container.clone());
        Ok(found)
    }

    /// Unregisters a container whose run is over.
    pub(crate) fn leave(&self, id: &SandboxId, container: &ContainerId) {
        if let Some(sandbox) = self.standalone().get_mut(id) {
            sandbox.users.remove(container);
        }
    }
}

/// Sandboxes of all kinds, and the cluster's networks.
impl Sandboxes {
    /// Sets the source of attachments to networks of the cluster.
    pub fn set_source(&self, source: Arc<dyn NetworkSource>) {
        *self.inner.source.write() = Some(source);
    }

    pub(crate) fn source(&self) -> Option<Arc<dyn NetworkSource>> {
        self.inner.source.read().clone()
    }

    /// Name and id of a network that this node itself knows.
    pub(crate) fn network(&self, reference: &str) -> Option<(String, NetworkId)> {
        self.inner.networks.inspect(reference).ok().map(|network| (network.spec.name, network.id))
    }

    pub(crate) fn networks(&self) -> &Networks {
        &self.inner.networks
    }

    /// One sandbox.
    pub(crate) fn find(&self, id: &SandboxId) -> Result<Sandbox> {
        self.inner.networks.sandbox(id).map_err(error)
    }

    /// Creates a sandbox. If a former run left one, it is removed first.
    pub(crate) async fn begin(&self, spec: SandboxSpec) -> Result<Sandbox> {
        self.change("making a sandbox", move |networks| {
            networks.remove_sandbox(&spec.id)?;
            networks.create_sandbox(spec)
        })
        .await
    }

    /// Gives a sandbox the names of the next container in it.
    pub(crate) async fn take_over(&self, spec: SandboxSpec) -> Result<Sandbox> {
        self.change("taking over a sandbox", move |networks| networks.take_over(spec)).await
    }

    /// Removes a sandbox.
    pub(crate) async fn end(&self, id: &SandboxId) -> Result<()> {
        let id = id.clone();
        self.change("removing a sandbox", move |networks| networks.remove_sandbox(&id)).await
    }

    /// Connects it to another network. Returns the endpoint and the changed sandbox.
    pub(crate) async fn connect(&self, id: &SandboxId, place: Attachment) -> Result<(Endpoint, Sandbox)> {
        let id = id.clone();
        self.change("joining a network", move |networks| {
            let endpoint = networks.connect(&id, &place)?;
            Ok((endpoint, networks.sandbox(&id)?))
        })
        .await
    }

    /// Disconnects it from networks. Returns the changed sandbox.
    pub(crate) async fn disconnect(&self, id: &SandboxId, left: Vec<NetworkId>) -> Result<Sandbox> {
        let id = id.clone();
        self.change("leaving a network", move |networks| {
            left.iter().try_for_each(|network| networks.disconnect(&id, network.as_str()))?;
            networks.sandbox(&id)
        })
        .await
    }

    /// Publishes a container's new name. Returns its sandbox, if it has one.
    pub(crate) async fn rename(&self, id: &SandboxId, name: &str) -> Result<Option<Sandbox>> {
        let (id, name) = (id.clone(), name.to_owned());
        self.change("renaming in networks", move |networks| {
            networks.rename(&id, &name)?;
            Ok(networks.sandbox(&id).ok())
        })
        .await
    }

    /// Removes the sandboxes of containers that no longer run.
    pub(crate) async fn retain(&self, alive: BTreeSet<SandboxId>) -> Result<()> {
        let standing: BTreeSet<SandboxId> = self.standalone().keys().cloned().collect();
        self.change("looking through sandboxes", move |networks| {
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
