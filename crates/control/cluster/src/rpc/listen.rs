//! Accepts TLS connections from other nodes and makes the caller's certificate available to each RPC.

use crate::identity::Subject;
use crate::identity::tls::{Credentials, RAFT_PROTOCOL, STREAM_PROTOCOL};
use crate::rpc::socket::{Listener, Stream};
use crate::rpc::stream::{NodeStream, StreamHandler};
use gantry_model::node::NodeRole;
use rustls::ServerConfig;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

/// A handshake that takes longer than this is aborted.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a connection with an expired certificate stays open. Closing it makes the peer connect again with
/// its new certificate.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of established connections that can be queued for the server.
const BACKLOG: usize = 64;

/// The remote end of a connection.
#[derive(Debug, Clone)]
pub struct Caller {
    /// Identity from the client certificate, or `None` for a joining node that has no certificate yet.
    pub subject: Option<Subject>,
    /// Whether the certificate had expired when the connection was made. The caller may then only renew it.
    pub is_expired: bool,
    /// Remote socket address.
    pub addr: SocketAddr,
}

/// An inbound connection that is aborted when the manager stops.
pub struct Connection {
    stream: TlsStream<Stream>,
    caller: Caller,
    stopped: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl Connection {
    /// Hands the connection to the current runtime.
    pub fn adopted(mut self) -> io::Result<Self> {
        super::socket::adopt(self.stream.get_mut().0).map(|()| self)
    }
}

/// The incoming gRPC connections of a manager.
pub struct Incoming {
    /// Those that carry only Raft.
    pub raft: ReceiverStream<Connection>,
    /// All others.
    pub other: ReceiverStream<Connection>,
}

/// Returns the incoming gRPC connections, and the accept loop that feeds them.
///
/// The loop runs until `stop` is canceled, and the address stays bound until the loop exits. Connections that
/// carry a node-to-node byte stream instead of gRPC are passed to `handler`.
pub fn accept(
    listener: Listener,
    credentials: Credentials,
    handler: StreamHandler,
    stop: CancellationToken,
) -> (Incoming, impl Future<Output = ()> + Send) {
    let ((to_raft, raft), (to_other, other)) = (mpsc::channel(BACKLOG), mpsc::channel(BACKLOG));
    let accepting = async move {
        while let Some((stream, addr)) = next(&listener, &stop).await {
            let (credentials, handler) = (credentials.clone(), Arc::clone(&handler));
            let servers = [to_raft.clone(), to_other.clone()];
            gantry_task::spawn(accept_tls(stream, addr, credentials, handler, servers, stop.clone()));
        }
    };
    (Incoming { raft: raft.into(), other: other.into() }, accepting)
}

/// Runs a worker's accept loop until `stop` is canceled. The loop accepts only node-to-node byte streams and
/// does not serve gRPC. The listen address is the same address that the node would use as a manager.
pub async fn accept_streams(
    listener: Listener,
    credentials: Credentials,
    handler: StreamHandler,
    stop: CancellationToken,
) {
    while let Some((stream, addr)) = next(&listener, &stop).await {
        gantry_task::spawn(accept_stream(
            stream,
            addr.to_string(),
            credentials.clone(),
            Arc::clone(&handler),
        ));
    }
}

/// Accepts a single node-to-node byte stream. `origin` identifies the peer in log messages.
pub async fn accept_stream(stream: Stream, origin: String, credentials: Credentials, handler: StreamHandler) {
    let config = Arc::clone(&credentials.current().stream_server);
    if let Some((stream, subject)) = handshake(stream, &origin, config, &credentials).await {
        serve_stream(stream, subject, handler).await;
    }
}

async fn next(listener: &Listener, stop: &CancellationToken) -> Option<(Stream, SocketAddr)> {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stop.cancelled() => return None,
        };
        match accepted {
            Ok(accepted) => return Some(accepted),
            Err(error) => {
                // Most likely out of file descriptors, so wait for some to be closed.
                tracing::warn!(%error, "failed to accept a connection from another node");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn accept_tls(
    stream: Stream,
    addr: SocketAddr,
    credentials: Credentials,
    handler: StreamHandler,
    [raft, other]: [mpsc::Sender<Connection>; 2],
    stop: CancellationToken,
) {
    let (config, origin) = (Arc::clone(&credentials.current().server), addr.to_string());
    let Some((stream, subject)) = handshake(stream, &origin, config, &credentials).await else { return };
    let server = match stream.get_ref().1.alpn_protocol() {
        Some(STREAM_PROTOCOL) => return serve_stream(stream, subject, handler).await,
        // Nobody else may use the store's threads.
        Some(RAFT_PROTOCOL) if subject.as_ref().is_some_and(|it| it.role == NodeRole::Manager) => raft,
        _ => other,
    };
    let is_expired = subject.as_ref().is_some_and(has_expired);
    let stop = stop.child_token();
    let stopped = Box::pin(stop.clone().cancelled_owned());
    drop(server.send(Connection { stream, caller: Caller { subject, is_expired, addr }, stopped }).await);
    if is_expired {
        tokio::time::sleep(RENEWAL_TIMEOUT).await;
        stop.cancel();
    }
}

fn has_expired(subject: &Subject) -> bool {
    subject.not_after < SystemTime::now()
}

/// Performs the TLS handshake and returns the connection and the client's identity, if it presented a
/// certificate.
async fn handshake(
    stream: Stream,
    addr: &str,
    config: Arc<ServerConfig>,
    credentials: &Credentials,
) -> Option<(TlsStream<Stream>, Option<Subject>)> {
    let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(config).accept(stream)).await;
    let stream = accepted
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .inspect_err(|error| tracing::debug!(%addr, %error, "TLS handshake with another node failed"))
        .ok()?;
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let subject = certificate.map(|der| Subject::of_der(der)).transpose();
    let subject = subject
        .inspect_err(|error| tracing::warn!(%addr, %error, "another node's certificate is unusable"))
        .ok()?;
    // Each cluster normally has its own CA. If a CA is shared, the certificate's organization still separates
    // the clusters.
    let cluster = &credentials.current().identity.subject.cluster_id;
    if subject.as_ref().is_some_and(|subject| subject.cluster_id != *cluster) {
        tracing::warn!(%addr, "rejected a node from another cluster");
        return None;
    }
    Some((stream, subject))
}

/// Passes a stream to `handler`. Unlike gRPC, streams always require a valid client certificate.
async fn serve_stream(stream: TlsStream<Stream>, subject: Option<Subject>, handler: StreamHandler) {
    let Some(Subject { node_id, .. }) = subject.filter(|subject| !has_expired(subject)) else { return };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, NodeStream::accept(stream, node_id.clone())).await {
        Ok(Ok(stream)) => handler(stream),
        _ => tracing::debug!(node = %node_id, "another node opened a stream without specifying a service"),
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.stopped.as_mut().poll(context).is_ready() {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "this manager has stopped",
            )));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
