//! Desks: which worker serves a new connection.
//!
//! The worker that is awake accepts all connections of a burst. They live long, so it would stay the only busy one.

use crate::client::Client;
use crate::connection_limit::ConnectionPermit;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::mpsc;

/// A worker keeps what it accepts until it has so many more connections than another. Short ones thus rarely change threads.
const REBALANCE_THRESHOLD: usize = 2;

/// Where a worker gets connections from others.
#[derive(Debug)]
pub struct WorkerLoad {
    open: Arc<AtomicUsize>,
    inbox: mpsc::UnboundedSender<(TcpStream, LoadGuard)>,
}

/// A connection counts for a worker as long as this lives.
#[derive(Debug)]
pub struct LoadGuard {
    /// Whose connection it is.
    pub client: Client,
    open: Arc<AtomicUsize>,
    _permit: ConnectionPermit,
}

impl WorkerLoad {
    /// A desk, and the connections that are handed to it.
    pub fn new() -> (WorkerLoad, mpsc::UnboundedReceiver<(TcpStream, LoadGuard)>) {
        let (inbox, handed) = mpsc::unbounded_channel();
        (WorkerLoad { open: Arc::default(), inbox }, handed)
    }

    fn load(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// The desk that should get the next connection, if it is not this one.
    pub fn less_loaded<'d>(&self, all: &'d [WorkerLoad]) -> Option<&'d WorkerLoad> {
        all.iter()
            .min_by_key(|worker_load| worker_load.load())
            .filter(|worker_load| worker_load.load() + REBALANCE_THRESHOLD <= self.load())
    }

    /// Counts a connection here.
    pub fn track(&self, client: Client, guest: ConnectionPermit) -> LoadGuard {
        self.open.fetch_add(1, Ordering::Relaxed);
        LoadGuard { client, open: Arc::clone(&self.open), _permit: guest }
    }

    /// Hands a connection to this desk's worker.
    pub fn hand(&self, stream: TcpStream, ticket: LoadGuard) {
        // A worker ends only with the process.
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
