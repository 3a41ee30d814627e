//! Per-sandbox locks that serialize updates to a sandbox's rules and DNS names.
//!
//! Updates are derived from the latest state *while the lock is held*, so stale state never overwrites newer
//! state.

use gantry_model::id::SandboxId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// The locks of all sandboxes. A lock exists only while a thread uses it.
#[derive(Debug, Default)]
pub(crate) struct SandboxLocks {
    open: Mutex<HashMap<SandboxId, Arc<Mutex<()>>>>,
}

impl SandboxLocks {
    /// Runs `work` while holding the sandbox's lock.
    pub fn hold<T>(&self, sandbox: &SandboxId, work: impl FnOnce() -> T) -> T {
        let lock = {
            let mut open = self.open.lock();
            Arc::clone(open.entry(sandbox.clone()).or_default())
        };
        let result = {
            let _alone = lock.lock();
            work()
        };
        drop(lock);
        let mut open = self.open.lock();
        // Locks are only cloned while the map is locked, so a reference count of 1 means that the lock is
        // unused.
        if open.get(sandbox).is_some_and(|lock| Arc::strong_count(lock) == 1) {
            open.remove(sandbox);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn one_at_a_time_passes_and_nothing_stays() {
        let (locks, inside) = (SandboxLocks::default(), AtomicUsize::new(0));
        let [a, b, c] = ["a", "b", "c"].map(|id| SandboxId::parse(id).unwrap());
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..200 {
                        locks.hold(&a, || {
                            assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0);
                            std::thread::yield_now();
                            inside.fetch_sub(1, Ordering::SeqCst);
                        });
                    }
                });
            }
            scope.spawn(|| locks.hold(&b, || locks.hold(&c, || ())));
        });
        assert!(locks.open.lock().is_empty());
    }
}
