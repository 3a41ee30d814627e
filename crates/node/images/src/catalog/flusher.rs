//! The settler is the thread that makes loose records durable.

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::Result;

/// How long it waits after a failure, for example on a disk that is broken.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Dropping it makes everything durable that was ordered.
#[derive(Debug)]
pub(super) struct Flusher {
    requests: Option<Sender<Duration>>,
    thread: Option<JoinHandle<()>>,
}

impl Flusher {
    /// Starts the thread. `settle` makes all that is loose durable.
    pub fn start(settle: impl Fn() -> Result<()> + Send + 'static) -> io::Result<Flusher> {
        let (orders, incoming) = channel();
        let thread = std::thread::Builder::new().name("image-settler".to_owned());
        let thread = thread.spawn(move || work(&incoming, settle))?;
        Ok(Flusher { requests: Some(orders), thread: Some(thread) })
    }

    /// Everything that is loose now becomes durable within this time, and the time that the disk needs.
    pub fn schedule(&self, within: Duration) {
        // The thread ends only with this object.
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
                    "new images are not on the disk yet"
                );
                goes_on.then_some(RETRY_DELAY)
            }
        };
    }
}

/// Waits until an order is due. `false`: there will be no more orders, and nobody waits any longer.
fn wait(orders: &Receiver<Duration>, mut due: Instant) -> bool {
    loop {
        match orders.recv_timeout(due.saturating_duration_since(Instant::now())) {
            Ok(within) => due = due.min(Instant::now() + within),
            Err(RecvTimeoutError::Timeout) => return true,
            Err(RecvTimeoutError::Disconnected) => return false,
        }
    }
}
