//! The background thread that makes unsynced records durable.

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::Result;

/// Delay before retrying a failed flush.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// A handle to the flusher thread. Dropping it completes any scheduled flush.
#[derive(Debug)]
pub(super) struct Flusher {
    requests: Option<Sender<Duration>>,
    thread: Option<JoinHandle<()>>,
}

impl Flusher {
    /// Starts the thread, which calls `settle` for each flush.
    pub fn start(settle: impl Fn() -> Result<()> + Send + 'static) -> io::Result<Flusher> {
        let (orders, incoming) = channel();
        let thread = std::thread::Builder::new().name("image-settler".to_owned());
        let thread = thread.spawn(move || work(&incoming, settle))?;
        Ok(Flusher { requests: Some(orders), thread: Some(thread) })
    }

    /// Schedules a flush to start after a delay of at most `within`.
    pub fn schedule(&self, within: Duration) {
        // The thread runs until this handle is dropped, so sending cannot fail.
        let _ = self.requests.as_ref().map(|orders| orders.send(within));
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.requests = None;
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn work(orders: &Receiver<Duration>, settle: impl Fn() -> Result<()>) {
    let mut next = orders.recv().ok();
    while let Some(within) = next {
        let goes_on = wait(orders, Instant::now() + within);
        next = match settle() {
            Ok(()) => orders.recv().ok(),
            Err(error) => {
                tracing::warn!(
                    error = gantry_model::error::chain(&error),
                    "failed to flush new images to disk"
                );
                goes_on.then_some(RETRY_DELAY)
            }
        };
    }
}

/// Waits until the earliest scheduled flush is due. Returns `false` immediately on shutdown.
fn wait(orders: &Receiver<Duration>, mut due: Instant) -> bool {
    loop {
        match orders.recv_timeout(due.saturating_duration_since(Instant::now())) {
            Ok(within) => due = due.min(Instant::now() + within),
            Err(RecvTimeoutError::Timeout) => return true,
            Err(RecvTimeoutError::Disconnected) => return false,
        }
    }
}
