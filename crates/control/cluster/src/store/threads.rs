//! The store's own threads. A leader must be heard within a second. On the daemon's threads, its messages would wait behind the
//! calls of thousands of agents, and a busy leader would be replaced by one that is as busy.

use crate::error::{Error, Result};
use tokio::runtime::{Builder, Runtime};

/// One can answer while the other applies a large batch.
const WORKER_THREADS: usize = 2;

/// A runtime whose tasks end when it is dropped.
pub struct Threads(Option<Runtime>);

impl Threads {
    /// Starts the threads, and runs `open` on them. What that spawns stays there.
    pub async fn start<T: Send + 'static>(
        open: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<(Self, T)> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(WORKER_THREADS)
            .thread_name("store")
            .enable_all()
            .build();
        let runtime = runtime.map_err(|e| Error::from_cause("start the threads of the store", &e))?;
        let (opened, threads) = (runtime.spawn(open), Self(Some(runtime)));
        Ok((threads, opened.await.map_err(|e| Error::from_cause("open the store", &e))??))
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // A task of another runtime must not wait for threads.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
