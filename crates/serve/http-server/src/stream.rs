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
/// Content type of a stream with one JSON value per line.
pub const JSON_LINES: &str = "application/jsonl";
/// Content type of a stream in which [`RECORD_SEPARATOR`] precedes each JSON value (RFC 7464).
const JSON_SEQUENCE: &str = "application/json-seq";
const RECORD_SEPARATOR: u8 = 0x1e;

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
    json_records("application/json", stream)
}

/// Returns the content type for [`json_records`] that the `Accept` headers prefer. Wildcards select none.
pub fn accepted_json_type(headers: &http::HeaderMap) -> Option<&'static str> {
    let values = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let accepted = values.flat_map(|value| value.split(',')).filter_map(|range| {
        let mut parts = range.split(';').map(str::trim);
        let name = parts.next()?;
        let offered = [JSON_LINES, "application/x-ndjson", JSON_SEQUENCE];
        let known = offered.into_iter().find(|known| known.eq_ignore_ascii_case(name))?;
        let weight = parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok()).unwrap_or(1.0);
        (weight > 0.0).then_some((known, weight))
    });
    accepted.min_by(|a, b| b.1.total_cmp(&a.1)).map(|(known, _)| known)
}

/// Builds a streaming response of JSON values, delimited as `content_type` requires.
pub fn json_records<S, T>(content_type: &'static str, stream: S) -> Response
where
    S: Stream<Item = T> + Send + 'static,
    T: Serialize,
{
    let lines = stream.map(move |value| {
        let mut line = serde_json::to_vec(&value).map_err(std::io::Error::other)?;
        if content_type == JSON_SEQUENCE {
            line.insert(0, RECORD_SEPARATOR);
        }
        line.push(b'\n');
        Ok(Bytes::from(line))
    });
    chunks(content_type, lines)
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
