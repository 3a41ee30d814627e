//! A registry holds things by the id that a client chose for them. Whoever needs one that is not there yet waits for it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a thing is waited for. BuildKit waits as long for a session.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// More things at a time are a mistake or an attack.
const MAX_ENTRIES: usize = 4096;

/// Longer ids are refused; clients use 25 letters or a UUID.
const MAX_ID_LEN: usize = 256;

/// Why a thing was not taken in.
#[derive(Debug, Clone, Copy, thiserror::Error, PartialEq, Eq)]
pub enum RegisterError {
    /// An id is needed to find it again.
    #[error("its id is empty or longer than 256 bytes")]
    Id,
    /// Another one has this id.
    #[error("its id is in use")]
    InUse,
    /// There are too many.
    #[error("there are 4096 already")]
    Full,
}

/// The things that are there now.
pub(crate) struct Registry<T>(watch::Sender<HashMap<String, T>>);

impl<T> Default for Registry<T> {
    fn default() -> Registry<T> {
        Registry(watch::Sender::new(HashMap::new()))
    }
}

impl<T: Clone> Registry<T> {
    /// Takes a thing in until the entry is dropped.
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

    /// The thing with this id, if it is there.
    pub(crate) fn get(&self, id: &str) -> Option<T> {
        self.0.borrow().get(id).cloned()
    }

    /// The thing with this id. Waits for it for [`WAIT_TIMEOUT`].
    pub(crate) async fn wait(&self, id: &str) -> Option<T> {
        self.wait_for(id, WAIT_TIMEOUT).await
    }

    async fn wait_for(&self, id: &str, timeout: Duration) -> Option<T> {
        let mut things = self.0.subscribe();
        let there = things.wait_for(|things| things.contains_key(id));
        tokio::time::timeout(timeout, there).await.ok()?.ok()?.get(id).cloned()
    }
}

/// A thing's place in its registry, which it leaves when this is dropped.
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
