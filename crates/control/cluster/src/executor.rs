//! The executor: the interface through which the cluster runs tasks on a node. `daemon` implements it over
//! the engine.
//!
//! The agent owns the life cycle. For each assigned task it asks the executor for one [`TaskController`] and drives it:
//!
//! ```text
//! adopt ─► prepare ─► (desired state ≥ running) start ─► wait ─► complete | failed
//!             │                                    │        │
//!             └ rejected                           └ failed └ desired state > running: stop ─► shutdown
//! remove: when the managers no longer list the task, or want it removed
//! ```
//!
//! The agent never calls two of `prepare`, `start` and `wait` of one task at the same time. It may drop their
//! futures (to stop the task while its image is pulled). Then it calls `stop` or `remove`. It may call every
//! method again after a restart of the daemon.

mod move_client;

pub use crate::rpc::stream::NodeStream;
pub use move_client::MoveClient;

use crate::error::{Error, Result};
use crate::proto::ImageRequest;
use crate::proto::images_client::ImagesClient;
use crate::rpc::dial::MAX_MESSAGE_BYTES;
use crate::rpc::leader::LeaderClient;
use crate::rpc::stream::StreamHandler;
use futures_util::StreamExt;
use gantry_model::http_ingress::{CERTIFICATE_LABEL, CHALLENGE_LABEL, HttpIngressService};
use gantry_model::id::{NodeId, ServiceId, TaskId};
use gantry_model::job::RunId;
use gantry_model::load::ServiceLoad;
use gantry_model::network::Network;
use gantry_model::node::{NodeDescription, PathProblem};
use gantry_model::overlay::{OverlayState, Transport};
use gantry_model::secret::{Config, Secret};
use gantry_model::shared::Shared;
use gantry_model::task::TaskCondition;
use gantry_model::task::{Task, TaskContainerStatus};
use gantry_model::task_volume::Inventory;
use gantry_model::volume_move::MoveAssignment;
use gantry_planner::Assignment;
use serde::{Deserialize, Serialize};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;
use tokio::net::UnixStream;
use tokio::sync::watch;

pub use tonic::async_trait;

/// The node's side of the cluster: it runs tasks and makes networks.
#[async_trait]
pub trait Executor: Send + Sync + 'static {
    /// The node's description (host name, platform, resources, engine, labels). It is requested for every
    /// session with the leader. The agent fills in `tls_info`.
    async fn describe(&self) -> NodeDescription;

    /// Receives the new state of the node's cluster networks. It is called with the complete state at every
    /// change, before the tasks that need it are prepared. Tasks wait for this call, so it does only what
    /// they need. When the node leaves the cluster, the state has no networks and no mesh.
    async fn learn_overlay(&self, overlay: OverlayState);

    /// Makes the node match the state that it received last. Tasks are prepared and started meanwhile. There
    /// is only one call at a time.
    async fn follow_overlay(&self) -> Result<(), TaskError>;

    /// Receives the cluster's networks that this node itself makes for its tasks. It is called at every
    /// change, before those tasks are prepared. Earlier networks of this kind are removed once nothing uses
    /// them.
    async fn learn_networks(&self, networks: &[Network]);

    /// Receives what people reach by a host name. It is called at every change, before [`Executor::follow_overlay`],
    /// which makes the node follow it.
    async fn learn_http_ingress(&self, _front: HttpIngressUpdate) {}

    /// Returns the controller of one task. This does not create anything yet. `images` has what no registry has.
    fn controller(&self, task: TaskContext, images: ImageSource) -> Arc<dyn TaskController>;

    /// An image of this node as an archive, for another node. In the archive it has this name. The node has the layers with
    /// the known chain ids.
    async fn export_image(
        &self,
        id: &str,
        _name: &str,
        _known: Vec<String>,
    ) -> Result<ImageArchive, TaskError> {
        Err(Error::not_found(format!("no such image: {id}")).into())
    }

    /// Serves this node's API to a client that comes through a manager.
    async fn serve_api(&self, _client: UnixStream) {}

    /// Takes a stream that another node has opened, and must not block. The service decides what that node may do: its
    /// certificate is valid, but it may have been removed from the cluster.
    fn serve_stream(&self, _stream: NodeStream) {}

    /// Receives the node's part in all moves of volumes, and undoes what is left of others. It is called before the
    /// tasks of the same assignment start, never with an assignment from the disk, and again after an error.
    async fn follow_volume_moves(
        &self,
        _moves: &[MoveAssignment],
        _client: &MoveClient,
    ) -> Result<(), TaskError> {
        Ok(())
    }

    /// Removes the containers of all of the cluster's tasks except these. It is called once when the agent
    /// starts, and with an empty list when the node leaves the cluster.
    async fn retain(&self, tasks: &[TaskId]);

    /// The output of one task that runs or ran on this node.
    async fn logs(&self, task: &Task, options: &LogOptions) -> Result<LogStream, TaskError>;

    /// The data paths to other nodes that are broken now. It is called for every heartbeat.
    fn path_problems(&self) -> Vec<PathProblem>;

    /// The requests for services whose number of tasks follows them, and what their tasks use. It is called for every
    /// heartbeat.
    async fn loads(&self) -> Vec<ServiceLoad> {
        Vec::new()
    }

    /// The number that an address gives now. The leader scales services by it.
    async fn fetch_metric(&self, address: &str) -> Result<f64, TaskError> {
        Err(Error::unavailable(format!("this node can't ask {address}")).into())
    }

    /// Sends a JSON document to a web hook.
    async fn send_webhook(&self, _address: &str, _document: String) -> Result<(), TaskError> {
        Err(Error::unavailable("this node can't call web hooks").into())
    }

    /// Lets the tasks of singletons run until a moment. Then they must end, even if this process is dead.
    fn extend_lease(&self, _until: Instant) -> Result<(), TaskError> {
        Err(Error::unavailable("this node can't hold a lease").into())
    }

    /// The named volumes of this node.
    async fn volumes(&self) -> Inventory {
        Inventory::new()
    }

    /// The runs of which this node keeps a log, although their tasks are gone.
    async fn logged_runs(&self) -> Vec<RunId> {
        Vec::new()
    }

    /// Removes the logs of these runs.
    async fn forget_runs(&self, _runs: Vec<RunId>) {}

    /// Changes when a request begins to wait for a task. The leader learns of it at once.
    fn waiting(&self) -> Option<watch::Receiver<u64>> {
        None
    }

    /// The nodes from which this one hears nothing at all, not even from their kernels. It is called several
    /// times a second.
    fn silent_nodes(&self) -> Vec<NodeId>;
}

/// Returns a handler that gives streams to an executor.
pub(crate) fn stream_handler(executor: &Arc<dyn Executor>) -> StreamHandler {
    let executor = Arc::clone(executor);
    Arc::new(move |stream: NodeStream| executor.serve_stream(stream))
}

/// Waits for news of requests that wait for a task; for ever if there will be none.
pub(crate) async fn next_waiting(news: &mut Option<watch::Receiver<u64>>) {
    let has_news = match news {
        Some(news) => news.changed().await.is_ok(),
        None => false,
    };
    if !has_news {
        std::future::pending::<()>().await;
    }
}

/// The services that this node's router leads requests to.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HttpIngressUpdate {
    /// The services.
    pub services: Vec<Shared<HttpIngressService>>,
    /// Certificates with their keys.
    pub certificates: Vec<Shared<Secret>>,
    /// Answers to ACME servers.
    pub challenges: Vec<Shared<Config>>,
}

impl HttpIngressUpdate {
    /// The part of an assignment that concerns the router.
    pub(crate) fn from_assignment(assignment: &Assignment) -> Self {
        if assignment.front.is_empty() {
            return Self::default();
        }
        let certificates =
            assignment.secrets.iter().filter(|s| s.spec.labels.contains_key(CERTIFICATE_LABEL));
        let challenges = assignment.configs.iter().filter(|c| c.spec.labels.contains_key(CHALLENGE_LABEL));
        Self {
            services: assignment.front.clone(),
            certificates: certificates.cloned().collect(),
            challenges: challenges.cloned().collect(),
        }
    }
}

/// An image as an archive, in pieces. An error ends the stream.
pub type ImageArchive = Pin<Box<dyn futures_util::Stream<Item = std::io::Result<bytes::Bytes>> + Send>>;

/// Gets images from the managers' nodes.
#[derive(Clone)]
pub struct ImageSource {
    calls: Option<LeaderClient>,
}

impl ImageSource {
    pub(crate) fn new(calls: LeaderClient) -> Self {
        Self { calls: Some(calls) }
    }

    /// A source without images, for tests of executors.
    pub fn none() -> Self {
        Self { calls: None }
    }

    /// An image of the first manager that has it, without the layers with these chain ids.
    pub async fn fetch(&self, id: &str, name: &str, layers: Vec<String>) -> Result<ImageArchive> {
        let missing = || Error::not_found(format!("no such image: {id}"));
        let calls = self.calls.as_ref().ok_or_else(missing)?;
        let request = ImageRequest { id: id.to_owned(), name: name.to_owned(), layers };
        let answer = calls.ask_each(|channel| {
            let request = request.clone();
            async move {
                let client = ImagesClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
                let mut parts = { client }.fetch(request).await?.into_inner();
                // The first part shows whether the manager has the image.
                let first = parts.message().await?;
                Ok((first, parts))
            }
        });
        let (first, parts) = answer.await?;
        let first = futures_util::stream::iter(first.map(Ok)).chain(parts);
        let bytes = first.map(|part| part.map(|part| part.data.into()).map_err(std::io::Error::other));
        Ok(Box::pin(bytes))
    }
}

/// A task with everything that it may use.
#[derive(Debug, Clone)]
pub struct TaskContext {
    /// The task: specification, addresses, host ports.
    pub task: Shared<Task>,
    /// This node, for templates.
    pub node_id: NodeId,
    /// This node's host name, for templates.
    pub hostname: String,
    /// The secrets that the task refers to.
    pub secrets: Vec<Secret>,
    /// The configs that the task refers to.
    pub configs: Vec<Config>,
}

/// Runs one task. Every method is idempotent.
#[async_trait]
pub trait TaskController: Send + Sync {
    /// Looks for a container from an earlier run of the daemon. It must not change anything.
    async fn adopt(&self) -> Adopted;

    /// Pulls the image and creates the container, but does not start it. After an error the task is rejected.
    async fn prepare(&self) -> Result<(), TaskError>;

    /// Starts the container. Returns once it runs and, if it has a health check, is healthy.
    async fn start(&self) -> Result<(), TaskError>;

    /// Waits until the container has ended, and returns how. It is an error if the container was ended
    /// because it became unhealthy.
    async fn wait(&self) -> Result<TaskExit, TaskError>;

    /// Stops the container with the grace period of its specification. Returns when it has ended, or if there
    /// is nothing to stop.
    async fn stop(&self) -> Result<(), TaskError>;

    /// Removes the container and everything that belongs to it. Stops it first if necessary.
    async fn remove(&self) -> Result<(), TaskError>;

    /// Whether the step that has failed was cut off by the node, through no fault of the task.
    fn was_interrupted(&self) -> bool {
        false
    }

    /// Why the container does not serve, with a message for the user. Only Compose's lifecycle has conditions.
    fn condition(&self) -> Option<(TaskCondition, String)> {
        None
    }

    /// Waits until the condition of the container differs from `known`, and returns the new one.
    async fn next_condition(&self, _known: Option<TaskCondition>) -> Option<(TaskCondition, String)> {
        std::future::pending().await
    }

    /// The known data of the container, for `Status.ContainerStatus`.
    async fn container(&self) -> Option<TaskContainerStatus>;

    /// The node's port for a port of the running container that was published without a number.
    async fn chosen_port(&self, _protocol: Transport, _target: u16) -> Option<u16> {
        None
    }
}

/// What the daemon found of a task after a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Adopted {
    /// No container.
    Nothing,
    /// A container that was never started.
    Created,
    /// A running container, healthy or not yet.
    Running,
    /// A container that has ended.
    Exited,
}

/// How a container ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskExit {
    /// Its exit code.
    pub code: i64,
}

/// Why an executor failed: any error, with its causes. It is shown as the whole chain, which is the sentence for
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

/// Which output to read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogOptions {
    /// Standard output.
    pub stdout: bool,
    /// Standard error.
    pub stderr: bool,
    /// Whether to continue until the task ends.
    pub follow: bool,
    /// Only this many of the last lines; `None` means all.
    pub tail: Option<u64>,
    /// Not before this instant.
    pub since: Option<jiff::Timestamp>,
    /// Not after this instant.
    pub until: Option<jiff::Timestamp>,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self { stdout: true, stderr: true, follow: false, tail: None, since: None, until: None }
    }
}

/// The stream that a piece of output was written to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogSource {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// A piece of output, as the executor reads it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogChunk {
    /// When it was written.
    pub time: jiff::Timestamp,
    /// Where it was written to.
    pub source: LogSource,
    /// The bytes, with the newline.
    pub data: bytes::Bytes,
}

/// Output as it is written. An error ends the stream.
pub type LogStream = Pin<Box<dyn futures_util::Stream<Item = Result<LogChunk, TaskError>> + Send>>;

/// A piece of output with its origin, as the leader collects it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogMessage {
    /// The node.
    pub node_id: NodeId,
    /// The service.
    pub service_id: ServiceId,
    /// The task.
    pub task_id: TaskId,
    /// When it was written.
    pub time: jiff::Timestamp,
    /// Where it was written to.
    pub source: LogSource,
    /// The bytes; base64 in JSON.
    #[serde(with = "base64_bytes")]
    pub data: bytes::Bytes,
}

/// Collected output. An error ends the stream.
pub type LogMessages = Pin<Box<dyn futures_util::Stream<Item = Result<LogMessage>> + Send>>;

mod base64_bytes {
    //! Bytes as base64 in JSON.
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
