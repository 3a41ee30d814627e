//! Opens connections to other nodes. The certificate must name the role or the node that we want to reach.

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
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};

/// How long it may take to open a connection. This is short, so that a path that works again is found within
/// two seconds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between connection attempts. The kernel repeats a lost SYN only after one, three and seven
/// seconds.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A connection is closed if it stays silent for this long after a ping.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Largest message: an assignment or a Raft entry with many secrets.
pub const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// The name that the certificate must have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Callee {
    /// Any manager of the cluster.
    Manager,
    /// This node.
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
    /// A dialer that uses the current certificate for every new connection. `own` is the place at which this
    /// node itself listens.
    pub fn new(credentials: Credentials, own: ManagerAddr) -> Self {
        Self { credentials, own }
    }

    /// The place at which this node reaches a callee. It connects to itself directly: its advertised
    /// address may belong to a router in front of it that does not let it back in.
    fn addr_of(&self, addr: &str, callee: &Callee) -> ManagerAddr {
        match callee {
            Callee::Node(id) if *id == self.credentials.current().identity.subject.node_id => {
                self.own.clone()
            }
            _ => ManagerAddr::Network(addr.to_owned()),
        }
    }

    /// A channel that connects on its first use, and again if the connection breaks.
    pub fn channel(&self, addr: &str, callee: &Callee) -> io::Result<Channel> {
        let credentials = self.credentials.clone();
        open(self.addr_of(addr, callee), callee, move || credentials.current().client.clone())
    }

    /// A connection that is opened now.
    pub async fn connect(&self, addr: &str, callee: &Callee) -> io::Result<Channel> {
        let place = self.addr_of(addr, callee);
        let (endpoint, name) = target(&place, callee)?;
        let (config, target) = (self.credentials.current().client.clone(), place.clone());
        let connector = tower::service_fn(move |_| {
            let (place, name, config) = (target.clone(), name.clone(), config.clone());
            async move { connect(&place, name, config).await.map(TokioIo::new) }
        });
        let connected = endpoint.connect_with_connector(connector).await;
        connected.map_err(|e| io::Error::other(format!("connect to {place}: {}", crate::error::chain(&e))))
    }
}

/// A channel with a fixed TLS configuration, for joining nodes.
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
    // HTTP needs an authority. Nobody reads that of a socket of this host.
    let addr = if let ManagerAddr::Network(addr) = place { addr } else { "localhost" };
    let endpoint = Endpoint::from_shared(format!("http://{addr}"))
        .map_err(|e| invalid(format!("{addr} is no address: {e}")))?
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEP_ALIVE_TIMEOUT)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    let name = ServerName::try_from(callee.name().to_owned())
        .map_err(|e| invalid(format!("{} is no node id: {e}", callee.name())))?;
    Ok((endpoint, name))
}

async fn connect(
    place: &ManagerAddr,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
) -> io::Result<TlsStream<Stream>> {
    let stream =
        reach(place).await.map_err(|e| io::Error::new(e.kind(), format!("connect to {place}: {e}")))?;
    TlsConnector::from(config)
        .connect(name, stream)
        .await
        .map_err(|e| io::Error::new(e.kind(), format!("TLS handshake with {place}: {e}")))
}

/// Returns the first of several connection attempts that succeeds. A new attempt starts while the others
/// still wait. A refusal is final.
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
