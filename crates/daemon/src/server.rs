//! The HTTP server: accepts connections, and reads the first head of each. Then hyper handles the connection,
//! or this server does for a raw hijack.

mod head;
pub(crate) mod linger;
pub(crate) mod memory;
pub(crate) mod peer;
pub(crate) mod prefixed;
mod raw;
mod service;

use crate::listen::Listener;
use axum::Router;
use head::Peeked;
use hyper_util::rt::{TokioIo, TokioTimer};
use linger::Lingering;
use peer::{Caller, Client, Peer};
use prefixed::Prefixed;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use service::handle;

/// How long a client may take for the first head. This is long, because clients keep spare connections open.
const HEAD_TIME: Duration = Duration::from_secs(300);
/// How long a TLS client may take for its handshake.
const HANDSHAKE_TIME: Duration = Duration::from_secs(10);

/// Serves one address until `stop`. `tasks` tracks the connections.
pub async fn serve(mut listener: Listener, router: Router, stop: CancellationToken, tasks: TaskTracker) {
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = accept(&mut listener) => accepted,
        };
        match accepted {
            Ok(Accepted::Unix(stream)) => {
                let client = Client::Local(Caller::of(&stream));
                tasks.spawn(connection(stream, client, router.clone(), stop.clone()));
            }
            Ok(Accepted::Cluster(stream)) => {
                tasks.spawn(connection(stream, Client::Cluster, router.clone(), stop.clone()));
            }
            Ok(Accepted::Nobody) => return,
            Ok(Accepted::Tls(handshake)) => {
                let (router, stop) = (router.clone(), stop.clone());
                tasks.spawn(async move {
                    match tokio::time::timeout(HANDSHAKE_TIME, *handshake).await {
                        Ok(Ok(stream)) => {
                            let client = Client::of_tls(&stream);
                            connection(stream, client, router, stop).await;
                        }
                        Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
                        Err(_) => tracing::debug!("TLS handshake took too long"),
                    }
                });
            }
            Err(error) => {
                // Usually there are no free descriptors. This gives other connections time to end.
                tracing::warn!(%error, "accept a connection of the API");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

enum Accepted {
    Unix(tokio::net::UnixStream),
    Tls(Box<tokio_rustls::Accept<tokio::net::TcpStream>>),
    Cluster(tokio::net::UnixStream),
    /// Nobody comes any more.
    Nobody,
}

async fn accept(listener: &mut Listener) -> std::io::Result<Accepted> {
    match listener {
        Listener::Unix(listener, _) => Ok(Accepted::Unix(listener.accept().await?.0)),
        Listener::Tls(listener, acceptor) => {
            let (stream, _) = listener.accept().await?;
            stream.set_nodelay(true)?;
            keep_alive(&stream)?;
            Ok(Accepted::Tls(Box::new(acceptor.accept(stream))))
        }
        Listener::Cluster(clients) => Ok(clients.recv().await.map_or(Accepted::Nobody, Accepted::Cluster)),
    }
}

/// A program waits for the client that reads its output, so a client whose machine is gone must be noticed.
/// The times are the same as Go's.
fn keep_alive(stream: &tokio::net::TcpStream) -> std::io::Result<()> {
    use rustix::net::sockopt;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, Duration::from_secs(15))?;
    sockopt::set_tcp_keepintvl(stream, Duration::from_secs(15))?;
    Ok(sockopt::set_tcp_keepcnt(stream, 9)?)
}

/// Serves one connection.
async fn connection<C>(mut stream: C, client: Client, router: Router, stop: CancellationToken)
where
    C: AsyncRead + AsyncWrite + Peer + Unpin + Send + 'static,
{
    let peeked = tokio::select! {
        () = stop.cancelled() => return,
        peeked = tokio::time::timeout(HEAD_TIME, head::peek(&mut stream)) => peeked,
    };
    match peeked {
        Ok(Ok(Peeked::Ordinary(bytes))) => ordinary(Prefixed::new(bytes, stream), client, router, stop).await,
        Ok(Ok(Peeked::Hijack(head))) => raw::serve(head, stream, client, router).await,
        Ok(Ok(Peeked::Closed)) => {}
        Ok(Err(error)) => tracing::debug!(%error, "read a request head"),
        Err(_) => tracing::debug!("client sent no request"),
    }
    memory::client_left();
}

async fn ordinary<C>(stream: Prefixed<C>, client: Client, router: Router, stop: CancellationToken)
where
    C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
        let router = router.clone();
        let mut request = request.map(axum::body::Body::new);
        client.mark(&mut request);
        async move { Ok::<_, std::convert::Infallible>(handle(router, request).await) }
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    // If a client closes its side, it is gone (hyper no longer handles hijacked connections). Otherwise,
    // requests that follow logs and events would stay until there is something to write.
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
