//! The agent runs the tasks assigned to this node, and keeps running them while the managers are unreachable.
//!
//! It consists of these background tasks:
//!
//! - [`session`]: wakes on leader messages, the heartbeat timer and status reports. Publishes assignments and
//!   the desired role locally, and sends statuses and the volume inventory to the leader.
//! - [`worker`]: wakes on assignments. Publishes overlay state, volume moves, runner goals and the set of
//!   applied tasks.
//! - [`networks`]: wakes on assignments. Publishes the index of the latest assignment whose networks are set
//!   up on this node.
//! - [`runner`] (one per task): wakes on goal changes and container events. Publishes status reports.
//! - [`logs`]: periodically removes the logs of runs that were pruned from the history.
//! - [`disk`]: persists assignments and statuses so that the agent can resume after a restart.

mod cluster_volumes;
pub mod disk;
mod heartbeat;
mod images;
pub mod lease;
pub mod logs;
pub mod networks;
pub mod reports;
pub mod runner;
pub mod session;
pub mod tunnel;
mod volumes;
pub mod worker;

pub use volumes::VolumeLocations;

use crate::error::{Error, ErrorKind, Result};
use crate::executor::{Executor, TrackerClient};
use crate::identity::keystore::Keystore;
use crate::identity::tls::Credentials;
use crate::manager::dispatcher::AttachCall;
use crate::proto::dispatcher_client::DispatcherClient;
use crate::proto::{Empty, Payload};
use crate::request::{AttachRequest, Attachment, Reply};
use crate::rpc::leader::LeaderClient;
use crate::rpc::stream::StreamDialer;
use gantry_model::id::{NetworkId, NodeId, ReportedContainerId, TaskId};
use gantry_model::node::{NodeRole, TlsInfo};
use gantry_model::task::{Goal, Task};
use gantry_model::task_volume::{Inventory, VolumeSizes};
use gantry_model::team::Claims;
use gantry_planner::Assignment;
use reports::Reports;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Timeout for attaching a container to a network.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(15);
/// How long an attach request is retried while there is no leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Configuration for starting an agent.
pub struct AgentConfig {
    /// Directory containing the agent's state files.
    pub dir: PathBuf,
    /// Keystore that encrypts the files in `dir`.
    pub keystore: Keystore,
    /// ID of this node.
    pub node_id: NodeId,
    /// The addresses that the agent reports at first.
    pub addresses: NodeAddresses,
    /// TLS credentials for node-to-node streams.
    pub credentials: Credentials,
    /// Client for RPCs to the leader.
    pub calls: LeaderClient,
    /// Executor that runs the tasks.
    pub executor: Arc<dyn Executor>,
}

/// The addresses that a node reports to the managers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddresses {
    /// IP address advertised to other nodes.
    pub advertised: String,
    /// IP address of the node's overlay tunnel endpoint.
    pub data_path: String,
    /// Address (`IP:PORT`) on which the node accepts streams from other nodes. Empty in single-node mode.
    pub stream: String,
    /// Local address of the cluster port. `None` in single-node mode.
    pub listen: Option<std::net::SocketAddr>,
}

/// A running agent. Clones are handles to the same agent.
#[derive(Clone)]
pub struct Agent {
    shared: Arc<Shared>,
}

struct Shared {
    config: AgentConfig,
    assignment: watch::Sender<Option<Arc<ReceivedAssignment>>>,
    applied: watch::Sender<BTreeSet<TaskId>>,
    /// Store index of the latest assignment that the worker has applied.
    followed: watch::Sender<u64>,
    /// Tracks the progress of network setup. After this node has set up the networks of an assignment, holds
    /// that assignment's store index.
    networked: watch::Sender<u64>,
    /// Store index up to which all nodes have applied network changes.
    settled: watch::Sender<u64>,
    lease: lease::Lease,
    role: watch::Sender<Option<NodeRole>>,
    /// The trust root and issuer that the managers want this node to have, if known.
    wanted_tls: watch::Sender<Option<TlsInfo>>,
    /// Also signaled when another part of the node's description has changed.
    addresses: watch::Sender<NodeAddresses>,
    link: watch::Sender<ConnectionState>,
    reports: Arc<Reports>,
    streams: StreamDialer,
    tracker: TrackerClient,
    /// Signaled when the image tracker has a new request.
    image_request: tokio::sync::Notify,
    /// Volume inventory last reported to the managers.
    reported_volumes: tokio::sync::Mutex<Option<(Inventory, VolumeSizes, Claims)>>,
    disk: Arc<tokio::sync::Mutex<disk::Disk>>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

/// An assignment together with its store index.
#[derive(Debug, Clone)]
pub struct ReceivedAssignment {
    /// Tasks and related objects assigned to this node.
    pub assignment: Assignment,
    /// Store index at which the leader computed the assignment. The index is 0 if the agent loaded the
    /// assignment from disk.
    pub index: u64,
}

/// State of the agent's connection to the managers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum ConnectionState {
    /// The agent has not connected since it started.
    #[default]
    Never,
    /// The agent has a session with the leader.
    Up,
    /// The agent is disconnected for the given reason.
    Down(String),
    /// The managers rejected this node for the given reason.
    Refused(String),
}

impl Agent {
    /// Starts the agent from its persisted state, without waiting for a manager.
    pub async fn start(config: AgentConfig) -> Result<Self> {
        let (dir, keystore) = (config.dir.clone(), config.keystore.clone());
        let saved = gantry_task::spawn_blocking(move || disk::load(&dir, &keystore))
            .await
            .map_err(|e| Error::from_cause("read the agent state file", &e))??;
        let streams = StreamDialer::new(config.credentials.clone(), config.calls.clone());
        let shared = Shared {
            assignment: watch::Sender::new(saved.as_ref().map(|saved| {
                Arc::new(ReceivedAssignment { assignment: saved.assignment.clone(), index: 0 })
            })),
            applied: watch::Sender::default(),
            followed: watch::Sender::default(),
            networked: watch::Sender::default(),
            settled: watch::Sender::default(),
            lease: lease::Lease::default(),
            role: watch::Sender::default(),
            wanted_tls: watch::Sender::default(),
            addresses: watch::Sender::new(config.addresses.clone()),
            link: watch::Sender::default(),
            reports: Arc::new(Reports::new(saved.map(|saved| saved.statuses).unwrap_or_default())),
            tracker: TrackerClient::new(streams.clone(), config.calls.clone()),
            streams,
            image_request: tokio::sync::Notify::new(),
            reported_volumes: tokio::sync::Mutex::default(),
            disk: Arc::default(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            config,
        };
        let agent = Self { shared: Arc::new(shared) };
        agent.shared.config.executor.set_image_tracker(Some(agent.tracker().clone()));
        let tasks = &agent.shared.tasks;
        tasks.spawn(gantry_task::boxed(images::run(agent.clone())));
        tasks.spawn(gantry_task::boxed(worker::run(agent.clone())));
        tasks.spawn(gantry_task::boxed(networks::run(agent.clone())));
        tasks.spawn(gantry_task::boxed(disk::keep(agent.clone())));
        tasks.spawn(gantry_task::boxed(logs::sweep(agent.clone())));
        tasks.spawn(gantry_task::boxed(session::run(agent.clone())));
        Ok(agent)
    }

    /// Returns the dialer for streams to other nodes.
    pub(crate) fn streams(&self) -> &StreamDialer {
        &self.shared.streams
    }

    /// Returns the client of the leader's image tracker.
    pub fn tracker(&self) -> &TrackerClient {
        &self.shared.tracker
    }

    /// Subscribes to this node's desired role, which is `None` until the managers send it.
    pub fn wanted_role(&self) -> watch::Receiver<Option<NodeRole>> {
        self.shared.role.subscribe()
    }

    /// Returns whether the managers have asked for another trust root or issuer than `own` since the last
    /// call. They ask again in each session.
    pub fn take_tls_request(&self, own: &TlsInfo) -> bool {
        self.shared.wanted_tls.send_replace(None).is_some_and(|wanted| wanted != *own)
    }

    /// Reports the node's current description to the managers at once, with these addresses.
    pub fn report_description(&self, addresses: NodeAddresses) {
        self.shared.addresses.send_replace(addresses);
    }

    /// Writes the assignment and the observed statuses to disk.
    pub async fn save(&self) -> Result<()> {
        disk::save(self).await
    }

    /// Subscribes to the state of the connection to the managers.
    pub fn link(&self) -> watch::Receiver<ConnectionState> {
        self.shared.link.subscribe()
    }

    /// Subscribes to the latest assignment. After a restart, the first value may be the assignment loaded
    /// from disk.
    pub fn assignment(&self) -> watch::Receiver<Option<Arc<ReceivedAssignment>>> {
        self.shared.assignment.subscribe()
    }

    /// Returns the client for RPCs to the leader.
    pub fn calls(&self) -> &LeaderClient {
        &self.shared.config.calls
    }

    /// Returns the cluster network attachments of local containers, excluding those being removed.
    pub fn attachments(&self) -> Vec<Attachment> {
        let received = self.shared.assignment.borrow().clone();
        let Some(assignment) = received.as_ref().map(|received| &received.assignment) else {
            return Vec::new();
        };
        let networks = &assignment.overlay_networks;
        let held =
            assignment.tasks.iter().filter(|task| Goal::from_desired_state(task.desired_state) < Goal::Stop);
        let place = |task: &gantry_model::shared::Shared<Task>| {
            let spec = task.spec.network_attachment_spec.clone()?;
            let id = &task.networks_attachments.first()?.network_id;
            let name = networks.iter().find(|network| network.id == *id).map(|n| n.name.as_str());
            Some(attachment(task, id, name.unwrap_or_default(), spec.container_id, spec.names))
        };
        held.filter_map(place).collect()
    }

    /// Stops the agent. The containers keep running.
    pub async fn shutdown(&self) {
        self.shared.stop.cancel();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }

    /// Stops the agent permanently and removes its tasks and networks. If `tell` is set, first tries to
    /// notify the leader that this node is leaving.
    pub async fn leave(&self, tell: bool) {
        // A running agent would open a new session, which makes the node ready again.
        self.shutdown().await;
        if tell {
            let told = self
                .calls()
                .call(|channel| async move { DispatcherClient::new(channel).leave(Empty {}).await });
            match tokio::time::timeout(Duration::from_secs(3), told).await {
                // Give other nodes time to stop routing traffic here before the tasks stop.
                Ok(Ok(_)) => tokio::time::sleep(runner::MIN_DRAIN_DELAY).await,
                _ => tracing::warn!("failed to notify a manager that this node is leaving the swarm"),
            }
        }
        worker::clear(&self.shared.config).await;
    }

    /// Attaches a container to a cluster network. Returns once the network exists on this node.
    pub async fn attach(&self, request: AttachRequest) -> Result<Attachment> {
        let names = request.names.clone();
        let container_id = request.container_id.clone();
        let reply = self.attach_call(&AttachCall::Attach(request)).await?;
        let Reply::Attached { task, network } = reply else {
            return Err(Error::internal("unexpected response from the leader to a network attach request"));
        };
        let mut applied = self.shared.applied.subscribe();
        let arrived = async { applied.wait_for(|tasks| tasks.contains(&task.id)).await.is_ok() };
        let here = tokio::time::timeout(ATTACH_TIMEOUT, arrived).await.unwrap_or(false);
        if !here {
            self.detach(task.id.clone()).await.ok();
            return Err(Error::unavailable(format!(
                "timed out creating network {} on this node because the leader did not send the network \
                 assignment in time",
                network.spec.name
            )));
        }
        Ok(attachment(&task, &network.id, &network.spec.name, container_id, names))
    }

    /// Detaches a container from a cluster network.
    pub async fn detach(&self, task: TaskId) -> Result<()> {
        self.attach_call(&AttachCall::Detach(task)).await.map(drop)
    }

    async fn attach_call(&self, call: &AttachCall) -> Result<Reply> {
        let data = serde_json::to_vec(call)
            .map_err(|e| Error::from_cause("encode the network attachment request", &e))?;
        let begun = Instant::now();
        let ask = async || loop {
            let asked = self.calls().call(|channel| {
                let data = data.clone();
                async move { DispatcherClient::new(channel).attach(Payload { data }).await }
            });
            match asked.await {
                // An election may be in progress. Retrying is safe because the request is idempotent per
                // container.
                Err(error) if error.kind == ErrorKind::Unavailable && begun.elapsed() < ELECTION_TIMEOUT => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                other => return other,
            }
        };
        let reply = tokio::time::timeout(ATTACH_TIMEOUT, ask()).await.map_err(|_| Error::no_leader())??;
        crate::json::from_slice(&reply.into_inner().data)
            .map_err(|e| Error::from_cause("decode the leader's response", &e))
    }
}

fn attachment(
    task: &Task,
    id: &NetworkId,
    name: &str,
    container_id: ReportedContainerId,
    names: Vec<String>,
) -> Attachment {
    Attachment {
        task: task.id.clone(),
        network_id: id.clone(),
        network_name: name.to_owned(),
        container_id,
        addresses: task.networks_attachments.first().map(|place| place.addresses.clone()).unwrap_or_default(),
        names,
    }
}
