//! The input of an HTTP/2 client connection, with invalid characters in request targets percent-encoded.

use crate::request_target::FrameEncoder;
use bytes::Bytes;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The stream between a client and the HTTP/2 server.
pub struct Http2Stream<S> {
    inner: S,
    encoder: FrameEncoder,
    /// Input that has been read but not encoded.
    unread: Bytes,
    /// Input that has been encoded but not delivered.
    pending: Bytes,
}

impl<S> Http2Stream<S> {
    /// Wraps a connection from which nothing has been read.
    pub fn new(inner: S) -> Self {
        Self { inner, encoder: FrameEncoder::default(), unread: Bytes::new(), pending: Bytes::new() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Http2Stream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.pending.is_empty() {
            if this.unread.is_empty() {
                let start = buf.filled().len();
                ready!(Pin::new(&mut this.inner).poll_read(cx, buf))?;
                if this.encoder.skip(buf.filled().len() - start) {
                    return Poll::Ready(Ok(()));
                }
                this.unread = Bytes::copy_from_slice(&buf.filled()[start..]);
                buf.set_filled(start);
            }
            let (mut rest, mut output) = (&this.unread[..], Vec::with_capacity(this.unread.len()));
            this.encoder.push(&mut rest, &mut output).map_err(io::Error::other)?;
            // Unlike `advance`, this frees the buffer at its end, so an idle connection does not keep it.
            drop(this.unread.split_to(this.unread.len() - rest.len()));
            this.pending = output.into();
        }
        buf.put_slice(&this.pending.split_to(this.pending.len().min(buf.remaining())));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Http2Stream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
