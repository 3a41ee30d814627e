//! Named locks that serialize operations on a volume or shared sandbox.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// A set of async locks, created on demand by name.
#[derive(Debug, Default)]
pub(crate) struct Locks(Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>);

impl Locks {
    /// Acquires the lock for a name and holds it until the guard is dropped.
    pub async fn acquire(&self, wanted: &str) -> tokio::sync::OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock();
            // Locks are only cloned while the map is locked, so a reference count of 1 means unused.
            locks.retain(|name, lock| name == wanted || Arc::strong_count(lock) > 1);
            Arc::clone(locks.entry(wanted.to_owned()).or_default())
        };
        lock.lock_owned().await
    }
}
