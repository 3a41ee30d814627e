//! A dedicated Tokio runtime for the store.
//!
//! The leader's heartbeats must reach the other managers within a second. On the daemon's main runtime,
//! heartbeats would queue behind RPCs from thousands of agents. The late heartbeats would trigger an
//! election, and the new leader would be overloaded in the same way.

use crate::error::{Error, Result};
use gantry_linux::scheduling::set_nice;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

/// Number of worker threads in the store's runtime. With two threads, the store can serve RPCs while it
/// applies a large batch.
const WORKER_THREADS: usize = 2;
/// Nice value of the store's threads. It gives each the weight of nine other threads.
const NICE: i32 = -10;

/// A runtime that cancels its tasks on drop.
pub struct Threads(Option<Runtime>, Handle);

impl Threads {
    /// Starts the runtime and runs `open` on it. Tasks spawned by `open` stay on this runtime.
    pub async fn start<T: Send + 'static>(
        open: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<(Self, T)> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(WORKER_THREADS)
            .thread_name("store")
            // Best effort, because a rootless daemon may not raise a priority.
            .on_thread_start(|| drop(set_nice(NICE)))
            .enable_all()
            .build();
        let runtime = runtime.map_err(|e| Error::from_cause("start the store runtime", &e))?;
        let (opened, handle) = (runtime.spawn(open), runtime.handle().clone());
        let threads = Self(Some(runtime), handle);
        Ok((threads, opened.await.map_err(|e| Error::from_cause("open the store", &e))??))
    }

    /// Runs a task on the runtime.
    pub fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.1.spawn(gantry_task::boxed(task))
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
