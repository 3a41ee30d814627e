//! Returns memory to the kernel after the start, after clients have disconnected, and after tasks have started: the allocator keeps the memory of a
//! burst of requests, and the kernel keeps the code that was needed for it.

use gantry_linux::process;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// If more work ends within this time, the memory will probably be used again.
const QUIET: Duration = Duration::from_secs(1);
/// Threads for blocking work end after 10 s without work. Only then is their memory free.
const IDLE_THREADS: Duration = Duration::from_secs(11);
/// The longest wait while work goes on.
const LONGEST: Duration = Duration::from_secs(10);

/// There is one allocator for the whole process, so this is global too.
static ENDED: Notify = Notify::const_new();

/// Call this when a connection has ended, or the session that took it over, or a step of a task.
pub fn work_ended() {
    ENDED.notify_one();
}

/// Releases memory after work has ended. Stops at once on `stop`, because the daemon waits for
/// this task.
pub async fn give_back(stop: CancellationToken) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = tidy_up() => {}
    }
}

async fn tidy_up() {
    // The start was a burst, too.
    work_ended();
    loop {
        ENDED.notified().await;
        for quiet in [QUIET, IDLE_THREADS] {
            let since = Instant::now();
            while since.elapsed() < LONGEST && timeout(quiet, ENDED.notified()).await.is_ok() {}
            // This looks at every free block, so it must not run on a thread that serves others.
            let _ = gantry_task::spawn_blocking(process::trim_heap).await;
        }
        if let Err(error) = process::forget_code() {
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
        let tidying = tokio::spawn(give_back(stop.clone()));
        tokio::task::yield_now().await;
        stop.cancel();
        timeout(QUIET / 2, tidying).await.expect("an end before the quiet time").expect("no panic");
    }
}
