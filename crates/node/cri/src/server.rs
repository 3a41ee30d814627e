//! Opens the CRI's state and sockets, and serves them.

use crate::api::CgroupDriver;
use crate::api::image_service_server::ImageServiceServer;
use crate::api::runtime_service_server::RuntimeServiceServer;
use crate::cadvisor;
use crate::images::{Images, NeededImages};
use crate::pod::Dirs;
use crate::runtime::Runtime;
use crate::service::Service;
use crate::streaming::Streams;
use gantry_engine::Engine;
use gantry_images::{Registries, Store};
use gantry_model::error::chain;
use gantry_plugin::cni::Cni;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::net::{TcpListener, UnixListener};
use tokio_stream::wrappers::UnixListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

/// The size of the largest message that the kubelet sends or accepts.
const MAX_MESSAGE_BYTES: usize = 16 << 20;

/// The settings of the CRI.
#[derive(Debug, Clone)]
pub struct Config {
    /// Path of the gRPC socket. Only root can connect to it.
    pub socket: PathBuf,
    /// Address of the server for exec, attach and port-forward. Port 0 selects a free port.
    pub stream_address: SocketAddr,
    /// Whether to answer cAdvisor at `/var/run/crio/crio.sock`, unless another program does.
    pub cadvisor: bool,
    /// The cgroup driver that the kubelet is told to use.
    pub cgroup_driver: CgroupDriver,
    /// Where to find the pods' network.
    pub cni: Cni,
}

/// The parts of the node that the CRI works with.
pub struct Node {
    /// Runs the containers.
    pub engine: Engine,
    /// The image store, which is shared with Docker's API.
    pub images: Arc<Store>,
    /// Mirrors, proxies, certificates and the signature policy for pulls.
    pub registries: Arc<Registries>,
    /// Asks the node's cluster, if it can have one.
    pub needed_images: Option<NeededImages>,
}

/// An error in starting the CRI.
#[derive(Debug, thiserror::Error)]
#[error("failed to {operation} {object}")]
pub struct OpenError {
    operation: &'static str,
    object: String,
    source: io::Error,
}

fn failed(operation: &'static str, object: impl std::fmt::Display) -> impl FnOnce(io::Error) -> OpenError {
    move |source| OpenError { operation, object: object.to_string(), source }
}

/// Returns the CRI's data directory, and the directories of its pods.
fn dirs_of(engine: &Engine) -> (PathBuf, Dirs) {
    let data = engine.config().data_dir.join("cri");
    let dirs = Dirs { data: data.join("pods"), run: engine.config().run_dir.join("pods") };
    (data, dirs)
}

/// Stops all pods, and releases their addresses and namespaces. Logs the pods for which that fails, and
/// returns their number. No [`Server`] may be open.
///
/// # Errors
///
/// Fails if the pods cannot be loaded.
pub async fn stop_pods(engine: Engine, images: Arc<Store>, cni: Cni) -> Result<usize, OpenError> {
    let (data, dirs) = dirs_of(&engine);
    if !dirs.data.exists() {
        return Ok(0);
    }
    let runtime = Runtime::open(engine, images, cni, dirs, false).await;
    let runtime = runtime.map_err(failed("load the pods in", data.display()))?;
    let mut left = 0;
    for pod in runtime.pods() {
        if let Err(status) = Arc::clone(&runtime).stop_pod(pod.id.as_str()).await {
            tracing::error!(pod = %pod.id, error = status.message(), "failed to stop a pod");
            left += 1;
        }
    }
    Ok(left)
}

/// A CRI whose state is loaded and whose sockets are bound.
pub struct Server {
    runtime: Arc<Runtime>,
    images: Images,
    socket: UnixListener,
    socket_path: PathBuf,
    cadvisor: Option<UnixListener>,
    streams: (Streams, TcpListener),
    cgroup_driver: CgroupDriver,
}

impl Server {
    /// Loads the pods from the engine's directories, and binds the sockets.
    ///
    /// # Errors
    ///
    /// Fails if the directories cannot be created or read, or the gRPC socket or the streaming address is in
    /// use.
    pub async fn open(config: Config, node: Node) -> Result<Self, OpenError> {
        let Node { engine, images, registries, needed_images } = node;
        let (data, dirs) = dirs_of(&engine);
        for dir in [&dirs.data, &dirs.run] {
            std::fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(dir)
                .map_err(failed("create", dir.display()))?;
        }
        // cAdvisor looks for its socket only once, right after the kubelet has connected to ours.
        let cadvisor = config.cadvisor.then(|| bind(Path::new(cadvisor::SOCKET))).and_then(|bound| {
            bound.inspect_err(|error| tracing::warn!(socket = cadvisor::SOCKET, %error, "the kubelet's /metrics/cadvisor will have no container labels")).ok()
        });
        let runtime =
            Runtime::open(engine.clone(), Arc::clone(&images), config.cni, dirs, cadvisor.is_some()).await;
        let runtime = runtime.map_err(failed("load the pods in", data.display()))?;
        let listener = TcpListener::bind(config.stream_address).await;
        let (address, listener) = listener
            .and_then(|listener| Ok((listener.local_addr()?, listener)))
            .map_err(failed("listen on", config.stream_address))?;
        let streams = Streams::new(address, engine.pods.containers.clone(), engine.pods.processes.clone());
        let socket = bind(&config.socket).map_err(failed("listen on", config.socket.display()))?;
        let images = Images { engine, store: images, registries, needed: needed_images };
        Ok(Self {
            runtime,
            images,
            socket,
            socket_path: config.socket,
            cadvisor,
            streams: (streams, listener),
            cgroup_driver: config.cgroup_driver,
        })
    }

    /// Serves until `stop` is canceled and the requests in progress have ended. Pods keep running.
    pub async fn serve(self, stop: CancellationToken) {
        let Self {
            runtime,
            images,
            socket,
            socket_path,
            cadvisor,
            streams: (streams, listener),
            cgroup_driver,
        } = self;
        gantry_task::spawn(streams.clone().serve(listener, stop.clone()));
        let service = Service { runtime: Arc::clone(&runtime), streams, cgroup_driver, stop: stop.clone() };
        let routes =
            Routes::new(RuntimeServiceServer::new(service).max_decoding_message_size(MAX_MESSAGE_BYTES))
                .add_service(ImageServiceServer::new(images).max_decoding_message_size(MAX_MESSAGE_BYTES));
        if let Some(socket) = cadvisor {
            let served = axum::serve(socket, cadvisor::router(runtime, routes.clone(), &socket_path));
            gantry_task::spawn(served.with_graceful_shutdown(stop.clone().cancelled_owned()).into_future());
        }
        let served = tonic::transport::Server::builder()
            .add_routes(routes)
            .serve_with_incoming_shutdown(UnixListenerStream::new(socket), stop.cancelled_owned());
        if let Err(error) = served.await {
            tracing::error!(error = chain(&error), "failed to serve the CRI");
        }
    }
}

/// Binds a socket that only the owner can connect to. Replaces a socket on which nothing listens.
fn bind(path: &Path) -> io::Result<UnixListener> {
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    let is_socket = path.symlink_metadata().is_ok_and(|found| found.file_type().is_socket());
    let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    if is_socket && std::os::unix::net::UnixStream::connect(path).is_err_and(is_refused) {
        std::fs::remove_file(path)?;
    }
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::net::bind(&socket, &SocketAddrUnix::new(path)?)?;
    // Nobody can connect before `listen`, whatever the umask is.
    std::fs::set_permissions(path, PermissionsExt::from_mode(0o600))?;
    rustix::net::listen(&socket, 128)?;
    UnixListener::from_std(socket.into())
}
