//! The gRPC transport over a connection opened by the client.

use super::read_batching::BatchedConnection;
use futures_util::future::BoxFuture;
use http::{HeaderMap, Request, Response, Uri};
use http_body_util::BodyExt as _;
use http_body_util::combinators::MapFrame;
use hyper::body::{Bytes, Frame, Incoming};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::future::Future;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;
use tower::Service;

/// HTTP/2 flow control window per call, which limits the bytes transferred per round trip.
const STREAM_WINDOW_SIZE: u32 = 8 << 20;
/// HTTP/2 flow control window per connection, large enough that one stalled call does not block others.
const CONNECTION_WINDOW_SIZE: u32 = 32 << 20;
const MAX_FRAME_SIZE: u32 = 1 << 20;
/// Maximum header size in bytes. The limit is high because clients put entire stack traces in error headers.
pub(crate) const MAX_HEADER_LIST_SIZE: u32 = 256 << 10;
/// Time to wait for a ping response before considering the client disconnected.
pub(crate) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(90);
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// Name of the header that carries gRPC error details, which the daemon does not use. The header is stripped
/// because tonic panics if its value is not valid base64.
const STATUS_DETAILS_HEADER: &str = "grpc-status-details-bin";

/// A gRPC channel to the client. Clones share the connection.
#[derive(Clone)]
pub(crate) struct Channel(SendRequest<Body>);

/// Performs the HTTP/2 handshake. The returned future drives the connection and must be polled to completion.
pub(crate) async fn open(
    connection: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<(Channel, impl Future<Output = Result<(), hyper::Error>>), hyper::Error> {
    let (sender, driver) = Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW_SIZE)
        .initial_connection_window_size(CONNECTION_WINDOW_SIZE)
        .max_frame_size(MAX_FRAME_SIZE)
        .max_header_list_size(MAX_HEADER_LIST_SIZE)
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .handshake(TokioIo::new(BatchedConnection::new(connection)))
        .await?;
    Ok((Channel(sender), driver))
}

/// Returns the origin URI used in calls to clients.
pub(crate) fn origin() -> Uri {
    Uri::from_static("http://localhost")
}

type Filter = fn(Frame<Bytes>) -> Frame<Bytes>;

fn without_details(headers: &mut HeaderMap) {
    headers.remove(STATUS_DETAILS_HEADER);
}

fn filter(mut frame: Frame<Bytes>) -> Frame<Bytes> {
    if let Some(trailers) = frame.trailers_mut() {
        without_details(trailers);
    }
    frame
}

impl Service<Request<Body>> for Channel {
    type Response = Response<MapFrame<Incoming, Filter>>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let response = self.0.send_request(request);
        Box::pin(async move {
            let mut response = response.await?;
            without_details(response.headers_mut());
            Ok(response.map(|body| body.map_frame(filter as Filter)))
        })
    }
}
