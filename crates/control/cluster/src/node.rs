//! A cluster member: its state files, certificate, agent and, on manager nodes, its manager.
//!
//! The supervisor reconciles the role and certificate with the node spec:
//!
//! ```text
//! promotion: renew certificate ─► start Raft and the server ─► leader adds the node to Raft
//! demotion:  leader removes the node from Raft ─► renew certificate ─► stop the manager, delete its files
//! ```

pub mod address;
mod generation_watch;
pub mod join;
mod stream_listener;
mod supervisor;

use crate::agent::{Agent, AgentConfig, NodeAddresses};
use crate::backend::Members;
use crate::config::{RemoteManager, Timing};
use crate::error::{Error, Result};
use crate::executor::Executor;
use crate::identity::files::{self, NodeIdentity};
use crate::identity::keystore::Keystore;
use crate::identity::tls::Credentials;
use crate::leader;
use crate::manager::events::ClusterEvent;
use crate::manager::{Manager, ManagerConfig};
use crate::proto::control_client::ControlClient;
use crate::proto::{Empty, JoinRaftRequest};
use crate::rpc::dial::Dialer;
use crate::rpc::leader::LeaderClient;
use crate::rpc::socket::{Listener, ManagerAddr};
use crate::store::store_dir::{self, StoreDir};
use futures_util::future::BoxFuture;
use gantry_model::format;
use gantry_model::id::{ClusterId, NodeId};
use gantry_model::node::NodeRole;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Configuration with which the daemon opens the cluster.
#[derive(Clone)]
pub struct ClusterConfig {
    /// Directory for the node identity, Raft log and latest assignment. Created with mode 0700 if missing.
    pub state_dir: PathBuf,
    /// Executor that runs this node's tasks.
    pub executor: Arc<dyn Executor>,
    /// Timeouts and intervals.
    pub timing: Timing,
    /// Controllers to run on the leader in addition to the built-in ones.
    pub controllers: crate::controller::Controllers,
}

/// Contents of `node.json`: the node's addresses and known managers. The file's existence marks the node as a
/// cluster member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// On-disk format version.
    pub format: u32,
    /// ID of this node.
    pub node_id: NodeId,
    /// ID of the node's cluster.
    pub cluster_id: ClusterId,
    /// Listen address for connections from other nodes, or `None` in single-node mode.
    #[serde(default)]
    pub listen: Option<SocketAddr>,
    /// Address advertised to other nodes, as `ip:port`.
    pub advertise: String,
    /// Address of the node's overlay tunnel endpoint.
    pub data_path: String,
    /// Whether the user left the choice of the advertised address to this node, which then chooses again if
    /// it loses that address.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_detected: bool,
    /// Last known managers.
    pub managers: Vec<RemoteManager>,
}

impl Settings {
    /// Format version written by this release.
    pub const FORMAT: u32 = 1;

    /// Returns whether the node is in single-node mode, which no other node can join.
    pub fn is_single_node(&self) -> bool {
        self.listen.is_none()
    }

    /// Returns a member list containing only this node.
    pub fn as_only_member(&self) -> Members {
        Members::from([(self.node_id.clone(), self.advertise.clone())])
    }

    /// Changes the advertised address, and the tunnel endpoint if it was the same.
    pub fn move_to(&mut self, advertise: SocketAddr) {
        if self.data_path == address::host(&self.advertise) {
            self.data_path = advertise.ip().to_string();
        }
        self.advertise = advertise.to_string();
    }

    fn addresses(&self) -> NodeAddresses {
        NodeAddresses {
            advertised: address::host(&self.advertise).to_owned(),
            data_path: self.data_path.clone(),
            stream: if self.is_single_node() { String::new() } else { self.advertise.clone() },
            listen: self.listen,
        }
    }

    /// Returns the address at which this node connects to its own manager.
    fn own_addr(&self) -> ManagerAddr {
        match self.listen {
            Some(listen) => ManagerAddr::Network(address::reachable(listen).to_string()),
            None => ManagerAddr::Host(format!("gantry-swarm-{}", self.node_id)),
        }
    }
}

/// Layout of a node's state directory.
#[derive(Debug, Clone)]
pub struct Layout(pub PathBuf);

impl Layout {
    fn settings(&self) -> PathBuf {
        self.0.join("node.json")
    }

    /// Returns the directory holding the CA certificate, the node certificate and key, and the keystore.
    pub fn certificates(&self) -> PathBuf {
        self.0.join("certificates")
    }

    /// Returns a handle to the manager's store files.
    pub fn store_dir(&self, keystore: &Keystore) -> StoreDir {
        StoreDir::new(self.0.clone(), keystore.clone())
    }

    fn agent(&self) -> PathBuf {
        self.0.join("agent")
    }

    /// Reads the settings, or returns `None` if this node is not in a cluster. Performs blocking I/O.
    pub fn load(&self) -> Result<Option<Settings>> {
        let path = self.settings();
        let operation = || format!("read {}", path.display());
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(Error::from_cause(operation(), &e)),
        };
        format::read(&bytes, Settings::FORMAT).map(Some).map_err(|e| Error::unreadable(operation(), &e))
    }

    /// Writes the settings. Performs blocking I/O.
    pub fn save(&self, settings: &Settings) -> Result<()> {
        let operation = "write the node's settings";
        let bytes = serde_json::to_vec_pretty(settings).map_err(|e| Error::from_cause(operation, &e))?;
        files::make_dir(&self.0)
            .and_then(|()| files::replace(&self.settings(), &bytes))
            .map_err(|e| Error::from_cause(operation, &e))
    }

    /// Deletes all cluster state, starting with the settings file that marks membership. Performs blocking
    /// I/O.
    pub fn wipe(&self) -> Result<()> {
        files::remove(&self.settings(), |path| std::fs::remove_file(path))?;
        store_dir::wipe(&self.0)?;
        for dir in [self.agent(), self.certificates()] {
            files::remove(&dir, |path| std::fs::remove_dir_all(path))?;
        }
        Ok(())
    }
}

/// A node in a cluster. Clones are handles to the same node.
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
}

struct Shared {
    layout: Layout,
    config: ClusterConfig,
    keystore: Keystore,
    settings: Mutex<Settings>,
    credentials: Credentials,
    dialer: Dialer,
    calls: LeaderClient,
    agent: Agent,
    manager: RwLock<Option<Manager>>,
    stream_listener: stream_listener::StreamListener,
    events: broadcast::Sender<ClusterEvent>,
    disk: tokio::sync::Mutex<()>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Node {
    /// Starts the node with the given settings and identity. On manager nodes, the manager starts before the
    /// agent.
    pub fn start(
        config: ClusterConfig,
        settings: Settings,
        identity: NodeIdentity,
        keystore: Keystore,
        events: broadcast::Sender<ClusterEvent>,
    ) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            let layout = Layout(config.state_dir.clone());
            let role = identity.subject.role;
            let credentials =
                Credentials::new(identity).map_err(|e| Error::from_cause("load the node certificate", &e))?;
            let dialer = Dialer::new(credentials.clone(), settings.own_addr());
            let calls = LeaderClient::new(dialer.clone(), settings.managers.clone());
            let manager = match role {
                NodeRole::Manager => {
                    Some(start_manager(&config, &keystore, &settings, &credentials, &dialer, &events).await?)
                }
                NodeRole::Worker => None,
            };
            let agent = Agent::start(AgentConfig {
                dir: layout.agent(),
                keystore: keystore.clone(),
                node_id: settings.node_id.clone(),
                addresses: settings.addresses(),
                credentials: credentials.clone(),
                calls: calls.clone(),
                executor: Arc::clone(&config.executor),
            });
            let agent = match (agent.await, &manager) {
                (Ok(agent), _) => agent,
                (Err(error), Some(manager)) => {
                    manager.shutdown().await;
                    return Err(error);
                }
                (Err(error), None) => return Err(error),
            };
            let shared = Shared {
                layout,
                config,
                keystore,
                settings: Mutex::new(settings),
                credentials,
                dialer,
                calls,
                agent,
                manager: RwLock::new(manager),
                stream_listener: stream_listener::StreamListener::default(),
                events,
                disk: tokio::sync::Mutex::new(()),
                stop: CancellationToken::new(),
                tasks: TaskTracker::new(),
            };
            let node = Self { shared: Arc::new(shared) };
            node.shared.tasks.spawn(gantry_task::boxed(supervisor::run(node.clone())));
            Ok(node)
        })
    }

    /// Returns a copy of the current settings.
    pub fn settings(&self) -> Settings {
        self.shared.settings.lock().clone()
    }

    /// Returns the keystore that encrypts this node's files.
    pub fn keystore(&self) -> &Keystore {
        &self.shared.keystore
    }

    /// Persists the current settings. Writes are serialized, so older settings never overwrite newer ones.
    pub async fn save(&self) -> Result<()> {
        let _writer = self.shared.disk.lock().await;
        let (layout, settings) = (self.shared.layout.clone(), self.settings());
        gantry_task::spawn_blocking(move || layout.save(&settings))
            .await
            .map_err(|e| Error::from_cause("write the node's settings", &e))?
    }

    /// Returns the node's agent.
    pub fn agent(&self) -> &Agent {
        &self.shared.agent
    }

    /// Returns the local manager, or `None` on a worker.
    pub fn manager(&self) -> Option<Manager> {
        self.shared.manager.read().clone()
    }

    fn set_manager(&self, manager: Option<Manager>) {
        *self.shared.manager.write() = manager;
    }

    /// Returns whether this node is a voting store member according to its local state.
    pub fn is_member(&self) -> bool {
        let id = self.settings().node_id;
        self.manager().is_some_and(|manager| {
            manager.store.voters().contains(&id) && manager.store.read().node(&id).is_some()
        })
    }

    /// Asks the leader to make this node a member of the store.
    async fn join_raft(&self, manager: &Manager) -> Result<()> {
        let store = &manager.store;
        let request = JoinRaftRequest {
            addr: self.settings().advertise,
            incarnation: store.embedded().map_or("", |raft| raft.rejoin_guard().incarnation()).to_owned(),
            generation: store.description().generation,
        };
        let asked = self.shared.calls.call(|channel| {
            let request = request.clone();
            async move { ControlClient::new(channel).join_raft(request).await }
        });
        asked.await.map(drop)
    }

    /// Stops the node. It remains part of the cluster, and its containers keep running.
    pub async fn shutdown(&self) {
        self.shared.stop.cancel();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
        self.shared.agent.shutdown().await;
        if let Some(manager) = self.manager() {
            manager.shutdown().await;
        }
    }

    /// Leaves the cluster permanently. Notifying the other nodes is best effort.
    pub async fn leave(&self) -> Result<()> {
        self.shared.stop.cancel();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
        let alone = self.manager().is_some_and(|manager| manager.store.members().len() <= 1);
        if let Some(manager) = self.manager().filter(|_| !alone)
            && let Err(error) = self.leave_raft(&manager).await
        {
            tracing::warn!(%error, "failed to remove this manager from the store's member list. This node is leaving the swarm anyway");
        }
        self.shared.agent.leave(!alone).await;
        if let Some(manager) = self.manager() {
            manager.shutdown().await;
        }
        let layout = self.shared.layout.clone();
        gantry_task::spawn_blocking(move || layout.wipe())
            .await
            .map_err(|e| Error::from_cause("remove the swarm state", &e))?
    }

    async fn leave_raft(&self, manager: &Manager) -> Result<()> {
        let deadline = Instant::now() + Duration::from_secs(8);
        let mut last = Error::no_leader();
        while Instant::now() < deadline {
            let Some(leader) = manager.store.leader() else {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            if leader.node_id == *manager.store.id() {
                manager.store.hand_over().await?;
                tokio::time::sleep(Duration::from_millis(200)).await;
                continue;
            }
            let asked = self
                .shared
                .calls
                .call(|channel| async move { ControlClient::new(channel).leave_raft(Empty {}).await });
            match tokio::time::timeout(Duration::from_secs(5), asked).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) if error.kind != crate::error::ErrorKind::Unavailable => return Err(error),
                Ok(Err(error)) => last = error,
                Err(_) => last = Error::unavailable("timed out waiting for the leader"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Err(last)
    }
}

async fn start_manager(
    config: &ClusterConfig,
    keystore: &Keystore,
    settings: &Settings,
    credentials: &Credentials,
    dialer: &Dialer,
    events: &broadcast::Sender<ClusterEvent>,
) -> Result<Manager> {
    let place = match settings.listen {
        Some(listen) => ManagerAddr::Network(listen.to_string()),
        None => settings.own_addr(),
    };
    let listener = Listener::bind(&place)
        .await
        .map_err(|e| Error::precondition(format!("failed to listen on remote API address {place}: {e}")))?;
    let manager = ManagerConfig {
        store_dir: Layout(config.state_dir.clone()).store_dir(keystore),
        credentials: credentials.clone(),
        dialer: dialer.clone(),
        timing: config.timing.clone(),
        executor: Arc::clone(&config.executor),
        events: events.clone(),
    };
    let manager = Manager::start(manager, listener).await?;
    manager.spawn(leader::run(manager.clone(), config.controllers.clone()));
    Ok(manager)
}
