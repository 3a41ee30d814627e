//! Serves an HTTP/2 client connection, with one Tokio task for each stream.

use super::HEADER_READ_TIMEOUT;
use super::http2_stream::Http2Stream;
use crate::headers::{self, Origin};
use crate::http2::{BoxError, Http2Body, Responder, send_body};
use crate::limits::{MAX_HEADER_BYTES, WRITE_TIMEOUT};
use crate::proxy;
use crate::worker::Worker;
use bytes::Bytes;
use h2::RecvStream;
use h2::server::{Builder, Connection};
use http::header::{CONTENT_LENGTH, DATE, HeaderValue};
use http::{Request, Response};
use http_body_util::Either;
use hyper::body::Body;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep, timeout};

/// Interval between checks for an unused connection, which is closed after one to two intervals.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(180);
const MAX_CONCURRENT_STREAMS: u32 = 256;
/// Flow control window of each request body, in bytes.
const STREAM_WINDOW: u32 = 1 << 20;
/// Flow control window of the connection, in bytes. It limits the memory that one connection can occupy, but
/// must be large enough that a few stalled uploads do not block the other clients of a load balancer.
const CONNECTION_WINDOW: u32 = 16 * STREAM_WINDOW;

/// Serves requests until the client disconnects or the connection is idle. When `shutdown` completes, the
/// client is told to open no more streams.
///
/// # Errors
///
/// Fails on an I/O or protocol error, or if the client does not send its connection preface in time.
pub async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    worker: Rc<Worker>,
    origin: Rc<Origin>,
    stream: S,
    shutdown: impl Future + Unpin,
) -> io::Result<()> {
    // The handshake is several times as large as the connection, so it must not be part of this future.
    let mut connection = Box::pin(handshake(stream)).await?;
    let on_request = |request, responder| {
        let response = respond(Rc::clone(&worker), Rc::clone(&origin), request, responder);
        tokio::task::spawn_local(async move {
            if let Err(error) = response.await {
                tracing::trace!(error, "failed to send a response");
            }
        });
    };
    accept(&mut connection, on_request, shutdown, IDLE_CHECK_INTERVAL).await.map_err(io::Error::other)
}

async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
) -> io::Result<Box<Connection<Http2Stream<S>, Bytes>>> {
    let mut builder = Builder::new();
    builder
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(MAX_HEADER_BYTES as u32)
        .max_concurrent_streams(MAX_CONCURRENT_STREAMS);
    let connection = timeout(HEADER_READ_TIMEOUT, builder.handshake(Http2Stream::new(stream))).await?;
    connection.map(Box::new).map_err(io::Error::other)
}

async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut Connection<S, Bytes>,
    on_request: impl Fn(Request<RecvStream>, Responder),
    mut shutdown: impl Future + Unpin,
    idle_check_interval: Duration,
) -> Result<(), h2::Error> {
    let mut idle_check = pin!(sleep(idle_check_interval));
    let (mut was_used, mut is_closing) = (false, false);
    loop {
        tokio::select! {
            biased;
            _ = &mut shutdown, if !is_closing => {}
            () = &mut idle_check => {
                idle_check.as_mut().reset(Instant::now() + idle_check_interval);
                if std::mem::replace(&mut was_used, connection.has_streams()) || was_used {
                    continue;
                }
                if is_closing {
                    // The client has not answered the ping that follows GOAWAY.
                    return Ok(());
                }
            }
            accepted = connection.accept() => {
                let Some((request, sender)) = accepted.transpose()? else { return Ok(()) };
                on_request(request, Responder::new(sender));
                was_used = true;
                continue;
            }
        }
        connection.graceful_shutdown();
        is_closing = true;
    }
}

async fn respond(
    worker: Rc<Worker>,
    origin: Rc<Origin>,
    request: Request<RecvStream>,
    responder: Responder,
) -> Result<(), BoxError> {
    let (head, stream) = request.into_parts();
    let body = Either::Right(Http2Body::request(stream, &head.headers));
    let request = Request::from_parts(head, body);
    let Ok(response) = tokio::select! {
        biased;
        () = responder.reset() => return Ok(()),
        response = proxy::answer(worker, origin, request, Some(responder.interim())) => response,
    };
    let (mut head, body) = response.into_parts();
    headers::remove_connection_specific(&mut head.headers);
    headers::detach(&mut head.headers);
    // A proxy must add this header if it is missing (RFC 9110, section 6.6.1).
    if !head.headers.contains_key(DATE) {
        let now = DateTimePrinter::new().timestamp_to_rfc9110_string(&Timestamp::now())?;
        head.headers.insert(DATE, HeaderValue::try_from(now)?);
    }
    let is_last = body.is_end_stream();
    if let Some(length) = body.size_hint().exact().filter(|_| !is_last) {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    let stream = responder.send(Response::from_parts(head, ()), is_last)?;
    if is_last { Ok(()) } else { send_body(body, stream, WRITE_TIMEOUT).await }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_target::PREFACE;
    use http_body_util::{BodyExt, Full};
    use std::future::pending;
    use tokio::io::{AsyncWriteExt, DuplexStream, duplex};
    use tokio::task::JoinHandle;

    const INTERVAL: Duration = Duration::from_millis(100);
    const TEST_TIMEOUT: Duration = Duration::from_secs(20);

    /// Starts a server whose responses are larger than a client's window. It ends with the connection.
    fn server(write_timeout: Duration) -> (DuplexStream, JoinHandle<()>) {
        let (client, stream) = duplex(1 << 20);
        let on_request = move |_, responder: Responder| {
            let chunk = Bytes::from(vec![0; 100_000]);
            let mut stream = responder.send(Response::new(()), false).expect("an open stream");
            stream.send_data(chunk.clone(), false).expect("an open stream");
            tokio::spawn(send_body(Full::new(chunk).map_err(BoxError::from), stream, write_timeout));
        };
        let task = tokio::spawn(async move {
            let mut connection = handshake(stream).await.expect("a handshake");
            let served = accept(&mut connection, on_request, pending::<()>(), INTERVAL);
            drop(timeout(TEST_TIMEOUT, served).await.expect("the connection is closed"));
        });
        (client, task)
    }

    async fn get(stream: DuplexStream) -> (h2::client::SendRequest<Bytes>, Http2Body) {
        let (mut sender, connection) = h2::client::handshake(stream).await.expect("a handshake");
        tokio::spawn(connection);
        let request = Request::get("http://a.example/").body(()).expect("a request");
        let (response, _) = sender.send_request(request, true).expect("a stream");
        let (head, stream) = response.await.expect("a response").into_parts();
        (sender, Http2Body::response(stream, &head.headers))
    }

    #[tokio::test]
    async fn a_connection_is_not_idle_until_its_paused_download_has_ended() {
        let (stream, mut server) = server(TEST_TIMEOUT);
        let (_sender, body) = get(stream).await;
        assert!(timeout(INTERVAL * 5, &mut server).await.is_err());
        assert_eq!(body.collect().await.expect("a body").to_bytes().len(), 200_000);
        server.await.expect("no panic");
    }

    #[tokio::test]
    async fn a_stream_that_is_never_read_is_reset() {
        let (stream, server) = server(INTERVAL);
        let (_sender, body) = get(stream).await;
        server.await.expect("no panic");
        assert!(body.collect().await.expect_err("a reset").is_reset());
    }

    #[tokio::test]
    async fn a_client_that_ignores_goaway_is_disconnected() {
        let (mut stream, server) = server(TEST_TIMEOUT);
        stream.write_all(PREFACE).await.expect("a write");
        server.await.expect("no panic");
    }
}
