//! Decides whether an unresponsive node is dead, based on reports from the other nodes.
//!
//! Missed heartbeats do not prove that a node is dead. If only the daemon was killed, heartbeats stop but the
//! containers keep running. Such a node gets the full grace period.
//!
//! The grace period is skipped only if the leader and most other nodes get no response at all, not even an
//! echo reply from the node's kernel. If many nodes become unreachable at once, the detector assumes a
//! network failure, and every node keeps its grace period.

use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::{Connectivity, NodeState, PathProblem};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many heartbeats a node may miss.
pub const MAX_MISSED_HEARTBEATS: u32 = 3;
/// How many times as many heartbeats a node may miss while the leader is overloaded.
const MAX_OVERLOAD_FACTOR: u32 = 8;
/// Limits how many nodes can be declared dead at once. The limit is the node count divided by this value, but
/// at least 1.
const MAX_DEAD_DIVISOR: usize = 4;

/// Reachability reports collected by the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Evidence {
    /// The leader's own node.
    pub leader: NodeId,
    /// Nodes that recently contacted the leader.
    pub heard: BTreeSet<NodeId>,
    /// The peers that each node last reported as unreachable.
    pub silent_for: BTreeMap<NodeId, BTreeSet<NodeId>>,
}

/// Failure detection state that a leader keeps between checks.
#[derive(Debug, Default)]
pub struct FailureDetector {
    /// The nodes that were found dead at the last check.
    suspects: BTreeSet<NodeId>,
}

impl FailureDetector {
    /// Returns the nodes that appear dead in both this check and the previous check. A network failure does
    /// not show up on all nodes at once, so a single check could mistake that failure for a dead node.
    pub fn check(&mut self, state: &State, evidence: &Evidence) -> Vec<NodeId> {
        let before = std::mem::replace(&mut self.suspects, dead_nodes(state, evidence));
        self.suspects.intersection(&before).cloned().collect()
    }
}

/// Returns whether a node has missed too many heartbeats.
///
/// `silent` is the time since the node's last heartbeat. `listening` is the time since this leader started
/// accepting heartbeats. The shorter of the two is used, because this leader could not have received
/// heartbeats any earlier.
///
/// `responsive` is the time since the leader last lagged. The node's connection may have failed because of
/// that, so only the time since then counts. There is a limit, so that a leader that is always overloaded
/// still finds lost nodes.
pub fn is_late(
    silent: Option<Duration>,
    listening: Duration,
    responsive: Duration,
    period: Duration,
) -> bool {
    let (silent, limit) = (silent.unwrap_or(listening).min(listening), period * MAX_MISSED_HEARTBEATS);
    silent.min(responsive) > limit || silent > limit * MAX_OVERLOAD_FACTOR
}

/// Evaluates a node's probe results. Returns its path problems, and whether its data path is down.
///
/// `silence` returns the time since a node's last heartbeat. An unreachable peer is a path problem only if it
/// has sent a heartbeat during the outage, because otherwise the peer itself may be down.
pub fn judge_data_path(
    state: &State,
    is_leader: bool,
    report: Connectivity,
    silence: impl Fn(&NodeId) -> Option<Duration>,
) -> (Vec<PathProblem>, bool) {
    let is_alive = |(problem, outage): &(PathProblem, u64)| {
        let silence = NodeId::parse(&problem.peer).ok().and_then(|peer| silence(&peer));
        silence.is_some_and(|silence| silence < Duration::from_millis(*outage))
    };
    let mut problems = report.problems;
    problems.extend(report.unreachable.into_iter().filter(is_alive).map(|(problem, _)| problem));
    // If no two nodes can reach each other, one of them must still accept tasks.
    let others_work = || {
        let working =
            state.nodes().iter().filter(|it| it.status.state == NodeState::Ready && !it.data_path_down);
        working.filter(|other| problems.iter().any(|problem| problem.peer == other.id.as_str())).count() >= 2
    };
    let is_down = report.is_isolated && !problems.is_empty() && (!is_leader || others_work());
    (problems, is_down)
}

/// Returns the nodes that `evidence` confirms as dead.
pub fn dead_nodes(state: &State, evidence: &Evidence) -> BTreeSet<NodeId> {
    // Fast path: only nodes that the leader cannot reach are candidates, and usually there are none.
    let Some(accused) = evidence.silent_for.get(&evidence.leader).filter(|accused| !accused.is_empty())
    else {
        return BTreeSet::new();
    };
    let nodes = state.nodes().len();
    let answering: BTreeSet<&NodeId> = state
        .nodes()
        .iter()
        .filter(|node| matches!(node.status.state, NodeState::Ready | NodeState::Unknown))
        .map(|node| &node.id)
        .collect();
    let is_dead = |id: &NodeId| {
        let accusers: BTreeSet<&NodeId> = evidence
            .silent_for
            .iter()
            .filter(|(witness, silent)| *witness != id && silent.contains(id) && answering.contains(witness))
            .map(|(witness, _)| witness)
            .collect();
        let others = answering.len() - usize::from(answering.contains(id));
        // A lone witness may itself be partitioned.
        !evidence.heard.contains(id)
            && accusers.len() >= 2
            && accusers.contains(&evidence.leader)
            && accusers.len() * 2 > others
    };
    let dead: BTreeSet<NodeId> =
        accused.iter().filter(|id| state.node(id).is_some() && is_dead(id)).cloned().collect();
    if dead.len() > (nodes / MAX_DEAD_DIVISOR).max(1) { BTreeSet::new() } else { dead }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overloaded_leader_waits_longer_but_not_forever() {
        let seconds = Duration::from_secs;
        let late = |silent, responsive| {
            is_late(Some(seconds(silent)), seconds(999), seconds(responsive), seconds(5))
        };
        assert_eq!([late(15, 999), late(16, 999), late(60, 15), late(60, 16)], [false, true, false, true]);
        assert_eq!([late(120, 0), late(121, 0)], [false, true]);
    }
}
