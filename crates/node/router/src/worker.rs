//! Workers: one thread for each processor. Each accepts connections and answers their requests alone, with its own
//! connections to containers, so that threads rarely wait for each other.

use crate::backend::Service;
use crate::connection_limit::ConnectionLimiter;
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

    /// Returns a receiver that is notified whenever the table changes.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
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
    /// Creates the state of the calling thread. `worker_loads` has the loads of all workers and the index of this one.
    pub fn new(shared: Arc<Shared>, tls: TlsAcceptor, worker_loads: (Arc<[WorkerLoad]>, usize)) -> Self {
        let mut seed = [0; 8];
        // Without random numbers, the choices are only less even.
        let _ = getrandom::fill(&mut seed);
        let random = Cell::new(u64::from_ne_bytes(seed) | 1);
        Self { pool: pool(), tls: TlsAcceptorHolder(tls), worker_loads, random, shared }
    }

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
