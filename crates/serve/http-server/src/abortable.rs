//! Connections that can be aborted from outside the task that owns them.

use crate::peer::{Client, Peer};
use futures_util::task::AtomicWaker;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A handle that aborts a connection. Available to handlers as a request extension.
#[derive(Debug, Clone, Default)]
pub struct AbortHandle(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    is_cut: AtomicBool,
    requests: AtomicU64,
    reader: AtomicWaker,
    writer: AtomicWaker,
    is_watched: AtomicBool,
    /// A duplicate of the connection's socket. The duplicate is saved once a [`WeakAbortHandle`] exists for
    /// the connection. An idle connection has no read or write that an abort could interrupt, so aborting
    /// shuts down this socket instead.
    socket: OnceLock<Option<OwnedFd>>,
    _permit: Option<OwnedSemaphorePermit>,
    counter: OnceLock<Arc<()>>,
}

/// An abort handle that expires when the connection closes or starts its next request.
#[derive(Debug)]
pub struct WeakAbortHandle(Weak<Shared>, u64);

impl AbortHandle {
    /// Creates the abort handle for a new connection.
    ///
    /// The semaphore `places` limits the connections of two kinds of client: clients of a scoped socket, and
    /// TLS clients without a certificate. Each such connection holds one permit until it closes. Returns
    /// `None` if a permit is needed and none is available.
    pub fn for_client(client: &Client, places: &Arc<Semaphore>) -> Option<Self> {
        let is_counted = matches!(client, Client::Scoped(..))
            || matches!(client, Client::Tls(chain, _) if chain.is_empty());
        let place = is_counted.then(|| Arc::clone(places).try_acquire_owned()).transpose().ok()?;
        Some(Self(Arc::new(Shared { _permit: place, ..Shared::default() })))
    }

    /// Returns a place for a reference that lasts as long as the connection, with which a client's
    /// connections can be counted.
    pub fn counter(&self) -> &OnceLock<Arc<()>> {
        &self.0.counter
    }

    /// Makes all pending and future reads and writes fail.
    pub fn abort(&self) {
        self.0.is_cut.store(true, Ordering::SeqCst);
        self.0.reader.wake();
        self.0.writer.wake();
        if let Some(Some(socket)) = self.0.socket.get() {
            let _closed = rustix::net::shutdown(socket, rustix::net::Shutdown::Both);
        }
    }

    /// Adds this handle to the extensions of a new request. From then on, the weak handles created for
    /// earlier requests can no longer abort the connection.
    pub fn mark<B>(&self, request: &mut http::Request<B>) {
        self.0.requests.fetch_add(1, Ordering::Relaxed);
        request.extensions_mut().insert(self.clone());
    }

    /// Returns a weak handle that is valid for the current request.
    pub fn for_this_request(&self) -> WeakAbortHandle {
        self.0.is_watched.store(true, Ordering::Relaxed);
        WeakAbortHandle(Arc::downgrade(&self.0), self.0.requests.load(Ordering::Relaxed))
    }

    /// Wraps a connection so that this handle can abort it.
    pub(crate) fn wrap<C>(&self, inner: C) -> Abortable<C> {
        Abortable { handle: self.clone(), inner }
    }

    fn check(&self, waker: impl Fn(&Shared) -> &AtomicWaker, context: &Context<'_>) -> io::Result<()> {
        waker(&self.0).register(context.waker());
        if self.0.is_cut.load(Ordering::SeqCst) {
            Err(io::ErrorKind::ConnectionAborted.into())
        } else {
            Ok(())
        }
    }
}

impl WeakAbortHandle {
    /// Returns the abort handle, or `None` if it has expired.
    pub fn upgrade(&self) -> Option<AbortHandle> {
        self.0.upgrade().filter(|shared| shared.requests.load(Ordering::Relaxed) == self.1).map(AbortHandle)
    }
}

/// A connection that an [`AbortHandle`] can abort.
#[derive(Debug)]
pub(crate) struct Abortable<C> {
    handle: AbortHandle,
    inner: C,
}

impl<C: Peer> Peer for Abortable<C> {
    fn unread(&self) -> Option<usize> {
        self.inner.unread()
    }

    fn socket(&self) -> BorrowedFd<'_> {
        self.inner.socket()
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for Abortable<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.handle.check(|shared| &shared.reader, cx)?;
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl<C: Peer> Abortable<C> {
    fn check_write(&self, context: &Context<'_>) -> io::Result<()> {
        if self.handle.0.is_watched.load(Ordering::Relaxed) {
            self.handle.0.socket.get_or_init(|| self.inner.socket().try_clone_to_owned().ok());
        }
        self.handle.check(|shared| &shared.writer, context)
    }
}

impl<C: AsyncWrite + Peer + Unpin> AsyncWrite for Abortable<C> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.check_write(cx)?;
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_write(cx)?;
        Pin::new(&mut self.inner).poll_write_vectored(cx, bufs)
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
