//! Worker state. There is one worker thread per CPU, and each accepts and serves connections with its own
//! backend pool to minimize contention.

use crate::backend::Service;
use crate::connection_limit::ConnectionLimiter;
use crate::drain::OpenRequests;
use crate::log::Log;
use crate::pool::{Pool, pool};
use crate::protocol::Update;
use crate::rate::RateLimiter;
use crate::table::{RouterState, Table};
use crate::tls::Certificates;
use crate::worker_load::WorkerLoad;
use gantry_model::id::ServiceId;
use parking_lot::{Condvar, Mutex, RwLock};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

/// Timeout for the daemon's long poll for services with waiting requests. After this time, the proxy replies
/// even if nothing has changed.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// State shared by all workers.
#[derive(Debug)]
pub struct Shared {
    known: Mutex<RouterState>,
    table: RwLock<Arc<Table>>,
    changes: watch::Sender<u64>,
    /// The TLS certificate store.
    pub certificates: Arc<Certificates>,
    /// Per-client rate limiting state.
    pub limits: RateLimiter,
    /// The open requests of local tasks.
    pub open_requests: OpenRequests,
    /// The access log.
    pub log: Log,
    /// A token that is canceled when the process starts draining.
    pub leaving: CancellationToken,
    /// The limiter that tracks open client connections.
    pub connection_limiter: Arc<ConnectionLimiter>,
    /// A condition variable that wakes the daemon's long poll when a request starts waiting for a task.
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
            open_requests: OpenRequests::default(),
            log: Log::default(),
            leaving: CancellationToken::new(),
            // Leave file descriptors for the backend connection that each request may need.
            connection_limiter: ConnectionLimiter::new(
                usize::MAX,
                usize::try_from(descriptors).unwrap_or(usize::MAX) / 8,
            ),
            waits: Default::default(),
        }
    }
}

impl Shared {
    /// Returns the current routing table.
    pub fn table(&self) -> Arc<Table> {
        Arc::clone(&self.table.read())
    }

    /// Returns a receiver that is notified whenever the table changes.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Applies an update from the daemon. Once this returns, no new request is routed to a removed task.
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
        self.open_requests.track(&next);
        *self.table.write() = next;
        self.changes.send_modify(|count| *count += 1);
    }

    /// Returns whether no service uses the proxy.
    pub fn is_idle(&self) -> bool {
        self.known.lock().is_empty()
    }

    /// Notifies long polls that a request has started waiting for a task.
    pub fn notify_waiting(&self) {
        let _locked = self.waits.0.lock();
        self.waits.1.notify_all();
    }

    /// Returns the services that have requests waiting for a task. If the result would be the same as
    /// `known`, first waits up to one second for a change.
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

    /// Waits until a service has tasks. Returns `None` if the service is removed or the swarm is locked.
    pub async fn tasks_of(&self, id: &ServiceId) -> Option<Arc<Service>> {
        let mut changes = self.changes.subscribe();
        loop {
            let service = Arc::clone(self.table().services.get(id)?);
            if !service.tasks.is_empty() {
                return Some(service);
            }
            if self.table().is_locked {
                return None;
            }
            changes.changed().await.ok()?;
        }
    }
}

/// The state of one worker thread.
#[derive(Debug)]
pub struct Worker {
    /// State shared by all workers.
    pub shared: Arc<Shared>,
    /// This worker's backend connection pool.
    pub pool: Rc<Pool>,
    /// The acceptor that terminates TLS.
    pub tls: TlsAcceptorHolder,
    /// The loads of all workers, and this worker's index.
    worker_loads: (Arc<[WorkerLoad]>, usize),
    random: Cell<u64>,
}

/// A wrapper that implements `Debug` for `TlsAcceptor`.
pub struct TlsAcceptorHolder(pub TlsAcceptor);

impl std::fmt::Debug for TlsAcceptorHolder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsAcceptor")
    }
}

impl Worker {
    /// Creates the worker state for the calling thread. `worker_loads` is a pair of the list of all workers'
    /// load trackers and this worker's index in that list.
    pub fn new(shared: Arc<Shared>, tls: TlsAcceptor, worker_loads: (Arc<[WorkerLoad]>, usize)) -> Self {
        let mut seed = [0; 8];
        // Without a random seed, load balancing is merely less even.
        let _ = getrandom::fill(&mut seed);
        let random = Cell::new(u64::from_ne_bytes(seed) | 1);
        Self { pool: pool(), tls: TlsAcceptorHolder(tls), worker_loads, random, shared }
    }

    /// Returns this worker's load tracker. The second value is the tracker of a significantly less loaded
    /// worker, if there is one.
    pub fn worker_loads(&self) -> (&WorkerLoad, Option<&WorkerLoad>) {
        let (all, own) = &self.worker_loads;
        (&all[*own], all[*own].less_loaded(all))
    }

    /// Returns a pseudorandom number for load balancing (xorshift, not cryptographically secure).
    pub fn draw(&self) -> u64 {
        let mut x = self.random.get();
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        self.random.set(x);
        x
    }

    /// Reports the waiting request to the managers, then waits until the service has tasks. Returns `None` on
    /// timeout or if the service is removed.
    pub async fn wait(&self, service: &Service, timeout: Duration) -> Option<Arc<Service>> {
        self.shared.notify_waiting();
        tokio::time::timeout(timeout, self.shared.tasks_of(&service.id)).await.ok().flatten()
    }
}
