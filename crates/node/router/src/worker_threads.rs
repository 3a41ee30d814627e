//! Starts one worker thread per CPU, distributes listening sockets to them, and runs their event loops.

use crate::connection;
use crate::protocol::EntryPoint;
use crate::table::Table;
use crate::tls;
use crate::worker::{Shared, Worker};
use crate::worker_load::{LoadGuard, WorkerLoad};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{TcpListener, TcpStream};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

/// Interval between sweeps for expired idle connections.
const POOL_PRUNE_INTERVAL: Duration = Duration::from_secs(1);

/// A handle for controlling the worker threads.
#[derive(Debug)]
pub struct Workers {
    listeners: Vec<mpsc::UnboundedSender<(EntryPoint, Option<TcpListener>)>>,
    sockets: Mutex<BTreeMap<EntryPoint, TcpListener>>,
}

impl Workers {
    /// Starts one worker thread per CPU.
    pub fn start(shared: &Arc<Shared>) -> io::Result<Self> {
        let count = std::thread::available_parallelism().map_or(1, usize::from);
        let tls = tls::config(Arc::clone(&shared.certificates)).map_err(io::Error::other)?;
        let tls = TlsAcceptor::from(Arc::new(tls));
        let mut listeners = Vec::new();
        let (worker_loads, inboxes): (Vec<_>, Vec<_>) = (0..count).map(|_| WorkerLoad::new()).unzip();
        let worker_loads: Arc<[WorkerLoad]> = worker_loads.into();
        for (number, handed) in inboxes.into_iter().enumerate() {
            let (sender, receiver) = mpsc::unbounded_channel();
            let parts = (Arc::clone(shared), tls.clone(), (Arc::clone(&worker_loads), number));
            let (started, start) = std::sync::mpsc::channel();
            std::thread::Builder::new().name(format!("worker-{number}")).spawn(move || {
                match Builder::new_current_thread().enable_all().build_local(LocalOptions::default()) {
                    Ok(runtime) => {
                        drop(started);
                        runtime.block_on(work(parts, receiver, handed));
                    }
                    Err(error) => drop(started.send(error)),
                }
            })?;
            start.recv().map_or(Ok(()), Err)?;
            listeners.push(sender);
        }
        Ok(Self { listeners, sockets: Mutex::default() })
    }

    /// Distributes a listening socket to all workers, replacing the entry point's previous socket.
    pub fn listen(&self, entry_point: EntryPoint, socket: TcpListener) -> io::Result<()> {
        socket.set_nonblocking(true)?;
        for listener in &self.listeners {
            // Sending cannot fail, because workers run until the process exits.
            let _ = listener.send((entry_point, Some(socket.try_clone()?)));
        }
        self.sockets.lock().insert(entry_point, socket);
        Ok(())
    }

    /// Closes an entry point's listener in all workers.
    pub fn shut(&self, entry_point: EntryPoint) {
        for listener in &self.listeners {
            let _ = listener.send((entry_point, None));
        }
        self.sockets.lock().remove(&entry_point);
    }

    /// Drops this handle's copies of the listening sockets, so that the ports can be released.
    pub fn close(&self) {
        self.sockets.lock().clear();
    }

    /// Returns the file descriptor numbers of the listening sockets.
    pub fn sockets(&self) -> BTreeMap<EntryPoint, i32> {
        use std::os::fd::AsRawFd;
        let sockets = self.sockets.lock();
        sockets.iter().map(|(entry_point, socket)| (*entry_point, socket.as_raw_fd())).collect()
    }
}

async fn work(
    (shared, tls, worker_loads): (Arc<Shared>, TlsAcceptor, (Arc<[WorkerLoad]>, usize)),
    mut listeners: mpsc::UnboundedReceiver<(EntryPoint, Option<TcpListener>)>,
    mut handed: mpsc::UnboundedReceiver<(TcpStream, LoadGuard)>,
) {
    let worker = Rc::new(Worker::new(shared, tls, worker_loads));
    let mut changes = worker.shared.subscribe();
    let mut tidy = tokio::time::interval(POOL_PRUNE_INTERVAL);
    let mut open: BTreeMap<EntryPoint, CancellationToken> = BTreeMap::new();
    loop {
        tokio::select! {
            listener = listeners.recv() => {
                let Some((entry_point, socket)) = listener else { return };
                let Some(socket) = socket else {
                    if let Some(old) = open.remove(&entry_point) {
                        old.cancel();
                    }
                    continue;
                };
                let replaced = worker.shared.leaving.child_token();
                match tokio::net::TcpListener::from_std(socket) {
                    Ok(socket) => {
                        tokio::task::spawn_local(connection::accept(Rc::clone(&worker), socket, entry_point, replaced.clone()));
                        if let Some(old) = open.insert(entry_point, replaced) {
                            old.cancel();
                        }
                    }
                    Err(error) => tracing::error!(?entry_point, %error, "failed to register a listening socket"),
                }
            }
            Some((stream, ticket)) = handed.recv() => {
                connection::begin(Rc::clone(&worker), tokio::net::TcpStream::from_std(stream), ticket);
            }
            // Close idle connections to stopping containers, so that no new requests reach them.
            _ = changes.changed() => worker.pool.prune(&worker.shared.table()),
            // While draining, close all idle connections, or two draining proxies would keep each other
            // alive.
            _ = tidy.tick() => match worker.shared.leaving.is_cancelled() {
                true => worker.pool.prune(&Table::default()),
                false => worker.pool.prune(&worker.shared.table()),
            },
        }
    }
}
