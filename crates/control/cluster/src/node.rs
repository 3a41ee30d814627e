//! A node that is part of a cluster: its files, its certificate, its agent and, while it is a manager, its
//! manager.
//!
//! The supervisor makes role and certificate match the node's specification:
//!
//! ```text
//! worker ──(role wanted: manager) certificate ─► Raft and server start ─► leader adds it─► manager
//! manager ─(role wanted: worker) leader removes it from Raft ─► certificate ─► Raft and server stop, files go ─► worker
//! ```

pub mod address;
#[cfg(test)]
mod compat;
mod generation_watch;
pub mod join;
mod stream_listener;
mod supervisor;

use crate::agent::{Agent, AgentConfig};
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

/// The settings with which the daemon opens the cluster.
#[derive(Clone)]
pub struct ClusterConfig {
    /// Folder for identity, Raft log and the last assignment. It is created with mode 0700 if it is missing.
    pub state_dir: PathBuf,
    /// Runs the tasks.
    pub executor: Arc<dyn Executor>,
    /// Timeouts and intervals.
    pub timing: Timing,
    /// Controllers to run on the leader, in addition to those that every cluster has.
    pub controllers: crate::controller::Controllers,
}

/// The node's addresses, and the managers that it knows: `node.json`. While this file exists, the node is
/// part of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Version of the format.
    pub format: u32,
    /// Id of this node.
    pub node_id: NodeId,
    /// Id of its cluster.
    pub cluster_id: ClusterId,
    /// The address at which it listens while it is a manager. `None`: this node is a cluster of its own, which no
    /// other node can join.
    #[serde(default)]
    pub listen: Option<SocketAddr>,
    /// The address at which others reach it: `ip:port`.
    pub advertise: String,
    /// The address of its tunnel endpoint.
    pub data_path: String,
    /// The managers that it knows.
    pub managers: Vec<RemoteManager>,
}

impl Settings {
    /// The format that this program writes.
    pub const FORMAT: u32 = 1;

    /// Whether this node is a cluster of its own, which no other node can join.
    pub fn is_single_node(&self) -> bool {
        self.listen.is_none()
    }

    /// The members of a store that begins with this node alone.
    pub fn as_only_member(&self) -> Members {
        Members::from([(self.node_id.clone(), self.advertise.clone())])
    }

    /// Where its manager accepts connections, as this node itself reaches it.
    fn own_addr(&self) -> ManagerAddr {
        match self.listen {
            Some(listen) => ManagerAddr::Network(address::reachable(listen).to_string()),
            None => ManagerAddr::Host(format!("gantry-swarm-{}", self.node_id)),
        }
    }
}

/// Folders and files of a node.
#[derive(Debug, Clone)]
pub struct Layout(pub PathBuf);

impl Layout {
    fn settings(&self) -> PathBuf {
        self.0.join("node.json")
    }

    /// Folder of the CA's certificate, the node's certificate and key, and the data key that seals them.
    pub fn certificates(&self) -> PathBuf {
        self.0.join("certificates")
    }

    /// The files of a manager's stores.
    pub fn store_dir(&self, keystore: &Keystore) -> StoreDir {
        StoreDir::new(self.0.clone(), keystore.clone())
    }

    fn agent(&self) -> PathBuf {
        self.0.join("agent")
    }

    /// Reads the settings, if this node is part of a cluster. Blocks.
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

    /// Writes the settings. Blocks.
    pub fn save(&self, settings: &Settings) -> Result<()> {
        let operation = "write the node's settings";
        let bytes = serde_json::to_vec_pretty(settings).map_err(|e| Error::from_cause(operation, &e))?;
        files::make_dir(&self.0)
            .and_then(|()| files::replace(&self.settings(), &bytes))
            .map_err(|e| Error::from_cause(operation, &e))
    }

    /// Forgets the cluster: first the file which says that the node is part of one, then the rest. Blocks.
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
    /// Starts the node with its settings and identity: first the manager, if it is one, then the agent.
    pub fn start(
        config: ClusterConfig,
        settings: Settings,
        identity: NodeIdentity,
        keystore: Keystore,
        events: broadcast::Sender<ClusterEvent>,
    ) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            let layout = Layout(config.state_dir.clone());
            let (role, root_pem) = (identity.subject.role, identity.root_pem.clone());
            let credentials = Credentials::new(identity)
                .map_err(|e| Error::from_cause("use the node's certificate", &e))?;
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
                addr: address::host(&settings.advertise).to_owned(),
                data_path_addr: settings.data_path.clone(),
                stream_addr: if settings.is_single_node() {
                    String::new()
                } else {
                    settings.advertise.clone()
                },
                credentials: credentials.clone(),
                root_pem,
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

    /// The present settings.
    pub fn settings(&self) -> Settings {
        self.shared.settings.lock().clone()
    }

    /// The vault that seals this node's files.
    pub fn keystore(&self) -> &Keystore {
        &self.shared.keystore
    }

    /// Writes the present settings. Only one writer runs at a time, so the newest settings are written last.
    pub async fn save(&self) -> Result<()> {
        let _writer = self.shared.disk.lock().await;
        let (layout, settings) = (self.shared.layout.clone(), self.settings());
        gantry_task::spawn_blocking(move || layout.save(&settings))
            .await
            .map_err(|e| Error::from_cause("write the node's settings", &e))?
    }

    /// The agent.
    pub fn agent(&self) -> &Agent {
        &self.shared.agent
    }

    /// The manager, while this node is one.
    pub fn manager(&self) -> Option<Manager> {
        self.shared.manager.read().clone()
    }

    fn set_manager(&self, manager: Option<Manager>) {
        *self.shared.manager.write() = manager;
    }

    /// Whether this node is a member of the store, as far as it knows.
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

    /// Leaves the cluster for good. It tells the other nodes if it can, but leaves in any case.
    pub async fn leave(&self) -> Result<()> {
        self.shared.stop.cancel();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
        let alone = self.manager().is_some_and(|manager| manager.store.members().len() <= 1);
        if let Some(manager) = self.manager().filter(|_| !alone)
            && let Err(error) = self.leave_raft(&manager).await
        {
            tracing::warn!(%error, "this manager leaves without the others' consent");
        }
        self.shared.agent.leave(!alone).await;
        if let Some(manager) = self.manager() {
            manager.shutdown().await;
        }
        let layout = self.shared.layout.clone();
        gantry_task::spawn_blocking(move || layout.wipe())
            .await
            .map_err(|e| Error::from_cause("forget the swarm", &e))?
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
                Err(_) => last = Error::unavailable("the leader does not answer"),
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
