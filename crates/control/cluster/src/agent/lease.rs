//! The lease that this node must hold to run singleton tasks. See [`gantry_planner::lease`] for the design.

use crate::executor::Executor;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Maximum heartbeat interval on a node that runs singleton tasks. Each heartbeat renews the node's lease. If
/// the leader fails, a recently renewed lease still has most of its time left.
pub const MAX_RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// Lease extensions shorter than this duration are ignored. A singleton task also needs at least this much
/// remaining lease time to start.
const MIN_EXTENSION: Duration = Duration::from_secs(1);

/// Lease expiry time, shared between clones.
#[derive(Debug, Clone, Default)]
pub struct Lease(watch::Sender<Option<Instant>>);

impl Lease {
    /// Extends the lease to the deadline granted by the leader.
    pub fn extend(&self, until: Instant, executor: &dyn Executor) {
        if self.0.borrow().is_some_and(|end| until < end + MIN_EXTENSION) {
            return;
        }
        match executor.extend_lease(until) {
            Ok(()) => drop(self.0.send_replace(Some(until))),
            Err(error) => {
                tracing::error!(%error, "failed to extend this node's lease. When the lease expires, singleton tasks on this node will be stopped")
            }
        }
    }

    /// Waits until the node has a lease.
    pub async fn held(&self) {
        // Cannot fail: `self` holds the sender.
        drop(self.0.subscribe().wait_for(|end| *end > Some(Instant::now() + MIN_EXTENSION)).await);
    }
}
