//! Daemon startup and shutdown.
//!
//! After settings and logging are initialized, startup proceeds in this order:
//!
//! 1. Lock the data directory.
//! 2. Start the registry, so that other nodes can pull early.
//! 3. Open the image store, the networks and the engine, which reattaches to its containers.
//! 4. Open the cluster and the builder.
//! 5. Open the API sockets. They come last so that the first response is accurate.
//! 6. Write the PID file and notify systemd.
//!
//! On SIGTERM or SIGINT:
//!
//! 1. Stop accepting connections and give in-flight requests five seconds to finish.
//! 2. Stop the registry, builds and the cluster. The node's tasks keep running.
//! 3. Close the engine, whose state is already on disk. Monitors and containers keep running.
//! 4. Close the networks, and remove the socket files and PID file.

mod addresses;
mod api;
mod configs;
pub mod cri;
mod format;
pub mod halt;
mod nested;
mod parts;

use crate::formation::Formation;
use crate::lock::LockError;
use crate::registry::{RegistryError, RunningRegistry};
use crate::rootless::RootlessError;
use crate::settings::{Settings, SettingsError};
use crate::systemd::{self, HelperCgroup, ServiceManager};
use futures_util::future::BoxFuture;
use gantry_api_server::Daemon;
use gantry_api_server::ImageUpdateController;
use gantry_auth::registry::RegistryAuthorizer;
use gantry_controllers::acme::{Acme, AcmeController};
use gantry_controllers::deployments::DeploymentController;
use gantry_controllers::faults::FaultController;
use gantry_controllers::fleet::{ManagerReplacementController, NodeRolloutController, RebalanceController};
use gantry_controllers::node_pools::NodePoolController;
use gantry_controllers::recovery::RecoveryController;
use gantry_controllers::removals::RemovalController;
use gantry_controllers::state_backup::StateBackupController;
use gantry_controllers::update_spans::UpdateSpans;
use gantry_dashboard::DashboardError;
use gantry_engine::Event;
use gantry_git::GitController;
use gantry_http_server::Server;
use gantry_http_server::listen::{self, ListenError, Listener};
use gantry_monitoring::notifications::NotificationController;
use gantry_monitoring::{alerts, container_logs, history, metrics};
use gantry_task::boxed;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long in-flight requests may continue during shutdown.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(5);
/// Maximum number of connections that can wait for the API server to accept them. Applies to connections from
/// other nodes and from the daemon's own subsystems.
const CLIENT_BACKLOG: usize = 16;

/// An error from starting or halting the daemon.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings are invalid.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The default log settings are invalid, so no container could be created with them.
    #[error("invalid log-driver or log-opts setting")]
    LogDefaults(#[source] gantry_engine::Error),
    /// The data directory cannot be locked, for example because another daemon is using it.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The data directory was written in a format that this release no longer reads.
    #[error(
        "the data directory {} is in an older format, which this version of Gantry cannot read. Nothing was \
         changed. To keep using it, reinstall the version that wrote it. To start afresh, stop its \
         containers, and then move the directory away or choose another one with --data-root",
        dir.display()
    )]
    OlderFormat {
        /// The data directory.
        dir: PathBuf,
    },
    /// The data directory's format version is newer, or cannot be parsed.
    #[error("failed to read {}", path.display())]
    Format {
        /// Path of the format version file.
        path: PathBuf,
        /// The underlying format error.
        #[source]
        source: gantry_model::format::FormatError,
    },
    /// The API's sockets cannot be opened.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The engine cannot be opened.
    #[error("failed to load the containers in {}", path.display())]
    Engine {
        /// The data directory.
        path: PathBuf,
        /// The underlying engine error.
        #[source]
        source: gantry_engine::Error,
    },
    /// The rootless namespaces cannot be set up or joined.
    #[error("failed to start in rootless mode")]
    Rootless(#[from] RootlessError),
    /// The subordinate IDs for `--userns-remap` cannot be determined.
    #[error("failed to apply --userns-remap")]
    Remap(#[source] gantry_engine::Error),
    /// The image store cannot be opened.
    #[error("failed to open the image store in {}", path.display())]
    Images {
        /// The data directory.
        path: PathBuf,
        /// The underlying image store error.
        #[source]
        source: gantry_images::Error,
    },
    /// The builder cannot be opened.
    #[error("failed to open the build cache in {}", path.display())]
    Builder {
        /// The builder's directory.
        path: PathBuf,
        /// The underlying builder error.
        #[source]
        source: gantry_builder::Error,
    },
    /// The network layer cannot be opened.
    #[error("failed to configure the node's networks")]
    Networks(#[source] gantry_network::NetworkError),
    /// The record of pending plugin calls cannot be read.
    #[error(transparent)]
    Plugins(#[from] gantry_plugin::Error),
    /// The registry cannot be started.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// The CRI cannot be served.
    #[error(transparent)]
    Cri(#[from] gantry_cri::OpenError),
    /// The dashboard cannot be served.
    #[error(transparent)]
    Dashboard(#[from] DashboardError),
    /// The cluster cannot be opened.
    #[error("failed to restore this node's cluster membership")]
    Cluster(#[source] gantry_cluster::Error),
    /// The delegated cgroup cannot be set up.
    #[error("failed to set up --delegated-cgroup")]
    Delegation(#[source] gantry_linux::cgroup::CgroupError),
    /// `--halt` failed to stop this many containers.
    #[error("failed to stop all containers: {0} still running")]
    Halt(usize),
    /// A blocking task panicked or was canceled.
    #[error("{operation} was interrupted")]
    Interrupted {
        /// The interrupted operation.
        operation: &'static str,
        /// The task's join error.
        #[source]
        source: tokio::task::JoinError,
    },
    /// `gantry-runtime` was not found.
    #[error("gantry-runtime was not found next to {} or in PATH. Install gantry-runtime in one of those locations, or set --runtime-path", .0.display())]
    NoRuntime(PathBuf),
    /// An operation on one of the daemon's own files failed.
    #[error("failed to {operation} {}", path.display())]
    File {
        /// The failed operation.
        operation: &'static str,
        /// The affected path.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// Process setup failed, such as installing signal handlers or starting threads.
    #[error("failed to {operation}")]
    System {
        /// The failed operation.
        operation: &'static str,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
}

fn file(operation: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> StartError {
    let path = path.to_owned();
    move |source| StartError::File { operation, path, source }
}

/// Runs the daemon until SIGTERM or SIGINT.
///
/// # Errors
///
/// Fails if the settings are invalid, the data directory is locked or has an unsupported format, rootless
/// setup fails, a subsystem cannot load its state, or a listener cannot be bound.
pub fn run(settings: Settings) -> Result<(), StartError> {
    // Claim the activated sockets first, before their file descriptors can be reused or inherited by a child.
    let activated = systemd::sockets()
        .map_err(|source| StartError::System { operation: "inherit the sockets from systemd", source })?;
    if let Some(dir) = settings.rootless() {
        dir.enter()?;
    } else {
        let root = Path::new("/sys/fs/cgroup");
        nested::vacate_root_cgroup(root).map_err(file("move the processes out of the cgroup", root))?;
    }
    on_threads(serve(settings, activated))?;
    if std::process::id() == 1 { Err(nested::halt()) } else { Ok(()) }
}

fn on_threads(work: impl Future<Output = Result<(), StartError>>) -> Result<(), StartError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("gantry")
        // Each unresponsive plugin can tie up 256 threads.
        .max_blocking_threads(2048)
        .build()
        .map_err(|source| StartError::System { operation: "start the async runtime", source })?;
    let result = runtime.block_on(work);
    // Abandoned blocking work, such as a canceled unpack, must not delay the exit.
    runtime.shutdown_timeout(Duration::from_secs(2));
    result
}

async fn serve(settings: Settings, activated: Vec<OwnedFd>) -> Result<(), StartError> {
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }
    let lock = format::claim(&settings.data_root)?;
    std::fs::create_dir_all(&settings.run_root)
        .map_err(file("create the runtime directory", &settings.run_root))?;
    let helper_cgroup = settings.delegated_cgroup.as_deref().map(HelperCgroup::open).transpose();
    let helper_cgroup = helper_cgroup.map_err(StartError::Delegation)?;
    let authorizer = Arc::new(RegistryAuthorizer::new(&settings.data_root));
    let registry = match settings.own_registry.listen {
        Some(address) => {
            let dir = settings.registry_dir();
            let authorizer = Some(Arc::clone(&authorizer));
            Some(
                RunningRegistry::start(
                    dir,
                    address,
                    &settings.own_registry,
                    &settings.registries,
                    authorizer,
                )
                .await?,
            )
        }
        None => None,
    };
    let (clients, arrivals) = mpsc::channel(CLIENT_BACKLOG);
    let content = registry.as_ref().map(|running| Arc::clone(&running.registry));
    let daemon = parts::open(&settings, content, clients).await?;
    if daemon.cluster.info().local_node_state == gantry_cluster::LocalNodeState::Locked {
        let http_ingress = Arc::clone(&daemon.monitor.http_ingress);
        blocking("updating the reverse proxy", move || http_ingress.report_locked()).await?;
    }
    authorizer.serve(Arc::clone(&daemon.authorizer));
    let mut listeners = vec![Listener::Cluster(arrivals)];
    listeners.extend(
        listen::all(&settings.hosts, settings.tls_files().as_ref(), settings.group.as_deref(), activated)
            .await?,
    );
    let metrics = match settings.metrics_addr {
        Some(address) => Some(listen::plain(address).await?),
        None => None,
    };
    let cri = cri::beside(&settings, &daemon).await?;
    let pidfile = settings.pidfile.as_deref().map(Pidfile::write).transpose()?;
    let hosts: Vec<String> = settings.hosts.iter().map(ToString::to_string).collect();
    tracing::info!(version = env!("CARGO_PKG_VERSION"), api = %hosts.join(" "), "daemon is ready");
    serve_until_shutdown(&settings, &daemon, listeners, metrics, cri, helper_cgroup).await?;
    let containers = if std::process::id() == 1 { "are stopped next" } else { "keep running" };
    tracing::info!("daemon is shutting down; containers {containers}");
    if let Some(registry) = registry {
        registry.end(SHUTDOWN_GRACE_PERIOD).await;
    }
    close(&settings, &daemon).await;
    drop(pidfile);
    drop(lock);
    Ok(())
}

/// Validates the settings as startup would, without opening any state.
///
/// # Errors
///
/// Fails if `gantry-runtime` cannot be found, or if the log, ulimit, user remapping, network, proxy or
/// signature policy settings are invalid.
pub fn check(settings: &Settings) -> Result<(), StartError> {
    configs::engine_config(settings, "")?;
    configs::network_config(settings)?;
    settings.registries.registries()?;
    Ok(())
}

/// Runs `work` on the blocking thread pool.
async fn blocking<T: Send + 'static>(
    operation: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StartError> {
    gantry_task::spawn_blocking(work).await.map_err(|source| StartError::Interrupted { operation, source })
}

async fn close(settings: &Settings, daemon: &Daemon) {
    daemon.builds.tenants.stop().await;
    daemon.cluster.shutdown().await;
    daemon.engine.close().await;
    let networks = Arc::clone(&daemon.networks);
    if let Err(error) = blocking("closing the networks", move || networks.shutdown()).await {
        tracing::warn!(error = gantry_model::error::chain(&error), "failed to close the networks");
    }
    let counts = daemon.engine.containers.counts();
    if let Some(dir) = settings.rootless().filter(|_| counts.running + counts.paused == 0) {
        dir.stop_pause_process();
    }
}

async fn serve_until_shutdown(
    settings: &Settings,
    daemon: &Arc<Daemon>,
    listeners: Vec<Listener>,
    metrics: Option<TcpListener>,
    cri: Option<gantry_cri::Server>,
    helper_cgroup: Option<HelperCgroup>,
) -> Result<(), StartError> {
    let operation = "listen for signals";
    let mut term =
        signal(SignalKind::terminate()).map_err(|source| StartError::System { operation, source })?;
    let mut interrupt =
        signal(SignalKind::interrupt()).map_err(|source| StartError::System { operation, source })?;
    let mut hangup =
        signal(SignalKind::hangup()).map_err(|source| StartError::System { operation, source })?;
    let stop = CancellationToken::new();
    let tasks = TaskTracker::new();
    register_controllers(settings, daemon);
    for task in background_tasks(settings, daemon, &stop) {
        tasks.spawn(task);
    }
    if let Some(secret) = settings.fleet.secret()? {
        let operation = "open TCP port 2378 and formation.json, to form a cluster";
        let formation = Formation::open(settings, &secret, daemon.cluster.clone()).await;
        tasks.spawn(boxed(
            formation.map_err(|source| StartError::System { operation, source })?.run(stop.clone()),
        ));
    }
    let authorizer = Arc::clone(&daemon.authorizer);
    let server = Server {
        router: gantry_api_server::router(Arc::clone(daemon), stop.clone()),
        accepts_tokens: Arc::new(move || gantry_auth::has_users(&authorizer)),
        tasks: tasks.clone(),
    };
    tasks.spawn(boxed(gantry_auth::follow(Arc::clone(&daemon.authorizer), server.clone(), stop.clone())));
    for listener in listeners {
        tasks.spawn(boxed(gantry_http_server::serve(server.clone(), listener, stop.clone())));
    }
    if let Some(cri) = cri {
        tasks.spawn(boxed(cri.serve(stop.clone())));
    }
    let socket = daemon.monitor.http_ingress.dashboard_socket();
    gantry_dashboard::listen(&daemon.dashboard, socket, stop.clone()).await?;
    if let Some(listener) = metrics {
        let served = axum::serve(listener, metrics::router(Arc::clone(&daemon.monitor)));
        let served = served.with_graceful_shutdown(stop.clone().cancelled_owned());
        tasks.spawn(boxed(async move {
            if let Err(error) = served.await {
                tracing::warn!(%error, "failed to serve metrics");
            }
        }));
    }
    let manager = ServiceManager::of_this_process();
    tasks.spawn(boxed(manager.clone().run_watchdog(Arc::clone(daemon), stop.clone())));
    if let Some(helper_cgroup) = helper_cgroup {
        tasks.spawn(boxed(helper_cgroup.gather_regularly(stop.clone())));
    }
    manager.notify("READY=1");
    loop {
        tokio::select! {
            _ = term.recv() => break,
            _ = interrupt.recv() => break,
            _ = hangup.recv() => tracing::info!("ignoring SIGHUP. To apply new settings, restart the daemon. Containers keep running during a restart"),
        }
    }
    manager.notify("STOPPING=1");
    stop.cancel();
    tasks.close();
    if tokio::time::timeout(SHUTDOWN_GRACE_PERIOD, tasks.wait()).await.is_err() {
        tracing::debug!("grace period expired; aborting in-flight requests");
    }
    Ok(())
}

/// Returns the daemon's background tasks, excluding the listeners. The tasks run until `stop` is canceled.
fn background_tasks(
    settings: &Settings,
    daemon: &Arc<Daemon>,
    stop: &CancellationToken,
) -> Vec<BoxFuture<'static, ()>> {
    let (monitor, cluster, stop) =
        (|| Arc::clone(&daemon.monitor), || daemon.cluster.clone(), || stop.clone());
    let http = &daemon.puller.registries().http;
    let mut tasks = vec![
        boxed(forward_events(Arc::clone(daemon), stop())),
        boxed(gantry_executor::attachments::release_unused(cluster(), daemon.engine.clone(), stop())),
        boxed(gantry_executor::faults::run(Arc::clone(&daemon.faults), stop())),
        boxed(history::record(monitor(), stop())),
        boxed(history::measure_volumes(monitor(), stop())),
        boxed(metrics::plugins::serve(monitor(), stop())),
        boxed(alerts::watch(monitor(), stop())),
        boxed(gantry_gc::watch(Arc::clone(&daemon.collector), stop())),
        boxed(crate::memory::release_when_idle(stop())),
    ];
    if let Some(registry) = daemon.registry.clone() {
        tasks.push(boxed(crate::registry::forward_events(registry, daemon.engine.clone(), stop())));
    }
    if let Some(endpoint) = settings.otlp_endpoint.clone() {
        let (instance_id, host_name) = (daemon.settings.info.id.clone(), daemon.name.clone());
        let exporter = gantry_telemetry::Exporter { endpoint, instance_id, host_name, http: http.clone() };
        tasks.push(boxed(gantry_telemetry::export(exporter, stop())));
        tasks.push(boxed(container_logs::follow_all(monitor(), stop())));
    }
    if let Some(target) = settings.job_trace.clone() {
        tasks.push(boxed(gantry_monitoring::job_trace::write(monitor(), target, stop())));
    }
    tasks
}

/// Registers the controllers that have dependencies outside the `cluster` crate.
fn register_controllers(settings: &Settings, daemon: &Arc<Daemon>) {
    let (controllers, faults) = (daemon.cluster.controllers(), Arc::clone(&daemon.faults));
    controllers.register(|_| DeploymentController::default());
    let cluster = daemon.cluster.clone();
    controllers.register(move |_| RemovalController::new(cluster.clone()));
    let (api, checkouts) = (daemon.dashboard.api.clone(), settings.data_root.join("checkouts"));
    controllers.register(move |_| GitController::new(api.clone(), checkouts.clone()));
    let shared = Arc::clone(daemon);
    controllers.register(move |_| ImageUpdateController::new(Arc::clone(&shared)));
    let (cluster, puller) = (daemon.cluster.clone(), Arc::clone(&daemon.puller));
    controllers.register(move |_| StateBackupController::new(cluster.clone(), Arc::clone(&puller)));
    let (cluster, puller) = (daemon.cluster.clone(), Arc::clone(&daemon.puller));
    controllers.register(move |_| RecoveryController::new(cluster.clone(), Arc::clone(&puller)));
    controllers.register(move |_| FaultController::new(Arc::clone(&faults)));
    let (cluster, dir) = (daemon.cluster.clone(), settings.fleet.provider_dir.clone());
    controllers.register(move |_| NodePoolController::new(cluster.clone(), dir.clone()));
    let (cluster, delay) = (daemon.cluster.clone(), settings.fleet.manager_replacement_delay);
    controllers.register(move |_| NodeRolloutController::new(cluster.clone()));
    controllers.register(|_| RebalanceController::default());
    controllers.register(move |_| ManagerReplacementController(delay));
    let monitor = Arc::clone(&daemon.monitor);
    controllers.register(move |_| NotificationController::new(Arc::clone(&monitor)));
    if settings.otlp_endpoint.is_some() {
        controllers.register(|_| UpdateSpans::default());
    }
    let acme = Arc::new(Acme {
        cluster: daemon.cluster.clone(),
        is_http_off: settings.http_ingress_listen.is_none(),
        http: Arc::new(daemon.puller.registries().http.clone()),
        dns: settings.acme_dns.solver(),
    });
    controllers.register(move |_| AcmeController::new(Arc::clone(&acme)));
}

/// Forwards cluster events to the node's event stream.
async fn forward_events(daemon: Arc<Daemon>, stop: CancellationToken) {
    use tokio::sync::broadcast::error::RecvError;
    let mut events = daemon.cluster.subscribe();
    loop {
        let received = tokio::select! {
            () = stop.cancelled() => return,
            received = events.recv() => received,
        };
        match received {
            Ok(event) => {
                let mut local = Event::local(event.kind, event.action, event.id).with("name", event.name);
                for (name, value) in event.changes {
                    local = local.with(&name, value);
                }
                "swarm".clone_into(&mut local.scope);
                daemon.engine.publish(local);
            }
            Err(RecvError::Lagged(lost)) => tracing::warn!(lost, "dropped cluster events"),
            Err(RecvError::Closed) => return,
        }
    }
}

/// Atomically replaces a small file.
fn replace(path: &Path, text: &str) -> Result<(), StartError> {
    gantry_linux::file::replace_durably(path, text.as_bytes()).map_err(file("write", path))
}

/// A PID file that is removed when dropped.
struct Pidfile(PathBuf);

impl Pidfile {
    fn write(path: &Path) -> Result<Self, StartError> {
        std::fs::write(path, format!("{}\n", std::process::id())).map_err(file("write the PID to", path))?;
        Ok(Self(path.to_owned()))
    }
}

impl Drop for Pidfile {
    fn drop(&mut self) {
        // A failure does not matter, because the next start overwrites the file.
        let _ = std::fs::remove_file(&self.0);
    }
}
