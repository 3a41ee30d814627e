//! Accepts and serves incoming connections: plain HTTP, TLS, and relays from other nodes.

mod http1_stream;
mod http2;
mod http2_stream;
mod proxy_header;
mod sni;
mod write_timeout;

use crate::client::Client;
use crate::headers::Origin;
use crate::limits::{MAX_HEADER_BYTES, MAX_HEADER_FIELDS};
use crate::protocol::EntryPoint;
use crate::request_target::PREFACE;
use crate::worker::Worker;
use crate::worker_load::LoadGuard;
use crate::{dial, proxy, tcp};
use futures_util::TryFutureExt;
use http::header::{CONNECTION, HeaderValue};
use http_body_util::Either;
use http1_stream::{Framing, Http1Stream};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use write_timeout::WriteTimeout;

/// Timeout for reading request headers, and for idle time between requests.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(60);
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Idle time before the first TCP keepalive probe.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);

/// Accepts connections until the `replaced` token is canceled, which means that the daemon has replaced the
/// listening socket.
pub async fn accept(
    worker: Rc<Worker>,
    listener: TcpListener,
    entry_point: EntryPoint,
    replaced: CancellationToken,
) {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = replaced.cancelled() => return,
        };
        match accepted {
            Ok((stream, address)) => {
                let client = Client {
                    address: SocketAddr::new(address.ip().to_canonical(), address.port()),
                    entry_point,
                };
                let guests = &worker.shared.connection_limiter;
                let Some(open) = guests.try_acquire(worker.shared.table().defaults.limit_key(client)) else {
                    tracing::debug!(client = %client.address, "rejecting a connection: too many open connections");
                    continue;
                };
                match worker.worker_loads() {
                    (own, None) => begin(Rc::clone(&worker), Ok(stream), own.track(client, open)),
                    (_, Some(other)) => match stream.into_std() {
                        Ok(stream) => other.hand(stream, other.track(client, open)),
                        Err(error) => {
                            tracing::warn!(%error, "failed to pass a client connection to another worker thread")
                        }
                    },
                }
            }
            Err(error) => {
                // Probably out of file descriptors. Back off until some are closed.
                tracing::warn!(%error, "failed to accept a connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Spawns a task on the current thread to serve a connection.
pub fn begin(worker: Rc<Worker>, stream: io::Result<TcpStream>, ticket: LoadGuard) {
    tokio::task::spawn_local(async move {
        if let Err(error) = async { serve(worker, stream?, ticket.client).await }.await {
            tracing::trace!(client = %ticket.client.address, %error, "connection closed with an error");
        }
        drop(ticket);
    });
}

async fn serve(worker: Rc<Worker>, mut stream: TcpStream, mut client: Client) -> io::Result<()> {
    stream.set_nodelay(true)?;
    dial::enable_keepalive(&stream, KEEPALIVE_IDLE)?;
    let mut _permit = None;
    if worker.shared.table().defaults.accepts_proxy_header(client) {
        let header = Box::pin(timeout(HEADER_READ_TIMEOUT, proxy_header::read(&mut stream)));
        client.address = header.await??.unwrap_or(client.address);
        // The load balancer is exempt from the connection limit, but its clients are not.
        let key = worker.shared.table().defaults.limit_key(client);
        _permit =
            Some(worker.shared.connection_limiter.try_acquire(key).ok_or(io::ErrorKind::QuotaExceeded)?);
    }
    // Large futures are boxed, or every connection would occupy as much memory as the largest of them.
    match client.entry_point {
        EntryPoint::Wake => Box::pin(tcp::wake(&worker, stream, client.address)).await,
        EntryPoint::Relay => dial::relay(stream, |ip| worker.shared.table().local.get(&ip).cloned()).await,
        EntryPoint::Plain => {
            let is_http2 = timeout(HEADER_READ_TIMEOUT, speaks_http2(&stream)).await??;
            serve_http(worker, WriteTimeout::new(stream), client, is_http2).await
        }
        EntryPoint::Secure if worker.shared.table().routes_by_sni() => {
            Box::pin(sni::serve(worker, stream, client)).await
        }
        EntryPoint::Secure => {
            let handshake = async {
                let stream = WriteTimeout::new(stream);
                timeout(TLS_HANDSHAKE_TIMEOUT, worker.tls.0.accept(stream)).await?.map(Box::new)
            };
            let stream = Box::pin(handshake).await?;
            let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
            serve_http(worker, stream, client, is_http2).await
        }
    }
}

/// Peeks at the stream to check for the HTTP/2 connection preface (RFC 9113, section 3.4).
async fn speaks_http2(stream: &TcpStream) -> io::Result<bool> {
    let mut seen = [0; PREFACE.len()];
    loop {
        let count = stream.peek(&mut seen).await?;
        if count == PREFACE.len() || count == 0 || seen[..count] != PREFACE[..count] {
            return Ok(seen == PREFACE);
        }
        // Poll, because the socket stays readable after a peek and cannot signal that more data has arrived.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Serves HTTP until the connection closes, or until it has drained during a graceful shutdown.
async fn serve_http<S>(worker: Rc<Worker>, stream: S, client: Client, is_http2: bool) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    // Polling a cancellation token takes two locks, and each request polls twice. Polling a task handle is
    // lock-free.
    let leaving = tokio::task::spawn_local(worker.shared.leaving.clone().cancelled_owned());
    let leaving = AbortOnDropHandle::new(leaving);
    let origin = Rc::new(Origin::from(client));
    match is_http2 {
        true => Box::pin(http2::serve(worker, origin, stream, leaving)).await,
        false => Box::pin(serve_http1(worker, origin, stream, leaving)).await,
    }
}

async fn serve_http1<S>(
    worker: Rc<Worker>,
    origin: Rc<Origin>,
    stream: S,
    leaving: impl Future,
) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_READ_TIMEOUT).max_buf_size(MAX_HEADER_BYTES);
    // Copying a short response is cheaper than the overhead of writev(2) over send(2).
    builder.writev(false).max_headers(MAX_HEADER_FIELDS);
    let framing = Framing::default();
    let stream = TokioIo::new(Http1Stream::new(stream, framing.clone()));
    let service = service_fn(move |request| {
        let is_last = !framing.record(&request);
        let response = proxy::answer(Rc::clone(&worker), Rc::clone(&origin), request.map(Either::Left), None);
        response.map_ok(move |mut response| {
            if is_last && response.status() != http::StatusCode::SWITCHING_PROTOCOLS {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            response
        })
    });
    let mut connection = std::pin::pin!(builder.serve_connection(stream, service).with_upgrades());
    tokio::select! {
        ended = connection.as_mut() => return ended.map_err(io::Error::other),
        _ = leaving => connection.as_mut().graceful_shutdown(),
    }
    connection.await.map_err(io::Error::other)
}
