//! Change notifications for registry subscribers.

use crate::Registry;
use tokio::sync::broadcast;

/// Number of events buffered for subscribers. A subscriber that falls further behind loses the oldest events.
pub(crate) const CHANNEL_CAPACITY: usize = 256;

/// A change to the registry's content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistryEvent {
    /// A manifest was pushed. Contains its reference, `REPOSITORY:TAG` or `REPOSITORY@DIGEST`.
    Pushed(String),
    /// A tag or a manifest was deleted.
    Deleted(String),
    /// Garbage collection ran. Contains the number of bytes freed.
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
