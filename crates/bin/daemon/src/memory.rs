//! Returns memory to the kernel after the start, after clients have disconnected, and after tasks have started: the allocator keeps the memory of a
//! burst of requests, and the kernel keeps the code that was needed for it.

use gantry_linux::process;
use gantry_task::idle::{wait_for_work_ended, work_ended};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// If more work ends within this time, the memory will probably be used again.
const DEBOUNCE_DELAY: Duration = Duration::from_secs(1);
/// Threads for blocking work end after 10 s without work. Only then is their memory free.
const IDLE_THREAD_DELAY: Duration = Duration::from_secs(11);
/// The longest wait while work goes on.
const MAX_DELAY: Duration = Duration::from_secs(10);

/// Releases memory after work has ended. Stops at once on `stop`, because the daemon waits for
/// this task.
pub async fn release_when_idle(stop: CancellationToken) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = release_after_work() => {}
    }
}

async fn release_after_work() {
    // The start was a burst, too.
    work_ended();
    loop {
        wait_for_work_ended().await;
        for quiet in [DEBOUNCE_DELAY, IDLE_THREAD_DELAY] {
            let since = Instant::now();
            while since.elapsed() < MAX_DELAY && timeout(quiet, wait_for_work_ended()).await.is_ok() {}
            // This looks at every free block, so it must not run on a thread that serves others.
            let _ = gantry_task::spawn_blocking(process::trim_heap).await;
        }
        if let Err(error) = process::release_code_pages() {
            tracing::debug!(%error, "return the memory of code");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_daemon_can_end_right_after_a_client_left() {
        let stop = CancellationToken::new();
        work_ended();
        let tidying = tokio::spawn(release_when_idle(stop.clone()));
        tokio::task::yield_now().await;
        stop.cancel();
        timeout(DEBOUNCE_DELAY / 2, tidying).await.expect("an end before the quiet time").expect("no panic");
    }
}
