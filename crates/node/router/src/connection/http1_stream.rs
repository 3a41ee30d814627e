//! An HTTP/1.1 client connection, with two features that hyper lacks.
//!
//! - hyper rejects request targets such as `/p?q="a"`, which curl sends and other proxies forward. The stream
//!   percent-encodes the offending bytes before hyper sees them.
//! - Closing a socket in the middle of an upload resets the connection, and the client loses the response.
//!   The stream discards input for a while before it closes (RFC 9112, section 9.6).
//!
//! The stream never interprets header fields, so it cannot disagree with hyper about a body's length. It
//! pauses after each header section and takes the length from hyper, through [`Framing`]. It follows a
//! chunked body only in its plainest form. After chunk extensions or trailers, the rest of the connection
//! passes unchanged.

use crate::headers::requested_upgrade;
use crate::request_target::is_invalid;
use bytes::{Buf, Bytes};
use http::Request;
use hyper::body::Body;
use parking_lot::Mutex;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// Maximum time for which input is discarded before the connection is closed.
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

/// The position of the next input byte in its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Position {
    Method,
    Path,
    Query,
    /// In the rest of the request line, or in a header line.
    Line,
    LineStart,
    HeadEnd,
    /// In a body with this many bytes left.
    Body(u64),
    /// In a chunk's size, with the value of its digits so far.
    ChunkSize(Option<u64>),
    /// Before the line feed that ends the line with this chunk size.
    ChunkSizeEnd(u64),
    /// In a chunk with this many bytes left.
    Chunk(u64),
    /// Before the line break that ends a chunk, or its line feed if `true`.
    ChunkEnd(bool),
    /// The same for the line break that ends a chunked body.
    ChunkedEnd(bool),
    /// In or after a request that the stream could not follow.
    Unknown,
    /// After a request for a protocol upgrade.
    Upgraded,
}

impl Position {
    fn is_in_head(self) -> bool {
        matches!(self, Self::Method | Self::Path | Self::Query | Self::Line | Self::LineStart)
    }

    /// Advances to the end of the header section, to a byte that must be encoded, or to the end of `input`.
    /// Returns the number of bytes passed.
    fn advance(&mut self, input: &[u8]) -> usize {
        let mut rest = input;
        while let Some(byte) = rest.first() {
            let (next, length) = match (*self, *byte) {
                (Self::HeadEnd, _) => break,
                (Self::Path | Self::Query, byte) if is_invalid(byte, *self == Self::Query) => break,
                (Self::Path | Self::Query, 0x80..) => {
                    let chunk = rest[..rest.len().min(4)].utf8_chunks().next();
                    let Some(valid) = chunk.and_then(|chunk| chunk.valid().chars().next()) else { break };
                    (*self, valid.len_utf8())
                }
                (Self::Method, b' ') => (Self::Path, 1),
                (Self::Path, b'?') => (Self::Query, 1),
                (Self::Path | Self::Query, b' ') => (Self::Line, 1),
                (Self::Method | Self::Path | Self::Query, _) | (Self::LineStart, b'\r') => (*self, 1),
                (Self::LineStart, b'\n') => (Self::HeadEnd, 1),
                (Self::Line | Self::LineStart, _) => memchr::memchr(b'\n', rest)
                    .map_or((Self::Line, rest.len()), |at| (Self::LineStart, at + 1)),
                (Self::Body(left), _) => match usize::try_from(left) {
                    Ok(left) if left <= rest.len() => (Self::Method, left),
                    _ => (Self::Body(left - rest.len() as u64), rest.len()),
                },
                (Self::Chunk(left), _) => match usize::try_from(left) {
                    Ok(left) if left <= rest.len() => (Self::ChunkEnd(false), left),
                    _ => (Self::Chunk(left - rest.len() as u64), rest.len()),
                },
                (Self::Unknown | Self::Upgraded, _) => (*self, rest.len()),
                (_, byte) => (self.after_chunk_syntax(byte).unwrap_or(Self::Unknown), 1),
            };
            (*self, rest) = (next, &rest[length..]);
        }
        input.len() - rest.len()
    }

    /// Returns the position after a byte between chunks, unless the byte is unexpected (RFC 9112, section
    /// 7.1).
    fn after_chunk_syntax(self, byte: u8) -> Option<Self> {
        Some(match (self, byte) {
            (Self::ChunkSize(Some(size)), b'\r') => Self::ChunkSizeEnd(size),
            (Self::ChunkSize(size), _) => {
                let digit = u64::from(char::from(byte).to_digit(16)?);
                Self::ChunkSize(Some(size.unwrap_or(0).checked_mul(16)? + digit))
            }
            (Self::ChunkSizeEnd(0), b'\n') => Self::ChunkedEnd(false),
            (Self::ChunkSizeEnd(size), b'\n') => Self::Chunk(size),
            (Self::ChunkEnd(false), b'\r') => Self::ChunkEnd(true),
            (Self::ChunkEnd(true), b'\n') => Self::ChunkSize(None),
            (Self::ChunkedEnd(false), b'\r') => Self::ChunkedEnd(true),
            (Self::ChunkedEnd(true), b'\n') => Self::Method,
            _ => return None,
        })
    }
}

/// A handle that tells the stream what follows the header section that hyper has just parsed.
#[derive(Clone, Default)]
pub struct Framing(Arc<Mutex<Option<Position>>>);

impl Framing {
    /// Records a request's framing. Must be called before hyper reads again. Returns `false` if the stream
    /// cannot find the next request, because this one asks for an upgrade.
    pub fn record(&self, request: &Request<impl Body>) -> bool {
        let position = match request.body().size_hint().exact() {
            _ if requested_upgrade(request.headers()).is_some() => Position::Upgraded,
            Some(0) => Position::Method,
            Some(length) => Position::Body(length),
            None => Position::ChunkSize(None),
        };
        *self.0.lock() = Some(position);
        position != Position::Upgraded
    }
}

/// The stream between a client and hyper's HTTP/1.1 server.
pub struct Http1Stream<S> {
    inner: S,
    framing: Framing,
    position: Position,
    /// The undelivered part of a percent-encoded byte.
    encoded: Bytes,
    /// Input that has been read but not examined.
    pending: Bytes,
    linger: Option<Pin<Box<Sleep>>>,
}

impl<S> Http1Stream<S> {
    /// Wraps a connection from which no request has been read.
    pub fn new(inner: S, framing: Framing) -> Self {
        let (encoded, pending) = (Bytes::new(), Bytes::new());
        Self { inner, framing, position: Position::Method, encoded, pending, linger: None }
    }

    fn apply_framing(&mut self) {
        self.position = match self.position {
            Position::HeadEnd => self.framing.0.lock().take().unwrap_or(Position::Unknown),
            Position::Unknown if *self.framing.0.lock() == Some(Position::Upgraded) => Position::Upgraded,
            other => other,
        };
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Http1Stream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.apply_framing();
        if this.encoded.is_empty() && this.pending.is_empty() {
            let start = buf.filled().len();
            ready!(Pin::new(&mut this.inner).poll_read(cx, buf))?;
            let end = start + this.position.advance(&buf.filled()[start..]);
            if end < buf.filled().len() {
                this.pending = Bytes::copy_from_slice(&buf.filled()[end..]);
                buf.set_filled(end);
            }
        }
        while buf.remaining() > 0 && this.position != Position::HeadEnd {
            if !this.encoded.is_empty() {
                let length = this.encoded.len().min(buf.remaining());
                buf.put_slice(&this.encoded.split_to(length));
            } else if this.pending.is_empty() {
                break;
            } else {
                match this.position.advance(&this.pending[..this.pending.len().min(buf.remaining())]) {
                    0 => this.encoded = format!("%{:02X}", this.pending.get_u8()).into(),
                    length => buf.put_slice(&this.pending.split_to(length)),
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Http1Stream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.linger.is_none() {
            ready!(Pin::new(&mut this.inner).poll_shutdown(cx))?;
            this.apply_framing();
            // An upgraded connection is only half closed, and still needs its input.
            if this.position.is_in_head() || this.position == Position::Upgraded {
                return Poll::Ready(Ok(()));
            }
        }
        let linger = this.linger.get_or_insert_with(|| Box::pin(tokio::time::sleep(LINGER_TIMEOUT)));
        let mut discarded = [0; 16 << 10];
        while linger.as_mut().poll(cx).is_pending() {
            let mut buf = ReadBuf::new(&mut discarded);
            if ready!(Pin::new(&mut this.inner).poll_read(cx, &mut buf)).is_err() || buf.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;

    #[tokio::test]
    async fn only_targets_are_encoded_however_the_input_is_split() {
        let input = b"\r\nPUT /<`\xe9?\"`> HTTP/1.1\r\nA: \"<\r\n\r\nA /?\"<".repeat(3);
        let expected = "\r\nPUT /%3C%60%E9?%22`%3E HTTP/1.1\r\nA: \"<\r\n\r\nA /?\"<".repeat(3);
        for size in 1..input.len() {
            let framing = Framing::default();
            let mut stream = Http1Stream::new(input.as_slice(), framing.clone());
            let (mut output, mut buffer) = (Vec::new(), vec![0; size]);
            while let length @ 1.. = stream.read(&mut buffer).await.expect("input") {
                output.extend_from_slice(&buffer[..length]);
                if output.ends_with(b"\r\n\r\n") {
                    framing.record(&Request::new("x".repeat(6)));
                }
            }
            assert_eq!(String::from_utf8_lossy(&output), expected, "{size} bytes at a time");
        }
    }
}
