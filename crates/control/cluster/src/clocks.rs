//! The clocks of other nodes, as the leader hears them. [`gantry_planner::clock`] makes the cluster's time of them.

use gantry_model::id::NodeId;
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::time::Instant;

/// What each node's clock showed, and when. So the readings stay true when somebody sets this node's clock.
#[derive(Debug, Default)]
pub struct Clocks(Mutex<HashMap<NodeId, (Timestamp, Instant)>>);

impl Clocks {
    fn lock(&self) -> MutexGuard<'_, HashMap<NodeId, (Timestamp, Instant)>> {
        self.0.lock()
    }

    /// Notes what a node's clock shows now.
    pub fn record(&self, node: &NodeId, time: Timestamp) {
        self.lock().insert(node.clone(), (time, Instant::now()));
    }

    /// By how many milliseconds a node's clock is ahead of this one's.
    pub fn ahead(&self, node: &NodeId) -> Option<i64> {
        let (time, heard) = *self.lock().get(node)?;
        Some(time.checked_add(heard.elapsed()).ok()?.as_millisecond() - Timestamp::now().as_millisecond())
    }

    /// Forgets all readings, because this manager no longer leads.
    pub fn clear(&self) {
        self.lock().clear();
    }
}
