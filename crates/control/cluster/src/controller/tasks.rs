//! Slow effects that run beside a controller's loop.

use std::collections::HashMap;
use tokio::task::{Id, JoinError, JoinSet};

/// Background tasks, each with a key that says what it works on. Dropping this aborts them, so they end with the
/// controller's term.
pub struct Tasks<K, T = ()> {
    set: JoinSet<T>,
    keys: HashMap<Id, K>,
    finished: Vec<(K, T)>,
}

impl<K, T> Default for Tasks<K, T> {
    fn default() -> Self {
        Self { set: JoinSet::new(), keys: HashMap::new(), finished: Vec::new() }
    }
}

impl<K, T: Send + 'static> Tasks<K, T> {
    /// Starts a task.
    pub fn spawn(&mut self, key: K, task: impl Future<Output = T> + Send + 'static) {
        self.keys.insert(self.set.spawn(gantry_task::boxed(task)).id(), key);
    }

    /// Returns the results of the tasks that have finished since the last call. Tasks that panicked have none.
    pub fn take_finished(&mut self) -> Vec<(K, T)> {
        while let Some(joined) = self.set.try_join_next_with_id() {
            self.record(joined);
        }
        std::mem::take(&mut self.finished)
    }

    /// Returns the keys of the tasks that had not finished at the last [`Tasks::take_finished`].
    pub fn running(&self) -> impl Iterator<Item = &K> {
        self.keys.values()
    }

    /// Waits until a task finishes; forever if there is none.
    pub async fn wait(&mut self) {
        match self.set.join_next_with_id().await {
            Some(joined) => self.record(joined),
            None => std::future::pending().await,
        }
    }

    fn record(&mut self, joined: Result<(Id, T), JoinError>) {
        let key = self.keys.remove(&joined.as_ref().map_or_else(JoinError::id, |(id, _)| *id));
        self.finished.extend(key.zip(joined.ok().map(|(_, result)| result)));
    }
}
