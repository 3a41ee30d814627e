//! Checks of nodes.

use super::ValidationError;
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::{Node, NodeRole, NodeSpec, NodeState};
use gantry_model::service::Version;

/// Returns the node with a new specification. The client must have read the node's present version.
pub fn node_update(
    state: &State,
    node: &Node,
    read: Version,
    wanted: NodeSpec,
) -> Result<Node, ValidationError> {
    if read != node.version {
        return Err(ValidationError::OutOfSequence);
    }
    let demoted = node.spec.role == NodeRole::Manager && wanted.role == NodeRole::Worker;
    if demoted && managers(state).all(|id| id == node.id) {
        return Err(ValidationError::Precondition(
            "attempting to demote the last manager of the swarm".to_owned(),
        ));
    }
    let previous_spec =
        if wanted == node.spec { node.previous_spec.clone() } else { Some(Box::new(node.spec.clone())) };
    Ok(Node { spec: wanted, previous_spec, ..node.clone() })
}

fn managers(state: &State) -> impl Iterator<Item = NodeId> {
    state.nodes().iter().filter(|node| node.spec.role == NodeRole::Manager).map(|node| node.id.clone())
}

/// Checks that a node may be removed: it is not a manager, and it is down or the removal is forced.
pub fn node_remove(node: &Node, force: bool) -> Result<(), ValidationError> {
    let id = &node.id;
    if node.spec.role == NodeRole::Manager {
        return Err(ValidationError::Precondition(format!(
            "node {id} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal"
        )));
    }
    if !force && !matches!(node.status.state, NodeState::Down | NodeState::Disconnected) {
        return Err(ValidationError::Precondition(format!("node {id} is not down and can't be removed")));
    }
    Ok(())
}
