//! End-to-end tests with an HTTP/2 client, in which the test also plays the backend.

use super::forwarding::{proxy, read_until};
use super::{ONE, Router};
use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::{Method, Request, Response};
use std::future::poll_fn;
use std::io::Write;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(20);
const H2C: (&str, &str) = ("gantry.http.scheme", "h2c");

async fn connect(router: &Router) -> SendRequest<Bytes> {
    let stream = TcpStream::connect(router.plain).await.expect("a connection");
    let (sender, connection) = h2::client::handshake(stream).await.expect("a handshake");
    tokio::spawn(timeout(TIMEOUT, connection));
    sender
}

/// Starts a request. Only a PUT request has a body, which the caller sends.
fn request(client: &mut SendRequest<Bytes>, method: Method) -> (ResponseFuture, SendStream<Bytes>) {
    let is_last = method != Method::PUT;
    let request = Request::builder().method(method).uri("http://web.example/").body(());
    client.send_request(request.expect("a request"), is_last).expect("a stream")
}

async fn send(router: &Router, method: Method) -> (ResponseFuture, SendStream<Bytes>) {
    request(&mut connect(router).await, method)
}

async fn start(labels: &[(&str, &str)]) -> (Router, TcpListener) {
    let listener = TcpListener::bind((ONE, 0)).await.expect("a port");
    (proxy(listener.local_addr().expect("an address").port(), labels), listener)
}

async fn accept(listener: &TcpListener) -> TcpStream {
    timeout(TIMEOUT, listener.accept()).await.expect("no timeout").expect("a connection").0
}

/// Accepts an HTTP/1.1 request, up to its body.
async fn accept_http1(listener: &TcpListener) -> std::net::TcpStream {
    let mut backend = accept(listener).await.into_std().expect("a socket");
    backend.set_nonblocking(false).and(backend.set_read_timeout(Some(TIMEOUT))).expect("socket options");
    read_until(&mut backend, "\r\n\r\n");
    backend
}

async fn accept_http2(listener: &TcpListener) -> (RecvStream, SendResponse<Bytes>) {
    let mut connection = h2::server::handshake(accept(listener).await).await.expect("a handshake");
    let (request, sender) = connection.accept().await.expect("a stream").expect("a request");
    tokio::spawn(timeout(TIMEOUT, async move { connection.accept().await }));
    (request.into_body(), sender)
}

async fn interim(response: &mut ResponseFuture) -> Option<Response<()>> {
    poll_fn(|cx| response.poll_informational(cx)).await.transpose().expect("no error")
}

#[tokio::test]
async fn a_local_response_has_a_date_and_no_body_for_head() {
    let router = Router::start();
    let response = send(&router, Method::HEAD).await.0.await.expect("a response");
    assert!(response.status() == 404 && response.body().is_end_stream());
    assert!(response.headers()["date"].as_bytes().ends_with(b" GMT"));
}

#[tokio::test]
async fn early_hints_arrive_before_the_backend_responds_and_are_limited() {
    let (router, listener) = start(&[]).await;
    let (mut response, _stream) = send(&router, Method::GET).await;
    let mut backend = accept_http1(&listener).await;
    let hints = "HTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\nConnection: keep-alive\r\n\r\n";
    backend.write_all(hints.as_bytes()).expect("a write");
    let first = interim(&mut response).await.expect("an interim response");
    assert!(first.status() == 103 && first.headers()["link"] == "</a.css>", "{first:?}");

    write!(backend, "{}HTTP/1.1 204 No Content\r\n\r\n", hints.repeat(100)).expect("a write");
    let mut count = 1;
    while interim(&mut response).await.is_some() {
        count += 1;
    }
    assert_eq!((count, response.await.expect("a response").status().as_u16()), (16, 204));
}

#[tokio::test]
async fn a_canceled_upload_never_looks_complete() {
    let (router, listener) = start(&[]).await;
    let (_response, mut stream) = send(&router, Method::PUT).await;
    stream.send_data("abc".into(), false).expect("an open stream");
    let mut backend = accept_http1(&listener).await;
    backend.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n").expect("a write");
    read_until(&mut backend, "abc\r\n");
    stream.send_reset(Reason::NO_ERROR);
    let rest = tokio::task::spawn_blocking(|| std::io::read_to_string(backend)).await.expect("no panic");
    assert_eq!(rest.expect("a closed connection"), "");
}

#[tokio::test]
async fn resets_are_forwarded_in_both_directions() {
    let (router, listener) = start(&[H2C]).await;
    let (_response, mut stream) = send(&router, Method::PUT).await;
    let (_body, mut sender) = accept_http2(&listener).await;
    stream.send_reset(Reason::CANCEL);
    assert_eq!(poll_fn(|cx| sender.poll_reset(cx)).await.expect("a reset"), Reason::CANCEL);

    for (sent, expected) in [(Reason::CANCEL, Reason::CANCEL), (Reason::NO_ERROR, Reason::INTERNAL_ERROR)] {
        let (router, listener) = start(&[H2C]).await;
        let (response, _stream) = send(&router, Method::GET).await;
        let (_body, mut sender) = accept_http2(&listener).await;
        let mut stream = sender.send_response(Response::new(()), false).expect("an open stream");
        let mut body = response.await.expect("a response").into_body();
        stream.send_reset(sent);
        assert_eq!(body.data().await.expect("a frame").expect_err("a reset").reason(), Some(expected));
    }
}

#[tokio::test]
async fn an_upload_that_outlasts_its_response_counts_against_the_stream_limit() {
    let (router, listener) = start(&[H2C]).await;
    // Both requests must reach the same worker thread, and so the same pool.
    let mut client = connect(&router).await;
    let (response, _upload) = request(&mut client, Method::PUT);
    let handshake = h2::server::Builder::new().max_concurrent_streams(1).handshake(accept(&listener).await);
    let mut connection: h2::server::Connection<_, Bytes> = handshake.await.expect("a handshake");
    let (_body, mut sender) = connection.accept().await.expect("a stream").expect("a request");
    sender.send_response(Response::new(()), true).expect("an open stream");
    tokio::spawn(timeout(TIMEOUT, async move { connection.accept().await }));
    response.await.expect("a response");

    let _second = request(&mut client, Method::GET);
    let _new_connection = accept_http2(&listener).await;
}

#[tokio::test]
async fn an_oversized_streamed_body_gets_413_with_an_http2_backend() {
    let (router, listener) = start(&[H2C, ("gantry.http.max-body", "2")]).await;
    let (response, mut stream) = send(&router, Method::PUT).await;
    let _backend = accept_http2(&listener).await;
    stream.send_data("abc".into(), false).expect("an open stream");
    assert_eq!(response.await.expect("a response").status(), 413);
}

#[tokio::test]
async fn the_reset_after_an_early_response_is_delayed() {
    let (router, start) = (Router::start(), std::time::Instant::now());
    let (response, mut stream) = send(&router, Method::PUT).await;
    assert_eq!(response.await.expect("a response").status(), 404);
    assert_eq!(poll_fn(|cx| stream.poll_reset(cx)).await.expect("a reset"), Reason::NO_ERROR);
    assert!(start.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn stalled_uploads_do_not_block_the_connection() {
    let (router, _never_reads) = start(&[H2C]).await;
    let mut client = connect(&router).await;
    let mut uploads = Vec::from_iter((0..8).map(|_| request(&mut client, Method::PUT)));
    for (_, stream) in &mut uploads {
        // Small chunks, because a stream's capacity never exceeds the size of its send buffer.
        for chunk in std::iter::repeat_n(Bytes::from_static(&[0; 1 << 14]), 60) {
            stream.reserve_capacity(chunk.len());
            while stream.capacity() < chunk.len() {
                poll_fn(|cx| stream.poll_capacity(cx)).await.expect("an open stream").expect("no error");
            }
            stream.send_data(chunk, false).expect("an open stream");
        }
    }
}
