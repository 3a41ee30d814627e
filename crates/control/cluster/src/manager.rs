//! The manager: its store, its gRPC server and the write request handlers ([`writes`]).
//!
//! It runs these background tasks:
//!
//! - The server handles the [`identity`], [`control`], [`dispatcher`], [`images`] and [`tunnels`] services. A
//!   second one, on the store's threads, handles [`raft`].
//! - [`events`] turns store changes into create, update and remove events.
//! - The report writer turns agent reports into proposals.
//! - [`crate::leader`], spawned by [`crate::node`], makes proposals in response to store changes, leadership
//!   changes and timers.
//!
//! Shutdown first cancels the manager's token, which stops connections and loops, and then stops the store.

pub mod control;
pub mod dispatcher;
pub mod events;
pub mod identity;
pub mod images;
pub mod logs;
pub mod raft;
mod reports;
pub mod sessions;
pub mod store_migration;
pub mod store_status;
pub mod tunnels;
pub mod writes;

use crate::assignment::Assignments;
use crate::config::{RemoteManager, Timing};
use crate::error::{Error, ErrorKind, Result};
use crate::executor::{Executor, stream_handler};
use crate::identity::tls::Credentials;
use crate::proto;
use crate::proto::control_client::ControlClient;
use crate::request::{Outcome, Reply, Request};
use crate::rpc::dial::{Callee, Dialer, MAX_MESSAGE_BYTES};
use crate::rpc::listen;
use crate::rpc::socket::Listener;
use crate::rpc::status::{error_of, is_transport, never_connected};
use crate::store::Store;
use crate::store::store_dir::StoreDir;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use gantry_model::id::NodeId;
use gantry_model::node::NodeState;
use gantry_planner::State;
use gantry_planner::history::AlertReport;
use reports::Reports;
use sessions::Sessions;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;
use tonic::transport::Channel;

/// Timeout for a follower to apply a write that the leader acknowledged.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a forwarded request waits for a leader that keeps its leadership.
const SLOW_LEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the leader waits for a reconnecting agent.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of alerts of one node that the history and the channels get.
pub const MAX_ALERT_REPORTS: usize = 100;

/// A client, and the leader that it talks to.
type LeaderConnection = (RemoteManager, ControlClient<Channel>);

/// A running manager. Clones are handles to the same manager.
#[derive(Clone)]
pub struct Manager {
    /// The replicated store.
    pub store: Store,
    /// The store's on-disk directory.
    pub store_dir: StoreDir,
    /// Connections to other nodes.
    pub dialer: Dialer,
    /// Agent sessions, used only while this node is the leader.
    pub sessions: Arc<Sessions>,
    /// Computes the per-node assignments.
    pub assignments: Arc<Assignments>,
    /// Knows which nodes have which images, while this node is the leader.
    pub images: Arc<images::ImageTracker>,
    /// Timeouts and intervals.
    pub timing: Timing,
    /// The local node's executor.
    pub executor: Arc<dyn Executor>,
    /// The latest alerts of each node, until a controller takes them.
    pub alerts: Arc<parking_lot::Mutex<BTreeMap<NodeId, Vec<AlertReport>>>>,
    /// Writer for agent reports.
    reports: Reports,
    /// Pending requests for nodes to open a tunnel to this manager.
    invitations: Arc<tunnels::Invitations>,
    /// Serializes user writes.
    writes: Arc<Mutex<()>>,
    /// Serializes scheduling and reservations.
    capacity: Arc<Mutex<()>>,
    /// Serializes store membership changes.
    membership: Arc<Mutex<()>>,
    /// Held while building a session message for a node.
    dispatch_lock: Arc<Mutex<()>>,
    /// Held while a node is given its name, by the hash of its hostname. A single lock would let only one
    /// node join at a time.
    naming: Arc<[Mutex<()>; 32]>,
    /// The connection on which reads are confirmed with the leader. A write gets a new connection instead, so
    /// that it can be retried if the leader is gone.
    read_client: Arc<parking_lot::Mutex<Option<LeaderConnection>>>,
    events: tokio::sync::broadcast::Sender<events::ClusterEvent>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

/// Configuration for starting a manager.
pub struct ManagerConfig {
    /// The store's on-disk directory.
    pub store_dir: StoreDir,
    /// TLS credentials for the server.
    pub credentials: Credentials,
    /// Connections to other nodes.
    pub dialer: Dialer,
    /// Timeouts and intervals.
    pub timing: Timing,
    /// The local node's executor, which takes the streams of other nodes.
    pub executor: Arc<dyn Executor>,
    /// Channel on which cluster events are published.
    pub events: tokio::sync::broadcast::Sender<events::ClusterEvent>,
}

impl Manager {
    /// Starts the store and the server on a socket that is already bound.
    pub fn start(config: ManagerConfig, listener: Listener) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            let id = config.credentials.current().identity.subject.node_id.clone();
            let (dialer, timing) = (config.dialer.clone(), config.timing.clone());
            let store = Store::open(&config.store_dir, id, dialer, timing).await?;
            let reported_to = store.clone();
            let (reports, writer) = Reports::new(Arc::new(move |changes| {
                let store = reported_to.clone();
                Box::pin(async move { store.propose(changes).await.map(drop) })
            }));
            let manager = Self {
                store,
                reports,
                store_dir: config.store_dir,
                dialer: config.dialer,
                sessions: Arc::new(Sessions::default()),
                assignments: Arc::default(),
                images: Arc::default(),
                alerts: Arc::default(),
                timing: config.timing,
                executor: Arc::clone(&config.executor),
                invitations: Arc::default(),
                writes: Arc::default(),
                capacity: Arc::default(),
                membership: Arc::default(),
                dispatch_lock: Arc::default(),
                naming: Arc::default(),
                read_client: Arc::default(),
                events: config.events,
                stop: CancellationToken::new(),
                tasks: TaskTracker::new(),
            };
            manager.tasks.spawn(gantry_task::boxed(manager.clone().serve(
                listener,
                config.credentials,
                config.executor,
            )));
            manager.tasks.spawn(gantry_task::boxed(manager.stopped().run_until_cancelled_owned(writer)));
            manager.tasks.spawn(gantry_task::boxed(events::run(manager.clone(), manager.events.clone())));
            Ok(manager)
        })
    }

    /// Spawns a task that [`Manager::shutdown`] waits for. The task must exit when [`Manager::stopped`] is
    /// canceled.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(gantry_task::boxed(task));
    }

    /// Returns a token that is canceled when the manager stops.
    pub fn stopped(&self) -> CancellationToken {
        self.stop.clone()
    }

    async fn serve(self, listener: Listener, credentials: Credentials, executor: Arc<dyn Executor>) {
        let (incoming, accepting) =
            listen::accept(listener, credentials, stream_handler(&executor), self.stop.clone());
        // `shutdown` must wait for the listener to close, because the next manager immediately binds the same
        // address.
        self.spawn(accepting);
        let identity =
            proto::identity_server::IdentityServer::new(identity::IdentityService::new(self.clone()));
        let raft = proto::raft_server::RaftServer::new(raft::RaftService::new(self.clone()))
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let control = proto::control_server::ControlServer::new(control::ControlService::new(self.clone()))
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let dispatcher =
            proto::dispatcher_server::DispatcherServer::new(dispatcher::DispatcherService::new(self.clone()))
                .max_decoding_message_size(MAX_MESSAGE_BYTES)
                .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let server = || {
            tonic::transport::Server::builder()
                .http2_keepalive_interval(Some(Duration::from_secs(5)))
                .http2_keepalive_timeout(Some(Duration::from_secs(5)))
        };
        let adopted =
            incoming.raft.map(listen::Connection::adopted).filter(|it| std::future::ready(it.is_ok()));
        let raft = server()
            .add_service(raft)
            .serve_with_incoming_shutdown(adopted, self.stopped().cancelled_owned());
        let raft = self.store.spawn(raft);
        let served = server()
            .add_service(identity)
            .add_service(control)
            .add_service(dispatcher)
            .add_service(proto::images_server::ImagesServer::new(images::ImagesService(self.clone())))
            .add_service(proto::tunnels_server::TunnelsServer::new(tunnels::TunnelsService::new(
                self.clone(),
            )))
            .serve_with_incoming_shutdown(
                incoming.other.map(Ok::<_, std::io::Error>),
                self.stopped().cancelled_owned(),
            )
            .await;
        if let Err(error) = served.and(raft.await.unwrap_or(Ok(()))) {
            tracing::error!(error = %crate::error::chain(&error), "the manager's gRPC server failed");
        }
    }

    /// Stops every part of the manager. The agent keeps running.
    pub async fn shutdown(&self) {
        self.stop.cancel();
        self.store.shutdown().await;
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Executes a write on the leader, forwarding it if necessary, and waits until the result is visible
    /// locally.
    pub fn write(&self, request: Request) -> BoxFuture<'_, Result<Reply>> {
        Box::pin(async move {
            let deadline = Instant::now() + self.store.leader_timeout();
            loop {
                match self.try_write(&request, deadline).await {
                    Ok(outcome) => {
                        let reply = outcome.reply?;
                        self.store.wait_applied(outcome.index, CATCH_UP_TIMEOUT).await?;
                        return Ok(reply);
                    }
                    Err(ForwardError::Final(error)) => return Err(self.store.explain(error)),
                    Err(ForwardError::Retryable) if Instant::now() >= deadline => {
                        return Err(self.store.explain(Error::no_leader()));
                    }
                    Err(ForwardError::Retryable) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        })
    }

    /// Waits until this node has applied every write that any manager acknowledged before this call.
    ///
    /// Also succeeds if the cluster has no quorum. No new writes can be acknowledged in that case, so the
    /// local state is the best available.
    pub fn catch_up(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let begun = Instant::now();
            loop {
                let Err(error) = self.write(Request::Read).await else { return Ok(()) };
                // A store whose state was moved has a complete copy up to the move.
                let is_hopeless = self.store.leader_timeout().is_zero() || self.store.moved_to().is_some();
                if error.kind != ErrorKind::Unavailable || is_hopeless {
                    tracing::debug!(%error, "failed to catch up with the leader, so this manager is using its local state, which may be out of date");
                    return Ok(());
                }
                if begun.elapsed() > CATCH_UP_TIMEOUT {
                    return Err(error);
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        })
    }

    /// Calls [`Manager::catch_up`] and returns the state.
    pub async fn current_state(&self) -> Result<Arc<State>> {
        self.catch_up().await?;
        let state = Some(self.store.read()).filter(|state| state.cluster().is_some());
        state.ok_or_else(|| self.store.explain(Error::no_leader()))
    }

    async fn try_write(&self, request: &Request, deadline: Instant) -> Result<Outcome, ForwardError> {
        let left = deadline.saturating_duration_since(Instant::now());
        let leader = self.store.wait_leader(left).await.map_err(ForwardError::Final)?;
        if leader.node_id == *self.store.id() {
            return self.execute(request.clone()).await.map_err(ForwardError::Final);
        }
        let is_read = matches!(request, Request::Read);
        let known = self.read_client.lock().clone().filter(|(other, _)| is_read && *other == leader);
        let mut client =
            known.map_or_else(|| self.control_of(&leader), |(_, it)| Ok(it)).map_err(ForwardError::Final)?;
        if is_read {
            // Concurrent reads must not each begin a handshake.
            *self.read_client.lock() = Some((leader.clone(), client.clone()));
        }
        let data = serde_json::to_vec(request)
            .map_err(|e| ForwardError::Final(Error::from_cause("forward the request", &e)))?;
        let limit = request.timeout(self.timing.write_timeout);
        let (mut call, begun) = (pin!(client.execute(proto::Payload { data })), Instant::now());
        // A leader that this manager still hears from is only slow. Giving up would leave a write's outcome
        // unknown, and a read's retry would add a TLS handshake to the leader's load.
        let answer = loop {
            match tokio::time::timeout(limit, &mut call).await {
                Err(_) if self.store.leader().as_ref() == Some(&leader) => {
                    if begun.elapsed() >= SLOW_LEADER_TIMEOUT {
                        break Ok(Err(Status::deadline_exceeded(format!(
                            "timeout after {SLOW_LEADER_TIMEOUT:?}"
                        ))));
                    }
                }
                answer => break answer,
            }
        };
        if is_read && !matches!(answer, Ok(Ok(_))) {
            *self.read_client.lock() = None;
        }
        match answer {
            Ok(Ok(reply)) => crate::json::from_slice(&reply.into_inner().data)
                .map_err(|e| ForwardError::Final(Error::from_cause("decode the leader's response", &e))),
            Ok(Err(status)) => Err(ForwardError::from_status(&status)),
            Err(_) => Err(ForwardError::Final(Error::no_leader())),
        }
    }

    /// Returns a control client for another manager.
    fn control_of(&self, other: &RemoteManager) -> Result<ControlClient<Channel>> {
        let channel = self.dialer.channel(&other.addr, &Callee::Node(other.node_id.clone()));
        let channel = channel.map_err(|e| Error::from_cause(format!("reach manager {}", other.addr), &e))?;
        Ok(ControlClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES))
    }

    /// Executes a write locally. Fails unless this node is the leader.
    pub async fn execute(&self, request: Request) -> Result<Outcome> {
        if !self.store.leads() {
            return Err(Error::no_leader());
        }
        let reply = writes::execute(self, request).await;
        // Keep availability errors out of the reply, because a retry on another leader may succeed.
        if let Err(error) = &reply
            && error.kind == ErrorKind::Unavailable
        {
            return Err(error.clone());
        }
        let index = *self.store.watch().borrow();
        Ok(Outcome { index, reply })
    }

    /// Acquires the lock that serializes user writes, so that no other user write can run between validating
    /// a request and proposing its changes.
    pub async fn exclusive(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.writes).lock_owned().await
    }

    /// Acquires the lock for assigning the capacity of nodes. Take it before [`Self::exclusive`].
    pub async fn capacity(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.capacity).lock_owned().await
    }

    /// Acquires the lock that serializes store membership changes.
    pub async fn membership(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.membership).lock_owned().await
    }

    /// Waits a short time for every node in `nodes` to have a session. Skips nodes that are down. A healthy
    /// node can briefly lack a session, because its agent reconnects after an election or a change to the
    /// node description.
    async fn await_sessions(&self, nodes: Vec<NodeId>) {
        let all = async {
            for id in &nodes {
                if self.store.read().node(id).is_some_and(|node| node.status.state != NodeState::Down) {
                    self.sessions.until_open(id).await;
                }
            }
        };
        let _late = tokio::time::timeout(RECONNECT_TIMEOUT, all).await;
    }

    /// Returns an error if `node` was removed from the cluster. TLS alone does not reject a removed node,
    /// because the node's certificate stays valid until its expiry date.
    fn check_not_revoked(&self, node: &NodeId) -> Result<()> {
        if self.is_revoked(node) {
            return Err(Error::denied(format!("Permission denied: node {node} was removed from this swarm")));
        }
        Ok(())
    }

    /// Returns whether a node's certificate was revoked by removing the node from the cluster.
    pub fn is_revoked(&self, node: &NodeId) -> bool {
        self.store.read().is_revoked(node)
    }

    /// Builds the gRPC error for a request that needs the leader but reached a different manager. If the
    /// leader is known, the error includes the leader's address.
    pub fn not_leading(&self) -> Status {
        let leader = self.store.leader().filter(|leader| leader.node_id != *self.store.id());
        // The caller may be unauthenticated, so do not reveal etcd addresses.
        let error = match self.store.problem() {
            Some(_) => Error::unavailable(
                "The swarm does not have a leader: waiting for etcd. Run `docker info` on a manager for \
                 details",
            ),
            None => Error::no_leader(),
        };
        crate::rpc::status::refusal(error, leader)
    }
}

/// Why a forwarded write did not succeed.
enum ForwardError {
    /// The write was not executed and can be retried on another leader.
    Retryable,
    /// The error is returned to the user without a retry.
    Final(Error),
}

impl ForwardError {
    fn from_status(status: &Status) -> Self {
        let (error, _) = error_of(status);
        if !is_transport(status) {
            // A former leader rejects the request before executing it.
            return if error.kind == ErrorKind::Unavailable { Self::Retryable } else { Self::Final(error) };
        }
        // The connection was never established (refused, absent, or lost during the handshake), so the write
        // cannot have run.
        if never_connected(status) {
            return Self::Retryable;
        }
        let text = error.message;
        Self::Final(Error::unavailable(format!(
            "rpc error: code = Unavailable desc = the leader stopped responding; the change may or may not \
             have been applied: {text}"
        )))
    }
}
