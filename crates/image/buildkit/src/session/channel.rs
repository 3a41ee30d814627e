//! A channel carries calls to a client over the one connection that the client has opened for them.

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

/// Unread bytes of one call: a large context crosses a slow line no faster than this for each round trip.
const STREAM_WINDOW_SIZE: u32 = 8 << 20;
/// Unread bytes of all calls, so that one that stands still leaves room for others.
const CONNECTION_WINDOW_SIZE: u32 = 32 << 20;
const MAX_FRAME_SIZE: u32 = 1 << 20;
/// Headers of one call or answer. Clients put whole stack traces into those of an error.
pub(crate) const MAX_HEADER_LIST_SIZE: u32 = 256 << 10;
/// A client that answers no ping for so long has gone, though its connection still seems to stand.
pub(crate) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(90);
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// Error details in JSON, which nothing here reads. tonic panics when they are not base64.
const STATUS_DETAILS_HEADER: &str = "grpc-status-details-bin";

/// A way to call the client; copies share the connection.
#[derive(Clone)]
pub(crate) struct Channel(SendRequest<Body>);

/// Begins HTTP/2. The second part carries the data and must be polled until it ends.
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

/// The address that BuildKit's clients are called by.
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
