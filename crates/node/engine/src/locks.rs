//! Locks by name, so that only one operation at a time works on a volume or a berth.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// A lock for each name that is in use by an operation.
#[derive(Debug, Default)]
pub(crate) struct Locks(Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>);

impl Locks {
    /// Waits for other operations on this name. There will be no other one until the guard is dropped.
    pub async fn acquire(&self, wanted: &str) -> tokio::sync::OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock();
            // Locks are cloned only under the map's lock. So if the map has the last reference, no operation
            // uses the lock.
            locks.retain(|name, lock| name == wanted || Arc::strong_count(lock) > 1);
            Arc::clone(locks.entry(wanted.to_owned()).or_default())
        };
        lock.lock_owned().await
    }
}
