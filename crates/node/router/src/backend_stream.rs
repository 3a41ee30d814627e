//! A connection to a backend that may close it abruptly after responding.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// How long a write error is withheld.
const WRITE_ERROR_DELAY: Duration = Duration::from_millis(200);

/// A stream that delays write errors. A backend that rejects an upload responds and closes the connection.
/// The next write fails, and would abort the exchange before the response has been read.
pub struct BackendStream<S> {
    inner: S,
    failure: Option<(io::ErrorKind, Pin<Box<Sleep>>)>,
}

impl<S: Unpin> BackendStream<S> {
    /// Wraps a connection.
    pub fn new(inner: S) -> Self {
        Self { inner, failure: None }
    }

    fn delay_error<T>(
        &mut self,
        cx: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let (kind, delay) = match &mut self.failure {
            Some(failure) => failure,
            none => match ready!(write(Pin::new(&mut self.inner), cx)) {
                Ok(value) => return Poll::Ready(Ok(value)),
                Err(error) => none.insert((error.kind(), Box::pin(tokio::time::sleep(WRITE_ERROR_DELAY)))),
            },
        };
        delay.as_mut().poll(cx).map(|()| Err(io::Error::from(*kind)))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for BackendStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buf).map(|result| match result {
            // Many servers omit TLS's close_notify. hyper still detects truncation of a framed body.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            other => other,
        })
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for BackendStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().delay_error(cx, |inner, cx| inner.poll_write(cx, data))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().delay_error(cx, S::poll_flush)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().delay_error(cx, S::poll_shutdown)
    }
}
