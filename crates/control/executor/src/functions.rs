//! Functions, which are tasks that start a new container for each invocation.
//!
//! The task's own container is called the *host container*. The host container has the image's filesystem but
//! does not run the image's command. It owns the network namespace and the socket on which this module
//! accepts requests.
//!
//! Each invocation container joins that network namespace, so an invocation needs no network setup. An
//! invocation's stderr is written to the host container's log.

mod call;
mod cgi;
mod request;

pub use request::LABEL_HOST;
pub(crate) use request::host;

use crate::failure::Failure;
use call::{Call, Caller};
use futures_util::StreamExt;
use gantry_cluster::executor::TaskError;
use gantry_engine::{AttachOptions, ContainerView, CreateRequest, Engine, RemoveOptions};
use gantry_model::function::{Function, LISTEN_FD, PORT};
use gantry_model::proxy_protocol::{self, ParsedHeader};
use gantry_router::connection_limit::ConnectionLimiter;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Timeout for the host container to start listening.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Polling interval while waiting on a socket.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Number of queued log chunks. Excess chunks are dropped so that logging never blocks a request.
const LOG_QUEUE_SIZE: usize = 1024;
/// Maximum number of connections per function. Each client is also limited to `MAX_CONNECTIONS_PER_CLIENT`.
/// The per-client limit does not apply to the node's reverse proxies, which enforce limits on their own
/// clients.
const MAX_CONNECTIONS: usize = 1024;
const MAX_CONNECTIONS_PER_CLIENT: usize = 256;
/// Interval for checking warm containers.
const WARM_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Invocation server for one task. Dropping it aborts all invocations.
#[derive(Debug)]
pub(crate) struct Server {
    shared: Arc<Shared>,
    calls: TaskTracker,
}

/// State shared by all invocations of a task.
#[derive(Debug)]
struct Shared {
    engine: Engine,
    function: Function,
    /// The name of the service.
    name: String,
    /// Create request for an invocation container.
    request: CreateRequest,
    /// Gateway addresses of the host container's networks. The node's reverse proxies connect from these
    /// addresses.
    gateways: Vec<IpAddr>,
    guests: Arc<ConnectionLimiter>,
    permits: Arc<Semaphore>,
    warm: Mutex<Vec<Call>>,
    /// Signaled when an invocation takes a container from the warm pool.
    taken: Notify,
    log: mpsc::Sender<bytes::Bytes>,
    /// Canceling this token stops new invocations from being accepted.
    closing: CancellationToken,
    /// Canceled to abort in-flight invocations.
    end: CancellationToken,
}

impl Server {
    /// Starts accepting invocations on the host container's socket. `request` is the create request for a
    /// regular container of the service.
    pub async fn open(
        engine: &Engine,
        host: &ContainerView,
        name: &str,
        function: Function,
        request: CreateRequest,
    ) -> Result<Self, TaskError> {
        // Remove invocation containers left by a crashed daemon; their clients have disconnected.
        clear(engine, host).await;
        let listener =
            socket(host).await.map_err(|source| Failure::FunctionSocket { name: name.to_owned(), source })?;
        let gateways = host.network.networks.values().filter_map(|membership| membership.endpoint.as_ref());
        let gateways = gateways.flat_map(|endpoint| &endpoint.addresses);
        let shared = Arc::new(Shared {
            engine: engine.clone(),
            name: name.to_owned(),
            request: request::call(request, host, &function),
            gateways: gateways.filter_map(|address| address.gateway).collect(),
            guests: ConnectionLimiter::new(MAX_CONNECTIONS, MAX_CONNECTIONS_PER_CLIENT),
            permits: Arc::new(Semaphore::new(function.at_once)),
            warm: Mutex::default(),
            taken: Notify::new(),
            log: log(engine, host).await?,
            closing: CancellationToken::new(),
            end: CancellationToken::new(),
            function,
        });
        let calls = TaskTracker::new();
        gantry_task::spawn(accept(Arc::clone(&shared), listener, calls.clone()));
        gantry_task::spawn(keep_warm(Arc::clone(&shared)));
        Ok(Self { shared, calls })
    }

    /// Stops accepting invocations and waits up to `grace` for those in flight.
    pub async fn finish(self, grace: Duration) {
        self.shared.closing.cancel();
        self.calls.close();
        if tokio::time::timeout(grace, self.calls.wait()).await.is_err() {
            tracing::info!(
                function = self.shared.name,
                "aborting function calls that were still running when the stop grace period ended"
            );
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.shared.closing.cancel();
        self.shared.end.cancel();
    }
}

/// Removes all invocation containers that belong to the function's host container.
pub(crate) async fn clear(engine: &Engine, host: &ContainerView) {
    let is_call = |view: &ContainerView| {
        view.spec.program.labels.get(request::LABEL_HOST).is_some_and(|id| id == host.id.as_str())
    };
    for call in engine.containers.list().into_iter().filter(is_call) {
        let options = RemoveOptions { force: true, volumes: true, link: false };
        // The container may already have exited and been removed.
        drop(engine.containers.remove(call.id.as_str(), options).await);
    }
}

/// Duplicates the listening socket from the host container's process.
async fn socket(host: &ContainerView) -> io::Result<TcpListener> {
    let begun = Instant::now();
    while crate::tcp_sockets::open(host.state.pid, &[PORT]).is_empty() {
        if begun.elapsed() > LISTEN_TIMEOUT {
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "timed out waiting for the container to listen on the function port",
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let pid = Pid::from_raw(host.state.pid).ok_or(io::ErrorKind::NotFound)?;
    let socket = pidfd_getfd(pidfd_open(pid, PidfdFlags::empty())?, LISTEN_FD, PidfdGetfdFlags::empty())?;
    let socket = std::net::TcpListener::from(socket);
    socket.set_nonblocking(true)?;
    TcpListener::from_std(socket)
}

/// Returns a channel that writes to the host container's log.
async fn log(engine: &Engine, host: &ContainerView) -> Result<mpsc::Sender<bytes::Bytes>, TaskError> {
    let (sender, mut lines) = mpsc::channel::<bytes::Bytes>(LOG_QUEUE_SIZE);
    let options = AttachOptions { stdin: true, stream: true, ..AttachOptions::default() };
    let mut attached = engine.processes.attach(host.id.as_str(), options).await?;
    gantry_task::spawn(async move {
        let Some(mut input) = attached.input.take() else { return };
        loop {
            tokio::select! {
                line = lines.recv() => match line {
                    Some(line) => if input.write_all(&line).await.is_err() { return },
                    None => return,
                },
                // The host container has exited.
                frame = attached.output.next() => if frame.is_none() { return },
            }
        }
    });
    Ok(sender)
}

async fn accept(shared: Arc<Shared>, listener: TcpListener, calls: TaskTracker) {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = shared.closing.cancelled() => return,
        };
        match accepted {
            Ok((stream, client)) => {
                let client = client.ip().to_canonical();
                let is_node = shared.gateways.contains(&client);
                // Close connections that exceed the limit.
                let Some(guest) = shared.guests.try_acquire((!is_node).then_some(client)) else { continue };
                let serving = serve(Arc::clone(&shared), stream, client, is_node);
                let end = shared.end.clone();
                calls.spawn(async move {
                    let _guest = guest;
                    end.run_until_cancelled(serving).await
                });
            }
            Err(error) => {
                tracing::warn!(function = shared.name, %error, "failed to accept a function connection");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}

async fn serve(shared: Arc<Shared>, mut stream: TcpStream, client: IpAddr, is_node: bool) {
    // A failure would only delay the last chunk of a response.
    let _ = stream.set_nodelay(true);
    let mut caller = Caller { ip: client, is_router: is_node };
    if is_node {
        // For passthrough connections, the reverse proxy identifies the client with a PROXY header.
        let introduced = tokio::time::timeout(LISTEN_TIMEOUT, read_proxy_header(&mut stream));
        match shared.closing.run_until_cancelled(introduced).await {
            Some(Ok(Ok(Some(ip)))) => caller = Caller { ip, is_router: false },
            Some(Ok(Ok(None))) => {}
            Some(Ok(Err(_)) | Err(_)) | None => return,
        }
    }
    let closing = shared.closing.clone();
    let answer = service_fn(|request| {
        let shared = Arc::clone(&shared);
        async move { Ok::<_, Infallible>(call::answer(shared, caller, request).await) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new());
    let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), answer));
    let served = tokio::select! {
        served = connection.as_mut() => served,
        () = closing.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = served {
        tracing::trace!(%client, %error, "function connection failed");
    }
}

/// Consumes a PROXY protocol header, if present, and returns the client address.
async fn read_proxy_header(stream: &mut TcpStream) -> io::Result<Option<IpAddr>> {
    let mut seen = [0; proxy_protocol::MAX_HEADER_LEN];
    loop {
        let count = stream.peek(&mut seen).await?;
        match proxy_protocol::read(&seen[..count]) {
            ParsedHeader::Other => return Ok(None),
            ParsedHeader::Client(ip, length) => {
                stream.read_exact(&mut seen[..length]).await?;
                return Ok(Some(ip));
            }
            ParsedHeader::Unknown if count == 0 => return Ok(None),
            // Poll, because the socket stays readable after `peek` even without new data.
            ParsedHeader::Unknown => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

impl Shared {
    /// Writes a line to the host container's log. Drops the line if the queue is full.
    fn log_line(&self, line: impl Into<bytes::Bytes>) {
        let _ = self.log.try_send(line.into());
    }

    fn warm(&self) -> parking_lot::MutexGuard<'_, Vec<Call>> {
        self.warm.lock()
    }

    /// Starts an invocation container. The container is removed if the returned future is dropped.
    async fn make(&self) -> gantry_engine::Result<Call> {
        let (engine, request) = (self.engine.clone(), self.request.clone());
        let made = gantry_task::spawn(async move { Call::begin(&engine, request).await });
        made.await.unwrap_or(Err(gantry_engine::Error::Cancelled("starting a function container")))
    }

    /// Takes a warm container, or starts a new one if none is available.
    async fn begin(&self) -> gantry_engine::Result<Call> {
        loop {
            let warm = self.warm().pop();
            self.taken.notify_one();
            match warm {
                // The process may have exited while idle.
                Some(call) if call.is_over() => {}
                Some(call) => return Ok(call),
                None => return self.make().await,
            }
        }
    }
}

/// Maintains the number of warm containers set in the function's labels.
async fn keep_warm(shared: Arc<Shared>) {
    while !shared.closing.is_cancelled() {
        let ended = {
            let mut warm = shared.warm();
            let before = warm.len();
            warm.retain(|call| !call.is_over());
            before - warm.len()
        };
        if ended > 0 {
            // Back off to avoid a restart loop if the process never waits for input.
            shared.log_line(format!(
                "{ended} of the warm containers exited while waiting for a function call\n"
            ));
            let _ = shared.closing.run_until_cancelled(tokio::time::sleep(WARM_CHECK_INTERVAL)).await;
        }
        let mut may_begin = shared.warm().len() < shared.function.warm;
        if may_begin {
            match shared.make().await {
                Ok(call) => shared.warm().push(call),
                Err(error) => {
                    let error = error.full_message();
                    tracing::warn!(
                        function = shared.name,
                        error,
                        "failed to start a warm function container"
                    );
                    may_begin = false;
                }
            }
        }
        if !may_begin {
            tokio::select! {
                () = shared.taken.notified() => {}
                // Recheck for warm containers that exited on their own.
                () = tokio::time::sleep(WARM_CHECK_INTERVAL) => {}
                () = shared.closing.cancelled() => {}
            }
        }
    }
    shared.warm().clear();
}
