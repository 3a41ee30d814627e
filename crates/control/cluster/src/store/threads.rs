//! A dedicated Tokio runtime for the store.
//!
//! The leader's heartbeats must reach the other managers within a second. On the daemon's main runtime,
//! heartbeats would queue behind RPCs from thousands of agents. The late heartbeats would trigger an
//! election, and the new leader would be overloaded in the same way.

use crate::error::{Error, Result};
use tokio::runtime::{Builder, Runtime};

/// Number of worker threads in the store's runtime. With two threads, the store can serve RPCs while it
/// applies a large batch.
const WORKER_THREADS: usize = 2;

/// A runtime that cancels its tasks on drop.
pub struct Threads(Option<Runtime>);

impl Threads {
    /// Starts the runtime and runs `open` on it. Tasks spawned by `open` stay on this runtime.
    pub async fn start<T: Send + 'static>(
        open: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<(Self, T)> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(WORKER_THREADS)
            .thread_name("store")
            .enable_all()
            .build();
        let runtime = runtime.map_err(|e| Error::from_cause("start the store runtime", &e))?;
        let (opened, threads) = (runtime.spawn(open), Self(Some(runtime)));
        Ok((threads, opened.await.map_err(|e| Error::from_cause("open the store", &e))??))
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // A blocking shutdown is not allowed inside another runtime's task.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
