//! A map keyed by IDs that clients assign. If an entry does not exist yet, a lookup can wait for the entry to
//! be added.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Maximum time to wait for an entry. Matches BuildKit's session timeout.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of entries, which guards against faulty or malicious clients.
const MAX_ENTRIES: usize = 4096;

/// Maximum ID length in bytes. Clients use 25 characters or a UUID.
const MAX_ID_LEN: usize = 256;

/// An error from registering a session, build or upload.
#[derive(Debug, Clone, Copy, thiserror::Error, PartialEq, Eq)]
pub enum RegisterError {
    /// The ID is empty or too long.
    #[error("the ID is empty or longer than 256 bytes")]
    Id,
    /// The ID is already registered.
    #[error("the ID is already in use")]
    InUse,
    /// The maximum number of entries is reached.
    #[error("the limit of 4096 active entries has been reached")]
    Full,
}

/// The active entries, by ID.
pub(crate) struct Registry<T>(watch::Sender<HashMap<String, T>>);

impl<T> Default for Registry<T> {
    fn default() -> Registry<T> {
        Registry(watch::Sender::new(HashMap::new()))
    }
}

impl<T: Clone> Registry<T> {
    /// Registers a value until the returned guard is dropped.
    pub(crate) fn add(self: &Arc<Self>, id: &str, thing: T) -> Result<Entry<T>, RegisterError> {
        if id.is_empty() || id.len() > MAX_ID_LEN {
            return Err(RegisterError::Id);
        }
        let mut outcome = Ok(());
        self.0.send_if_modified(|things| {
            outcome = match things.len() {
                _ if things.contains_key(id) => Err(RegisterError::InUse),
                MAX_ENTRIES.. => Err(RegisterError::Full),
                _ => Ok(()),
            };
            if outcome.is_ok() {
                things.insert(id.to_owned(), thing);
            }
            outcome.is_ok()
        });
        outcome.map(|()| Entry { registry: Arc::clone(self), id: id.to_owned() })
    }

    /// Returns the value for `id` without waiting.
    pub(crate) fn get(&self, id: &str) -> Option<T> {
        self.0.borrow().get(id).cloned()
    }

    /// Returns the value for `id`, waiting up to [`WAIT_TIMEOUT`] for it to be registered.
    pub(crate) async fn wait(&self, id: &str) -> Option<T> {
        self.wait_for(id, WAIT_TIMEOUT).await
    }

    async fn wait_for(&self, id: &str, timeout: Duration) -> Option<T> {
        let mut things = self.0.subscribe();
        let there = things.wait_for(|things| things.contains_key(id));
        tokio::time::timeout(timeout, there).await.ok()?.ok()?.get(id).cloned()
    }
}

/// A guard that unregisters its value on drop.
pub(crate) struct Entry<T> {
    registry: Arc<Registry<T>>,
    id: String,
}

impl<T> Drop for Entry<T> {
    fn drop(&mut self) {
        self.registry.0.send_modify(|things| {
            things.remove(&self.id);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_thing_is_waited_for_but_not_for_ever() {
        let registry = Arc::new(Registry::default());
        let waiting = tokio::spawn({
            let registry = Arc::clone(&registry);
            async move { registry.wait("a").await }
        });
        let entry = registry.add("a", 1).unwrap();
        assert_eq!(waiting.await.unwrap(), Some(1));
        assert_eq!(registry.add("a", 2).err(), Some(RegisterError::InUse));
        drop(entry);
        assert_eq!(registry.wait_for("a", Duration::ZERO).await, None);
        assert!(registry.add("", 1).is_err());
    }
}
