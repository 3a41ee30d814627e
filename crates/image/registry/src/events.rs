//! Change notifications for registry subscribers.

use crate::Registry;
use tokio::sync::broadcast;

/// A subscriber that lags by more than this many events loses the oldest ones.
pub(crate) const CHANNEL_CAPACITY: usize = 256;

/// A change to the registry's content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistryEvent {
    /// A manifest was pushed, as `REPOSITORY:TAG` or `REPOSITORY@DIGEST`.
    Pushed(String),
    /// A tag or a manifest was deleted.
    Deleted(String),
    /// Garbage collection freed this many bytes.
    Collected(u64),
}

impl Registry {
    /// Subscribes to future events.
    pub fn subscribe(&self) -> broadcast::Receiver<RegistryEvent> {
        self.events.subscribe()
    }

    pub(crate) fn notify(&self, news: RegistryEvent) {
        // Sending fails only if there are no subscribers.
        drop(self.events.send(news));
    }
}
