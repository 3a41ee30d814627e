//! The agent runs the tasks that the managers assign to this node. It continues to do so when it cannot reach
//! a manager.
//!
//! | task | woken by | publishes |
//! |---|---|---|
//! | session ([`session`]) | the leader's messages, heartbeat timer, reports | assignments, the desired role, reports and volumes to the leader |
//! | worker ([`worker`]) | assignments | overlay state, moves of volumes, goals of runners, the tasks that were applied |
//! | networks ([`networks`]) | assignments | the index of the last assignment whose networks exist here |
//! | runner, one for each task ([`runner`]) | its goal, its container | reports |
//! | sweeper ([`logs`]) | a timer | nothing; it removes the logs of runs that have left the history |
//! | keeper ([`disk`]) | assignments, reports | the agent's file, from which it starts again |

pub mod disk;
mod heartbeat;
pub mod lease;
pub mod logs;
pub mod networks;
pub mod reports;
pub mod runner;
pub mod session;
pub mod tunnel;
mod volumes;
pub mod worker;

use crate::error::{Error, ErrorKind, Result};
use crate::executor::Executor;
use crate::identity::keystore::Keystore;
use crate::identity::tls::Credentials;
use crate::manager::dispatcher::AttachCall;
use crate::proto::dispatcher_client::DispatcherClient;
use crate::proto::{Empty, Payload};
use crate::request::{AttachRequest, Attachment, Reply};
use crate::rpc::leader::LeaderClient;
use gantry_model::id::{NetworkId, NodeId, ReportedContainerId, TaskId};
use gantry_model::node::NodeRole;
use gantry_model::task::{Goal, Task};
use gantry_model::task_volume::Inventory;
use gantry_planner::Assignment;
use reports::Reports;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a container waits until it has joined a network.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(15);
/// For how long, and how often, the request is repeated while there is no leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// What an agent needs to start.
pub struct AgentConfig {
    /// Folder of the agent's file.
    pub dir: PathBuf,
    /// Seals the content of that folder.
    pub keystore: Keystore,
    /// This node.
    pub node_id: NodeId,
    /// The address at which other nodes reach this one.
    pub addr: String,
    /// The address of its tunnel endpoint.
    pub data_path_addr: String,
    /// The address at which it accepts streams from other nodes.
    pub stream_addr: String,
    /// Its certificate, for those streams.
    pub credentials: Credentials,
    /// The CA's certificate, for the node's description.
    pub root_pem: String,
    /// Calls to the managers.
    pub calls: LeaderClient,
    /// Runs the tasks.
    pub executor: Arc<dyn Executor>,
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
    /// Index of the last assignment that the worker follows, and of the last one whose networks exist here.
    followed: watch::Sender<u64>,
    networked: watch::Sender<u64>,
    /// On all nodes, the networks match the store's state at this index.
    settled: watch::Sender<u64>,
    lease: lease::Lease,
    role: watch::Sender<Option<NodeRole>>,
    link: watch::Sender<ConnectionState>,
    reports: Arc<Reports>,
    /// The inventory that the managers have.
    reported_volumes: tokio::sync::Mutex<Option<Inventory>>,
    disk: Arc<tokio::sync::Mutex<disk::Disk>>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

/// An assignment as it arrived.
#[derive(Debug, Clone)]
pub struct ReceivedAssignment {
    /// The assignment.
    pub assignment: Assignment,
    /// Index of the state that it was made from; 0 if it comes from the agent's file.
    pub index: u64,
}

/// Whether the agent is connected to the managers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum ConnectionState {
    /// Not yet since its start.
    #[default]
    Never,
    /// It is connected.
    Up,
    /// It is not connected, for this reason.
    Down(String),
    /// The managers do not accept this node, for this reason.
    Refused(String),
}

impl Agent {
    /// Starts the agent with the data on disk, without waiting for a manager.
    pub async fn start(config: AgentConfig) -> Result<Self> {
        let (dir, keystore) = (config.dir.clone(), config.keystore.clone());
        let saved = gantry_task::spawn_blocking(move || disk::load(&dir, &keystore))
            .await
            .map_err(|e| Error::from_cause("read the agent's file", &e))??;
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
            link: watch::Sender::default(),
            reports: Arc::new(Reports::new(saved.map(|saved| saved.statuses).unwrap_or_default())),
            reported_volumes: tokio::sync::Mutex::default(),
            disk: Arc::default(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            config,
        };
        let agent = Self { shared: Arc::new(shared) };
        let tasks = &agent.shared.tasks;
        tasks.spawn(gantry_task::boxed(worker::run(agent.clone())));
        tasks.spawn(gantry_task::boxed(networks::run(agent.clone())));
        tasks.spawn(gantry_task::boxed(disk::keep(agent.clone())));
        tasks.spawn(gantry_task::boxed(logs::sweep(agent.clone())));
        tasks.spawn(gantry_task::boxed(session::run(agent.clone())));
        Ok(agent)
    }

    /// The role that the managers want for this node, once they have said so.
    pub fn wanted_role(&self) -> watch::Receiver<Option<NodeRole>> {
        self.shared.role.subscribe()
    }

    /// Writes the assignment and the observed statuses to disk.
    pub async fn save(&self) -> Result<()> {
        disk::save(self).await
    }

    /// Whether the agent is connected to the managers.
    pub fn link(&self) -> watch::Receiver<ConnectionState> {
        self.shared.link.subscribe()
    }

    /// The last assignment, also from before a restart.
    pub fn assignment(&self) -> watch::Receiver<Option<Arc<ReceivedAssignment>>> {
        self.shared.assignment.subscribe()
    }

    /// Managers that this node knows.
    pub fn calls(&self) -> &LeaderClient {
        &self.shared.config.calls
    }

    /// The attachments of this node's containers to cluster networks, without those that are being removed.
    pub fn attachments(&self) -> Vec<Attachment> {
        let received = self.shared.assignment.borrow().clone();
        let Some(assignment) = received.as_ref().map(|received| &received.assignment) else {
            return Vec::new();
        };
        let networks = assignment.overlay.as_ref().map_or(&[][..], |overlay| &overlay.networks);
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

    /// Stops the agent for good, and removes its tasks and networks. Tells the leader if it can.
    pub async fn leave(&self, tell: bool) {
        if tell {
            let told = self
                .calls()
                .call(|channel| async move { DispatcherClient::new(channel).leave(Empty {}).await });
            match tokio::time::timeout(Duration::from_secs(3), told).await {
                // In this time the other nodes stop sending requests here, before the tasks end.
                Ok(Ok(_)) => tokio::time::sleep(runner::MIN_DRAIN_DELAY).await,
                _ => tracing::warn!("no manager could be told that this node leaves the swarm"),
            }
        }
        self.shutdown().await;
        worker::clear(&self.shared.config).await;
    }

    /// Attaches a container to a cluster network. Returns once the network exists on this node.
    pub async fn attach(&self, request: AttachRequest) -> Result<Attachment> {
        let names = request.names.clone();
        let container_id = request.container_id.clone();
        let reply = self.attach_call(&AttachCall::Attach(request)).await?;
        let Reply::Attached { task, network } = reply else {
            return Err(Error::internal("the leader answered something else than an attachment"));
        };
        let mut applied = self.shared.applied.subscribe();
        let arrived = async { applied.wait_for(|tasks| tasks.contains(&task.id)).await.is_ok() };
        let here = tokio::time::timeout(ATTACH_TIMEOUT, arrived).await.unwrap_or(false);
        if !here {
            self.detach(task.id.clone()).await.ok();
            return Err(Error::unavailable(format!(
                "network {} was not made on this node in time: no assignment of the leader arrived",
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
        let data = serde_json::to_vec(call).map_err(|e| Error::from_cause("ask for a network", &e))?;
        let begun = Instant::now();
        let ask = async || loop {
            let asked = self.calls().call(|channel| {
                let data = data.clone();
                async move { DispatcherClient::new(channel).attach(Payload { data }).await }
            });
            match asked.await {
                // The managers may be electing a leader. A repeated request for the same container returns
                // the same attachment.
                Err(error) if error.kind == ErrorKind::Unavailable && begun.elapsed() < ELECTION_TIMEOUT => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                other => return other,
            }
        };
        let reply = tokio::time::timeout(ATTACH_TIMEOUT, ask()).await.map_err(|_| Error::no_leader())??;
        crate::json::from_slice(&reply.into_inner().data)
            .map_err(|e| Error::from_cause("read the leader's answer", &e))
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
