//! Outbound connections to other nodes. The peer's certificate must match the expected role or node ID.

use crate::identity::tls::Credentials;
use crate::rpc::socket::{self, ManagerAddr, Stream};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use gantry_model::id::NodeId;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};

/// Connection timeout, kept short so that a restored network path is detected within two seconds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of the TLS handshake, which an overloaded peer or caller needs CPU time for.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between new connection attempts. Starting a new attempt is faster than waiting for the kernel,
/// which retransmits a lost SYN only after 1, 3 and 7 seconds.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between HTTP/2 keepalive pings, and the timeout for their acknowledgment.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout on a connection that carries a byte stream, where a ping waits behind the buffered data.
const STREAM_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum gRPC message size, large enough for an assignment or Raft entry with many secrets.
pub const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// The identity that a peer's certificate must match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Callee {
    /// Any manager of the cluster.
    Manager,
    /// The node with the given ID.
    Node(NodeId),
}

impl Callee {
    fn name(&self) -> &str {
        match self {
            Self::Manager => "swarm-manager",
            Self::Node(id) => id.as_str(),
        }
    }
}

/// Opens connections with this node's certificate.
#[derive(Clone)]
pub struct Dialer {
    credentials: Credentials,
    own: ManagerAddr,
}

impl Dialer {
    /// Creates a dialer that uses the current certificate for each new connection. `own` is this node's local
    /// listen address.
    pub fn new(credentials: Credentials, own: ManagerAddr) -> Self {
        Self { credentials, own }
    }

    /// Returns the address to dial for `callee`. If `callee` is this node, returns the local listen address.
    /// A node may be unable to reach its own advertised address, because some NATs do not support
    /// hairpinning.
    fn addr_of(&self, addr: &str, callee: &Callee) -> ManagerAddr {
        match callee {
            Callee::Node(id) if *id == self.credentials.current().identity.subject.node_id => {
                self.own.clone()
            }
            _ => ManagerAddr::Network(addr.to_owned()),
        }
    }

    /// Returns a channel that connects on first use and reconnects automatically.
    pub fn channel(&self, addr: &str, callee: &Callee) -> io::Result<Channel> {
        let credentials = self.credentials.clone();
        open(self.addr_of(addr, callee), callee, move || credentials.current().client.clone())
    }

    /// Opens a new connection for Raft immediately.
    pub async fn connect_for_raft(&self, addr: &str, callee: &Callee) -> io::Result<Channel> {
        self.connect_with(addr, callee, self.credentials.current().raft_client.clone(), KEEP_ALIVE_TIMEOUT)
            .await
    }

    /// Opens a new connection immediately, which will carry a byte stream.
    pub async fn connect_for_stream(&self, addr: &str, callee: &Callee) -> io::Result<Channel> {
        self.connect_with(addr, callee, self.credentials.current().client.clone(), STREAM_KEEP_ALIVE_TIMEOUT)
            .await
    }

    async fn connect_with(
        &self,
        addr: &str,
        callee: &Callee,
        config: Arc<ClientConfig>,
        keep_alive: Duration,
    ) -> io::Result<Channel> {
        let place = self.addr_of(addr, callee);
        let (endpoint, name) = target(&place, callee)?;
        let target = place.clone();
        let connector = tower::service_fn(move |_| {
            let (place, name, config) = (target.clone(), name.clone(), config.clone());
            async move { connect(&place, name, config).await.map(TokioIo::new) }
        });
        let connected = endpoint.keep_alive_timeout(keep_alive).connect_with_connector(connector).await;
        connected.map_err(|e| {
            io::Error::other(format!("failed to connect to {place}: {}", crate::error::chain(&e)))
        })
    }
}

/// Returns a channel with a fixed TLS configuration. A node uses this while it is joining the cluster.
pub fn channel_with(addr: &str, callee: &Callee, config: Arc<ClientConfig>) -> io::Result<Channel> {
    open(ManagerAddr::Network(addr.to_owned()), callee, move || config.clone())
}

fn open(
    place: ManagerAddr,
    callee: &Callee,
    config: impl Fn() -> Arc<ClientConfig> + Clone + Send + 'static,
) -> io::Result<Channel> {
    let (endpoint, name) = target(&place, callee)?;
    Ok(endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
        let (place, name, config) = (place.clone(), name.clone(), config());
        async move { connect(&place, name, config).await.map(TokioIo::new) }
    })))
}

fn target(place: &ManagerAddr, callee: &Callee) -> io::Result<(Endpoint, ServerName<'static>)> {
    let invalid = |text: String| io::Error::new(io::ErrorKind::InvalidInput, text);
    // HTTP requires an authority, but it is ignored on a local socket.
    let addr = if let ManagerAddr::Network(addr) = place { addr } else { "localhost" };
    let endpoint = Endpoint::from_shared(format!("http://{addr}"))
        .map_err(|e| invalid(format!("invalid address {addr}: {e}")))?
        .http2_keep_alive_interval(KEEP_ALIVE_TIMEOUT)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    let name = ServerName::try_from(callee.name().to_owned())
        .map_err(|e| invalid(format!("invalid node ID {}: {e}", callee.name())))?;
    Ok((endpoint, name))
}

async fn connect(
    place: &ManagerAddr,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
) -> io::Result<TlsStream<Stream>> {
    // Unlike the endpoint's own timeout, these count as connection errors, after which a write can be
    // retried.
    let stream = timeout(CONNECT_TIMEOUT, reach(place))
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        .map_err(|e| io::Error::new(e.kind(), format!("failed to connect to {place}: {e}")))?;
    timeout(HANDSHAKE_TIMEOUT, TlsConnector::from(config).connect(name, stream))
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        .map_err(|e| io::Error::new(e.kind(), format!("TLS handshake with {place} failed: {e}")))
}

/// Connects to `place`. Starts a new attempt every `RETRY_INTERVAL` while earlier attempts keep running. As
/// soon as any attempt succeeds or fails, returns that attempt's result.
async fn reach(place: &ManagerAddr) -> io::Result<Stream> {
    let mut attempts = FuturesUnordered::new();
    loop {
        attempts.push(socket::connect(place));
        tokio::select! {
            Some(made) = attempts.next() => return made,
            () = tokio::time::sleep(RETRY_INTERVAL) => {}
        }
    }
}
