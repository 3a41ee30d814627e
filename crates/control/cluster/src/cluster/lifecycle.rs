//! The life cycle of this node's part in a cluster: open, init, join, leave, shutdown.

use super::{Cluster, Membership, Shared};
use crate::agent::ConnectionState;
use crate::backend::key::StoreKey;
use crate::backend::{Seed, blocking};
use crate::config::{ClusterMode, InitRequest, JoinRequest, LocalNodeState, RemoteManager};
use crate::error::{Error, ErrorKind, Result};
use crate::identity::ca::{self, Authority};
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
use gantry_model::node::NodeRole;
use gantry_model::swarm::{Cluster as ClusterObject, SwarmSpec};
use gantry_planner::{ClusterRecord, ClusterSecrets, State, init, validate};
use parking_lot::RwLock;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio_util::sync::CancellationToken;

/// How long a join keeps the user waiting before it continues in the background.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause before another attempt to start the node's part in the cluster.
const RESTART_DELAY: Duration = Duration::from_secs(2);
/// Lifetime of the first certificate, until the cluster's own settings are known.
const INITIAL_CERT_LIFETIME: Duration = Duration::from_secs(90 * 24 * 3600);

/// The state of this node, and its problem if there is one.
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
            (LocalNodeState::Active, format!("no leader of the swarm is heard: {reason}"))
        }
        ConnectionState::Never
            if node.manager().is_some_and(|manager| manager.store.read().cluster().is_some()) =>
        {
            (LocalNodeState::Active, String::new())
        }
        ConnectionState::Never => (LocalNodeState::Pending, String::new()),
    }
}

/// This manager's copy of the state is old, and nothing can be written.
pub(super) fn raft_stopped(reason: &str) -> Error {
    Error::unavailable(format!(
        "this manager's part in Raft has stopped, and is started again until it runs: {reason}"
    ))
}

impl Cluster {
    /// Starts this node's part in its cluster, if it has one. If that fails (because an address does not
    /// exist yet, for example), it is tried again in the background, and `info` says why.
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

    /// Starts this node's part in its cluster, if its files say that it is in one.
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

    /// Starts with the data on disk. Without the unlock key, a locked node waits for it.
    async fn start(&self, settings: Settings, unlock: Option<UnlockKey>) -> Result<()> {
        let dir = self.shared.layout.certificates();
        let opened = blocking(move || Ok(Keystore::open(&dir, unlock.as_ref()))).await?;
        match opened {
            Ok(keystore) => self.start_unlocked(settings, keystore).await,
            Err(KeystoreError::Locked) => {
                tracing::warn!("this node's part in the swarm is locked: it waits for `docker swarm unlock`");
                self.set_membership(Membership::Locked(settings));
                Ok(())
            }
            // The message is Docker's.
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
        tracing::error!(%error, "this node's part in the swarm does not start; trying again");
        self.set_membership(Membership::Failing(error.message));
        gantry_task::spawn(self.clone().restart(unlock));
    }

    /// Unlocks a locked node.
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

    /// Makes a new cluster with this node as its manager. With `force_new_cluster`, continues the old one
    /// without its lost managers.
    pub async fn init(&self, request: InitRequest) -> Result<NodeId> {
        let _changing = self.shared.changing.lock().await;
        match self.membership() {
            Membership::Inside(node)
                if !request.store.is_embedded()
                    && (request.force_new_cluster || node.settings().is_single_node()) =>
            {
                return Err(Error::precondition(
                    "this node has a state already, so --store does not apply: leave it out and then run `gantry swarm store \
                     move`, or run `gantry swarm repair --store`",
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

    /// Writes the first batch. Only when it is committed do the settings say that this node is part of a
    /// cluster.
    async fn bootstrap(&self, node: &Node, founding: BootstrapData, settings: &Settings) -> Result<()> {
        let manager = node.manager().ok_or_else(Error::not_manager)?;
        if let Some(raft) = manager.store.embedded() {
            raft.initialize(&settings.advertise).await?;
        }
        manager.store.wait_leader(JOIN_TIMEOUT).await?;
        let first = new_node(settings.node_id.clone(), NodeRole::Manager, founding.request.availability);
        let ingress =
            NetworkId::from_random(random().map_err(|e| Error::from_cause("make the ingress network", &e))?);
        manager.store.propose(init::cluster_created(founding.record, first, ingress)).await?;
        node.save().await?;
        // So the user's next command finds a node that accepts tasks.
        wait_joined(node).await.map_err(|_| {
            Error::unavailable(format!(
                "no swarm was made: this node's own manager did not answer within {} s; the daemon's log says why",
                JOIN_TIMEOUT.as_secs()
            ))
        })
    }

    /// Removes files that an earlier cluster left, makes a vault, and writes the identity.
    pub(super) async fn begin(&self, settings: &Settings, identity: &NodeIdentity) -> Result<Keystore> {
        let (layout, identity) = (self.shared.layout.clone(), identity.clone());
        tracing::info!(node = %settings.node_id, cluster = %settings.cluster_id, address = settings.advertise, "entering a swarm");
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
        if !request.listen_addr.is_empty() {
            settings.listen = Some(address::listen(&request.listen_addr)?);
        }
        if let Some(listen) = settings.listen.filter(|_| !request.advertise_addr.is_empty()) {
            settings.advertise = address::advertise(&request.advertise_addr, listen, None)?.to_string();
        }
        let manager = self.continue_at(&node, settings).await?;
        demote_lost(&manager).await?;
        Ok(manager.store.id().clone())
    }

    /// Starts this node's manager again with other addresses, as the only member of its cluster.
    pub(super) async fn continue_at(&self, node: &Node, settings: Settings) -> Result<Manager> {
        let old = node.manager().ok_or_else(Error::not_manager)?;
        let present = old.store.description().clone();
        if present.etcd.is_some() {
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

    /// Stops this node's part, changes its files, and starts it as the only manager that it knows.
    pub(super) async fn restart_single_node(
        &self,
        node: &Node,
        mut settings: Settings,
        change: impl FnOnce() -> Result<()> + Send + 'static,
    ) -> Result<Manager> {
        settings.managers =
            vec![RemoteManager { node_id: settings.node_id.clone(), addr: settings.advertise.clone() }];
        node.shutdown().await;
        self.set_membership(Membership::Failing("this node's part in the swarm starts again".into()));
        let (layout, saved) = (self.shared.layout.clone(), settings.clone());
        let changed = blocking(move || change().and_then(|()| layout.save(&saved))).await;
        // Even if the change failed, the node starts again with its old state.
        let settings = if changed.is_ok() { settings } else { node.settings() };
        let started = self.start_unlocked(settings, node.keystore().clone()).await;
        started.inspect_err(|error| self.keep_trying(None, error.clone()))?;
        changed?;
        let manager = self.manager()?;
        manager.store.wait_leader(JOIN_TIMEOUT).await?;
        Ok(manager)
    }

    /// Joins an existing cluster.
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
        let listen = address::listen_for(listen, advertise);
        let subject = &admission.identity.subject;
        let settings = Settings {
            format: Settings::FORMAT,
            node_id: subject.node_id.clone(),
            cluster_id: subject.cluster_id.clone(),
            listen: Some(listen),
            advertise: advertise.to_string(),
            data_path,
            managers: admission.managers,
        };
        let keystore = self.begin(&settings, &admission.identity).await?;
        // The settings are written before the first task can arrive, so that the node still finds its tasks
        // after a crash.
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

    /// Leaves the cluster. A manager leaves only if it is forced. Docker answers a refusal with "not
    /// available" (503).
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
                // The message is Docker's.
                return Err(Error::unavailable(
                    "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.",
                ));
            }
            Membership::Failing(reason) => {
                return Err(Error::unavailable(format!("{reason}. Use `--force` to leave all the same.")));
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

    /// Stops this node's part without leaving the cluster. The containers keep running, and the next `open`
    /// continues.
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
}

impl Addresses {
    /// Those that the user asks for.
    pub fn asked(request: &InitRequest) -> Result<Self> {
        Self::new(&request.listen_addr, &request.advertise_addr, &request.data_path_addr)
    }

    /// The same from the three texts of such a request.
    pub fn new(listen: &str, advertise: &str, data_path: &str) -> Result<Self> {
        let listen = address::listen(listen)?;
        let advertise = address::advertise(advertise, listen, None)?;
        let data_path = address::data_path(data_path, advertise)?;
        let listen = Some(address::listen_for(listen, advertise));
        Ok(Self { listen, advertise: advertise.to_string(), data_path })
    }

    /// The settings of a node with these addresses that knows no other manager.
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
        }
    }

    /// Those of a node that nobody reaches.
    fn single_node() -> Self {
        let address = Ipv4Addr::LOCALHOST;
        Self { listen: None, advertise: format!("{address}:0"), data_path: address.to_string() }
    }
}

/// The first data of a new cluster.
struct BootstrapData {
    request: InitRequest,
    record: ClusterRecord,
    identity: NodeIdentity,
}

impl BootstrapData {
    fn new(request: &InitRequest, spec: SwarmSpec, life: Option<Duration>) -> Result<Self> {
        let failed = |e| Error::from_cause("make the swarm's certificate authority", &e);
        let now = SystemTime::now();
        let authority = Authority::generate(now).map_err(failed)?;
        let cluster_id = ClusterId::from_random(random().map_err(failed)?);
        let node_id = NodeId::from_random(random().map_err(failed)?);
        let identity = first_identity(&authority, &node_id, &cluster_id, life)?;
        let root = authority.root_der().map_err(failed)?;
        let cluster = ClusterObject {
            id: cluster_id,
            spec,
            tls_info: authority.tls_info().map_err(failed)?,
            default_addr_pool: request.default_addr_pool.clone(),
            subnet_size: if request.subnet_size == 0 { 24 } else { request.subnet_size },
            data_path_port: if request.data_path_port == 0 { 4789 } else { request.data_path_port },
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
        Ok(Self { request: request.clone(), record: ClusterRecord { cluster, secrets }, identity })
    }
}

/// Key and certificate of a manager that has nobody to ask for them.
pub(super) fn first_identity(
    authority: &Authority,
    node: &NodeId,
    cluster: &ClusterId,
    life: Option<Duration>,
) -> Result<NodeIdentity> {
    let failed = |e| Error::from_cause("make this node's certificate", &e);
    let (key_pem, csr_pem) = ca::request().map_err(failed)?;
    let (now, life) = (SystemTime::now(), life.unwrap_or(INITIAL_CERT_LIFETIME));
    let certificate =
        authority.sign(&csr_pem, node, NodeRole::Manager, cluster, now, life).map_err(failed)?;
    NodeIdentity::new(authority.root_pem.clone(), certificate, key_pem).map_err(failed)
}

/// Waits until this node has a session with the leader and, if it is a manager, is a member of Raft and is listed
/// as a manager.
pub(super) async fn wait_joined(node: &Node) -> Result<()> {
    let mut link = node.agent().link();
    let joined = async {
        link.wait_for(|link| *link == ConnectionState::Up).await.ok();
        while node.manager().is_some() && !node.is_member() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        // The leader still completes the node's record. A `node update` that read it before would be out of sequence.
        if let Some(manager) = node.manager() {
            let mut applied = manager.store.watch();
            let is_incomplete = || {
                let state = manager.store.read();
                state
                    .node(manager.store.id())
                    .is_some_and(|own| own.index == 0 || own.manager_status.is_none())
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

/// After a recovery the other managers are no longer managers. They may come back as workers.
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
        text.push_str("The state stays in etcd. Without a manager, only the key of `gantry swarm store key` reads it. Use `--force` to ignore this message.");
        return text;
    }
    if all <= 1 {
        text.push_str("Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message.");
        return text;
    }
    if manager.store.leads() && !manager.store.can_lose(manager.store.id()) {
        text.push_str(&format!(
            "Removing this node leaves {} managers out of {all}. Without a Raft quorum your swarm will be inaccessible. ",
            reachable.saturating_sub(1)
        ));
    }
    text.push_str(
        "The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. Use `--force` \
         to suppress this message.",
    );
    text
}
