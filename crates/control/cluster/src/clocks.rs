//! Clock readings that nodes report to the leader. [`gantry_planner::clock`] derives the cluster time from
//! them.

use gantry_model::id::NodeId;
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::time::Instant;

/// Each node's last clock reading and the time at which it arrived. Arrival times use the monotonic clock, so
/// the readings stay valid if the local system clock jumps.
#[derive(Debug, Default)]
pub struct Clocks(Mutex<HashMap<NodeId, (Timestamp, Instant)>>);

impl Clocks {
    fn lock(&self) -> MutexGuard<'_, HashMap<NodeId, (Timestamp, Instant)>> {
        self.0.lock()
    }

    /// Records a node's current clock reading.
    pub fn record(&self, node: &NodeId, time: Timestamp) {
        self.lock().insert(node.clone(), (time, Instant::now()));
    }

    /// Returns how many milliseconds a node's clock is ahead of the local clock.
    pub fn ahead(&self, node: &NodeId) -> Option<i64> {
        let (time, heard) = *self.lock().get(node)?;
        Some(time.checked_add(heard.elapsed()).ok()?.as_millisecond() - Timestamp::now().as_millisecond())
    }

    /// Drops all readings after this manager loses leadership.
    pub fn clear(&self) {
        self.lock().clear();
    }
}
