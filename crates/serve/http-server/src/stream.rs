//! Streamed answers: JSON lines, log frames, tar archives.

use crate::Reply;
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http::{HeaderValue, header};
use serde::Serialize;
use std::time::Duration;
use tokio::io::AsyncRead;

/// Content type of framed output.
pub const MULTIPLEXED: &str = "application/vnd.docker.multiplexed-stream";
/// Content type of a terminal's output, and of framed output before API 1.42.
pub const RAW: &str = "application/vnd.docker.raw-stream";

/// An answer in chunks. Its head is sent at once.
pub fn chunks<S>(content_type: &'static str, stream: S) -> Response
where
    S: Stream<Item = std::io::Result<Bytes>> + Send + 'static,
{
    let mut response = Response::new(Body::from_stream(stream));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// A piece of a body, followed by an aborted connection if the data after it was lost. Clients that read no
/// messages must not mistake an incomplete body for a complete one.
pub fn then_broken(piece: Bytes, lost: Option<String>) -> impl Stream<Item = std::io::Result<Bytes>> + Send {
    let end = futures_util::stream::iter(lost).then(|reason| async move {
        // hyper sends its buffered data when the body pauses, but drops it after an error.
        tokio::time::sleep(Duration::from_millis(10)).await;
        Err(std::io::Error::other(reason))
    });
    futures_util::stream::iter([Ok(piece)]).chain(Box::pin(end))
}

/// An answer of JSON values, one on each line.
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

/// An answer with a tar archive.
pub fn tar(reader: impl AsyncRead + Send + 'static) -> Response {
    chunks("application/x-tar", tokio_util::io::ReaderStream::with_capacity(reader, 64 << 10))
}

/// A JSON value as the whole answer.
pub fn json<T: Serialize>(value: &T) -> Reply {
    with_status(http::StatusCode::OK, value)
}

/// A JSON value as the whole answer, with another status.
pub fn with_status<T: Serialize>(status: http::StatusCode, value: &T) -> Reply {
    let text = serde_json::to_vec(value)
        .map_err(|error| crate::ApiError::internal(format!("write the answer as JSON: {error}")))?;
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// An answer without content.
pub fn empty(status: http::StatusCode) -> Reply {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    Ok(response)
}
