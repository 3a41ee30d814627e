//! An HTTP/1.1 client connection, with three features that hyper lacks.
//!
//! - hyper rejects request targets such as `/p?q="a"`, which curl sends and other proxies forward. The stream
//!   percent-encodes the offending bytes before hyper sees them.
//! - Closing a socket in the middle of an upload resets the connection, and the client loses the response.
//!   The stream discards input for a while before it closes (RFC 9112, section 9.6).
//! - A client that never reads its response would hold a backend connection forever. Writes time out.
//!
//! The stream never interprets header fields, so it cannot disagree with hyper about a body's length. It
//! pauses after each header section and takes the length from hyper, through [`Framing`]. After a request
//! without a known length, the rest of the connection passes unchanged.

use bytes::{Buf, Bytes};
use http::Request;
use hyper::body::Body;
use hyper::upgrade::OnUpgrade;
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
/// Maximum time for which a client may accept no data. It is long because users pause videos and downloads.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30 * 60);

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
    /// In or after a chunked or malformed request.
    Unknown,
    /// After a request for a protocol upgrade.
    Upgraded,
}

impl Position {
    /// Advances to the end of the header section, to a byte that must be encoded, or to the end of `input`.
    /// Returns the number of bytes passed.
    fn advance(&mut self, input: &[u8]) -> usize {
        let mut rest = input;
        while let Some(byte) = rest.first() {
            let (next, length) = match (*self, *byte) {
                (Self::HeadEnd, _) | (Self::Path, b'<' | b'>' | b'`') | (Self::Query, b'<' | b'>' | b'"') => {
                    break;
                }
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
                (Self::Unknown | Self::Upgraded, _) => (*self, rest.len()),
            };
            (*self, rest) = (next, &rest[length..]);
        }
        input.len() - rest.len()
    }
}

/// A handle that tells the stream what follows the header section that hyper has just parsed.
#[derive(Clone, Default)]
pub struct Framing(Arc<Mutex<Option<Position>>>);

impl Framing {
    /// Records a request's framing. Must be called before hyper reads again.
    pub fn record(&self, request: &Request<impl Body>) {
        *self.0.lock() = Some(match request.body().size_hint().exact() {
            _ if request.extensions().get::<OnUpgrade>().is_some() => Position::Upgraded,
            Some(0) => Position::Method,
            Some(length) => Position::Body(length),
            None => Position::Unknown,
        });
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
    /// Set while output is blocked.
    write_deadline: Option<Pin<Box<Sleep>>>,
}

impl<S> Http1Stream<S> {
    /// Wraps a connection from which no request has been read.
    pub fn new(inner: S, framing: Framing) -> Self {
        let (encoded, pending) = (Bytes::new(), Bytes::new());
        Self {
            inner,
            framing,
            position: Position::Method,
            encoded,
            pending,
            linger: None,
            write_deadline: None,
        }
    }

    /// Passes on the result of a write or flush, unless output has been blocked for [`WRITE_TIMEOUT`].
    fn with_deadline<T>(&mut self, cx: &mut Context<'_>, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if result.is_ready() {
            self.write_deadline = None;
            return result;
        }
        let deadline = self.write_deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep(WRITE_TIMEOUT)));
        deadline.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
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
        let result = Pin::new(&mut self.inner).poll_write(cx, data);
        self.with_deadline(cx, result)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.inner).poll_flush(cx);
        self.with_deadline(cx, result)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.linger.is_none() {
            ready!(Pin::new(&mut this.inner).poll_shutdown(cx))?;
            this.apply_framing();
            // This excludes an upgraded connection, which is only half closed and still needs its input.
            if !matches!(this.position, Position::Body(_) | Position::Unknown) {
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
    use std::task::Waker;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn a_write_times_out_unless_the_client_reads() {
        let (mut client, server) = tokio::io::duplex(1);
        let mut stream = Http1Stream::new(server, Framing::default());
        let mut cx = Context::from_waker(Waker::noop());
        stream.write_all(b"a").await.expect("buffer space");
        assert!(Pin::new(&mut stream).poll_write(&mut cx, b"b").is_pending());
        client.read_u8().await.expect("a byte");
        stream.write_all(b"b").await.expect("buffer space");
        assert!(stream.write_deadline.is_none());

        assert!(Pin::new(&mut stream).poll_write(&mut cx, b"c").is_pending());
        stream.write_deadline.as_mut().expect("a deadline").as_mut().reset(tokio::time::Instant::now());
        assert_eq!(stream.write_all(b"c").await.expect_err("a timeout").kind(), io::ErrorKind::TimedOut);
    }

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
