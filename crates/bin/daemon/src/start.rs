//! Start and stop of the daemon, in a fixed order.
//!
//! Start: settings · log · lock of the data folder · registry (other nodes may already pull) · images ·
//! networks · engine (finds its containers again) · cluster · builder · sockets (last, so that the first answer is
//! correct) · pidfile · word to systemd.
//!
//! Stop (SIGTERM, SIGINT): no new connections · running requests get five seconds to end · registry · builds · cluster
//! (the node's tasks keep running) · engine (its records are already durable; monitors and containers keep
//! running) · networks · socket files and pidfile.

mod addresses;
mod api;
mod configs;
mod format;
pub mod halt;
mod parts;

use crate::lock::{DataLock, LockError};
use crate::registry::{RegistryError, RunningRegistry};
use crate::rootless::RootlessError;
use crate::settings::{Settings, SettingsError};
use crate::systemd::{self, HelperCgroup, ServiceManager};
use futures_util::future::BoxFuture;
use gantry_api_server::Daemon;
use gantry_auth::registry::RegistryAuthorizer;
use gantry_controllers::acme::{Acme, AcmeController};
use gantry_controllers::deployments::DeploymentController;
use gantry_controllers::faults::FaultController;
use gantry_controllers::update_spans::UpdateSpans;
use gantry_dashboard::DashboardError;
use gantry_engine::Event;
use gantry_http_server::Server;
use gantry_http_server::listen::{self, ListenError, Listener};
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

/// How long running requests may take when the daemon stops.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(5);
/// Clients from the cluster that wait until the API is served.
const CLIENT_BACKLOG: usize = 16;

/// Why the daemon cannot run.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings are invalid.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// No container could be created with the default log.
    #[error("use the settings log-driver and log-opts")]
    LogDefaults(#[source] gantry_engine::Error),
    /// Another daemon uses the data folder.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The data folder has a format that this program does not know.
    #[error("read {}", path.display())]
    Format {
        /// The file that says so.
        path: PathBuf,
        /// The cause.
        #[source]
        source: gantry_model::format::FormatError,
    },
    /// The API's sockets cannot be opened.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The engine cannot be opened.
    #[error("open the containers beneath {}", path.display())]
    Engine {
        /// Data folder.
        path: PathBuf,
        /// The cause.
        #[source]
        source: gantry_engine::Error,
    },
    /// The namespaces of a daemon without root cannot be entered.
    #[error("run without root")]
    Rootless(#[from] RootlessError),
    /// There are no ids for containers.
    #[error("use --userns-remap")]
    Remap(#[source] gantry_engine::Error),
    /// The image store cannot be opened.
    #[error("open the images beneath {}", path.display())]
    Images {
        /// Data folder.
        path: PathBuf,
        /// The cause.
        #[source]
        source: gantry_images::Error,
    },
    /// The builder cannot be opened.
    #[error("open the build cache beneath {}", path.display())]
    Builder {
        /// Its folder.
        path: PathBuf,
        /// The cause.
        #[source]
        source: gantry_builder::Error,
    },
    /// The network layer cannot be opened.
    #[error("open the networks of this node")]
    Networks(#[source] gantry_network::NetworkError),
    /// What is owed to plug-ins cannot be read.
    #[error(transparent)]
    Plugins(#[from] gantry_plugin::Error),
    /// The registry cannot be started.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// The panel cannot be served.
    #[error(transparent)]
    Dashboard(#[from] DashboardError),
    /// The cluster cannot be opened.
    #[error("take this node's part in its cluster up again")]
    Cluster(#[source] gantry_cluster::Error),
    /// The cgroup for what outlives the daemon cannot be used.
    #[error("use the cgroup of --delegated-cgroup")]
    Delegation(#[source] gantry_linux::cgroup::CgroupError),
    /// Some containers go on although the machine goes down.
    #[error("stop all containers: {0} of them did not end")]
    Halt(usize),
    /// A background thread died.
    #[error("{operation} was interrupted")]
    Interrupted {
        /// The failed action.
        operation: &'static str,
        /// The cause.
        #[source]
        source: tokio::task::JoinError,
    },
    /// `gantry-runtime` was not found.
    #[error("gantry-runtime was not found beside {} nor in PATH: install it there or give --runtime-path", .0.display())]
    NoRuntime(PathBuf),
    /// A file of the daemon itself cannot be used.
    #[error("{operation} {}", path.display())]
    File {
        /// The failed action.
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// Signals or threads cannot be set up.
    #[error("{operation}")]
    System {
        /// The failed action.
        operation: &'static str,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}

fn file(operation: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> StartError {
    let path = path.to_owned();
    move |source| StartError::File { operation, path, source }
}

/// Runs until SIGTERM or SIGINT.
pub fn run(settings: Settings) -> Result<(), StartError> {
    // This comes first: nothing else may take their numbers, and no child may inherit them.
    let activated = systemd::sockets()
        .map_err(|source| StartError::System { operation: "take the sockets of systemd", source })?;
    if let Some(dir) = settings.rootless() {
        dir.enter()?;
    }
    on_threads(serve(settings, activated))
}

fn on_threads(work: impl Future<Output = Result<(), StartError>>) -> Result<(), StartError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("gantry")
        // Each plug-in that hangs may hold 256.
        .max_blocking_threads(2048)
        .build()
        .map_err(|source| StartError::System { operation: "start the threads of the daemon", source })?;
    let result = runtime.block_on(work);
    // Blocking work without a caller (such as a cancelled unpack) must not delay the exit.
    runtime.shutdown_timeout(Duration::from_secs(2));
    result
}

async fn serve(settings: Settings, activated: Vec<OwnedFd>) -> Result<(), StartError> {
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }
    let lock = DataLock::claim(&settings.data_root)?;
    format::claim(&settings.data_root)?;
    std::fs::create_dir_all(&settings.run_root).map_err(file("make the run folder", &settings.run_root))?;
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
    authorizer.serve(Arc::clone(&daemon.authorizer));
    let mut listeners = vec![Listener::Cluster(arrivals)];
    listeners.extend(
        listen::all(&settings.hosts, settings.tls.as_ref(), settings.group.as_deref(), activated).await?,
    );
    let metrics = match settings.metrics_addr {
        Some(address) => Some(listen::plain(address).await?),
        None => None,
    };
    let pidfile = settings.pidfile.as_deref().map(Pidfile::write).transpose()?;
    let hosts: Vec<String> = settings.hosts.iter().map(ToString::to_string).collect();
    tracing::info!(version = env!("CARGO_PKG_VERSION"), api = %hosts.join(" "), "daemon is ready");
    serve_until_shutdown(&settings, &daemon, listeners, metrics, helper_cgroup).await?;
    tracing::info!("daemon ends; containers live on");
    if let Some(registry) = registry {
        registry.end(SHUTDOWN_GRACE_PERIOD).await;
    }
    close(&settings, &daemon).await;
    drop(pidfile);
    drop(lock);
    Ok(())
}

/// Checks the settings like a start, but opens nothing.
pub fn check(settings: &Settings) -> Result<(), StartError> {
    configs::engine_config(settings, "")?;
    configs::network_config(settings)?;
    settings.registries.registries()?;
    Ok(())
}

/// Runs work that waits for disks or the kernel, in a thread that may block.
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
        tracing::warn!(error = gantry_model::error::chain(&error), "close the networks");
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
    let authorizer = Arc::clone(&daemon.authorizer);
    let server = Server {
        router: gantry_api_server::router(Arc::clone(daemon)),
        accepts_tokens: Arc::new(move || gantry_auth::has_users(&authorizer)),
        tasks: tasks.clone(),
    };
    tasks.spawn(boxed(gantry_auth::follow(Arc::clone(&daemon.authorizer), server.clone(), stop.clone())));
    for listener in listeners {
        tasks.spawn(boxed(gantry_http_server::serve(server.clone(), listener, stop.clone())));
    }
    gantry_dashboard::listen(&daemon.dashboard, stop.clone()).await?;
    if let Some(listener) = metrics {
        let served = axum::serve(listener, metrics::router(Arc::clone(&daemon.monitor)));
        let served = served.with_graceful_shutdown(stop.clone().cancelled_owned());
        tasks.spawn(boxed(async move {
            if let Err(error) = served.await {
                tracing::warn!(%error, "serve the figures of this node");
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
            _ = hangup.recv() => tracing::info!("SIGHUP: settings are read at start only; restart the daemon, containers live on"),
        }
    }
    manager.notify("STOPPING=1");
    stop.cancel();
    tasks.close();
    if tokio::time::timeout(SHUTDOWN_GRACE_PERIOD, tasks.wait()).await.is_err() {
        tracing::debug!("requests still run; they are cut off");
    }
    Ok(())
}

/// Everything that runs until `stop`, apart from the listeners.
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

/// Adds the controllers that need more than the `cluster` crate has.
fn register_controllers(settings: &Settings, daemon: &Daemon) {
    let (controllers, faults) = (daemon.cluster.controllers(), Arc::clone(&daemon.faults));
    controllers.register(DeploymentController::new);
    controllers.register(move |_| FaultController::new(Arc::clone(&faults)));
    if settings.otlp_endpoint.is_some() {
        controllers.register(|_| UpdateSpans::default());
    }
    if let Some(email) = settings.http_ingress.acme_email.clone() {
        let acme = Arc::new(Acme {
            cluster: daemon.cluster.clone(),
            server: settings.http_ingress.acme_server.clone(),
            email,
            is_http_off: settings.http_ingress.listen.is_none(),
            http: Arc::new(daemon.puller.registries().http.clone()),
        });
        controllers.register(move |_| AcmeController::new(Arc::clone(&acme)));
    }
}

/// Adds the cluster's events to those of the node.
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
            Err(RecvError::Lagged(lost)) => tracing::warn!(lost, "events of the cluster came too fast"),
            Err(RecvError::Closed) => return,
        }
    }
}

/// Writes a small file, so that a crash leaves all of it or what was there before.
fn replace(path: &Path, text: &str) -> Result<(), StartError> {
    let fresh = path.with_extension("new");
    std::fs::write(&fresh, text).map_err(file("write", &fresh))?;
    std::fs::File::open(&fresh).and_then(|file| file.sync_all()).map_err(file("flush", &fresh))?;
    std::fs::rename(&fresh, path).map_err(file("rename into place", path))
}

/// The file with the process id. It is removed at the end.
struct Pidfile(PathBuf);

impl Pidfile {
    fn write(path: &Path) -> Result<Self, StartError> {
        std::fs::write(path, format!("{}\n", std::process::id()))
            .map_err(file("write the process id to", path))?;
        Ok(Self(path.to_owned()))
    }
}

impl Drop for Pidfile {
    fn drop(&mut self) {
        // A failure does not matter, because the next start overwrites the file.
        let _ = std::fs::remove_file(&self.0);
    }
}
