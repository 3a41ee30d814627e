//! Batches reads while the client is sending a one-way stream of small messages.
//!
//! Clients send each context entry as a separate message. Without batching, each message would wake three
//! threads. That costs more CPU time than processing the message, and leaves less CPU time for the client.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// After this many consecutive small bursts, further reads are delayed. A burst is all the data that is read
/// before the socket becomes empty.
const SMALL_BURST_LIMIT: u32 = 8;
/// Bursts below this size in bytes count as small. File data arrives in larger chunks and is never delayed.
const MIN_BURST_SIZE: usize = 16 << 10;
/// Delay between reads if the client sends quickly. The delay must be short, because the client stalls once
/// about 260 unread messages are in the socket. In addition, a timer may fire up to 1 ms late.
const SHORT_DELAY: Duration = Duration::from_millis(1);
/// Read delay for clients that fill less than half of the socket buffer within `SHORT_DELAY`.
const LONG_DELAY: Duration = Duration::from_millis(3);

pub(super) struct BatchedConnection<C> {
    connection: C,
    /// Bytes read since the socket was last empty.
    burst: usize,
    /// Number of consecutive small bursts. Reset by a large burst or by a write to the socket.
    small: u32,
    pause: Option<Pin<Box<Sleep>>>,
}

impl<C> BatchedConnection<C> {
    pub fn new(connection: C) -> BatchedConnection<C> {
        BatchedConnection { connection, burst: 0, small: 0, pause: None }
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for BatchedConnection<C> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if let Some(pause) = &mut this.pause {
            ready!(pause.as_mut().poll(context));
            this.pause = None;
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut this.connection).poll_read(context, buffer);
        this.burst += buffer.filled().len() - before;
        if read.is_pending() && this.burst > 0 {
            let burst = std::mem::take(&mut this.burst);
            this.small = if burst < MIN_BURST_SIZE { this.small.saturating_add(1) } else { 0 };
            let pause = if burst < MIN_BURST_SIZE / 3 { LONG_DELAY } else { SHORT_DELAY };
            // The timer need not be polled yet: new data wakes the task, which then waits out the remaining
            // delay.
            this.pause = (this.small > SMALL_BURST_LIMIT).then(|| Box::pin(sleep(pause)));
        }
        read
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for BatchedConnection<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.small = 0;
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.small = 0;
        Pin::new(&mut self.connection).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    /// Transfers bursts of equal size and returns whether the next read would be delayed.
    async fn pass(
        client: &mut DuplexStream,
        paced: &mut BatchedConnection<DuplexStream>,
        count: u32,
        size: usize,
    ) -> bool {
        for _ in 0..count {
            client.write_all(&vec![7; size]).await.expect("write");
            paced.read_exact(&mut vec![0; size]).await.expect("read");
            assert!(paced.read(&mut [0]).now_or_never().is_none());
        }
        paced.pause.is_some()
    }

    #[tokio::test]
    async fn a_list_waits_and_neither_a_file_nor_an_answer_does() {
        let (mut client, own) = tokio::io::duplex(MIN_BURST_SIZE);
        let mut paced = BatchedConnection::new(own);
        assert!(pass(&mut client, &mut paced, SMALL_BURST_LIMIT + 1, 40).await);
        assert!(!pass(&mut client, &mut paced, 1, MIN_BURST_SIZE).await);
        assert!(!pass(&mut client, &mut paced, SMALL_BURST_LIMIT, 40).await);
        paced.write_all(b"?").await.expect("a question");
        assert!(!pass(&mut client, &mut paced, SMALL_BURST_LIMIT, 40).await);
    }
}
