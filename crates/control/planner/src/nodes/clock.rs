//! The cluster clock, defined as the median of the managers' clocks.
//!
//! The leader's own clock is not reliable enough. If a new leader's clock were off by an hour, an hour of job
//! runs would be skipped or delayed.
//!
//! The store records the skew of each clock. A new leader can therefore compute the same cluster time, even
//! if the manager with the median clock is down.

use crate::change::Change;
use crate::object::Object;
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::Node;

/// Clock differences below this many milliseconds are ignored. Clock readings arrive in heartbeats, so a
/// smaller difference may just be the heartbeat's transit time.
pub const TOLERANCE_MILLIS: i64 = 5000;

/// Returns how many milliseconds the cluster clock is ahead of the local clock. `own` is the ID of the local
/// manager. The `ahead` callback returns how far another node's clock is ahead of the local clock, or `None`
/// if there is no measurement.
pub fn offset<'m>(
    state: &State,
    own: &NodeId,
    managers: impl IntoIterator<Item = &'m NodeId>,
    ahead: impl Fn(&NodeId) -> Option<i64>,
) -> i64 {
    let skew = |id: &NodeId| state.node(id).map_or(0, |node| node.clock_skew);
    let others = managers.into_iter().filter(|id| *id != own);
    let mut clocks: Vec<i64> =
        others.map(|id| ahead(id).unwrap_or_else(|| skew(id) - skew(own))).chain([0]).collect();
    clocks.sort_unstable();
    // With two medians, pick the one closer to the previous cluster time.
    let (low, high) = (clocks[(clocks.len() - 1) / 2], clocks[clocks.len() / 2]);
    noticeable(std::cmp::min_by_key(low, high, |clock| (clock + skew(own)).abs()))
}

/// Returns the changes that store the measured clock `skews`, in milliseconds. Nodes whose stored skew is
/// still accurate are skipped.
pub fn record_skews(state: &State, skews: &[(NodeId, i64)]) -> Vec<Change> {
    let record = |(id, skew): &(NodeId, i64)| {
        let node = state.node(id).filter(|node| (skew - node.clock_skew).abs() >= TOLERANCE_MILLIS)?;
        let node = Node { clock_skew: noticeable(*skew), ..Node::clone(node) };
        Some(Change::replace(Object::Node(Box::new(node))))
    };
    skews.iter().filter_map(record).collect()
}

/// Returns `difference`, in milliseconds, or 0 if it is within the tolerance.
pub fn noticeable(difference: i64) -> i64 {
    if difference.abs() < TOLERANCE_MILLIS { 0 } else { difference }
}
