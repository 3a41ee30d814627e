//! Runs cluster tasks on the local node. [`NodeExecutor`] implements `gantry_cluster`'s `Executor` on top of
//! the engine, the image store and the network stack.
//!
//! # Modules
//!
//! - `container` converts a task into a container create request, without I/O.
//! - `controller` manages one task's container, and `hooks` runs its post-start and pre-stop hooks.
//! - [`pull`] obtains images, and `peers` exchanges them with other nodes.
//! - [`attachments`] connects standalone containers to cluster networks.
//! - `describe` and [`generic_resources`] build the node description.
//! - `resident_job` calls the warm containers of jobs, and `run_logs` retains the output of runs.
//! - `functions` starts a container for each invocation of a function.
//! - `handover` transfers process state to a successor, and `volume_moves` and `volume_standbys` copy
//!   volumes between nodes.
//! - `cluster_volumes` calls CSI drivers.
//! - `operation` runs the steps of plans, and [`restic`] reads and writes backups. [`image_backup`] does
//!   so for images without a registry. `archive` lets containers write their own backups.
//! - [`faults`] runs fault injectors.
//!
//! # Invariants
//!
//! Task operations are idempotent. Containers are identified by their [`LABEL_TASK_ID`] label, so a restarted
//! daemon adopts them instead of creating new ones.
//!
//! # Examples
//!
//! A task's generic resources are exposed as environment variables, as in Docker:
//!
//! ```
//! use gantry_executor::generic_resources::environment;
//! use gantry_model::service::GenericResource;
//!
//! let assigned = [GenericResource::named("gpu", "GPU-45cbf7b3")];
//! assert_eq!(environment(&assigned), ["DOCKER_RESOURCE_GPU=GPU-45cbf7b3"]);
//! ```

mod archive;
pub mod attachments;
pub mod certificates;
mod cluster_volumes;
mod container;
mod controller;
mod custom_metric;
mod describe;
mod failure;
pub mod faults;
mod functions;
pub mod generic_resources;
mod handover;
mod hooks;
pub mod host_actions;
mod http_ingress;
pub mod image_backup;
mod init_containers;
mod one_off;
mod operation;
mod peers;
mod preflight;
pub mod pull;
mod resident_job;
pub mod restic;
mod run_logs;
pub mod tcp_sockets;
mod usage;
mod volume_moves;
mod volume_standbys;

use crate::pull::Puller;
use controller::Controller;
use failure::Failure;
use futures_util::StreamExt;
use gantry_cluster::executor::{
    Executor, HttpIngressUpdate, LogChunk, LogOptions, LogSource, LogStream, MoveClient, NodeStream,
    TaskContext, TaskController, TaskError, TrackerClient, async_trait,
};
use gantry_engine::{ContainerView, CreateRequest, Engine, RemoveOptions, StdStream};
use gantry_model::cluster_volume::{CsiArguments, CsiOperation, CsiOutcome};
use gantry_model::container::ContainerStatus;
use gantry_model::error::chain;
use gantry_model::id::{NodeId, TaskId};
use gantry_model::image_transfer::Transfer;
use gantry_model::job::RunId;
use gantry_model::load::ServiceLoad;
use gantry_model::network::Network;
use gantry_model::node::{Connectivity, NodeDescription};
use gantry_model::overlay::OverlayState;
use gantry_model::service::{ContainerSpec, ServiceSpec};
use gantry_model::task::Task;
use gantry_model::task_volume::{Inventory, VolumeSizes};
use gantry_model::team::Claims;
use gantry_model::volume_move::MoveAssignment;
use gantry_model::volume_standby::StandbyAssignment;
use gantry_network::Networks;
use gantry_router::HttpIngress;
use parking_lot::RwLock;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Instant;
use tokio::net::UnixStream;
use tokio::sync::{mpsc, watch};
use volume_moves::VolumeMoves;
use volume_standbys::Standbys;

pub use container::{
    COMPANION, LABEL_SERVICE_ID, LABEL_SERVICE_NAME, LABEL_TASK_ID, outline, outline_of_mount, restart_count,
};
pub use describe::Description;
pub use functions::LABEL_HOST as LABEL_FUNCTION_HOST;
pub use init_containers::task_id;
pub use one_off::OneOffData;
pub use preflight::{Candidate, check_volume_owners, deriving_project};
pub use run_logs::RunLogs;

/// Builds the create request for a one-off container that uses a service's spec but belongs to no task.
///
/// # Errors
///
/// Fails if the service spec cannot be converted to a container, or if a container whose namespaces it shares
/// is not running on this node.
pub fn single(
    engine: &Engine,
    service: ServiceSpec,
    asked: CreateRequest,
    data: OneOffData,
    hostname: &str,
) -> Result<CreateRequest, TaskError> {
    let company = |name: &str| controller::colocated_container(engine, name, 1);
    let socket = engine.config().api_socket.as_deref();
    one_off::request(service, asked, data, hostname, socket, company).map_err(TaskError::from)
}

/// The [`Executor`] that runs tasks on the local engine.
pub struct NodeExecutor {
    engine: Engine,
    networks: Arc<Networks>,
    http_ingress: Arc<HttpIngress>,
    puller: Arc<Puller>,
    description: Description,
    run_logs: RunLogs,
    /// Channel for API connections tunneled through a manager.
    clients: mpsc::Sender<UnixStream>,
    /// Cluster networks that this node creates locally.
    own_networks: Arc<RwLock<Vec<Network>>>,
    volume_moves: VolumeMoves,
    standbys: Standbys,
    csi_drivers: cluster_volumes::Drivers,
    archives: archive::Archives,
}

impl NodeExecutor {
    /// Creates an executor from the node's components.
    pub fn new(
        engine: Engine,
        networks: Arc<Networks>,
        http_ingress: Arc<HttpIngress>,
        puller: Arc<Puller>,
        description: Description,
        run_logs: RunLogs,
        clients: mpsc::Sender<UnixStream>,
    ) -> Self {
        Self {
            standbys: Standbys::new(engine.volumes.clone()),
            volume_moves: VolumeMoves::new(engine.clone(), Arc::clone(&puller)),
            engine,
            networks,
            http_ingress,
            puller,
            description,
            run_logs,
            clients,
            own_networks: Arc::default(),
            csi_drivers: cluster_volumes::Drivers::default(),
            archives: archive::Archives::default(),
        }
    }
}

/// Cluster networks that this node creates locally.
struct OwnNetworks {
    networks: Arc<Networks>,
    known: Arc<RwLock<Vec<Network>>>,
}

impl OwnNetworks {
    /// Retries creating any network that the task needs and that could not be created earlier. For example, a
    /// retry succeeds if the network depends on a config-only network that was missing and now exists.
    async fn ensure(&self, task: &Task) -> Result<(), TaskError> {
        let joins = |network: &&Network| task.networks_attachments.iter().any(|a| a.network_id == network.id);
        let needed: Vec<Network> = {
            let known = self.known.read();
            known.iter().filter(joins).cloned().collect()
        };
        if needed.is_empty() {
            return Ok(());
        }
        let networks = Arc::clone(&self.networks);
        let make = move || {
            needed.iter().try_for_each(|network| {
                networks
                    .adopt(network)
                    .map_err(|source| Failure::Network { name: network.spec.name.clone(), source }.into())
            })
        };
        gantry_task::spawn_blocking(make).await?
    }
}

/// Finds the container of a task by its label.
fn find(engine: &Engine, task: &TaskId) -> Option<ContainerView> {
    engine.containers.labelled(LABEL_TASK_ID, task.as_str())
}

#[async_trait]
impl Executor for NodeExecutor {
    async fn describe(&self) -> NodeDescription {
        // Discover in the background so that a hung plugin cannot block the session. New plugins appear in
        // the next description.
        let plugins = self.engine.config().plugins.clone();
        gantry_task::spawn(async move { plugins.discover().await });
        let mut description = self.description.node(&self.engine, self.engine.device_names());
        description.engine.http_ingress_listeners = self.http_ingress.addresses().collect();
        description.csi_info = self.csi_drivers.describe(&self.engine);
        let networks = Arc::clone(&self.networks);
        let data_path = move || {
            let key = networks.wireguard_key();
            let key = key
                .inspect_err(|error| tracing::debug!(error = chain(error), "this node has no WireGuard key"));
            let used = networks.host_networks().inspect_err(|error| {
                tracing::warn!(error = chain(error), "failed to list the host's networks");
            });
            (networks.uplink_mtu(), key.unwrap_or_default(), used.unwrap_or_default())
        };
        (description.engine.mtu, description.engine.wireguard_key, description.engine.networks) =
            gantry_task::spawn_blocking(data_path).await.unwrap_or_default();
        description
    }

    async fn learn_overlay(&self, overlay: OverlayState) {
        self.http_ingress.learn(|wanted| http_ingress::set_location(wanted, &overlay));
        http_ingress::release_ports(&self.http_ingress).await;
        self.networks.learn_overlay(overlay);
    }

    async fn learn_http_ingress(&self, update: HttpIngressUpdate) {
        http_ingress::learn(&self.http_ingress, update);
        http_ingress::release_ports(&self.http_ingress).await;
    }

    async fn follow_overlay(&self) -> Result<(), TaskError> {
        let (networks, http_ingress) = (Arc::clone(&self.networks), Arc::clone(&self.http_ingress));
        let follow = move || {
            let applied = networks.follow_overlay();
            // An unresponsive reverse proxy is restarted and must not fail the network update.
            if let Err(error) = http_ingress.follow() {
                tracing::warn!(error = chain(&error), "failed to update the reverse proxy configuration");
            }
            applied
        };
        Ok(gantry_task::spawn_blocking(follow).await??)
    }

    async fn apply_transfers(&self, transfers: &[gantry_model::team::Transfer]) -> Result<(), TaskError> {
        self.engine.volumes.change_teams(transfers).await?;
        Ok(self.engine.containers.change_teams(transfers).await?)
    }

    async fn learn_networks(&self, wanted: &[Network]) {
        wanted.clone_into(&mut self.own_networks.write());
        let (networks, wanted) = (Arc::clone(&self.networks), wanted.to_vec());
        let made = gantry_task::spawn_blocking(move || {
            networks.retain_adopted(&wanted);
            // Defer plugin networks until their first task, so that a hung plugin cannot block the agent.
            for network in wanted.iter().filter(|network| !gantry_network::needs_plugin(&network.spec)) {
                // A task that needs this network retries and reports the error.
                if let Err(error) = networks.adopt(network) {
                    tracing::warn!(
                        network = network.spec.name,
                        error = chain(&error),
                        "failed to create a swarm network"
                    );
                }
            }
        });
        if let Err(error) = made.await {
            tracing::error!(%error, "failed to create this node's local swarm networks");
        }
    }

    fn controller(&self, task: TaskContext) -> Arc<dyn TaskController> {
        let (engine, run_logs) = (self.engine.clone(), self.run_logs.clone());
        if let Some(call) = task.task.call().cloned() {
            return Arc::new(resident_job::CallController::new(engine, run_logs, task.task, call));
        }
        if let Some(operation) =
            task.task.operation.as_deref().filter(|_| task.task.plan_job().is_none()).cloned()
        {
            return Arc::new(operation::OperationController::new(engine, task, operation));
        }
        let own = OwnNetworks { networks: Arc::clone(&self.networks), known: Arc::clone(&self.own_networks) };
        let images = Arc::clone(&self.puller);
        Arc::new(Controller::new(
            engine,
            images,
            own,
            Arc::clone(&self.http_ingress),
            run_logs,
            self.archives.clone(),
            task,
        ))
    }

    fn set_image_tracker(&self, tracker: Option<TrackerClient>) {
        self.puller.set_tracker(tracker);
    }

    fn watch_images(&self) -> Option<watch::Receiver<()>> {
        Some(self.puller.store().watch())
    }

    fn images(&self) -> BTreeSet<String> {
        self.puller.store().image_keys()
    }

    fn image_transfers(&self) -> Vec<Transfer> {
        self.puller.store().transfers()
    }

    async fn ensure_images(&self, spec: &ContainerSpec) -> Result<(), TaskError> {
        Ok(self.puller.ensure_all(spec).await?)
    }

    async fn serve_api(&self, client: UnixStream) {
        // Sending fails during daemon shutdown, which closes the client's connection.
        drop(self.clients.send(client).await);
    }

    fn serve_stream(&self, stream: NodeStream) {
        if stream.service() == volume_moves::STREAM_SERVICE {
            gantry_task::spawn(self.volume_moves.clone().serve(stream));
        } else if stream.service() == volume_standbys::STREAM_SERVICE {
            gantry_task::spawn(self.standbys.clone().serve(stream));
        } else if stream.service() == peers::STREAM_SERVICE {
            self.puller.serve(stream);
        } else if stream.service() == gantry_router::protocol::DASHBOARD_STREAM {
            gantry_task::spawn(http_ingress::pass_to_dashboard(self.http_ingress.dashboard_socket(), stream));
        }
    }

    fn follow_standbys(&self, standbys: &[StandbyAssignment], client: &MoveClient) {
        self.standbys.follow(standbys, client);
    }

    fn follow_archives(&self, archives: &[gantry_model::backup::ArchiveAssignment]) {
        self.archives.follow(archives, &self.engine.config().run_dir);
    }

    async fn abandon_volumes(&self) {
        self.standbys.abandon().await;
        cluster_volumes::abandon(&self.engine).await;
    }

    async fn follow_volume_moves(
        &self,
        moves: &[MoveAssignment],
        client: &MoveClient,
    ) -> Result<(), TaskError> {
        self.volume_moves.follow(moves, client).await
    }

    async fn call_csi_driver(
        &self,
        operation: &CsiOperation,
        arguments: CsiArguments,
    ) -> Result<CsiOutcome, TaskError> {
        Ok(cluster_volumes::call(&self.engine, operation, arguments).await?)
    }

    async fn retain(&self, tasks: &[TaskId]) {
        let keep: HashSet<&str> = tasks.iter().map(TaskId::as_str).collect();
        let all = self.engine.containers.list();
        let label = |view: &ContainerView, key: &str| view.spec.program.labels.get(key).cloned();
        let is_past = |view: &ContainerView| {
            label(view, LABEL_TASK_ID).is_some_and(|task| !keep.contains(task_id(&task)))
        };
        let stays: HashSet<String> =
            all.iter().filter(|view| !is_past(view)).map(|view| view.id.to_string()).collect();
        // A function invocation's container is removed with its host container.
        let is_alone = |view: &ContainerView| {
            label(view, functions::LABEL_HOST).is_some_and(|host| !stays.contains(&host))
        };
        for view in all.iter().filter(|view| is_past(view) || is_alone(view)) {
            self.run_logs.keep(&self.engine, view).await;
            let options = RemoveOptions { force: true, volumes: true, link: false };
            if let Err(error) = self.engine.containers.remove(view.id.as_str(), options).await {
                tracing::warn!(
                    container = view.id.short(),
                    error = error.full_message(),
                    "failed to remove an orphaned task container"
                );
            }
        }
        handover::sweep(&self.engine).await;
    }

    async fn logs(&self, task: &Task, options: &LogOptions) -> Result<LogStream, TaskError> {
        let logs = container_logs(&self.engine, task, options).await;
        // If removal started before the files were opened, the log appears empty. The saved copy is complete
        // by then.
        let is_present = || {
            find(&self.engine, &task.id).is_some_and(|view| view.state.status != ContainerStatus::Removing)
        };
        if task.is_in_run() && !(logs.is_ok() && is_present()) {
            return self.run_logs.read(task, options).await;
        }
        logs
    }

    async fn volumes(&self) -> Inventory {
        self.engine.volumes.inventory().await
    }

    async fn volume_sizes(&self) -> VolumeSizes {
        self.engine.volumes.reserved_sizes().await
    }

    fn claims(&self) -> Claims {
        self.engine.containers.claims()
    }

    async fn logged_runs(&self) -> Vec<RunId> {
        let logs = self.run_logs.clone();
        gantry_task::spawn_blocking(move || logs.runs()).await.unwrap_or_default()
    }

    async fn forget_runs(&self, runs: Vec<RunId>) {
        let logs = self.run_logs.clone();
        if !runs.is_empty() {
            drop(gantry_task::spawn_blocking(move || logs.forget(&runs.into_iter().collect())).await);
        }
    }

    fn extend_lease(&self, until: Instant) -> Result<(), TaskError> {
        self.engine.extend_lease(until).map_err(TaskError::from)
    }

    async fn send_webhook(&self, address: &str, document: String) -> Result<(), TaskError> {
        let told = gantry_http_client::post_json(address, document.into(), &self.puller.registries().http);
        told.await.map_err(TaskError::from)
    }

    async fn loads(&self) -> Vec<ServiceLoad> {
        let services = self.http_ingress.scaled();
        if services.is_empty() {
            return Vec::new();
        }
        let http_ingress = Arc::clone(&self.http_ingress);
        let loads =
            gantry_task::spawn_blocking(move || http_ingress.loads(services)).await.unwrap_or_default();
        usage::add(&self.engine, loads).await
    }

    async fn fetch_metric(&self, address: &str) -> Result<f64, TaskError> {
        custom_metric::fetch(address, &self.puller.registries().http).await.map_err(TaskError::from)
    }

    fn waiting(&self) -> Option<watch::Receiver<u64>> {
        Some(self.http_ingress.waiting())
    }

    fn connectivity(&self) -> Connectivity {
        self.networks.connectivity()
    }

    async fn rotate_data_path_key(&self) {
        let networks = Arc::clone(&self.networks);
        if let Ok(Err(error)) = gantry_task::spawn_blocking(move || networks.rotate_wireguard_key()).await {
            tracing::warn!(error = chain(&error), "failed to rotate the WireGuard key");
        }
    }

    fn silent_nodes(&self) -> Vec<NodeId> {
        self.networks.silent_nodes()
    }
}

/// Streams the logs of a task's container.
async fn container_logs(engine: &Engine, task: &Task, options: &LogOptions) -> Result<LogStream, TaskError> {
    // A later task may have taken the container over.
    let passed_on = || engine.containers.get(task.container_id()?.as_str()).ok();
    let Some(view) = find(engine, &task.id).or_else(passed_on) else {
        return Err(Failure::NoLog(task.id.clone()).into());
    };
    let lines = engine.processes.logs(view.id.as_str(), options.clone()).await?;
    Ok(lines.map(|line| line.map(chunk).map_err(TaskError::from)).boxed())
}

fn chunk(line: gantry_engine::LogLine) -> LogChunk {
    let source = match line.stream {
        StdStream::Stdout => LogSource::Stdout,
        StdStream::Stderr => LogSource::Stderr,
    };
    LogChunk { time: line.time, source, data: line.bytes }
}
