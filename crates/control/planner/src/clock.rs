//! The cluster's clock: the one in the middle of the managers' clocks.
//!
//! If the leader's own clock counted, an election could skip an hour of runs, or hold them up for an hour. The store remembers
//! how far each clock is off, so a new leader goes on with the same time, also while the manager in the middle is away.

use crate::change::Change;
use crate::object::Object;
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::Node;

/// Clocks that differ by fewer milliseconds are the same. A heartbeat may take that long.
pub const TOLERANCE_MILLIS: i64 = 5000;

/// By how many milliseconds the cluster's clock is ahead of that of the manager `own`. `ahead` says the same of another node's
/// clock, if it was heard.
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
    // Of two clocks in the middle, the one counts that is nearer to the time so far.
    let (low, high) = (clocks[(clocks.len() - 1) / 2], clocks[clocks.len() / 2]);
    noticeable(std::cmp::min_by_key(low, high, |clock| (clock + skew(own)).abs()))
}

/// Returns the changes that store the measured skews, in milliseconds, where they differ from the stored ones.
pub fn record_skews(state: &State, skews: &[(NodeId, i64)]) -> Vec<Change> {
    let record = |(id, skew): &(NodeId, i64)| {
        let node = state.node(id).filter(|node| (skew - node.clock_skew).abs() >= TOLERANCE_MILLIS)?;
        let node = Node { clock_skew: noticeable(*skew), ..Node::clone(node) };
        Some(Change::replace(Object::Node(Box::new(node))))
    };
    skews.iter().filter_map(record).collect()
}

/// A difference of clocks in milliseconds, or 0 if it is within the tolerance.
pub fn noticeable(difference: i64) -> i64 {
    if difference.abs() < TOLERANCE_MILLIS { 0 } else { difference }
}
