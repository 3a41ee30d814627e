//! Response builders for JSON, JSON lines, log frames and tar archives.

use crate::Reply;
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http::{HeaderValue, header};
use serde::Serialize;
use std::time::Duration;
use tokio::io::AsyncRead;

/// Content type of a stream that multiplexes stdout and stderr.
pub const MULTIPLEXED: &str = "application/vnd.docker.multiplexed-stream";
/// Content type of TTY output. Before API 1.42, it is also used for multiplexed output.
pub const RAW: &str = "application/vnd.docker.raw-stream";

/// Builds a chunked response whose headers are sent immediately.
pub fn chunks<S>(content_type: &'static str, stream: S) -> Response
where
    S: Stream<Item = std::io::Result<Bytes>> + Send + 'static,
{
    let mut response = Response::new(Body::from_stream(stream));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Yields `piece`. If `lost` is set, then yields an error that aborts the connection. The abort is needed
/// because some clients ignore error messages inside the stream and would treat the truncated body as
/// complete.
pub fn then_broken(piece: Bytes, lost: Option<String>) -> impl Stream<Item = std::io::Result<Bytes>> + Send {
    let end = futures_util::stream::iter(lost).then(|reason| async move {
        // Pause so that hyper flushes its buffer, which it would discard on an error.
        tokio::time::sleep(Duration::from_millis(10)).await;
        Err(std::io::Error::other(reason))
    });
    futures_util::stream::iter([Ok(piece)]).chain(Box::pin(end))
}

/// Builds a streaming response with one JSON value per line.
pub fn json_lines<S, T>(stream: S) -> Response
where
    S: Stream<Item = T> + Send + 'static,
    T: Serialize,
{
    let lines = stream.map(|value| {
        let mut line = serde_json::to_vec(&value).map_err(std::io::Error::other)?;
        line.push(b'\n');
        Ok(Bytes::from(line))
    });
    chunks("application/json", lines)
}

/// Builds a response that streams a tar archive.
pub fn tar(reader: impl AsyncRead + Send + 'static) -> Response {
    chunks("application/x-tar", tokio_util::io::ReaderStream::with_capacity(reader, 64 << 10))
}

/// Builds a `200 OK` response with a JSON body.
///
/// # Errors
///
/// Returns 500 if `value` cannot be serialized.
pub fn json<T: Serialize>(value: &T) -> Reply {
    with_status(http::StatusCode::OK, value)
}

/// Builds a JSON response with the given status.
///
/// # Errors
///
/// Returns 500 if `value` cannot be serialized.
pub fn with_status<T: Serialize>(status: http::StatusCode, value: &T) -> Reply {
    let text = serde_json::to_vec(value)
        .map_err(|error| crate::ApiError::internal(format!("failed to serialize the response: {error}")))?;
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// Builds a response without a body.
///
/// # Errors
///
/// Never fails. The result type lets handlers return it directly.
pub fn empty(status: http::StatusCode) -> Reply {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    Ok(response)
}
