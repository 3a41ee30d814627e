//! Limits how many containers start concurrently. When hundreds of containers must start, the limit reduces
//! contention in the kernel, so all of the containers are running sooner.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Maximum time that a starting container counts toward the concurrency limit. A start that takes longer is
/// probably waiting for a hook or a slow mount. Such a start continues, but releases its permit so that
/// another container can start.
const MAX_HOLD_TIME: Duration = Duration::from_millis(500);
const PERMITS_PER_CPU: usize = 4;

/// A semaphore whose permits are released after [`MAX_HOLD_TIME`] at the latest.
#[derive(Debug)]
pub(crate) struct StartLimiter(Semaphore);

impl Default for StartLimiter {
    fn default() -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        Self(Semaphore::new(cpus * PERMITS_PER_CPU))
    }
}

impl StartLimiter {
    /// Runs `work` once a permit is available.
    pub async fn take<T>(&self, work: impl Future<Output = T>) -> T {
        let turn = self.0.acquire().await;
        let mut work = pin!(work);
        let done = tokio::time::timeout(MAX_HOLD_TIME, &mut work).await;
        drop(turn);
        match done {
            Ok(done) => done,
            Err(_) => work.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn a_few_pieces_are_done_at_a_time_and_one_that_hangs_holds_up_nobody() {
        let turns = StartLimiter(Semaphore::new(2));
        let (now, most) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let piece = || async {
            most.fetch_max(now.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
            tokio::time::sleep(MAX_HOLD_TIME / 100).await;
            now.fetch_sub(1, Ordering::Relaxed);
        };
        let hang = || turns.take(pending::<()>());
        let pieces = futures_util::future::join_all((0..20).map(|_| turns.take(piece())));
        tokio::select! {
            // Poll the hanging futures first so that they take all permits.
            biased;
            _ = futures_util::future::join(hang(), hang()) => {}
            done = pieces => assert_eq!(done.len(), 20),
        }
        assert_eq!(most.load(Ordering::Relaxed), 2);
    }
}
