//! The locks that let one client at a time change an application.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::Mutex as Lock;

/// The locks that somebody has or waits for, by the application's name.
#[derive(Debug, Default)]
pub struct Locks(Mutex<HashMap<String, Weak<Lock<()>>>>);

impl Locks {
    pub fn get(&self, name: &str) -> Arc<Lock<()>> {
        let mut locks = self.0.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = locks.get(name).and_then(Weak::upgrade) {
            return lock;
        }
        let lock = Arc::new(Lock::new(()));
        locks.insert(name.to_owned(), Arc::downgrade(&lock));
        lock
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_application_has_one_lock_until_nobody_knows_it() {
        let locks = Locks::default();
        let first = locks.get("shop").try_lock_owned().expect("free");
        assert!(locks.get("shop").try_lock_owned().is_err());
        assert!(locks.get("wiki").try_lock_owned().is_ok());
        drop(first);
        assert!(locks.get("shop").try_lock_owned().is_ok());
        assert_eq!(locks.0.lock().len(), 1, "those that nobody has are forgotten");
    }
}
