//! Workers: one thread for each processor. Each accepts connections and answers their requests alone, with its own
//! connections to containers, so that threads rarely wait for each other.

use crate::backend::Service;
use crate::connection;
use crate::connection_limit::ConnectionLimiter;
use crate::log::Log;
use crate::pool::{Pool, pool};
use crate::protocol::{EntryPoint, Update};
use crate::rate::RateLimiter;
use crate::table::{RouterState, Table};
use crate::tls::{self, Certificates};
use crate::worker_load::{LoadGuard, WorkerLoad};
use gantry_model::id::ServiceId;
use parking_lot::{Condvar, Mutex, RwLock};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{TcpListener, TcpStream};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::{mpsc, watch};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

/// How often connections that wait are looked through.
const POOL_PRUNE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a question for requests that wait is held.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// What all workers share.
#[derive(Debug)]
pub struct Shared {
    known: Mutex<RouterState>,
    table: RwLock<Arc<Table>>,
    changes: watch::Sender<u64>,
    /// Certificates.
    pub certificates: Arc<Certificates>,
    /// What clients have used of their limits.
    pub limits: RateLimiter,
    /// The access log.
    pub log: Log,
    /// Cancelled when another process takes the new connections.
    pub leaving: CancellationToken,
    /// The open connections.
    pub connection_limiter: Arc<ConnectionLimiter>,
    /// Wakes whoever wants to know for which services requests wait.
    waits: (Mutex<()>, Condvar),
}

impl Default for Shared {
    fn default() -> Self {
        let descriptors = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        let descriptors = descriptors.unwrap_or(u64::MAX).max(1024);
        Self {
            known: Mutex::default(),
            table: RwLock::default(),
            changes: watch::Sender::default(),
            certificates: Arc::new(Certificates::new()),
            limits: RateLimiter::default(),
            log: Log::default(),
            leaving: CancellationToken::new(),
            // Each request may need a connection to a container, too.
            connection_limiter: ConnectionLimiter::new(
                usize::MAX,
                usize::try_from(descriptors).unwrap_or(usize::MAX) / 8,
            ),
            waits: Default::default(),
        }
    }
}

impl Shared {
    /// The present table.
    pub fn table(&self) -> Arc<Table> {
        Arc::clone(&self.table.read())
    }

    /// Follows the daemon. When this returns, no request goes to a task that is gone.
    pub fn follow(&self, update: Update) {
        let mut known = self.known.lock();
        let challenged = update.challenges.is_some();
        if let Some(certificates) = known.follow(update) {
            self.certificates.follow(&certificates);
        }
        if challenged {
            self.certificates.set_challenges(&known.challenges);
        }
        self.log.follow(known.place.access_log.as_deref());
        let next = Arc::new(Table::new(&known, &self.table()));
        *self.table.write() = next;
        self.changes.send_modify(|count| *count += 1);
    }

    /// Whether no service wants requests.
    pub fn is_idle(&self) -> bool {
        self.known.lock().is_empty()
    }

    /// A request begins to wait.
    pub fn notify_waiting(&self) {
        let _locked = self.waits.0.lock();
        self.waits.1.notify_all();
    }

    /// The services for which requests wait. Blocks until they are others than the known ones, for a second at most.
    pub fn waiting(&self, known: &BTreeSet<ServiceId>) -> BTreeSet<ServiceId> {
        let begun = Instant::now();
        let mut lock = self.waits.0.lock();
        loop {
            let table = self.table();
            let has_waiting = |service: &&Arc<Service>| service.counts.waiting.load(Ordering::Relaxed) > 0;
            let now = table.services.values().filter(has_waiting).map(|service| service.id.clone()).collect();
            let left = LONG_POLL_TIMEOUT.saturating_sub(begun.elapsed());
            if now != *known || left.is_zero() {
                return now;
            }
            self.waits.1.wait_for(&mut lock, left);
        }
    }

    /// Waits until a service has tasks. `None`: it is gone.
    pub async fn tasks_of(&self, id: &ServiceId) -> Option<Arc<Service>> {
        let mut changes = self.changes.subscribe();
        loop {
            let service = Arc::clone(self.table().services.get(id)?);
            if !service.tasks.is_empty() {
                return Some(service);
            }
            changes.changed().await.ok()?;
        }
    }
}

/// One thread's part.
#[derive(Debug)]
pub struct Worker {
    /// What all share.
    pub shared: Arc<Shared>,
    /// Its connections to containers.
    pub pool: Rc<Pool>,
    /// Ends TLS.
    pub tls: TlsAcceptorHolder,
    /// The desks of all workers, and the place of its own.
    worker_loads: (Arc<[WorkerLoad]>, usize),
    random: Cell<u64>,
}

/// Ends TLS. It has nothing to print.
pub struct TlsAcceptorHolder(pub TlsAcceptor);

impl std::fmt::Debug for TlsAcceptorHolder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsAcceptor")
    }
}

impl Worker {
    /// Its own desk, and that of a worker with clearly fewer connections.
    pub fn worker_loads(&self) -> (&WorkerLoad, Option<&WorkerLoad>) {
        let (all, own) = &self.worker_loads;
        (&all[*own], all[*own].less_loaded(all))
    }

    /// A random number, for choices that nobody must be able to predict for long (xorshift).
    pub fn draw(&self) -> u64 {
        let mut x = self.random.get();
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        self.random.set(x);
        x
    }

    /// Waits until a service has tasks. The managers learn at once that somebody waits.
    pub async fn wait(&self, service: &Service, timeout: Duration) -> Option<Arc<Service>> {
        self.shared.notify_waiting();
        tokio::time::timeout(timeout, self.shared.tasks_of(&service.id)).await.ok().flatten()
    }
}

/// The workers, as the control connection sees them.
#[derive(Debug)]
pub struct Workers {
    listeners: Vec<mpsc::UnboundedSender<(EntryPoint, Option<TcpListener>)>>,
    sockets: Mutex<BTreeMap<EntryPoint, TcpListener>>,
}

impl Workers {
    /// Starts the threads.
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

    /// Gives a socket to all workers, in place of the one that the door had.
    pub fn listen(&self, entry_point: EntryPoint, socket: TcpListener) -> io::Result<()> {
        socket.set_nonblocking(true)?;
        for listener in &self.listeners {
            // A worker ends only with the process.
            let _ = listener.send((entry_point, Some(socket.try_clone()?)));
        }
        self.sockets.lock().insert(entry_point, socket);
        Ok(())
    }

    /// Leaves the port of one door to others.
    pub fn shut(&self, entry_point: EntryPoint) {
        for listener in &self.listeners {
            let _ = listener.send((entry_point, None));
        }
        self.sockets.lock().remove(&entry_point);
    }

    /// Leaves the ports to others.
    pub fn close(&self) {
        self.sockets.lock().clear();
    }

    /// The numbers of the sockets.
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
    let mut seed = [0; 8];
    // Without random numbers, the choices are only less even.
    let _ = getrandom::fill(&mut seed);
    let random = Cell::new(u64::from_ne_bytes(seed) | 1);
    let worker = Rc::new(Worker { pool: pool(), tls: TlsAcceptorHolder(tls), worker_loads, random, shared });
    let mut changes = worker.shared.changes.subscribe();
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
                    Err(error) => tracing::error!(?entry_point, %error, "accept connections"),
                }
            }
            Some((stream, ticket)) = handed.recv() => {
                connection::begin(Rc::clone(&worker), tokio::net::TcpStream::from_std(stream), ticket);
            }
            // Containers that are about to end must not hold connections on which requests could come.
            _ = changes.changed() => worker.pool.prune(&worker.shared.table()),
            // Two routers that leave would keep each other alive by the connections that wait.
            _ = tidy.tick() => match worker.shared.leaving.is_cancelled() {
                true => worker.pool.prune(&Table::default()),
                false => worker.pool.prune(&worker.shared.table()),
            },
        }
    }
}
