//! Signals that a burst of work has ended, so that the process can return memory to the kernel.

use tokio::sync::Notify;

static WORK_ENDED: Notify = Notify::const_new();

/// Reports that a request or a task startup has finished.
pub fn work_ended() {
    WORK_ENDED.notify_one();
}

/// Waits for the next call to [`work_ended`]. Returns immediately if such a call has occurred since the
/// previous wait. Only one task may wait at a time.
pub async fn wait_for_work_ended() {
    WORK_ENDED.notified().await;
}
