//! Returns memory to the kernel after bursts of activity such as startup, client requests and task launches.
//! Without this step, the allocator would retain the freed heap and the code pages would stay resident.

use gantry_linux::process;
use gantry_task::idle::{wait_for_work_ended, work_ended};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How long the daemon must be idle before it first releases memory. The delay avoids releasing memory that
/// new work would need again immediately.
const DEBOUNCE_DELAY: Duration = Duration::from_secs(1);
/// How long the daemon must be idle before it releases memory a second time. Threads in the blocking pool
/// exit after 10 s without work. The second pass releases the memory that those threads free on exit.
const IDLE_THREAD_DELAY: Duration = Duration::from_secs(11);
/// Maximum time for which continuous load can postpone the release of memory.
const MAX_DELAY: Duration = Duration::from_secs(10);

/// Releases memory whenever the daemon becomes idle. Returns as soon as `stop` is canceled, so that it does
/// not delay shutdown.
pub async fn release_when_idle(stop: CancellationToken) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = release_after_work() => {}
    }
}

async fn release_after_work() {
    // Treat startup as the first burst.
    work_ended();
    let mut is_startup = true;
    loop {
        wait_for_work_ended().await;
        for quiet in [DEBOUNCE_DELAY, IDLE_THREAD_DELAY] {
            let since = Instant::now();
            while since.elapsed() < MAX_DELAY && timeout(quiet, wait_for_work_ended()).await.is_ok() {}
            // Trimming walks every free block, so keep it off the async worker threads.
            let _ = gantry_task::spawn_blocking(process::trim_heap).await;
            // The code of a request may soon be needed again, but that of the startup is not.
            if (std::mem::take(&mut is_startup) || quiet == IDLE_THREAD_DELAY)
                && let Err(error) = process::release_code_pages()
            {
                tracing::debug!(%error, "failed to release code pages");
            }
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
