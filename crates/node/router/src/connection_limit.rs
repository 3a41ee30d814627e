//! Limits client connections so that they cannot exhaust the process's file descriptors.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// A limit on open connections, both in total and per client.
#[derive(Debug)]
pub struct ConnectionLimiter {
    most: usize,
    of_one: usize,
    open: Mutex<(usize, HashMap<IpAddr, usize>)>,
}

/// A permit for one connection, released on drop.
#[derive(Debug)]
pub struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    client: Option<IpAddr>,
}

impl ConnectionLimiter {
    /// Creates a limiter that allows `most` connections in total and `of_one` per client.
    pub fn new(most: usize, of_one: usize) -> Arc<Self> {
        Arc::new(Self { most, of_one, open: Mutex::default() })
    }

    /// Returns the number of open connections.
    pub fn count(&self) -> usize {
        self.open.lock().0
    }

    /// Acquires a permit, or returns `None` if the total or per-client limit has been reached.
    pub fn try_acquire(self: &Arc<Self>, client: Option<IpAddr>) -> Option<ConnectionPermit> {
        let mut inner = self.open.lock();
        let (all, clients) = &mut *inner;
        let own = client.map_or(0, |client| clients.get(&client).copied().unwrap_or_default());
        if *all >= self.most || own >= self.of_one {
            return None;
        }
        *all += 1;
        if let Some(client) = client {
            clients.insert(client, own + 1);
        }
        Some(ConnectionPermit { limiter: Arc::clone(self), client })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut inner = self.limiter.open.lock();
        let (all, clients) = &mut *inner;
        *all -= 1;
        if let Some(client) = self.client
            && let Some(own) = clients.get_mut(&client)
        {
            *own -= 1;
            if *own == 0 {
                clients.remove(&client);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_leaves_room_for_others() {
        let (guests, greedy) = (ConnectionLimiter::new(1024, 256), IpAddr::from([10, 0, 0, 1]));
        let mut inside: Vec<ConnectionPermit> =
            std::iter::from_fn(|| guests.try_acquire(Some(greedy))).collect();
        assert_eq!(inside.len(), 256);
        inside.extend(std::iter::from_fn(|| guests.try_acquire(None)));
        assert_eq!((inside.len(), guests.count()), (1024, 1024));
        inside.clear();
        assert!(guests.try_acquire(Some(greedy)).is_some());
    }
}
