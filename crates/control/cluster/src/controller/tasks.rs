//! Background tasks for a controller's slow effects.

use std::collections::HashMap;
use tokio::task::{Id, JoinError, JoinSet};

/// A controller's background tasks. Each task's key identifies the object that the task works on. Dropping
/// the set aborts all tasks, so no task outlives the leadership term.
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
    /// Spawns a background task under `key`.
    pub fn spawn(&mut self, key: K, task: impl Future<Output = T> + Send + 'static) {
        self.keys.insert(self.set.spawn(gantry_task::boxed(task)).id(), key);
    }

    /// Returns the results of tasks that finished since the last call, omitting tasks that panicked.
    pub fn take_finished(&mut self) -> Vec<(K, T)> {
        while let Some(joined) = self.set.try_join_next_with_id() {
            self.record(joined);
        }
        std::mem::take(&mut self.finished)
    }

    /// Returns the keys of the tasks that were still running when [`Tasks::take_finished`] was last called.
    pub fn running(&self) -> impl Iterator<Item = &K> {
        self.keys.values()
    }

    /// Waits for a task to finish. Never returns if the set is empty.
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
