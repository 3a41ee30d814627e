//! Lingering close: drains the client's data after the last response, so that the client gets to read that
//! response.
//!
//! An error response may be sent while the client is still uploading an archive. Closing immediately would
//! fail the client's next write, and many clients, including Go's, would report a broken pipe instead of the
//! response (RFC 9112, section 9.6).

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// The stream is closed after the client has been silent for this long.
const IDLE_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum time before the stream is closed, even if the client is still sending.
const LINGER_TIMEOUT: Duration = Duration::from_secs(10);
/// The size, in bytes, of the buffer used to discard input. Most connections have no input left to discard,
/// so the buffer is on the stack to avoid a needless allocation.
const DISCARD_BUFFER_SIZE: usize = 8 << 10;

/// A stream wrapper that drains incoming data on shutdown.
#[derive(Debug)]
pub struct Lingering<C> {
    stream: C,
    timers: Option<Pin<Box<Timers>>>,
}

#[derive(Debug)]
struct Timers {
    quiet: Pin<Box<Sleep>>,
    whole: Pin<Box<Sleep>>,
}

impl<C> Lingering<C> {
    /// Wraps a stream.
    pub fn new(stream: C) -> Self {
        Self { stream, timers: None }
    }

    /// Unwraps the stream, which disables the lingering close.
    pub fn into_inner(self) -> C {
        self.stream
    }
}

impl<C: AsyncRead + Unpin> Lingering<C> {
    /// Discards input until the client closes its side or a timeout expires.
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut piece = [0u8; DISCARD_BUFFER_SIZE];
        loop {
            let mut buffer = ReadBuf::new(&mut piece);
            let read = Pin::new(&mut self.stream).poll_read(cx, &mut buffer);
            if matches!(&read, Poll::Ready(result) if result.is_err() || buffer.filled().is_empty()) {
                // The stream is closed or broken, so there is nothing left to drain.
                return Poll::Ready(());
            }
            // Create the timers lazily, because most clients have already disconnected.
            let timers = self.timers.get_or_insert_with(|| {
                Box::pin(Timers {
                    quiet: Box::pin(sleep(IDLE_TIMEOUT)),
                    whole: Box::pin(sleep(LINGER_TIMEOUT)),
                })
            });
            if timers.whole.as_mut().poll(cx).is_ready() {
                return Poll::Ready(());
            }
            match read {
                Poll::Ready(_) => timers.quiet.as_mut().reset(Instant::now() + IDLE_TIMEOUT),
                Poll::Pending => return timers.quiet.as_mut().poll(cx),
            }
        }
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for Lingering<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Lingering<C> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.timers.is_none() {
            ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
        }
        self.poll_linger(cx).map(Ok)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    #[tokio::test]
    async fn a_client_in_the_middle_of_its_body_reads_the_answer() {
        let (mut client, server) = duplex(64);
        let task = tokio::spawn(async move {
            let mut server = Lingering::new(server);
            server.write_all(b"refused").await.unwrap();
            server.shutdown().await
        });
        // This is more than the pipe holds. Without a reader the write would hang, and with a closed one it
        // would fail.
        client.write_all(&[0; 10_000]).await.expect("the rest of the body is taken");
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer, "refused");
        drop(client);
        task.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_silent_client_is_not_waited_for_without_end() {
        let (client, server) = duplex(64);
        let start = Instant::now();
        Lingering::new(server).shutdown().await.unwrap();
        assert!(start.elapsed() >= IDLE_TIMEOUT);
        drop(client);
    }
}
