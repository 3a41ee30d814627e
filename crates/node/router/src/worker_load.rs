//! Balances new connections across workers.
//!
//! When connections arrive in a burst, the first worker to wake up accepts all of them. Connections are
//! long-lived, so without rebalancing that worker would stay busy while the other workers sit idle.

use crate::client::Client;
use crate::connection_limit::ConnectionPermit;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::mpsc;

/// If a worker has at least this many more connections than the least loaded worker, new connections are
/// handed to the least loaded worker. Allowing a small imbalance means that short-lived connections rarely
/// move between threads.
const REBALANCE_THRESHOLD: usize = 2;

/// A worker's connection count, and its channel for receiving connections from other workers.
#[derive(Debug)]
pub struct WorkerLoad {
    open: Arc<AtomicUsize>,
    inbox: mpsc::UnboundedSender<(TcpStream, LoadGuard)>,
}

/// A guard that counts a connection toward a worker's load until it is dropped.
#[derive(Debug)]
pub struct LoadGuard {
    /// The connection's client.
    pub client: Client,
    open: Arc<AtomicUsize>,
    _permit: ConnectionPermit,
}

impl WorkerLoad {
    /// Creates a worker's load tracker. Also returns the channel on which the worker receives connections
    /// from other workers.
    pub fn new() -> (WorkerLoad, mpsc::UnboundedReceiver<(TcpStream, LoadGuard)>) {
        let (inbox, handed) = mpsc::unbounded_channel();
        (WorkerLoad { open: Arc::default(), inbox }, handed)
    }

    fn load(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// Returns a less loaded worker to hand the next connection to, or `None` if this worker should serve it.
    pub fn less_loaded<'d>(&self, all: &'d [WorkerLoad]) -> Option<&'d WorkerLoad> {
        all.iter()
            .min_by_key(|worker_load| worker_load.load())
            .filter(|worker_load| worker_load.load() + REBALANCE_THRESHOLD <= self.load())
    }

    /// Adds a connection to this worker's load.
    pub fn track(&self, client: Client, guest: ConnectionPermit) -> LoadGuard {
        self.open.fetch_add(1, Ordering::Relaxed);
        LoadGuard { client, open: Arc::clone(&self.open), _permit: guest }
    }

    /// Hands a connection to this worker.
    pub fn hand(&self, stream: TcpStream, ticket: LoadGuard) {
        // Sending cannot fail, because workers run until the process exits.
        let _ = self.inbox.send((stream, ticket));
    }
}

impl Drop for LoadGuard {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection_limit::ConnectionLimiter;
    use crate::protocol::EntryPoint;

    #[test]
    fn a_burst_that_one_worker_accepts_is_spread() {
        let (worker_loads, guests) =
            ([WorkerLoad::new().0, WorkerLoad::new().0, WorkerLoad::new().0], ConnectionLimiter::new(99, 99));
        let client = Client { address: ([192, 0, 2, 1], 1).into(), entry_point: EntryPoint::Plain };
        let accept = |_| {
            let worker_load = worker_loads[0].less_loaded(&worker_loads).unwrap_or(&worker_loads[0]);
            worker_load.track(client, guests.try_acquire(None).expect("room"))
        };
        let tickets: Vec<LoadGuard> = (0..31).map(accept).collect();
        assert_eq!(worker_loads.each_ref().map(WorkerLoad::load), [11, 10, 10]);
        drop(tickets);
        assert!(worker_loads[0].less_loaded(&worker_loads).is_none());
    }
}
