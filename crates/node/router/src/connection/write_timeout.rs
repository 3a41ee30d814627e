//! A timeout for writes to a client. Without it, a client that never reads would hold a backend connection
//! forever.

use crate::limits::WRITE_TIMEOUT;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// A socket whose writes fail once they have been blocked for [`WRITE_TIMEOUT`].
pub struct WriteTimeout<S> {
    inner: S,
    /// Set while output is blocked.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteTimeout<S> {
    /// Wraps an unbuffered stream.
    pub fn new(inner: S) -> Self {
        Self { inner, deadline: None }
    }

    fn limit(&mut self, cx: &mut Context<'_>, result: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if result.is_ready() {
            self.deadline = None;
            return result;
        }
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep(WRITE_TIMEOUT)));
        deadline.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeout<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.inner).poll_write(cx, data);
        self.limit(cx, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.inner).poll_write_vectored(cx, data);
        self.limit(cx, result)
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

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::Instant;

    #[tokio::test]
    async fn a_write_times_out_unless_the_client_reads() {
        let (mut client, server) = tokio::io::duplex(1);
        let mut stream = WriteTimeout::new(server);
        let mut cx = Context::from_waker(std::task::Waker::noop());
        stream.write_all(b"a").await.expect("buffer space");
        assert!(Pin::new(&mut stream).poll_write(&mut cx, b"b").is_pending());
        client.read_u8().await.expect("a byte");
        stream.write_all(b"b").await.expect("buffer space");
        assert!(stream.deadline.is_none());

        assert!(Pin::new(&mut stream).poll_write(&mut cx, b"c").is_pending());
        stream.deadline.as_mut().expect("a deadline").as_mut().reset(Instant::now());
        assert_eq!(stream.write_all(b"c").await.expect_err("a timeout").kind(), io::ErrorKind::TimedOut);
    }
}
