//! A per-key lock that prevents the garbage collector from removing an object while a request uses the
//! object.
//!
//! The garbage collector never waits for the lock. A request waits only if it needs the very object that is
//! being removed. Slow storage therefore slows down garbage collection but does not stall requests for other
//! objects.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

/// A per-key lock. Requests acquire shared access with `keep`, and the garbage collector acquires exclusive
/// access with `take`.
#[derive(Debug)]
pub(crate) struct GcLock<K>(Arc<Shared<K>>);

#[derive(Debug)]
struct Shared<K> {
    entries: Mutex<HashMap<K, State>>,
    removed: Condvar,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Kept(usize),
    Leaving,
}

/// A guard that releases its keys on drop.
#[derive(Debug)]
pub(crate) struct GcGuard<K: Eq + Hash> {
    shared: Arc<Shared<K>>,
    keys: Vec<K>,
}

impl<K> Shared<K> {
    fn entries(&self) -> MutexGuard<'_, HashMap<K, State>> {
        self.entries.lock()
    }
}

impl<K: Clone + Eq + Hash> GcLock<K> {
    pub fn new() -> GcLock<K> {
        GcLock(Arc::new(Shared { entries: Mutex::default(), removed: Condvar::new() }))
    }

    /// Protects `keys` from garbage collection. Blocks while any of them is being removed.
    pub fn keep(&self, keys: impl IntoIterator<Item = K>) -> GcGuard<K> {
        let keys: Vec<K> = keys.into_iter().collect();
        let mut things = self.0.entries();
        for key in &keys {
            self.0.removed.wait_while(&mut things, |things| things.get(key) == Some(&State::Leaving));
            if let State::Kept(count) = things.entry(key.clone()).or_insert(State::Kept(0)) {
                *count += 1;
            }
        }
        GcGuard { shared: Arc::clone(&self.0), keys }
    }

    /// Locks `key` for removal, or returns `None` if it is in use.
    pub fn take(&self, key: K) -> Option<GcGuard<K>> {
        let mut things = self.0.entries();
        if things.contains_key(&key) {
            return None;
        }
        things.insert(key.clone(), State::Leaving);
        Some(GcGuard { shared: Arc::clone(&self.0), keys: vec![key] })
    }

    /// Returns whether any guard holds `key`.
    pub fn is_held(&self, key: &K) -> bool {
        self.0.entries().contains_key(key)
    }
}

impl<K: Eq + Hash> Drop for GcGuard<K> {
    fn drop(&mut self) {
        let mut things = self.shared.entries();
        for key in &self.keys {
            match things.get_mut(key) {
                Some(State::Kept(count)) if *count > 1 => *count -= 1,
                _ => drop(things.remove(key)),
            }
        }
        self.shared.removed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thing_is_kept_by_many_or_taken_by_one() {
        let gate = GcLock::new();
        let (one, two) = (gate.keep([1, 1, 2]), gate.keep([2]));
        drop(one);
        let taken = gate.take(1).expect("nobody keeps it");
        assert!(gate.take(1).is_none() && gate.take(2).is_none());
        drop(two);
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| gate.keep([2, 1]));
            while !gate.is_held(&2) {
                std::thread::yield_now();
            }
            assert!(!waiting.is_finished(), "1 is being removed");
            drop(taken);
            let _kept = waiting.join().expect("a pass");
            assert!(gate.take(1).is_none());
        });
        assert!(!gate.is_held(&1) && !gate.is_held(&2));
    }
}
