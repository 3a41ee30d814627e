//! Tracks container output that is still being sent to attached clients.
//!
//! Clients such as dockerode assume that they have received all output once `wait` returns, so the `wait`
//! response is delayed until the output is flushed.

use futures_util::StreamExt;
use gantry_engine::Attachment;
use jiff::Timestamp;
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::watch;

/// Maximum time that a stalled client can delay the `wait` response, measured from the container's exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of open attachments, by container ID.
#[derive(Debug, Clone, Default)]
pub struct Relays(watch::Sender<HashMap<String, usize>>);

/// A guard that counts one attachment until it is dropped.
struct Relay {
    relays: Relays,
    container: String,
}

impl Relays {
    /// Counts `attachment` as open until its output stream is dropped.
    pub(crate) fn count(&self, container: &str, attachment: Attachment) -> Attachment {
        self.0.send_if_modified(|open| {
            *open.entry(container.to_owned()).or_default() += 1;
            false
        });
        let relay = Relay { relays: self.clone(), container: container.to_owned() };
        let output = attachment.output.map(move |frame| {
            let _held = &relay;
            frame
        });
        Attachment { output: Box::pin(output), ..attachment }
    }

    /// Waits until the output of an exited container has been sent to all attached clients. Gives up
    /// `FLUSH_TIMEOUT` after the exit time, `ended`. A client that is still attached by then is either slow
    /// or waiting for the container to start again.
    pub(crate) async fn flushed(&self, container: &str, ended: Timestamp) {
        let rest = FLUSH_TIMEOUT.saturating_sub(Timestamp::now().duration_since(ended).unsigned_abs());
        let mut open = self.0.subscribe();
        if !rest.is_zero() {
            let _late = tokio::time::timeout(rest, open.wait_for(|open| !open.contains_key(container))).await;
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.relays.0.send_if_modified(|open| {
            let Some(count) = open.get_mut(&self.container) else { return false };
            *count -= 1;
            *count == 0 && open.remove(&self.container).is_some()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn a_wait_ends_after_the_last_attachment_of_its_container() {
        let relays = Relays::default();
        let attach = |container| {
            let output = Box::pin(futures_util::stream::empty());
            relays.count(container, Attachment { tty: false, input: None, output })
        };
        let (first, second, _other) = (attach("a"), attach("a"), attach("b"));
        let mut flushed = std::pin::pin!(relays.flushed("a", Timestamp::now()));
        drop(first);
        assert_eq!(flushed.as_mut().now_or_never(), None);
        drop(second);
        assert_eq!(flushed.now_or_never(), Some(()));
        assert_eq!(
            relays.flushed("b", Timestamp::now() - FLUSH_TIMEOUT).now_or_never(),
            Some(()),
            "that was long ago"
        );
        // The wait times out if a client never reads.
        relays.flushed("b", Timestamp::now()).await;
    }
}
