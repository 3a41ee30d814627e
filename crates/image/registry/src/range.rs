//! HTTP range requests for blobs (RFC 9110, section 14), including multipart responses.
//!
//! Multipart responses are needed for zstd:chunked layers. If a client already has most of such a layer, the
//! client asks for hundreds of small ranges in one request.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use gantry_http_client::ChunkStream;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, HeaderValue};
use http::{HeaderMap, StatusCode};

/// A function that streams any byte range of one blob.
pub(crate) type Source = Arc<dyn Fn(Range<u64>) -> ChunkStream + Send + Sync>;

/// The media type of every blob, whatever it contains.
const OCTET_STREAM: &str = "application/octet-stream";
/// Maximum number of bytes per file read.
const MAX_CHUNK_SIZE: u64 = 512 * 1024;

/// A byte range of a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    start: u64,
    length: u64,
}

impl Part {
    /// Formats the range as a `Content-Range` value.
    fn shown(self, size: u64) -> String {
        format!("bytes {}-{}/{size}", self.start, self.start + self.length - 1)
    }
}

/// The result of evaluating a `Range` header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RequestedRange {
    /// The whole blob: the header is absent or ignored.
    Whole,
    /// The satisfiable ranges, in request order.
    Parts(Vec<Part>),
    /// No requested range is satisfiable.
    Nothing,
}

impl RequestedRange {
    /// Evaluates `Range` for a blob with the given size and ETag. The header is ignored if `If-Range` does
    /// not match (RFC 9110, section 13.1.5).
    pub fn from_headers(headers: &HeaderMap, size: u64, tag: &HeaderValue) -> RequestedRange {
        if headers.get(http::header::IF_RANGE).is_some_and(|wanted| wanted != tag) {
            return RequestedRange::Whole;
        }
        let text = headers.get(http::header::RANGE).and_then(|value| value.to_str().ok());
        text.and_then(|text| parse(text, size)).unwrap_or(RequestedRange::Whole)
    }
}

/// Parses a `Range` value. Returns `None` if the header must be ignored.
fn parse(text: &str, size: u64) -> Option<RequestedRange> {
    let mut parts = Vec::new();
    for range in text.strip_prefix("bytes=")?.split(',').map(str::trim).filter(|range| !range.is_empty()) {
        parts.push(part(range, size)?);
    }
    if parts.is_empty() {
        return None;
    }
    let parts: Vec<Part> = parts.into_iter().flatten().collect();
    let sum = parts.iter().fold(0u64, |sum, part| sum.saturating_add(part.length));
    // Ranges that add up to more than the blob are a mistake or an amplification attack.
    if parts.len() > 1 && sum > size {
        return None;
    }
    Some(if parts.is_empty() { RequestedRange::Nothing } else { RequestedRange::Parts(parts) })
}

/// Parses one range. Returns `None` if it is malformed and `Some(None)` if it is unsatisfiable.
fn part(range: &str, size: u64) -> Option<Option<Part>> {
    let number = |text: &str| text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok()).flatten();
    let (start, end) = range.split_once('-')?;
    if start.is_empty() {
        let count: u64 = number(end)?;
        let length = count.min(size);
        return Some((length > 0).then_some(Part { start: size - length, length }));
    }
    let start: u64 = number(start)?;
    let end = if end.is_empty() { u64::MAX } else { number(end)? };
    if start > end {
        return None;
    }
    Some((start < size).then(|| Part { start, length: end.min(size - 1) - start + 1 }))
}

/// Builds a 206 response, using `multipart/byteranges` for multiple ranges (RFC 9110, section 14.6). Without
/// a `source`, the body is omitted.
pub(crate) fn partial(source: Option<Source>, parts: &[Part], size: u64) -> Response {
    let mut pieces = Vec::new();
    let mut kind = OCTET_STREAM.to_owned();
    if let [part] = parts {
        pieces.push(BodySegment::Blob(*part));
    } else {
        let boundary = boundary();
        for part in parts {
            let shown = part.shown(size);
            let head =
                format!("\r\n--{boundary}\r\nContent-Type: {OCTET_STREAM}\r\nContent-Range: {shown}\r\n\r\n");
            pieces.extend([BodySegment::Text(head), BodySegment::Blob(*part)]);
        }
        pieces.push(BodySegment::Text(format!("\r\n--{boundary}--\r\n")));
        kind = format!("multipart/byteranges; boundary={boundary}");
    }
    let length: u64 = pieces.iter().map(BodySegment::length).sum();
    let body = source.map_or_else(Body::empty, |source| send(source, pieces));
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    let headers = response.headers_mut();
    let value = |text: &str| HeaderValue::from_str(text).unwrap_or(HeaderValue::from_static(OCTET_STREAM));
    headers.insert(CONTENT_TYPE, value(&kind));
    headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
    if let [part] = parts {
        headers.insert(CONTENT_RANGE, value(&part.shown(size)));
    }
    response
}

/// Builds a response for the whole blob. Without a `source`, the body is omitted.
pub(crate) fn whole(source: Option<Source>, size: u64) -> Response {
    let pieces = vec![BodySegment::Blob(Part { start: 0, length: size })];
    let body = source.map_or_else(Body::empty, |source| send(source, pieces));
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(OCTET_STREAM));
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(size));
    response
}

/// Generates a random multipart boundary.
fn boundary() -> String {
    let mut random = [0u8; 16];
    // Clients rely on the part lengths, so a predictable boundary is an acceptable fallback.
    let _ = getrandom::fill(&mut random);
    format!("{:032x}", u128::from_ne_bytes(random))
}

enum BodySegment {
    Text(String),
    Blob(Part),
}

impl BodySegment {
    fn length(&self) -> u64 {
        match self {
            BodySegment::Text(text) => text.len() as u64,
            BodySegment::Blob(part) => part.length,
        }
    }
}

fn send(source: Source, pieces: Vec<BodySegment>) -> Body {
    let bytes = stream::iter(pieces).flat_map(move |piece| match piece {
        BodySegment::Text(text) => stream::iter([Ok(Bytes::from(text))]).boxed(),
        BodySegment::Blob(part) => source(part.start..part.start + part.length),
    });
    // Log the cause, because the client sees only a broken connection.
    Body::from_stream(bytes.inspect_err(|error| {
        tracing::warn!(error = gantry_model::error::chain(error), "blob response aborted");
    }))
}

/// Streams a byte range of a file.
pub(crate) fn of_file(file: Arc<File>, range: Range<u64>) -> ChunkStream {
    let end = range.end;
    let read = move |start: u64| {
        let file = Arc::clone(&file);
        let read = gantry_task::spawn_blocking(move || {
            let mut piece = vec![0; MAX_CHUNK_SIZE.min(end - start) as usize];
            file.read_exact_at(&mut piece, start).map(|()| Bytes::from(piece))
        });
        async move { read.await.map_err(io::Error::other)? }
    };
    stream::iter(range.step_by(MAX_CHUNK_SIZE as usize)).then(read).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(list: &[(u64, u64)]) -> Option<RequestedRange> {
        Some(RequestedRange::Parts(
            list.iter().map(|(start, length)| Part { start: *start, length: *length }).collect(),
        ))
    }

    #[test]
    fn ranges_follow_the_rfc() {
        assert_eq!(parse("bytes=0-", 10), parts(&[(0, 10)]));
        assert_eq!(parse("bytes=2-3", 10), parts(&[(2, 2)]));
        assert_eq!(parse("bytes=-3", 10), parts(&[(7, 3)]));
        assert_eq!(parse("bytes=5-99", 10), parts(&[(5, 5)]));
        assert_eq!(parse("bytes=0-1, 8-9,3-4", 10), parts(&[(0, 2), (8, 2), (3, 2)]));
        assert_eq!(parse("bytes=0-1,10-", 10), parts(&[(0, 2)]));
        assert_eq!(parse("bytes=10-", 10), Some(RequestedRange::Nothing));
        assert_eq!(parse("bytes=-0,12-", 10), Some(RequestedRange::Nothing));
        for ignored in ["bytes=3-2", "bytes=0-1,x", "bytes=", "bytes=+1-2", "lines=0-1", "bytes=0-,0-"] {
            assert_eq!(parse(ignored, 10), None, "{ignored}");
        }
    }
}
