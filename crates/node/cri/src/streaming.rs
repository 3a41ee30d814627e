//! The streaming server, which carries exec, attach and port-forward sessions.
//!
//! The RPCs `Exec`, `Attach` and `PortForward` only return a URL. The kubelet then proxies its client's
//! connection to that URL, and the client upgrades it to SPDY/3.1 or WebSocket. The token in the URL is the
//! only authentication.
//!
//! - `urls` holds the requests that no client has claimed yet.
//! - `handshake` selects the transport and the protocol.
//! - `transport` turns either kind of connection into the streams of `multiplex`. [`spdy`] has SPDY's frames.
//! - `command` and `port_forward` run a session on those streams.

mod command;
mod handshake;
mod multiplex;
mod port_forward;
pub mod spdy;
mod transport;
mod urls;

pub use urls::TooManyRequests;

pub use gantry_engine::port_forward::Destination;

use bytes::Bytes;
use gantry_engine::{Containers, Processes};
use handshake::{Handshake, Transport};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use multiplex::{OPEN_TIMEOUT, OnStall};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use urls::Urls;

/// The maximum number of connections that have not presented a token yet. Every local process can connect, so
/// the oldest of them is closed to make room. Refusing the newest would lock out the kubelet.
const MAX_HANDSHAKES: usize = 256;
/// The maximum size of a request's head, in bytes.
const MAX_HEAD_LEN: usize = 64 << 10;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The standard streams that a client asks for.
#[derive(Debug, Clone, Copy)]
pub struct Stdio {
    /// Whether the client sends standard input.
    pub stdin: bool,
    /// Whether the client receives standard output.
    pub stdout: bool,
    /// Whether the client receives standard error. Has no effect with a terminal.
    pub stderr: bool,
    /// Whether the process has a terminal.
    pub tty: bool,
}

/// The session that starts when a client connects to a URL.
#[derive(Debug)]
pub enum Request {
    /// Runs a command in a container.
    Exec {
        /// The container's ID.
        container: String,
        /// The command and its arguments.
        command: Vec<String>,
        /// The streams to connect.
        stdio: Stdio,
    },
    /// Attaches to a container's main process.
    Attach {
        /// The container's ID.
        container: String,
        /// The streams to connect.
        stdio: Stdio,
    },
    /// Forwards TCP connections to a pod.
    PortForward {
        /// Where the pod listens.
        destination: Destination,
        /// The ports of a WebSocket client. A SPDY client names a port for each connection instead.
        ports: Vec<u16>,
    },
}

/// Handle to the streaming server. Cheap to clone.
#[derive(Clone)]
pub struct Streams {
    address: SocketAddr,
    containers: Containers,
    processes: Processes,
    urls: Arc<Mutex<Urls>>,
}

impl std::fmt::Debug for Streams {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Streams").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Streams {
    /// Creates a server whose URLs point to `address`.
    pub fn new(address: SocketAddr, containers: Containers, processes: Processes) -> Self {
        Self { address, containers, processes, urls: Arc::default() }
    }

    /// Returns a single-use URL for `request`, which expires after a minute.
    ///
    /// # Errors
    ///
    /// Fails if too many URLs are waiting for their clients.
    pub fn url(&self, request: Request) -> Result<String, TooManyRequests> {
        let mut token = [0; 16];
        getrandom::fill(&mut token).expect("the kernel should provide random bytes");
        let path = self.urls.lock().insert(request, u128::from_ne_bytes(token), Instant::now())?;
        Ok(format!("http://{}{path}", self.address))
    }

    /// Serves clients until `stop` is canceled, which also disconnects them. Their processes keep running.
    pub async fn serve(self, listener: TcpListener, stop: CancellationToken) {
        let mut handshakes = VecDeque::<JoinHandle<()>>::new();
        while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
            match accepted {
                Ok((socket, _)) => {
                    handshakes.retain(|task| !task.is_finished());
                    if handshakes.len() >= MAX_HANDSHAKES
                        && let Some(oldest) = handshakes.pop_front()
                    {
                        oldest.abort();
                    }
                    handshakes.push_back(gantry_task::spawn(self.clone().serve_http(socket, stop.clone())));
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a streaming connection");
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
        handshakes.iter().for_each(JoinHandle::abort);
    }

    /// Serves a connection until it is upgraded.
    async fn serve_http(self, socket: TcpStream, stop: CancellationToken) {
        // Nagle's algorithm would delay the echo of keystrokes.
        let _ = socket.set_nodelay(true);
        let service =
            service_fn(move |request| std::future::ready(Ok::<_, Infallible>(self.respond(request, &stop))));
        let connection = http1::Builder::new()
            .max_buf_size(MAX_HEAD_LEN)
            .serve_connection(TokioIo::new(socket), service)
            .with_upgrades();
        if let Ok(Err(error)) = timeout(OPEN_TIMEOUT, connection).await {
            tracing::debug!(%error, "streaming handshake failed");
        }
    }

    fn respond(&self, mut http: hyper::Request<Incoming>, stop: &CancellationToken) -> Response<Full<Bytes>> {
        let Some(request) = self.urls.lock().take(http.uri().path(), Instant::now()) else {
            let message = "the streaming URL is unknown, has expired or was already used; request a new one";
            return handshake::refusal(StatusCode::NOT_FOUND, message);
        };
        match Handshake::negotiate(http.headers(), &request) {
            Ok(handshake) => {
                let session = self.clone().run(hyper::upgrade::on(&mut http), handshake.transport, request);
                let stop = stop.clone();
                gantry_task::spawn(async move {
                    stop.run_until_cancelled(session).await;
                });
                handshake.response()
            }
            Err(error) => handshake::refusal(error.status(), &error.to_string()),
        }
    }

    async fn run(self, upgrade: OnUpgrade, transport: Transport, request: Request) {
        let Ok(socket) = upgrade.await else { return };
        let socket = TokioIo::new(socket);
        let (on_stall, channels) = match &request {
            Request::Exec { stdio, .. } | Request::Attach { stdio, .. } => {
                (OnStall::Wait, command::channels(*stdio))
            }
            Request::PortForward { ports, .. } => (OnStall::Reset, port_forward::channels(ports)),
        };
        let (router, outbox, acceptor) = multiplex::new(on_stall);
        let carry = async move {
            let result = match transport {
                Transport::Spdy => transport::spdy(socket, router, outbox).await,
                Transport::WebSocket => transport::websocket(socket, channels, router, outbox).await,
            };
            if let Err(error) = result {
                tracing::debug!(%error, "streaming client disconnected");
            }
        };
        let session = async move {
            match request {
                Request::Exec { container, command, stdio } => {
                    command::exec(acceptor, &self.processes, &container, command, stdio).await;
                }
                Request::Attach { container, stdio } => {
                    command::attach(acceptor, &self.containers, &self.processes, &container, stdio).await;
                }
                Request::PortForward { destination, .. } => port_forward::serve(acceptor, destination).await,
            }
        };
        // The session outlives the connection, to deliver the input that it has already received.
        tokio::join!(carry, session);
    }
}
