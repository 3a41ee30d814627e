//! Start and stop of the daemon, in a fixed order.
//!
//! Start: settings · log · lock of the data folder · registry (other nodes may already pull) · images ·
//! networks · engine (finds its containers again) · cluster · builder · sockets (last, so that the first answer is
//! correct) · pidfile · word to systemd.
//!
//! Stop (SIGTERM, SIGINT): no new connections · running requests get five seconds to end · registry · builds · cluster
//! (the node's tasks keep running) · engine (its records are already durable; monitors and containers keep
//! running) · networks · socket files and pidfile.

mod configs;
mod format;
pub mod halt;

pub(crate) use configs::in_path;

use crate::alerts::{self, Alerts};
use crate::attachments::{self, ClusterNetworks};
use crate::builds::{BuildEnv, Tenants};
use crate::daemon::Daemon;
use crate::dashboard::{self, Access, DashboardError};
use crate::executor::{Description, NodeExecutor, RunLogs};
use crate::faults;
use crate::gc::{self, Collector};
use crate::history::{self, History};
use crate::host::Host;
use crate::http_ingress;
use crate::job_trace;
use crate::listen::{self, ListenError, Listener};
use crate::lock::{DataLock, LockError};
use crate::metrics;
use crate::pull::Puller;
use crate::registry::{RegistryAuthorizer, RegistryError, RunningRegistry};
use crate::rootless::RootlessError;
use crate::routes;
use crate::server;
use crate::settings::{LogFormat, Settings, SettingsError};
use crate::systemd::{self, HelperCgroup, ServiceManager};
use crate::telemetry::{self, LogLayer};
use gantry_builder::{Builder, BuilderConfig};
use gantry_cluster::{Cluster, ClusterConfig};
use gantry_engine::{Engine, EngineConfig, Event};
use gantry_images::Store;
use gantry_network::{NetworkConfig, Networks};
use gantry_plugin::Plugins;
use gantry_registry::Registry;
use gantry_router::HttpIngress;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, UnixStream};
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

/// Turns on logging at `error`, `warn`, `info`, `debug` or `trace`.
pub fn init_log(level: &str, format: LogFormat) {
    use tracing_subscriber::EnvFilter;
    use tracing_subscriber::layer::SubscriberExt;
    use tracing_subscriber::util::SubscriberInitExt;
    // The libraries log a lot at debug level; GANTRY_LOG can select them by name. openraft warns at every
    // heartbeat that an absent manager misses, while the cluster itself says it only once.
    let own = format!("warn,openraft=off,gantry={level}");
    let crates = [
        "daemon", "engine", "images", "network", "registry", "cluster", "planner", "linux", "router",
        "helper", "plugin", "s3",
    ];
    let filter = crates.iter().fold(own, |text, name| format!("{text},gantry_{name}={level}"));
    let filter = EnvFilter::try_from_env("GANTRY_LOG").unwrap_or_else(|_| EnvFilter::new(filter));
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // In tests, one process may do this twice. That is not an error.
    let _ = match format {
        LogFormat::Json => builder.json().finish().with(LogLayer).try_init(),
        LogFormat::Text => builder.with_ansi(false).finish().with(LogLayer).try_init(),
    };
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
            let dir = settings.data_root.join("registry");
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
    let daemon = open(settings, content, clients).await?;
    authorizer.serve(Arc::clone(&daemon));
    let mut listeners = vec![Listener::Cluster(arrivals)];
    listeners.extend(listen::all(&daemon.settings, activated).await?);
    let metrics = match daemon.settings.metrics_addr {
        Some(address) => Some(listen::plain(address).await?),
        None => None,
    };
    let pidfile = daemon.settings.pidfile.as_deref().map(Pidfile::write).transpose()?;
    let hosts: Vec<String> = daemon.settings.hosts.iter().map(ToString::to_string).collect();
    tracing::info!(version = env!("CARGO_PKG_VERSION"), api = %hosts.join(" "), "daemon is ready");
    serve_until_shutdown(&daemon, listeners, metrics, helper_cgroup).await?;
    tracing::info!("daemon ends; containers live on");
    if let Some(registry) = registry {
        registry.end(SHUTDOWN_GRACE_PERIOD).await;
    }
    close(&daemon).await;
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

async fn open(
    settings: Settings,
    registry: Option<Arc<Registry>>,
    clients: mpsc::Sender<UnixStream>,
) -> Result<Arc<Daemon>, StartError> {
    let host = Host::observe();
    let name = settings.node_name.clone().unwrap_or_else(|| host.hostname.clone());
    let engine_config = configs::engine_config(&settings, &name)?;
    let network_config = configs::network_config(&settings)?;
    let mut registries = settings.registries.registries()?;
    if let Err(error) =
        gantry_migration::link_socket(&settings.data_root, engine_config.api_socket.as_deref())
    {
        tracing::warn!(error = crate::http::error::chain(&error), "answer at Docker's socket");
    }
    let (images, networks, engine) = open_engine(&settings, engine_config, network_config).await?;
    registries.refusals = Some(crate::signatures::report_refusals(engine.clone()));
    let puller = Arc::new(Puller::new(Arc::clone(&images), registries));
    let id = identity(&settings.data_root)?;
    let http_ingress = http_ingress::open(&settings)
        .map_err(|source| StartError::System { operation: "prepare the front door", source })?;
    let parts = ExecutorParts {
        engine: &engine,
        networks: &networks,
        http_ingress: &http_ingress,
        puller: &puller,
        host: &host,
        name: &name,
    };
    let cluster = open_cluster(&settings, parts, clients.clone()).await?;
    let history = History::open(settings.data_root.join("history"));
    let dashboard = Access::open(&settings.data_root, &settings.dashboard)?;
    let node = open_builds(&settings, &id, &engine, &images, &puller, &networks).await?;
    let records = settings.data_root.join(BUILDS_DIR).join("history");
    let builds = blocking("reading the history of builds", move || Tenants::open(records)).await?;
    let migrations = gantry_migration::Migrations::new(gantry_migration::Node {
        id: id.clone(),
        dir: settings.data_root.clone(),
        engine: engine.clone(),
        images: Arc::clone(&images),
        networks: Arc::clone(&networks),
        cluster: cluster.clone(),
        has_authorization: !settings.plugins.authorization.is_empty(),
    });
    migrations.resume();
    let listeners = Arc::default();
    let daemon = Daemon {
        authorizer: crate::auth::Authorizer::open(&settings, &name),
        injections: faults::Injections::new(&settings),
        settings,
        host,
        id,
        name,
        images,
        puller,
        networks,
        http_ingress,
        certificates: http_ingress::acme::Failures::default(),
        engine,
        cluster,
        migrations,
        node,
        builds,
        registry,
        clients,
        history,
        job_trace: job_trace::LastError::default(),
        alerts: Alerts::default(),
        collector: Collector::default(),
        dashboard,
        applications: crate::routes::Locks::default(),
        relays: crate::routes::Relays::default(),
        schedulers: crate::routes::Subscriptions::default(),
        listeners,
    };
    Ok(Arc::new(daemon))
}

/// Opens the engine, and what it stands on.
async fn open_engine(
    settings: &Settings,
    mut config: EngineConfig,
    mut network_config: NetworkConfig,
) -> Result<(Arc<Store>, Arc<Networks>, Engine), StartError> {
    let root = config.data_dir.clone();
    config.plugins = Plugins::open(configs::plugins_config(settings), root.join("plugin-debts"))?;
    network_config.plugins = config.plugins.clone();
    let dir = root.join("images");
    let images = blocking("opening the images", move || Store::open(dir)).await?;
    let images = images.map_err(|source| StartError::Images { path: root.clone(), source })?;
    let networks = blocking("opening the networks", move || Networks::open(network_config)).await?;
    let networks = networks.map_err(StartError::Networks)?;
    let engine = Engine::open(config, Arc::clone(&images), Arc::clone(&networks)).await;
    let engine = engine.map_err(|source| StartError::Engine { path: root, source })?;
    Ok((images, networks, engine))
}

/// The builder's folder in the data root. Only the daemon's user can enter it.
const BUILDS_DIR: &str = "builds";

/// Opens the builder, with what its builds need.
async fn open_builds(
    settings: &Settings,
    id: &str,
    engine: &Engine,
    images: &Arc<Store>,
    puller: &Arc<Puller>,
    networks: &Arc<Networks>,
) -> Result<BuildEnv, StartError> {
    let dir = settings.data_root.join(BUILDS_DIR);
    let config = BuilderConfig { dir: dir.clone(), registries: Arc::clone(puller.registries()) };
    let (own_engine, own_images) = (engine.clone(), Arc::clone(images));
    let builder =
        blocking("opening the builder", move || Builder::open(config, own_engine, own_images)).await?;
    let gateways = &settings.defaults.host_gateways;
    Ok(BuildEnv {
        id: id.to_owned(),
        builder: builder.map_err(|source| StartError::Builder { path: dir, source })?,
        engine: engine.clone(),
        images: Arc::clone(images),
        puller: Arc::clone(puller),
        run_root: settings.run_root.clone(),
        // A step's container has IPv4 in any case.
        host_gateway: gateways.iter().find(|ip| ip.is_ipv4()).copied(),
        networks: Arc::clone(networks),
    })
}

/// The parts that the cluster's executor needs.
struct ExecutorParts<'a> {
    engine: &'a Engine,
    networks: &'a Arc<Networks>,
    http_ingress: &'a Arc<HttpIngress>,
    puller: &'a Arc<Puller>,
    host: &'a Host,
    name: &'a str,
}

/// Opens this node's part in its cluster, if it has one, and connects the engine to the cluster's networks.
async fn open_cluster(
    settings: &Settings,
    parts: ExecutorParts<'_>,
    clients: mpsc::Sender<UnixStream>,
) -> Result<Cluster, StartError> {
    let ExecutorParts { engine, networks, http_ingress, puller, host, name } = parts;
    let link = networks.reservable_rate().into_iter().flat_map(gantry_model::qos_class::offers);
    let description = Description {
        hostname: name.to_owned(),
        host: host.clone(),
        labels: settings.labels.clone(),
        resources: settings.isolation.resources.iter().cloned().chain(link).collect(),
        addresses: crate::dashboard::addresses(settings, name),
    };
    let (networks, http_ingress, puller) =
        (Arc::clone(networks), Arc::clone(http_ingress), Arc::clone(puller));
    let run_logs = RunLogs::new(&settings.data_root);
    let executor =
        NodeExecutor::new(engine.clone(), networks, http_ingress, puller, description, run_logs, clients);
    let config = ClusterConfig {
        state_dir: settings.data_root.join("cluster"),
        executor: Arc::new(executor),
        timing: configs::timing(settings.cluster_heartbeat_ms),
    };
    let cluster = Cluster::open(config).await.map_err(StartError::Cluster)?;
    engine.sandboxes.set_source(Arc::new(ClusterNetworks::new(cluster.clone())));
    Ok(cluster)
}

/// Runs work that waits for disks or the kernel, in a thread that may block.
async fn blocking<T: Send + 'static>(
    operation: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StartError> {
    gantry_task::spawn_blocking(work).await.map_err(|source| StartError::Interrupted { operation, source })
}

async fn close(daemon: &Daemon) {
    daemon.builds.stop().await;
    daemon.cluster.shutdown().await;
    daemon.engine.close().await;
    let networks = Arc::clone(&daemon.networks);
    if let Err(error) = blocking("closing the networks", move || networks.shutdown()).await {
        tracing::warn!(error = crate::http::error::chain(&error), "close the networks");
    }
    let counts = daemon.engine.containers.counts();
    if let Some(dir) = daemon.settings.rootless().filter(|_| counts.running + counts.paused == 0) {
        dir.stop_pause_process();
    }
}

async fn serve_until_shutdown(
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
    tasks.spawn(gantry_task::boxed(forward_events(Arc::clone(daemon), stop.clone())));
    tasks.spawn(gantry_task::boxed(attachments::release_unused(Arc::clone(daemon), stop.clone())));
    tasks.spawn(gantry_task::boxed(telemetry::send(Arc::clone(daemon), stop.clone())));
    tasks.spawn(gantry_task::boxed(history::record(Arc::clone(daemon), stop.clone())));
    tasks.spawn(gantry_task::boxed(history::measure_volumes(Arc::clone(daemon), stop.clone())));
    tasks.spawn(gantry_task::boxed(crate::registry::forward_events(Arc::clone(daemon), stop.clone())));
    tasks.spawn(gantry_task::boxed(job_trace::write(Arc::clone(daemon), stop.clone())));
    tasks.spawn(gantry_task::boxed(metrics::plugins::serve(Arc::clone(daemon), stop.clone())));
    tasks.spawn(gantry_task::boxed(alerts::watch(Arc::clone(daemon), stop.clone())));
    tasks.spawn(gantry_task::boxed(faults::run(Arc::clone(daemon), stop.clone())));
    tasks.spawn(gantry_task::boxed(http_ingress::acme::keep(Arc::clone(daemon), stop.clone())));
    let router = routes::router(Arc::clone(daemon));
    tasks.spawn(gantry_task::boxed(server::memory::release_when_idle(stop.clone())));
    tasks.spawn(gantry_task::boxed(gc::watch(Arc::clone(daemon), stop.clone())));
    tasks.spawn(gantry_task::boxed(crate::auth::follow(
        Arc::clone(daemon),
        router.clone(),
        stop.clone(),
        tasks.clone(),
    )));
    for listener in listeners {
        tasks.spawn(gantry_task::boxed(server::serve(
            Arc::clone(daemon),
            listener,
            router.clone(),
            stop.clone(),
            tasks.clone(),
        )));
    }
    dashboard::listen(daemon, stop.clone()).await?;
    if let Some(listener) = metrics {
        let served = axum::serve(listener, metrics::router(Arc::clone(daemon)));
        let served = served.with_graceful_shutdown(stop.clone().cancelled_owned());
        tasks.spawn(gantry_task::boxed(async move {
            if let Err(error) = served.await {
                tracing::warn!(%error, "serve the figures of this node");
            }
        }));
    }
    let manager = ServiceManager::of_this_process();
    tasks.spawn(gantry_task::boxed(manager.clone().run_watchdog(Arc::clone(daemon), stop.clone())));
    if let Some(helper_cgroup) = helper_cgroup {
        tasks.spawn(gantry_task::boxed(helper_cgroup.gather_regularly(stop.clone())));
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

/// The daemon's id. It is generated once, and kept in the data folder.
fn identity(data_root: &Path) -> Result<String, StartError> {
    let path = data_root.join("daemon-id");
    match std::fs::read_to_string(&path) {
        Ok(text) if !text.trim().is_empty() => return Ok(text.trim().to_owned()),
        Ok(_) => {}
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(file("read", &path)(error)),
    }
    let id =
        std::fs::read_to_string("/proc/sys/kernel/random/uuid").map_err(file("draw an id from", &path))?;
    replace(&path, id.trim())?;
    Ok(id.trim().to_owned())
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
