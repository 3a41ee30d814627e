//! The interface through which the cluster runs tasks on a node. `gantry-executor` implements it on top of
//! the engine.
//!
//! The agent owns the task lifecycle. It obtains one [`TaskController`] per assigned task and drives it:
//!
//! ```text
//! adopt ─► prepare ─► (desired state ≥ running) start ─► wait ─► complete | failed
//!             │                                    │        │
//!             └ rejected                           └ failed └ desired state > running: stop ─► shutdown
//! remove: when the task is no longer assigned, or its desired state is remove
//! ```
//!
//! A task's `prepare`, `start` and `wait` are never called concurrently. The agent may drop their futures,
//! for example to stop a task during an image pull, and then calls `stop` or `remove`. Any method may be
//! called again after a daemon restart.

mod move_client;
mod tracker_client;

pub use crate::rpc::stream::NodeStream;
pub use gantry_model::container::LogOptions;
pub use move_client::MoveClient;
pub use tracker_client::TrackerClient;

use crate::error::{Error, Result};
use crate::rpc::stream::StreamHandler;
use gantry_model::backup::ArchiveAssignment;
use gantry_model::cluster_volume::{CsiArguments, CsiOperation, CsiOutcome};
use gantry_model::http_ingress::{HttpIngressService, application};
use gantry_model::id::{NodeId, ServiceId, TaskId};
use gantry_model::image_transfer::Transfer;
use gantry_model::ingress_config::IngressConfig;
use gantry_model::job::RunId;
use gantry_model::load::ServiceLoad;
use gantry_model::member::HealthReport;
use gantry_model::network::Network;
use gantry_model::node::{Connectivity, NodeDescription};
use gantry_model::overlay::{OverlayState, Transport};
use gantry_model::secret::{Config, Secret};
use gantry_model::service::ContainerSpec;
use gantry_model::shared::Shared;
use gantry_model::task::ClosedPorts;
use gantry_model::task::TaskCondition;
use gantry_model::task::{Task, TaskContainerStatus, TaskState};
use gantry_model::task_volume::{Inventory, VolumeSizes};
use gantry_model::team::Claims;
use gantry_model::volume_move::MoveAssignment;
use gantry_model::volume_standby::StandbyAssignment;
use gantry_planner::Assignment;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;
use tokio::net::UnixStream;
use tokio::sync::watch;

pub use tonic::async_trait;

/// Runs tasks and sets up networks on the local node on behalf of the cluster.
#[async_trait]
pub trait Executor: Send + Sync + 'static {
    /// Returns the node's hostname, platform, resources, engine information and labels. Called for every
    /// session with the leader. The agent fills in `tls_info`.
    async fn describe(&self) -> NodeDescription;

    /// Records the desired state of the node's cluster networks.
    ///
    /// The agent passes the full state on every change. The agent waits for this method to return before it
    /// prepares tasks that depend on the change. Implementations should therefore only record the state here,
    /// and apply the state in [`Executor::follow_overlay`]. When the node leaves the cluster, the agent
    /// passes a state with no networks and no routing mesh.
    async fn learn_overlay(&self, overlay: OverlayState);

    /// Reconciles the node with the overlay state last passed to [`Executor::learn_overlay`]. A call may run
    /// concurrently with task startup, but two calls never overlap.
    async fn follow_overlay(&self) -> Result<(), TaskError>;

    /// Records which cluster networks this node must create locally for its tasks. The agent calls this
    /// method whenever the list changes, before preparing the tasks. If a network is no longer listed, the
    /// executor removes the network once nothing uses it.
    async fn learn_networks(&self, networks: &[Network]);

    /// Records the HTTP ingress configuration. The agent calls this method whenever the configuration
    /// changes. The next call to [`Executor::follow_overlay`] applies the configuration.
    async fn learn_http_ingress(&self, _update: HttpIngressUpdate) {}

    /// Gives the node's containers and volumes to the teams that their applications have been transferred to.
    /// The agent calls this method with all transfers, in order, before it prepares tasks. It is idempotent.
    async fn apply_transfers(&self, _transfers: &[gantry_model::team::Transfer]) -> Result<(), TaskError> {
        Ok(())
    }

    /// Returns a controller for `task`. Does not create a container or any other resource.
    fn controller(&self, task: TaskContext) -> Arc<dyn TaskController>;

    /// Sets the client through which the node exchanges images. Called before the first task is prepared, and
    /// with `None` when the node leaves the cluster.
    fn set_image_tracker(&self, _tracker: Option<TrackerClient>) {}

    /// Subscribes to changes of [`Executor::images`], and to the start and end of transfers. With `None`, the
    /// node reports nothing to the tracker.
    fn watch_images(&self) -> Option<watch::Receiver<()>> {
        None
    }

    /// Returns the [keys](gantry_model::image_transfer) of the node's images.
    fn images(&self) -> BTreeSet<String> {
        BTreeSet::new()
    }

    /// Returns the images that the node is receiving.
    fn image_transfers(&self) -> Vec<Transfer> {
        Vec::new()
    }

    /// Pulls a spec's images as for a task. The future may be dropped.
    async fn ensure_images(&self, _spec: &ContainerSpec) -> Result<(), TaskError> {
        Ok(())
    }

    /// Serves this node's API on a connection tunneled through a manager.
    async fn serve_api(&self, _client: UnixStream) {}

    /// Handles a stream opened by another node. Must not block.
    ///
    /// The service that receives the stream must authorize the peer. The peer has a valid certificate, but it
    /// may have been removed from the cluster.
    fn serve_stream(&self, _stream: NodeStream) {}

    /// Applies the volume moves assigned to this node, and cleans up after moves that are no longer assigned.
    ///
    /// The agent calls this method for a new assignment before starting that assignment's tasks. If the call
    /// fails, the agent retries. The agent skips the call for an assignment loaded from disk.
    async fn follow_volume_moves(
        &self,
        _moves: &[MoveAssignment],
        _client: &MoveClient,
    ) -> Result<(), TaskError> {
        Ok(())
    }

    /// Starts this node's work on standby copies in the background, and deletes the copies that are no longer
    /// assigned. The agent skips the call for an assignment loaded from disk.
    fn follow_standbys(&self, _standbys: &[StandbyAssignment], _client: &MoveClient) {}

    /// Records the archives of this node's services, and serves those on S3. The agent calls this method
    /// before it prepares tasks.
    fn follow_archives(&self, _archives: &[ArchiveAssignment]) {}

    /// Sets standby copies aside, and unmounts cluster volumes. Called when the node leaves the cluster.
    async fn abandon_volumes(&self) {}

    /// Carries out an operation on a cluster volume. Calls for the same volume never overlap.
    async fn call_csi_driver(
        &self,
        _operation: &CsiOperation,
        _arguments: CsiArguments,
    ) -> Result<CsiOutcome, TaskError> {
        Err(Error::unavailable("cluster volumes are not supported on this node").into())
    }

    /// Removes the containers of all tasks that are not listed in `tasks`. The agent calls this method once
    /// at startup. When the node leaves the cluster, the agent calls this method again with an empty list.
    async fn retain(&self, tasks: &[TaskId]);

    /// Streams the logs of a current or past task on this node.
    async fn logs(&self, task: &Task, options: &LogOptions) -> Result<LogStream, TaskError>;

    /// Returns the state of the data paths to other nodes. Called for every heartbeat.
    fn connectivity(&self) -> Connectivity;

    /// Replaces the key that encrypts the data path. Called when the node joins a cluster or renews its
    /// certificate.
    async fn rotate_data_path_key(&self) {}

    /// Returns the request load and resource usage of autoscaled services. Called for every heartbeat.
    async fn loads(&self) -> Vec<ServiceLoad> {
        Vec::new()
    }

    /// Fetches the current value of a custom autoscaling metric from `address`. Called on the leader.
    async fn fetch_metric(&self, address: &str) -> Result<f64, TaskError> {
        Err(Error::unavailable(format!(
            "cannot fetch {address}: custom metrics are not supported on this node"
        ))
        .into())
    }

    /// Sends a JSON document to a webhook.
    async fn send_webhook(&self, _address: &str, _document: String) -> Result<(), TaskError> {
        Err(Error::unavailable("webhooks are not supported on this node").into())
    }

    /// Allows singleton tasks to run until the given deadline. The executor must ensure that the tasks stop
    /// by the deadline, even if the daemon has crashed.
    ///
    /// # Errors
    ///
    /// Fails if the deadline cannot be enforced. The default implementation always fails.
    fn extend_lease(&self, _until: Instant) -> Result<(), TaskError> {
        Err(Error::unavailable("leases are not supported on this node").into())
    }

    /// Returns the inventory of this node's named volumes.
    async fn volumes(&self) -> Inventory {
        Inventory::new()
    }

    /// Returns the disk space that this node's volumes reserve.
    async fn volume_sizes(&self) -> VolumeSizes {
        VolumeSizes::new()
    }

    /// Returns the names and ports that each team's standalone containers have on this node.
    fn claims(&self) -> Claims {
        Claims::new()
    }

    /// Returns the job runs whose logs are still stored on this node even though their tasks were removed.
    async fn logged_runs(&self) -> Vec<RunId> {
        Vec::new()
    }

    /// Removes the logs of the given job runs.
    async fn forget_runs(&self, _runs: Vec<RunId>) {}

    /// Subscribes to a counter that signals waiting requests. The counter changes when an incoming request
    /// has to wait for a task to start, for example because the service is scaled to zero. On each change,
    /// the agent sends a heartbeat immediately.
    fn waiting(&self) -> Option<watch::Receiver<u64>> {
        None
    }

    /// Returns the nodes that are completely unresponsive, even at the kernel level. Called several times per
    /// second.
    fn silent_nodes(&self) -> Vec<NodeId>;
}

/// Returns a handler that passes incoming streams to `executor`.
pub(crate) fn stream_handler(executor: &Arc<dyn Executor>) -> StreamHandler {
    let executor = Arc::clone(executor);
    Arc::new(move |stream: NodeStream| executor.serve_stream(stream))
}

/// Waits for the counter from [`Executor::waiting`] to change. A change means that an incoming request needs
/// a task to start. If the channel is `None` or closed, waits forever.
pub(crate) async fn next_waiting(news: &mut Option<watch::Receiver<u64>>) {
    let has_news = match news {
        Some(news) => news.changed().await.is_ok(),
        None => false,
    };
    if !has_news {
        std::future::pending::<()>().await;
    }
}

/// HTTP ingress configuration for this node's reverse proxy.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HttpIngressUpdate {
    /// Services to route requests to.
    pub services: Vec<Shared<HttpIngressService>>,
    /// The cluster's ingress configuration.
    pub config: Shared<IngressConfig>,
    /// The TCP host ports of the node's tasks, each with the task's application.
    pub host_ports: Vec<(u16, String)>,
    /// TLS certificates and their private keys.
    pub certificates: Vec<Shared<Secret>>,
    /// ACME challenge responses.
    pub challenges: Vec<Shared<Config>>,
}

impl HttpIngressUpdate {
    /// Extracts the HTTP ingress configuration from an assignment.
    pub(crate) fn from_assignment(assignment: &Assignment) -> Self {
        let shared = &assignment.shared;
        if !shared.needs_router() {
            return Self::default();
        }
        let tasks = assignment.tasks.iter().filter(|task| task.desired_state <= TaskState::Running);
        let host_ports = tasks.flat_map(|task| {
            let tcp = task.host_ports.iter().filter(|port| port.protocol == Transport::Tcp);
            tcp.map(|port| (port.published_port, application(&task.service_labels).to_owned()))
        });
        Self {
            services: shared.http_ingress.to_vec(),
            config: shared.ingress_config.clone().unwrap_or_default(),
            host_ports: host_ports.collect(),
            certificates: shared.certificates.to_vec(),
            challenges: shared.challenges.to_vec(),
        }
    }
}

/// A task and the data needed to run it.
#[derive(Debug, Clone)]
pub struct TaskContext {
    /// The task, including its spec, addresses and host ports.
    pub task: Shared<Task>,
    /// This node's ID, for template expansion.
    pub node_id: NodeId,
    /// This node's hostname, for template expansion.
    pub hostname: String,
    /// The secrets that the task refers to.
    pub secrets: Vec<Secret>,
    /// The configs that the task refers to.
    pub configs: Vec<Config>,
}

/// Runs one task. Every method is idempotent.
#[async_trait]
pub trait TaskController: Send + Sync {
    /// Looks for a container left by a previous daemon run. Must not have side effects.
    async fn adopt(&self) -> Adopted;

    /// Pulls the image and creates the container, unless it exists, and assigns its volumes' IDs. An error
    /// marks the task as rejected.
    async fn prepare(&self) -> Result<(), TaskError>;

    /// Starts the container and waits until it is running and has passed its health check, if any.
    async fn start(&self) -> Result<(), TaskError>;

    /// Waits for the container to exit and returns its exit status. Fails if the container was stopped
    /// because it became unhealthy.
    async fn wait(&self) -> Result<TaskExit, TaskError>;

    /// Stops the container using the spec's grace period and waits for it to exit. Succeeds if there is
    /// nothing to stop.
    async fn stop(&self) -> Result<(), TaskError>;

    /// Removes the container and its associated resources, stopping it first if necessary.
    async fn remove(&self) -> Result<(), TaskError>;

    /// Returns whether the last failure was caused by an interruption on the node rather than by the task
    /// itself.
    fn was_interrupted(&self) -> bool {
        false
    }

    /// If the container is not serving traffic, returns the reason and a user-facing message. Always returns
    /// `None` for tasks that do not use the Compose lifecycle.
    fn condition(&self) -> Option<(TaskCondition, String)> {
        None
    }

    /// Waits until the container's condition differs from `known`, and returns the new condition.
    async fn next_condition(&self, _known: Option<TaskCondition>) -> Option<(TaskCondition, String)> {
        std::future::pending().await
    }

    /// Waits until the role or the report of a member's health check differs from the known one, and returns
    /// both.
    async fn next_health(
        &self,
        _role: &str,
        _report: Option<&HealthReport>,
    ) -> (String, Option<Box<HealthReport>>) {
        std::future::pending().await
    }

    /// Returns the ports of the service's routes on which the running container accepts no connections.
    async fn closed_ports(&self) -> Option<Box<ClosedPorts>> {
        None
    }

    /// Waits until [`Self::closed_ports`] differs from `known`, and returns the new value.
    async fn next_closed_ports(&self, _known: Option<&ClosedPorts>) -> Option<Box<ClosedPorts>> {
        std::future::pending().await
    }

    /// Returns the container details for `Status.ContainerStatus`.
    async fn container(&self) -> Option<TaskContainerStatus>;

    /// If a container port was published without specifying a host port, returns the host port that was
    /// assigned automatically.
    async fn chosen_port(&self, _protocol: Transport, _target: u16) -> Option<u16> {
        None
    }
}

/// State of a task's container as found after a daemon restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Adopted {
    /// No container.
    Nothing,
    /// A container that was never started.
    Created,
    /// A running container, which may not be healthy yet.
    Running,
    /// A container that has exited.
    Exited,
}

/// Exit status of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskExit {
    /// Exit code of the main process.
    pub code: i64,
}

/// A type-erased executor error. It displays its full cause chain, which appears in
/// `docker service ps --no-trunc`.
#[derive(Debug)]
pub struct TaskError(Box<dyn std::error::Error + Send + Sync>);

impl<E: std::error::Error + Send + Sync + 'static> From<E> for TaskError {
    fn from(error: E) -> Self {
        Self(Box::new(error))
    }
}

impl std::fmt::Display for TaskError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&crate::error::chain(&*self.0))
    }
}

/// The output stream that produced a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogSource {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// A log entry as read by the executor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogChunk {
    /// Time at which the entry was written.
    pub time: jiff::Timestamp,
    /// Stream that produced the entry.
    pub source: LogSource,
    /// Entry contents, including the trailing newline.
    pub data: bytes::Bytes,
}

/// A stream of one task's log entries. An error ends the stream.
pub type LogStream = Pin<Box<dyn futures_util::Stream<Item = Result<LogChunk, TaskError>> + Send>>;

/// A log entry and its origin, as collected by the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogMessage {
    /// Node that ran the task.
    pub node_id: NodeId,
    /// Service that owns the task.
    pub service_id: ServiceId,
    /// Task that wrote the entry.
    pub task_id: TaskId,
    /// Time at which the entry was written.
    pub time: jiff::Timestamp,
    /// Stream that produced the entry.
    pub source: LogSource,
    /// Entry contents, base64-encoded in JSON.
    #[serde(with = "base64_bytes")]
    pub data: bytes::Bytes,
}

/// A stream of log entries aggregated across tasks. An error ends the stream.
pub type LogMessages = Pin<Box<dyn futures_util::Stream<Item = Result<LogMessage>> + Send>>;

mod base64_bytes {
    //! Serializes bytes as a base64 string.
    use base64::Engine;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(data: &bytes::Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&base64::engine::general_purpose::STANDARD.encode(data))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bytes::Bytes, D::Error> {
        let text = String::deserialize(deserializer)?;
        let data =
            base64::engine::general_purpose::STANDARD.decode(text).map_err(serde::de::Error::custom)?;
        Ok(data.into())
    }
}
