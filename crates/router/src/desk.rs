//! Desks: which worker serves a new connection.
//!
//! The worker that is awake accepts all connections of a burst. They live long, so it would stay the only busy one.

use crate::guests::Guest;
use crate::proxy::Client;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::mpsc;

/// A worker keeps what it accepts until it has so many more connections than another. Short ones thus rarely change threads.
const SLACK: usize = 2;

/// Where a worker gets connections from others.
#[derive(Debug)]
pub struct Desk {
    open: Arc<AtomicUsize>,
    inbox: mpsc::UnboundedSender<(TcpStream, Ticket)>,
}

/// A connection counts for a worker as long as this lives.
#[derive(Debug)]
pub struct Ticket {
    /// Whose connection it is.
    pub client: Client,
    open: Arc<AtomicUsize>,
    _guest: Guest,
}

impl Desk {
    /// A desk, and the connections that are handed to it.
    pub fn new() -> (Desk, mpsc::UnboundedReceiver<(TcpStream, Ticket)>) {
        let (inbox, handed) = mpsc::unbounded_channel();
        (Desk { open: Arc::default(), inbox }, handed)
    }

    fn load(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// The desk that should get the next connection, if it is not this one.
    pub fn calmer<'d>(&self, all: &'d [Desk]) -> Option<&'d Desk> {
        all.iter().min_by_key(|desk| desk.load()).filter(|desk| desk.load() + SLACK <= self.load())
    }

    /// Counts a connection here.
    pub fn ticket(&self, client: Client, guest: Guest) -> Ticket {
        self.open.fetch_add(1, Ordering::Relaxed);
        Ticket { client, open: Arc::clone(&self.open), _guest: guest }
    }

    /// Hands a connection to this desk's worker.
    pub fn hand(&self, stream: TcpStream, ticket: Ticket) {
        // A worker ends only with the process.
        let _ = self.inbox.send((stream, ticket));
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::guests::Guests;
    use crate::protocol::Door;

    #[test]
    fn a_burst_that_one_worker_accepts_is_spread() {
        let (desks, guests) = ([Desk::new().0, Desk::new().0, Desk::new().0], Guests::new(99, 99));
        let client = Client { address: ([192, 0, 2, 1], 1).into(), door: Door::Plain };
        let accept = |_| {
            let desk = desks[0].calmer(&desks).unwrap_or(&desks[0]);
            desk.ticket(client, guests.let_in(None).expect("room"))
        };
        let tickets: Vec<Ticket> = (0..31).map(accept).collect();
        assert_eq!(desks.each_ref().map(Desk::load), [11, 10, 10]);
        drop(tickets);
        assert!(desks[0].calmer(&desks).is_none());
    }
}
