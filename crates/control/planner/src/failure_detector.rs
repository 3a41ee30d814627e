//! Silence: whether a node that the leader does not hear is dead, according to the other nodes.
//!
//! Missing heartbeats alone prove little. A killed daemon misses them too, although its containers still run.
//! So its node gets the full grace period. But if the leader and most other nodes hear *nothing* from a node,
//! not even an echo of its kernel, waiting does not help. If many nodes fall silent together, the cause is
//! the network, which will recover. Then all of them keep their grace period.

use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::NodeState;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many heartbeats a node may miss.
pub const MAX_MISSED_HEARTBEATS: u32 = 3;
/// At most one node in this many is declared dead at the same time. In a smaller cluster it is one node at
/// most.
const MAX_DEAD_DIVISOR: usize = 4;

/// What the leader knows about which node hears which.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Evidence {
    /// The leader's own node.
    pub leader: NodeId,
    /// Nodes that recently gave the leader a sign of life.
    pub heard: BTreeSet<NodeId>,
    /// By node: the nodes from which it hears nothing, according to its last report.
    pub silent_for: BTreeMap<NodeId, BTreeSet<NodeId>>,
}

/// What one leader remembers between its checks.
#[derive(Debug, Default)]
pub struct FailureDetector {
    /// The nodes that were found dead at the last check.
    suspects: BTreeSet<NodeId>,
}

impl FailureDetector {
    /// Returns the nodes that are found dead for the second time in a row. Once is not enough, because nodes do not
    /// all fall silent at the same moment when a network fails.
    pub fn check(&mut self, state: &State, evidence: &Evidence) -> Vec<NodeId> {
        let before = std::mem::replace(&mut self.suspects, dead_nodes(state, evidence));
        self.suspects.intersection(&before).cloned().collect()
    }
}

/// Whether a node has missed too many heartbeats. `silent` is the time since this leader last heard it. A leader that
/// has been `listening` for a shorter time gives the node as long as if it had spoken when the leader began.
pub fn is_late(silent: Option<Duration>, listening: Duration, period: Duration) -> bool {
    silent.unwrap_or(listening).min(listening) > period * MAX_MISSED_HEARTBEATS
}

/// The nodes that are certainly dead.
pub fn dead_nodes(state: &State, evidence: &Evidence) -> BTreeSet<NodeId> {
    // Only those that the leader accuses can be dead. Usually there are none.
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
        // A single witness may itself be the one that is cut off.
        !evidence.heard.contains(id)
            && accusers.len() >= 2
            && accusers.contains(&evidence.leader)
            && accusers.len() * 2 > others
    };
    let dead: BTreeSet<NodeId> =
        accused.iter().filter(|id| state.node(id).is_some() && is_dead(id)).cloned().collect();
    if dead.len() > (nodes / MAX_DEAD_DIVISOR).max(1) { BTreeSet::new() } else { dead }
}
