//! Byte streams from one node to a named service on another.
//!
//! A stream is a mutual TLS connection between the two nodes. It connects directly to the peer's cluster port
//! if possible. Otherwise a manager relays it and sees only ciphertext. After the handshake, the client sends
//! the service name, prefixed with a one-byte length.

use crate::config::RemoteManager;
use crate::error::{Error, Result};
use crate::identity::tls::Credentials;
use crate::proto::Payload;
use crate::proto::tunnels_client::TunnelsClient;
use crate::rpc::leader::LeaderClient;
use crate::rpc::relay::{BACKLOG, relay};
use crate::rpc::socket::{self, ManagerAddr, Stream};
use crate::rpc::status::error_of;
use gantry_model::id::NodeId;
use parking_lot::Mutex;
use rustix::net::sockopt;
use rustls::pki_types::ServerName;
use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, TlsStream};
use tokio_stream::wrappers::ReceiverStream;

/// Timeout for opening a stream directly to the peer, without a relay.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(2);
const RELAY_TIMEOUT: Duration = Duration::from_secs(20);
/// After a direct connection to a node times out, streams to that node go through a manager's relay for this
/// long.
const BLOCKED_FOR: Duration = Duration::from_secs(5 * 60);
/// TCP keepalive interval for direct streams, which fail after `KEEPALIVE_PROBES` unanswered probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_PROBES: u32 = 4;

/// Callback for streams opened by other nodes.
pub type StreamHandler = Arc<dyn Fn(NodeStream) + Send + Sync>;

/// An authenticated and encrypted byte stream between this node and another. Writes are buffered until a
/// flush.
pub struct NodeStream {
    tls: Box<TlsStream<Stream>>,
    peer: NodeId,
    service: String,
}

impl NodeStream {
    /// Returns the peer's node ID, as authenticated by its certificate.
    pub fn peer(&self) -> &NodeId {
        &self.peer
    }

    /// Returns the service name requested by the client.
    pub fn service(&self) -> &str {
        &self.service
    }

    /// Reads the service name from an incoming connection from `peer`.
    pub(crate) async fn accept(
        mut tls: tokio_rustls::server::TlsStream<Stream>,
        peer: NodeId,
    ) -> io::Result<Self> {
        keep_alive(tls.get_ref().0)?;
        let length = tls.read_u8().await?;
        let mut name = vec![0; usize::from(length)];
        tls.read_exact(&mut name).await?;
        let service = String::from_utf8(name).map_err(io::Error::other)?;
        Ok(Self { tls: Box::new(TlsStream::Server(tls)), peer, service })
    }
}

/// Enables TCP keepalive so that reads do not hang on a broken path. Relayed streams rely on HTTP/2 pings
/// instead.
fn keep_alive(stream: &Stream) -> io::Result<()> {
    if let Stream::Left(tcp) = stream {
        sockopt::set_socket_keepalive(tcp, true)?;
        sockopt::set_tcp_keepidle(tcp, KEEPALIVE_INTERVAL)?;
        sockopt::set_tcp_keepintvl(tcp, KEEPALIVE_INTERVAL)?;
        sockopt::set_tcp_keepcnt(tcp, KEEPALIVE_PROBES)?;
    }
    Ok(())
}

/// Opens streams to other nodes. Clones share the list of nodes that could not be reached directly.
#[derive(Clone)]
pub struct StreamDialer {
    credentials: Credentials,
    calls: LeaderClient,
    /// For each node, the time at which a direct connection last timed out.
    blocked: Arc<Mutex<HashMap<NodeId, Instant>>>,
}

impl StreamDialer {
    /// Creates a dialer that relays through the managers known to `calls`.
    pub fn new(credentials: Credentials, calls: LeaderClient) -> Self {
        Self { credentials, calls, blocked: Arc::default() }
    }

    /// Opens a stream to `service` on the node `peer`. `addr` is the peer's listen address. If `addr` is
    /// empty, a manager relays the stream. If the peer does not know the service, the peer closes the stream.
    pub async fn open(&self, peer: &NodeId, addr: &str, service: &str) -> Result<NodeStream> {
        let is_blocked = self.blocked.lock().get(peer).is_some_and(|since| since.elapsed() < BLOCKED_FOR);
        if !addr.is_empty() && !is_blocked {
            match timeout(DIRECT_TIMEOUT, self.open_directly(peer, addr, service)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => {
                    tracing::debug!(%peer, %error, "failed to connect directly to the peer node. Trying to relay the stream through a manager")
                }
                Err(_) => {
                    self.blocked.lock().insert(peer.clone(), Instant::now());
                }
            }
        }
        let mut reason = "no manager is known".to_owned();
        for manager in self.managers() {
            match timeout(RELAY_TIMEOUT, self.open_through(&manager, peer, service)).await {
                Ok(Ok(stream)) => {
                    tracing::info!(%peer, manager = %manager.addr, "relaying a node stream through a manager");
                    return Ok(stream);
                }
                Ok(Err(error)) => reason = error.message,
                Err(_) => reason = format!("timed out waiting for manager {}", manager.addr),
            }
        }
        self.blocked.lock().remove(peer);
        Err(Error::unavailable(format!(
            "failed to reach node {peer}, directly or through a manager: {reason}"
        )))
    }

    /// Opens a stream to `service` on the first manager that answers, other than this node.
    pub async fn open_to_manager(&self, service: &str) -> Result<NodeStream> {
        let (own, mut managers) =
            (self.credentials.current().identity.subject.node_id.clone(), self.managers());
        managers.retain(|manager| manager.node_id != own);
        let mut opened = Err(Error::unavailable("no manager is known"));
        for RemoteManager { node_id, addr } in managers {
            opened = self.open(&node_id, &addr, service).await;
            if opened.is_ok() {
                break;
            }
        }
        opened
    }

    /// Returns the managers. The leader comes first, because every live node can reach it.
    fn managers(&self) -> Vec<RemoteManager> {
        let (leader, mut managers) = (self.calls.leader(), self.calls.managers());
        managers.sort_by_key(|manager| Some(manager) != leader.as_ref());
        managers
    }

    async fn open_directly(&self, peer: &NodeId, addr: &str, service: &str) -> io::Result<NodeStream> {
        let addr = ManagerAddr::Network(addr.to_owned());
        let stream = socket::connect(&addr).await?;
        keep_alive(&stream)?;
        self.handshake(stream, peer, service).await
    }

    async fn open_through(
        &self,
        manager: &RemoteManager,
        peer: &NodeId,
        service: &str,
    ) -> Result<NodeStream> {
        // Use a dedicated connection to avoid delaying heartbeats.
        let mut client = TunnelsClient::new(self.calls.connect(manager).await?);
        let (near, far) = UnixStream::pair().map_err(|e| Error::from_cause("create a socket", &e))?;
        let (sender, messages) = mpsc::channel(BACKLOG);
        let hello = Payload { data: peer.as_str().as_bytes().to_vec() };
        sender.send(hello).await.map_err(|e| Error::from_cause("send the peer ID", &e))?;
        let answer = client.relay(ReceiverStream::new(messages)).await;
        let incoming = answer.map_err(|status| error_of(&status).0)?.into_inner();
        gantry_task::spawn(relay(far, sender, incoming));
        let opened = self.handshake(Stream::Right(near), peer, service).await;
        opened.map_err(|e| Error::from_cause("TLS handshake", &e))
    }

    async fn handshake(&self, stream: Stream, peer: &NodeId, service: &str) -> io::Result<NodeStream> {
        // A node's certificate lists its ID as a DNS name.
        let name = ServerName::try_from(peer.to_string()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(Arc::clone(&self.credentials.current().stream_client));
        let length = u8::try_from(service.len()).map_err(io::Error::other)?;
        let mut tls = connector.connect(name, stream).await?;
        tls.write_u8(length).await?;
        tls.write_all(service.as_bytes()).await?;
        tls.flush().await?;
        Ok(NodeStream {
            tls: Box::new(TlsStream::Client(tls)),
            peer: peer.clone(),
            service: service.to_owned(),
        })
    }
}

impl AsyncRead for NodeStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_read(context, buffer)
    }
}

impl AsyncWrite for NodeStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tls).poll_write(context, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_shutdown(context)
    }
}
