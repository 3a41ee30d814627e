//! A quiet connection wakes nobody while its reader pauses.
//!
//! tokio keeps each socket in its epoll set, so every write of the client wakes one of our threads, even if no task wants to read.
//! The client pays for that. It lists the files of a build with one write for each, and takes a sixth longer. A quiet connection is
//! in the set only while a read or a write waits. A reader that has just emptied it may want to pause, so it is told that there is
//! nothing, and woken at once. It waits only when it asks again.

use super::peer::Peer;
use std::io::{self, IoSlice, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

/// The most bytes of one read. The buffer is filled with zeros before.
const PIECE: usize = 64 << 10;

/// A connection that can become quiet.
pub(super) trait Quieten {
    /// What it is then.
    type Quiet: AsyncRead + AsyncWrite + Peer + Unpin + Send + 'static;

    fn quieten(self) -> io::Result<Self::Quiet>;
}

impl Quieten for tokio::net::UnixStream {
    type Quiet = Quiet;

    fn quieten(self) -> io::Result<Quiet> {
        Ok(Quiet { socket: self.into_std()?, watched: None, waits: [false; 2], has_read: false })
    }
}

/// A client on another machine does not wait for our threads.
impl Quieten for TlsStream<TcpStream> {
    type Quiet = Self;

    fn quieten(self) -> io::Result<Self> {
        Ok(self)
    }
}

/// A quiet connection.
#[derive(Debug)]
pub(super) struct Quiet {
    socket: UnixStream,
    /// Another descriptor of it, in tokio's set.
    watched: Option<tokio::net::UnixStream>,
    /// By [`Side`].
    waits: [bool; 2],
    /// The last read gave something.
    has_read: bool,
}

#[derive(Clone, Copy)]
enum Side {
    Read,
    Write,
}

impl Quiet {
    fn poll<T>(
        &mut self,
        side: Side,
        context: &mut Context<'_>,
        mut act: impl FnMut(&UnixStream) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        // Other tasks get their turn, as with tokio's own sockets.
        let budget = ready!(tokio::task::coop::poll_proceed(context));
        loop {
            let done = act(&self.socket);
            let would_block = matches!(&done, Err(error) if error.kind() == io::ErrorKind::WouldBlock);
            let had_read = matches!(side, Side::Read) && std::mem::replace(&mut self.has_read, !would_block);
            if !would_block {
                self.waits[side as usize] = false;
                self.watched.take_if(|_| self.waits == [false; 2]);
                budget.made_progress();
                return Poll::Ready(done);
            }
            if had_read {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            self.waits[side as usize] = true;
            let watched = match &mut self.watched {
                Some(watched) => watched,
                none => none.insert(tokio::net::UnixStream::from_std(self.socket.try_clone()?)?),
            };
            let (ready, interest) = match side {
                Side::Read => (watched.poll_read_ready(context), Interest::READABLE),
                Side::Write => (watched.poll_write_ready(context), Interest::WRITABLE),
            };
            ready!(ready)?;
            // This makes tokio forget the event. The next round sees what it has brought.
            let _ = watched.try_io::<()>(interest, || Err(io::ErrorKind::WouldBlock.into()));
        }
    }
}

impl Peer for Quiet {
    fn unread(&self) -> Option<usize> {
        gantry_linux::socket::unread_by_peer(&self.socket).ok()
    }

    fn socket(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl AsyncRead for Quiet {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.initialize_unfilled_to(buffer.remaining().min(PIECE));
        self.get_mut()
            .poll(Side::Read, cx, |mut socket| socket.read(room))
            .map_ok(|count| buffer.advance(count))
    }
}

impl AsyncWrite for Quiet {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().poll(Side::Write, cx, |mut socket| socket.write(bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll(Side::Write, cx, |mut socket| socket.write_vectored(parts))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.socket.shutdown(std::net::Shutdown::Write))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn it_is_watched_only_while_somebody_waits() {
        let (own, mut client) = tokio::net::UnixStream::pair().unwrap();
        let mut own = own.quieten().unwrap();
        assert!(own.read_u8().now_or_never().is_none() && own.watched.is_some());
        client.write_u8(7).await.unwrap();
        assert_eq!(own.read_u8().await.unwrap(), 7);
        assert!(own.read_u8().now_or_never().is_none() && own.watched.is_none(), "the reader may pause");
        assert!(own.read_u8().now_or_never().is_none() && own.watched.is_some());
    }

    #[tokio::test]
    async fn a_reader_and_a_writer_wait_beside_each_other() {
        let (own, mut client) = tokio::net::UnixStream::pair().unwrap();
        let (mut reader, mut writer) = tokio::io::split(own.quieten().unwrap());
        let sent: Vec<u8> = (0..=250).cycle().take(4 << 20).collect();
        tokio::spawn(async move {
            let (mut from, mut to) = client.split();
            tokio::io::copy(&mut from, &mut to).await
        });
        let reading = tokio::spawn(async move {
            let mut back = Vec::new();
            reader.read_to_end(&mut back).await.map(|_| back)
        });
        writer.write_all(&sent).await.unwrap();
        writer.shutdown().await.unwrap();
        assert!(reading.await.unwrap().unwrap() == sent);
    }
}
