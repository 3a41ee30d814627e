//! News: what has changed in a registry, for whoever wants to tell it.

use crate::Registry;
use tokio::sync::broadcast;

/// A listener that falls behind by more than this loses the oldest news.
pub(crate) const CHANNEL_CAPACITY: usize = 256;

/// A change that was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistryEvent {
    /// A manifest was pushed, as `REPOSITORY:TAG` or `REPOSITORY@DIGEST`.
    Pushed(String),
    /// A tag or a manifest was deleted.
    Deleted(String),
    /// A collection has freed so many bytes.
    Collected(u64),
}

impl Registry {
    /// The changes from now on.
    pub fn subscribe(&self) -> broadcast::Receiver<RegistryEvent> {
        self.events.subscribe()
    }

    pub(crate) fn notify(&self, news: RegistryEvent) {
        // It fails only if nobody listens.
        drop(self.events.send(news));
    }
}
