//! Accepts connections of other nodes. After the TLS handshake, every call can read the caller's certificate.

use crate::identity::Subject;
use crate::identity::tls::Credentials;
use crate::rpc::socket::{Listener, Stream};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

/// A handshake that takes longer than this is aborted.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Finished handshakes that wait for the server.
const BACKLOG: usize = 64;

/// The node at the other end.
#[derive(Debug, Clone)]
pub struct Caller {
    /// From its certificate; `None` for a joining node that has none yet.
    pub subject: Option<Subject>,
    /// The address that it calls from.
    pub addr: SocketAddr,
}

/// A connection that ends when the manager stops.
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

/// Returns the connections, and the future that accepts them until `stop`. The address is in use until that future
/// has ended.
pub fn accept(
    listener: Listener,
    credentials: Credentials,
    stop: CancellationToken,
) -> (ReceiverStream<io::Result<Connection>>, impl Future<Output = ()> + Send) {
    let (ready, connections) = mpsc::channel(BACKLOG);
    let accepting = async move {
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = stop.cancelled() => break,
            };
            match accepted {
                Ok((stream, addr)) => {
                    gantry_task::spawn(accept_tls(
                        stream,
                        addr,
                        credentials.clone(),
                        ready.clone(),
                        stop.clone(),
                    ));
                }
                Err(error) => {
                    // Probably there are no free descriptors. Others get some time to close theirs.
                    tracing::warn!(%error, "accepting a connection of another node failed");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    };
    (ReceiverStream::new(connections), accepting)
}

async fn accept_tls(
    stream: Stream,
    addr: SocketAddr,
    credentials: Credentials,
    ready: mpsc::Sender<io::Result<Connection>>,
    stop: CancellationToken,
) {
    let handshake = TlsAcceptor::from(credentials.current().server.clone()).accept(stream);
    let stream = match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return tracing::debug!(%addr, %error, "TLS handshake with another node failed"),
        Err(_) => return tracing::debug!(%addr, "TLS handshake with another node took too long"),
    };
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let subject = match certificate.map(|der| Subject::of_der(der)).transpose() {
        Ok(subject) => subject,
        Err(error) => return tracing::warn!(%addr, %error, "another node's certificate is unusable"),
    };
    // Usually each cluster has its own CA. If an operator shares a CA, the organisation still separates the
    // clusters.
    let cluster = &credentials.current().identity.subject.cluster_id;
    if subject.as_ref().is_some_and(|subject| subject.cluster_id != *cluster) {
        return tracing::warn!(%addr, "a node of another cluster was turned away");
    }
    let stopped = Box::pin(stop.cancelled_owned());
    drop(ready.send(Ok(Connection { stream, caller: Caller { subject, addr }, stopped })).await);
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
