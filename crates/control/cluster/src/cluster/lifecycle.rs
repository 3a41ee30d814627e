//! Cluster membership lifecycle: open, init, join, leave and shutdown.

use super::{Cluster, Membership, Shared};
use crate::agent::ConnectionState;
use crate::backend::key::StoreKey;
use crate::backend::{Seed, blocking};
use crate::config::{ClusterMode, InitRequest, JoinRequest, LocalNodeState, RemoteManager};
use crate::error::{Error, ErrorKind, Result};
use crate::identity::ca::Authority;
use crate::identity::files::{self, NodeIdentity};
use crate::identity::keystore::{Keystore, KeystoreError, UnlockKey};
use crate::identity::{random, token};
use crate::manager::Manager;
use crate::manager::events::BACKLOG;
use crate::manager::identity::new_node;
use crate::node::{ClusterConfig, Layout, Node, Settings, address, join};
use crate::raft::recovery;
use crate::store::store_dir::Description;
use gantry_model::id::{ClusterId, NetworkId, NodeId};
use gantry_model::node::{ManagerStatus, NodeRole};
use gantry_model::swarm::{Cluster as ClusterObject, SwarmSpec};
use gantry_planner::{ClusterRecord, ClusterSecrets, State, init, validate};
use parking_lot::RwLock;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio_util::sync::CancellationToken;

/// How long a join blocks before it continues in the background.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
/// Delay between attempts to start swarm mode.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// Returns the local node state and an error message, which is empty if the node is healthy.
pub(super) fn condition(node: &Node) -> (LocalNodeState, String) {
    if let Some(reason) = node.manager().and_then(|manager| manager.store.stopped()) {
        return (LocalNodeState::Error, raft_stopped(&reason).message);
    }
    if let Some(trouble) = node.manager().and_then(|manager| manager.store.problem()) {
        return (LocalNodeState::Active, trouble);
    }
    let link = node.agent().link().borrow().clone();
    match link {
        ConnectionState::Up => (LocalNodeState::Active, String::new()),
        ConnectionState::Refused(reason) => (LocalNodeState::Error, reason),
        // A node keeps working without managers.
        ConnectionState::Down(reason) => {
            (LocalNodeState::Active, format!("cannot reach the swarm leader: {reason}"))
        }
        ConnectionState::Never
            if node.manager().is_some_and(|manager| manager.store.read().cluster().is_some()) =>
        {
            (LocalNodeState::Active, String::new())
        }
        ConnectionState::Never => (LocalNodeState::Pending, String::new()),
    }
}

/// Builds the error that requests receive while Raft is stopped on this manager. Until Raft restarts, the
/// manager has stale state and cannot accept writes.
pub(super) fn raft_stopped(reason: &str) -> Error {
    Error::unavailable(format!("Raft stopped on this manager and is being restarted: {reason}"))
}

impl Cluster {
    /// Creates the handle and resumes this node's cluster membership, if any.
    ///
    /// # Errors
    ///
    /// Currently never fails. Startup failures, such as an address that is not configured yet, are retried in
    /// the background and reported by [`Cluster::info`].
    pub async fn open(config: ClusterConfig) -> Result<Self> {
        let layout = Layout(config.state_dir.clone());
        crate::leader::register(&config.controllers);
        let shared = Shared {
            layout,
            membership: RwLock::new(Membership::Outside),
            changing: tokio::sync::Mutex::new(()),
            events: tokio::sync::broadcast::Sender::new(BACKLOG),
            stop: CancellationToken::new(),
            policy: super::rbac::PolicyCache::default(),
            config,
        };
        let cluster = Self { shared: Arc::new(shared), trace: String::new() };
        if let Err(error) = cluster.take_up(None).await {
            cluster.keep_trying(None, error);
        }
        Ok(cluster)
    }

    /// Starts the node if its persisted settings show that it is a cluster member.
    async fn take_up(&self, unlock: Option<UnlockKey>) -> Result<()> {
        let layout = self.shared.layout.clone();
        match blocking(move || layout.load()).await? {
            Some(settings) => self.start(settings, unlock).await,
            None => {
                self.set_membership(Membership::Outside);
                Ok(())
            }
        }
    }

    /// Starts the node from its persisted state. A locked node stays locked if `unlock` is `None`.
    async fn start(&self, settings: Settings, unlock: Option<UnlockKey>) -> Result<()> {
        let dir = self.shared.layout.certificates();
        let opened = blocking(move || Ok(Keystore::open(&dir, unlock.as_ref()))).await?;
        match opened {
            Ok(keystore) => self.start_unlocked(settings, keystore).await,
            Err(KeystoreError::Locked) => {
                tracing::warn!("the swarm is locked on this node; waiting for `docker swarm unlock`");
                self.set_membership(Membership::Locked(settings));
                Ok(())
            }
            // Matches Docker's message.
            Err(KeystoreError::WrongKey) => Err(Error::invalid("invalid key")),
            Err(error @ KeystoreError::Unreadable { .. }) => {
                Err(Error::damaged("open the node's data key", &error))
            }
            Err(error) => Err(Error::from_cause("open the node's data key", &error)),
        }
    }

    pub(super) async fn start_unlocked(&self, settings: Settings, keystore: Keystore) -> Result<()> {
        let (dir, keys) = (self.shared.layout.certificates(), keystore.clone());
        let identity = blocking(move || {
            NodeIdentity::load(&dir, &keys).map_err(|e| Error::damaged("read the node's certificate", &e))
        })
        .await?
        .ok_or_else(|| Error::internal("the node's certificate is missing"))?;
        let (config, events) = (self.shared.config.clone(), self.shared.events.clone());
        let node = Node::start(config, settings, identity, keystore, events).await?;
        self.set_membership(Membership::Inside(node));
        Ok(())
    }

    pub(super) fn keep_trying(&self, unlock: Option<UnlockKey>, error: Error) {
        tracing::error!(%error, "failed to start swarm mode on this node; retrying");
        self.set_membership(Membership::Failing(error.message));
        gantry_task::spawn(self.clone().restart(unlock));
    }

    /// Unlocks and starts a locked node.
    ///
    /// # Errors
    ///
    /// Fails if the node is not in a swarm or not locked, if the key is invalid, or if the node fails to
    /// start.
    pub async fn unlock(&self, key: &str) -> Result<()> {
        let _changing = self.shared.changing.lock().await;
        let settings = match self.membership() {
            Membership::Locked(settings) => settings,
            Membership::Outside | Membership::Joining => return Err(Error::not_in_swarm()),
            Membership::Failing(_) | Membership::Inside(_) => {
                return Err(Error::exists("swarm is not locked"));
            }
        };
        let key = UnlockKey::parse(key).ok_or_else(|| Error::invalid("invalid key"))?;
        let started = self.start(settings, Some(key.clone())).await;
        if let Err(error) = &started
            && error.kind != ErrorKind::InvalidArgument
        {
            self.keep_trying(Some(key), error.clone());
        }
        started
    }

    async fn restart(self, unlock: Option<UnlockKey>) {
        loop {
            tokio::select! {
                () = tokio::time::sleep(RESTART_DELAY) => {}
                () = self.shared.stop.cancelled() => return,
            }
            let _changing = self.shared.changing.lock().await;
            if !matches!(self.membership(), Membership::Failing(_)) {
                return;
            }
            match self.take_up(unlock.clone()).await {
                Ok(()) => return,
                Err(error) => self.set_membership(Membership::Failing(error.message)),
            }
        }
    }

    /// Creates a cluster with this node as its manager. With `force_new_cluster`, keeps the existing state
    /// and drops the other managers.
    ///
    /// # Errors
    ///
    /// Fails if the node is locked or already in a swarm, if the spec, addresses or store options are
    /// invalid, or if the store or manager fails to start.
    pub async fn init(&self, request: InitRequest) -> Result<NodeId> {
        let _changing = self.shared.changing.lock().await;
        match self.membership() {
            Membership::Inside(node)
                if !request.store.is_embedded()
                    && (request.force_new_cluster || node.settings().is_single_node()) =>
            {
                return Err(Error::precondition(
                    "cannot use --store because this node already has swarm state. To change the store: \
                     (1) repeat the command without --store, (2) run `gantry swarm store move`. \
                     Alternatively, run `gantry swarm repair --store`",
                ));
            }
            Membership::Inside(node) if request.force_new_cluster => {
                return self.recover(node, &request).await;
            }
            Membership::Inside(node) if request.reach == ClusterMode::SingleNode => {
                return Ok(node.settings().node_id);
            }
            Membership::Inside(node) if node.settings().is_single_node() => {
                return self.let_others_in(node, &request).await;
            }
            Membership::Outside => {}
            Membership::Locked(_) => return Err(Error::locked()),
            Membership::Inside(_) | Membership::Joining | Membership::Failing(_) => {
                return Err(Error::already_in_swarm());
            }
        }
        let mut spec = validate::swarm_spec(request.spec.clone())?;
        spec.encryption_config.auto_lock_managers |= request.auto_lock_managers;
        let addresses = match request.reach {
            ClusterMode::MultiNode => Addresses::asked(&request)?,
            ClusterMode::SingleNode => Addresses::single_node(),
        };
        let founding = BootstrapData::new(&request, spec, self.shared.config.timing.certificate_validity)?;
        let id = founding.identity.subject.node_id.clone();
        let settings = addresses.settings(&founding.identity);
        let mut store = Description::asked(&request.store, StoreKey::new(&founding.record))?;
        store.check().await?;
        let keystore = self.begin(&settings, &founding.identity).await?;
        if store.etcd.is_some() {
            let seed = Seed::next(&State::default(), settings.as_only_member(), 0);
            store = store.with(&seed);
            let store_dir = self.shared.layout.store_dir(&keystore);
            store_dir.bootstrap(&store, &seed).await?;
            let present = store.clone();
            blocking(move || store_dir.switch(&present)).await?;
        }
        let (config, events) = (self.shared.config.clone(), self.shared.events.clone());
        let node =
            match Node::start(config, settings.clone(), founding.identity.clone(), keystore, events).await {
                Ok(node) => node,
                Err(error) => {
                    store.remove_shared().await;
                    return Err(error);
                }
            };
        match self.bootstrap(&node, founding, &settings).await {
            Ok(()) => {
                self.set_membership(Membership::Inside(node));
                Ok(id)
            }
            Err(error) => {
                node.shutdown().await;
                store.remove_shared().await;
                let layout = self.shared.layout.clone();
                blocking(move || layout.wipe()).await?;
                Err(error)
            }
        }
    }

    /// Commits the first batch of a new cluster. After the commit succeeds, saves the settings that mark this
    /// node as a cluster member.
    async fn bootstrap(&self, node: &Node, founding: BootstrapData, settings: &Settings) -> Result<()> {
        let manager = node.manager().ok_or_else(Error::not_manager)?;
        if let Some(raft) = manager.store.embedded() {
            raft.initialize(&settings.advertise).await?;
        }
        manager.store.wait_leader(JOIN_TIMEOUT).await?;
        let mut first = new_node(settings.node_id.clone(), NodeRole::Manager, founding.request.availability);
        // The ingress network may get its subnet before the node's agent has reported anything.
        first.description.engine.networks = self.shared.config.executor.describe().await.engine.networks;
        first.data_path_addr.clone_from(&settings.data_path);
        let ingress = NetworkId::from_random(
            random().map_err(|e| Error::from_cause("generate the ingress network ID", &e))?,
        );
        manager.store.propose(init::cluster_created(founding.record, first, ingress)).await?;
        let state = manager.store.read();
        for network in state.networks().iter() {
            for warning in validate::network_warnings(&state, &network.network.spec) {
                tracing::warn!("{warning}");
            }
        }
        node.save().await?;
        // Wait so that the node can accept tasks by the user's next command.
        wait_joined(node).await.map_err(|_| {
            Error::unavailable(format!(
                "failed to create the swarm: the local manager did not respond within {} s; see the daemon \
                 log",
                JOIN_TIMEOUT.as_secs()
            ))
        })
    }

    /// Removes files left by a previous cluster, creates a keystore and saves the node identity.
    pub(super) async fn begin(&self, settings: &Settings, identity: &NodeIdentity) -> Result<Keystore> {
        // The old key may be known to another cluster, or shared with a clone of this machine.
        self.shared.config.executor.rotate_data_path_key().await;
        let (layout, identity) = (self.shared.layout.clone(), identity.clone());
        tracing::info!(node = %settings.node_id, cluster = %settings.cluster_id, address = settings.advertise, "joining swarm");
        blocking(move || {
            layout.wipe()?;
            files::make_dir(&layout.0)
                .map_err(KeystoreError::from)
                .and_then(|()| Keystore::open(&layout.certificates(), None))
                .and_then(|keystore| identity.save(&layout.certificates(), &keystore).map(|()| keystore))
                .map_err(|e| Error::from_cause("write the node's certificate", &e))
        })
        .await
    }

    async fn recover(&self, node: Node, request: &InitRequest) -> Result<NodeId> {
        let mut settings = node.settings();
        if node.manager().is_none() {
            return Err(Error::not_manager());
        }
        if settings.is_single_node() {
            return self.let_others_in(node, request).await;
        }
        if request.encrypt {
            return Err(Error::invalid(
                "--encrypt cannot be used with --force-new-cluster, which keeps the cluster's settings",
            ));
        }
        if !request.listen_addr.is_empty() {
            settings.listen = Some(address::listen(&request.listen_addr)?);
        }
        if let Some(listen) = settings.listen.filter(|_| !request.advertise_addr.is_empty()) {
            settings.move_to(address::advertise(&request.advertise_addr, listen, None)?);
            settings.is_detected = false;
        }
        let manager = self.continue_at(&node, settings).await?;
        demote_lost(&manager).await?;
        Ok(manager.store.id().clone())
    }

    /// Restarts the local manager with new addresses, making it the store's only member.
    pub(super) async fn continue_at(&self, node: &Node, settings: Settings) -> Result<Manager> {
        let old = node.manager().ok_or_else(Error::not_manager)?;
        let present = old.store.description().clone();
        // Other managers may be alive. Only a new generation keeps their leader away from this node's log.
        if present.etcd.is_some() || old.peers().iter().any(|peer| peer.node_id != settings.node_id) {
            return self.continue_with(node, settings, &old.store.newest(), present).await;
        }
        let (id, addr) = (settings.node_id.clone(), settings.advertise.clone());
        let rewrite = move || {
            recovery::only_member(
                &old.store_dir.dir(present.generation),
                old.store_dir.keystore(),
                &id,
                &addr,
            )
        };
        self.restart_single_node(node, settings, rewrite).await
    }

    /// Stops the node, calls `change` to modify the node's state files, and restarts the node. After the
    /// restart, the node's list of known managers contains only this node.
    pub(super) async fn restart_single_node(
        &self,
        node: &Node,
        mut settings: Settings,
        change: impl FnOnce() -> Result<()> + Send + 'static,
    ) -> Result<Manager> {
        settings.managers =
            vec![RemoteManager { node_id: settings.node_id.clone(), addr: settings.advertise.clone() }];
        node.shutdown().await;
        self.set_membership(Membership::Failing("swarm mode is restarting on this node".into()));
        let (layout, saved) = (self.shared.layout.clone(), settings.clone());
        let changed = blocking(move || change().and_then(|()| layout.save(&saved))).await;
        // If the change failed, restart with the previous state.
        let settings = if changed.is_ok() { settings } else { node.settings() };
        let started = self.start_unlocked(settings, node.keystore().clone()).await;
        started.inspect_err(|error| self.keep_trying(None, error.clone()))?;
        changed?;
        let manager = self.manager()?;
        manager.store.wait_leader(JOIN_TIMEOUT).await?;
        Ok(manager)
    }

    /// Joins an existing cluster.
    ///
    /// # Errors
    ///
    /// Fails if the node is already in a swarm or has its own services or RBAC records, if an address or the
    /// token is invalid, or if no manager admits it. If the join times out after admission, it continues in
    /// the background.
    pub async fn join(&self, request: JoinRequest) -> Result<()> {
        let _changing = self.shared.changing.lock().await;
        match self.membership() {
            Membership::Outside => {}
            Membership::Inside(node) if node.settings().is_single_node() => self.give_up(&node).await?,
            _ => return Err(Error::already_in_swarm()),
        }
        self.set_membership(Membership::Joining);
        match self.enter(&request).await {
            Ok(node) => {
                self.set_membership(Membership::Inside(node.clone()));
                wait_joined(&node).await
            }
            Err(error) => {
                self.set_membership(Membership::Outside);
                Err(error)
            }
        }
    }

    async fn enter(&self, request: &JoinRequest) -> Result<Node> {
        let listen = address::listen(&request.listen_addr)?;
        let admission = join::admission(request).await?;
        let advertise = address::advertise(&request.advertise_addr, listen, Some(&admission.remote))?;
        let data_path = address::data_path(&request.data_path_addr, advertise)?;
        let is_detected = request.advertise_addr.is_empty() && listen.ip().is_unspecified();
        let listen = address::listen_for(listen, advertise);
        let subject = &admission.identity.subject;
        let settings = Settings {
            format: Settings::FORMAT,
            node_id: subject.node_id.clone(),
            cluster_id: subject.cluster_id.clone(),
            listen: Some(listen),
            advertise: advertise.to_string(),
            data_path,
            is_detected,
            managers: admission.managers,
        };
        let keystore = self.begin(&settings, &admission.identity).await?;
        // Persist the settings before any task can arrive, so the node can recover its tasks after a crash.
        let (layout, saved) = (self.shared.layout.clone(), settings.clone());
        blocking(move || layout.save(&saved)).await?;
        let (config, events) = (self.shared.config.clone(), self.shared.events.clone());
        let started = Node::start(config, settings, admission.identity, keystore, events).await;
        if started.is_err() {
            let layout = self.shared.layout.clone();
            blocking(move || layout.wipe()).await?;
        }
        started
    }

    /// Leaves the cluster.
    ///
    /// # Errors
    ///
    /// Fails if the node is not in a swarm or its files cannot be removed. Without `force`, a manager, a
    /// locked node or a node that failed to start returns [`ErrorKind::Unavailable`] (503), as in Docker.
    pub async fn leave(&self, force: bool) -> Result<()> {
        let _changing = self.shared.changing.lock().await;
        let node = match self.membership() {
            Membership::Inside(node) if !node.settings().is_single_node() => node,
            Membership::Failing(_) | Membership::Locked(_) if force => {
                let layout = self.shared.layout.clone();
                blocking(move || layout.wipe()).await?;
                self.set_membership(Membership::Outside);
                return Ok(());
            }
            Membership::Locked(_) => {
                // Matches Docker's message.
                return Err(Error::unavailable(
                    "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this \
                     message.",
                ));
            }
            Membership::Failing(reason) => {
                return Err(Error::unavailable(format!("{reason}. Use `--force` to leave anyway.")));
            }
            Membership::Outside | Membership::Joining | Membership::Inside(_) => {
                return Err(Error {
                    message: "This node is not part of a swarm".into(),
                    ..Error::not_in_swarm()
                });
            }
        };
        if let Some(manager) = node.manager().filter(|_| !force) {
            return Err(Error::unavailable(leave_warning(&manager)));
        }
        let left = node.leave().await;
        self.set_membership(Membership::Outside);
        left
    }

    /// Stops swarm mode without leaving the cluster. Containers keep running, and the next `open` resumes
    /// membership.
    pub async fn shutdown(&self) {
        self.shared.stop.cancel();
        let _changing = self.shared.changing.lock().await;
        if let Membership::Inside(node) = self.membership() {
            node.shutdown().await;
        }
    }
}

/// The addresses of a new cluster's first node.
pub(super) struct Addresses {
    pub listen: Option<SocketAddr>,
    pub advertise: String,
    pub data_path: String,
    pub is_detected: bool,
}

impl Addresses {
    /// Resolves the addresses in an init request.
    pub fn asked(request: &InitRequest) -> Result<Self> {
        Self::new(&request.listen_addr, &request.advertise_addr, &request.data_path_addr)
    }

    /// Resolves the listen, advertise and data path addresses.
    pub fn new(listen: &str, advertise: &str, data_path: &str) -> Result<Self> {
        let listen = address::listen(listen)?;
        let is_detected = advertise.is_empty() && listen.ip().is_unspecified();
        let advertise = address::advertise(advertise, listen, None)?;
        let data_path = address::data_path(data_path, advertise)?;
        let listen = Some(address::listen_for(listen, advertise));
        Ok(Self { listen, advertise: advertise.to_string(), data_path, is_detected })
    }

    /// Builds settings with these addresses and this node as the only manager.
    pub fn settings(self, identity: &NodeIdentity) -> Settings {
        let node_id = identity.subject.node_id.clone();
        Settings {
            format: Settings::FORMAT,
            managers: vec![RemoteManager { node_id: node_id.clone(), addr: self.advertise.clone() }],
            node_id,
            cluster_id: identity.subject.cluster_id.clone(),
            listen: self.listen,
            advertise: self.advertise,
            data_path: self.data_path,
            is_detected: self.is_detected,
        }
    }

    /// Returns the addresses for single-node mode, which has no network listener.
    pub fn single_node() -> Self {
        let address = Ipv4Addr::LOCALHOST;
        Self {
            listen: None,
            advertise: format!("{address}:0"),
            data_path: address.to_string(),
            is_detected: false,
        }
    }
}

/// Initial data for a new cluster.
struct BootstrapData {
    request: InitRequest,
    record: ClusterRecord,
    identity: NodeIdentity,
}

impl BootstrapData {
    fn new(request: &InitRequest, spec: SwarmSpec, life: Option<Duration>) -> Result<Self> {
        let failed = |e| Error::from_cause("create the swarm CA", &e);
        let now = SystemTime::now();
        let authority = Authority::generate(now).map_err(failed)?;
        let cluster_id = ClusterId::from_random(random().map_err(failed)?);
        let node_id = NodeId::from_random(random().map_err(failed)?);
        let root = authority.root_der().map_err(failed)?;
        let cluster = ClusterObject {
            id: cluster_id,
            spec,
            tls_info: authority.tls_info().map_err(failed)?,
            default_addr_pool: request.default_addr_pool.clone(),
            subnet_size: if request.subnet_size == 0 { 24 } else { request.subnet_size },
            data_path_port: if request.data_path_port == 0 {
                gantry_model::ports::VXLAN.into()
            } else {
                request.data_path_port
            },
            encrypted: request.encrypt,
            ..ClusterObject::default()
        };
        let unlock_key = crate::manager::writes::swarm::unlock_key(&cluster.spec, "", false)?;
        let secrets = ClusterSecrets {
            unlock_key,
            ca_certificate: authority.root_pem.clone(),
            ca_key: authority.key_pem().to_owned(),
            join_tokens: token::generate_pair(&root).map_err(failed)?,
            ..ClusterSecrets::default()
        };
        let record = ClusterRecord { cluster, secrets, moved_to: 0 };
        let identity = NodeIdentity::self_issued(&record, &node_id, life)?;
        Ok(Self { request: request.clone(), record, identity })
    }
}

/// Waits until this node has a session with the leader. If this node is a manager, also waits until the node
/// has joined the store and the cluster lists the node as a manager.
pub(super) async fn wait_joined(node: &Node) -> Result<()> {
    let mut link = node.agent().link();
    let joined = async {
        link.wait_for(|link| *link == ConnectionState::Up).await.ok();
        while node.manager().is_some() && !node.is_member() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        // Wait for the leader to finish updating the node object, or an immediate `node update` would fail as
        // out of sequence. The first volume inventory is one such update. The session repeats a failed
        // report.
        drop(node.agent().report_volumes().await);
        if let Some(manager) = node.manager() {
            let mut applied = manager.store.watch();
            let is_incomplete = || {
                let id = manager.store.id();
                let member = manager.store.members().into_iter().find(|member| member.node_id == *id);
                let is_outdated = |status: &ManagerStatus| member.is_some_and(|it| it.addr != status.addr);
                let state = manager.store.read();
                state
                    .node(id)
                    .is_some_and(|own| own.index == 0 || own.manager_status.as_ref().is_none_or(is_outdated))
            };
            while is_incomplete() && applied.changed().await.is_ok() {}
        }
    };
    if within(JOIN_TIMEOUT, joined).await {
        return Ok(());
    }
    Err(Error::unavailable(
        "Timeout was reached before node joined. The attempt to join the swarm will continue in the background. Use the \
         \"docker info\" command to see the current swarm status of your node.",
    ))
}

async fn within(limit: Duration, work: impl Future<Output = ()>) -> bool {
    tokio::time::timeout(limit, work).await.is_ok()
}

/// Demotes all other managers after a recovery. They can reconnect as workers.
async fn demote_lost(manager: &Manager) -> Result<()> {
    let lost: Vec<NodeId> = {
        let state = manager.store.read();
        let others = state
            .nodes()
            .iter()
            .filter(|node| node.spec.role == NodeRole::Manager && node.id != *manager.store.id());
        others.map(|node| node.id.clone()).collect()
    };
    for id in lost {
        let demoted = manager.change_node(&id, |node| {
            node.spec.role = NodeRole::Worker;
            node.manager_status = None;
            true
        });
        demoted.await?;
    }
    Ok(())
}

fn leave_warning(manager: &Manager) -> String {
    let mut text =
        String::from("You are attempting to leave the swarm on a node that is participating as a manager. ");
    let (all, reachable) = (manager.store.voters().len(), manager.store.reachable().len());
    if manager.store.embedded().is_none() {
        text.push_str("The swarm state remains in etcd. After the last manager leaves, the state can only be read with the key from `gantry swarm store key`. Use `--force` to ignore this message.");
        return text;
    }
    if all <= 1 {
        text.push_str("Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message.");
        return text;
    }
    if manager.store.leads() && !manager.store.can_lose(manager.store.id()) {
        text.push_str(&format!(
            "Removing this node leaves {} managers out of {all}. Without a Raft quorum your swarm will be \
             inaccessible. ",
            reachable.saturating_sub(1)
        ));
    }
    text.push_str(
        "The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. Use `--force` \
         to suppress this message.",
    );
    text
}
