//! The accept loop. Peeks at each connection's first request, and passes the connection to hyper or the raw
//! hijack handler.

use crate::abortable::AbortHandle;
use crate::head::{self, Peeked};
use crate::linger::Lingering;
use crate::listen::Listener;
use crate::peer::{Client, ForwardedIdentity, Peer, PeerProcess};
use crate::prefixed::Prefixed;
use crate::raw;
use crate::service::handle;
use axum::Router;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long to wait for the headers of a connection's first request. The timeout is long because clients may
/// open a connection well before they use it.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a TLS client may take for its handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of untrusted connections per listener. The limit prevents these connections from
/// exhausting the daemon's file descriptors. A connection is untrusted if it uses a scoped socket, or if it
/// uses TLS without a client certificate.
pub const MAX_UNTRUSTED_CONNECTIONS: usize = 4096;

/// State shared by all of a daemon's listeners.
#[derive(Clone)]
pub struct Server {
    /// The router that handles API requests.
    pub router: Router,
    /// Returns whether TLS clients may omit a certificate and authenticate by other means.
    pub accepts_tokens: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Tracks the connections, so that a shutdown can wait for them.
    pub tasks: TaskTracker,
}

/// Accepts and serves connections until `stop` is canceled.
pub async fn serve(server: Server, mut listener: Listener, stop: CancellationToken) {
    let Server { router, accepts_tokens, tasks } = server;
    let places = match &listener {
        Listener::Scoped(.., places) => Arc::clone(places),
        _ => Arc::new(Semaphore::new(MAX_UNTRUSTED_CONNECTIONS)),
    };
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = accept(&*accepts_tokens, &mut listener) => accepted,
        };
        match accepted {
            Ok(Accepted::Unix(stream, scope)) => {
                let process = PeerProcess::from_stream(&stream);
                let client = scope.map_or(Client::Local(process), |name| Client::Scoped(name, process));
                if let Some(abort_handle) = AbortHandle::for_client(&client, &places) {
                    tasks.spawn(gantry_task::boxed(connection(
                        stream,
                        client,
                        abort_handle,
                        router.clone(),
                        stop.clone(),
                    )));
                }
            }
            Ok(Accepted::Cluster(stream)) => {
                tasks.spawn(gantry_task::boxed(from_cluster(stream, router.clone(), stop.clone())));
            }
            Ok(Accepted::Nobody) => return,
            Ok(Accepted::Tls(handshake, address)) => {
                let (router, stop, places) = (router.clone(), stop.clone(), Arc::clone(&places));
                tasks.spawn(gantry_task::boxed(async move {
                    match tokio::time::timeout(HANDSHAKE_TIMEOUT, *handshake).await {
                        Ok(Ok(stream)) => {
                            let client = Client::of_tls(&stream, address);
                            if let Some(abort_handle) = AbortHandle::for_client(&client, &places) {
                                connection(stream, client, abort_handle, router, stop).await;
                            }
                        }
                        Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
                        Err(_) => tracing::debug!("TLS handshake timed out"),
                    }
                }));
            }
            Err(error) => {
                // The usual cause is file descriptor exhaustion, so back off while other connections close.
                tracing::warn!(%error, "failed to accept an API connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

enum Accepted {
    /// A Unix connection, with the socket name if the socket is scoped.
    Unix(tokio::net::UnixStream, Option<Arc<str>>),
    Tls(Box<tokio_rustls::Accept<tokio::net::TcpStream>>, std::net::IpAddr),
    Cluster(tokio::net::UnixStream),
    /// The cluster connection channel has closed.
    Nobody,
}

async fn accept(
    accepts_tokens: &(dyn Fn() -> bool + Sync),
    listener: &mut Listener,
) -> std::io::Result<Accepted> {
    match listener {
        Listener::Unix(listener, _) => Ok(Accepted::Unix(listener.accept().await?.0, None)),
        Listener::Scoped(listener, name, _) => {
            Ok(Accepted::Unix(listener.accept().await?.0, Some(Arc::clone(name))))
        }
        Listener::Tls(listener, acceptors) => {
            let (stream, address) = listener.accept().await?;
            let acceptor = if accepts_tokens() { &acceptors.any } else { &acceptors.certified };
            stream.set_nodelay(true)?;
            keep_alive(&stream)?;
            Ok(Accepted::Tls(Box::new(acceptor.accept(stream)), address.ip()))
        }
        Listener::Cluster(clients) => Ok(clients.recv().await.map_or(Accepted::Nobody, Accepted::Cluster)),
    }
}

/// Enables TCP keepalive with Go's default timings. Without keepalive, the server would not notice that an
/// attached client has vanished, and the container's writes to stdout could block forever.
fn keep_alive(stream: &tokio::net::TcpStream) -> std::io::Result<()> {
    use rustix::net::sockopt;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, Duration::from_secs(15))?;
    sockopt::set_tcp_keepintvl(stream, Duration::from_secs(15))?;
    Ok(sockopt::set_tcp_keepcnt(stream, 9)?)
}

/// Serves a connection that comes from a manager, or from the daemon itself.
async fn from_cluster(mut stream: tokio::net::UnixStream, router: Router, stop: CancellationToken) {
    let read = stop
        .run_until_cancelled(tokio::time::timeout(HEADER_READ_TIMEOUT, ForwardedIdentity::read(&mut stream)))
        .await;
    let Some(Ok(Ok(introduction))) = read else { return };
    let client = introduction.map_or(Client::Cluster, |it| Client::Forwarded(Arc::new(it)));
    connection(stream, client, AbortHandle::default(), router, stop).await;
}

/// Serves one connection.
async fn connection<C>(
    stream: C,
    client: Client,
    abort_handle: AbortHandle,
    router: Router,
    stop: CancellationToken,
) where
    C: AsyncRead + AsyncWrite + Peer + Unpin + Send + 'static,
{
    let mut stream = abort_handle.wrap(stream);
    let peeked = tokio::select! {
        () = stop.cancelled() => return,
        peeked = tokio::time::timeout(HEADER_READ_TIMEOUT, head::peek(&mut stream)) => peeked,
    };
    match peeked {
        Ok(Ok(Peeked::Ordinary(bytes))) => {
            ordinary(Prefixed::new(bytes, stream), client, abort_handle, router, stop).await
        }
        Ok(Ok(Peeked::Hijack(head))) => raw::serve(head, stream, client, &abort_handle, router).await,
        Ok(Ok(Peeked::Closed)) => {}
        Ok(Err(error)) => tracing::debug!(%error, "failed to read the request headers"),
        Err(_) => tracing::debug!("client sent no request"),
    }
    gantry_task::idle::work_ended();
}

async fn ordinary<C>(
    stream: Prefixed<C>,
    client: Client,
    abort_handle: AbortHandle,
    router: Router,
    stop: CancellationToken,
) where
    C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
        let router = router.clone();
        let mut request = request.map(axum::body::Body::new);
        client.mark(&mut request);
        abort_handle.mark(&mut request);
        async move { Ok::<_, std::convert::Infallible>(handle(router, request).await) }
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    // Treat a half-close as a disconnect, or log and event streams would stay open until their next write.
    // Hijacked connections are unaffected, because they have left hyper.
    builder.half_close(false).timer(TokioTimer::new());
    let connection = builder.serve_connection(TokioIo::new(Lingering::new(stream)), service).with_upgrades();
    tokio::pin!(connection);
    let mut stopping = false;
    loop {
        tokio::select! {
            result = connection.as_mut() => {
                if let Err(error) = result {
                    tracing::debug!(%error, "API connection ended");
                }
                return;
            }
            () = stop.cancelled(), if !stopping => {
                stopping = true;
                connection.as_mut().graceful_shutdown();
            }
        }
    }
}
