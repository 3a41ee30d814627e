//! Parts of a blob: which bytes a `Range` header asks for (RFC 9110, 14), and an answer of one part or of several.
//!
//! Clients that have most of a zstd:chunked layer already ask for hundreds of small parts in one request.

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

/// Gives any bytes of one blob.
pub(crate) type Source = Arc<dyn Fn(Range<u64>) -> ChunkStream + Send + Sync>;

/// The media type of every blob, whatever it contains.
const OCTET_STREAM: &str = "application/octet-stream";
/// The largest piece that is read at a time.
const MAX_CHUNK_SIZE: u64 = 512 * 1024;

/// A part of a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    start: u64,
    length: u64,
}

impl Part {
    /// Its place as `Content-Range` has it.
    fn shown(self, size: u64) -> String {
        format!("bytes {}-{}/{size}", self.start, self.start + self.length - 1)
    }
}

/// What an answer is to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RequestedRange {
    /// All of it: the request has no range, or none that counts.
    Whole,
    /// These parts, in the order of the request.
    Parts(Vec<Part>),
    /// Only what is not there.
    Nothing,
}

impl RequestedRange {
    /// Reads a `Range` header for a blob of this size and tag. With `If-Range` it counts only for this same
    /// blob (RFC 9110, 13.1.5).
    pub fn from_headers(headers: &HeaderMap, size: u64, tag: &HeaderValue) -> RequestedRange {
        if headers.get(http::header::IF_RANGE).is_some_and(|wanted| wanted != tag) {
            return RequestedRange::Whole;
        }
        let text = headers.get(http::header::RANGE).and_then(|value| value.to_str().ok());
        text.and_then(|text| parse(text, size)).unwrap_or(RequestedRange::Whole)
    }
}

/// `None` is a header that does not count.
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
    // More than the whole: a mistake, or an attempt to cause work.
    if parts.len() > 1 && sum > size {
        return None;
    }
    Some(if parts.is_empty() { RequestedRange::Nothing } else { RequestedRange::Parts(parts) })
}

/// One range. `None` means malformed, `Some(None)` outside the blob.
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

/// An answer with parts of a blob. One part is sent as it is, several as `multipart/byteranges` (RFC 9110,
/// 14.6). Without a source, only the head is made.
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

/// A whole blob.
pub(crate) fn whole(source: Option<Source>, size: u64) -> Response {
    let pieces = vec![BodySegment::Blob(Part { start: 0, length: size })];
    let body = source.map_or_else(Body::empty, |source| send(source, pieces));
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(OCTET_STREAM));
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(size));
    response
}

/// A text that surely does not occur in the blob.
fn boundary() -> String {
    let mut random = [0u8; 16];
    // Clients rely on the lengths. If there is no randomness, a blob could confuse only clients that do not.
    let _ = getrandom::fill(&mut random);
    format!("{:032x}", u128::from_ne_bytes(random))
}

/// A piece of an answer's body.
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
    // The client only sees that the connection breaks.
    Body::from_stream(bytes.inspect_err(|error| {
        tracing::warn!(error = gantry_model::error::chain(error), "a blob is not sent to its end");
    }))
}

/// Streams bytes of a file.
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
