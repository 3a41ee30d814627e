//! This node's lease, without which no singleton runs here. [`gantry_planner::lease`] has the reasoning.

use crate::executor::Executor;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The longest time between two heartbeats of a node with singletons. So most of the lease is left when a leader dies.
pub const MAX_RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// A lease is not extended by less, and nothing starts with less left.
const MIN_EXTENSION: Duration = Duration::from_secs(1);

/// The end of the lease. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Lease(watch::Sender<Option<Instant>>);

impl Lease {
    /// Takes what the leader has granted.
    pub fn extend(&self, until: Instant, executor: &dyn Executor) {
        if self.0.borrow().is_some_and(|end| until < end + MIN_EXTENSION) {
            return;
        }
        match executor.extend_lease(until) {
            Ok(()) => drop(self.0.send_replace(Some(until))),
            Err(error) => tracing::error!(%error, "the singletons of this node will be stopped"),
        }
    }

    /// Waits until the node has a lease.
    pub async fn held(&self) {
        // This is a sender, so the channel stays open.
        drop(self.0.subscribe().wait_for(|end| *end > Some(Instant::now() + MIN_EXTENSION)).await);
    }
}
