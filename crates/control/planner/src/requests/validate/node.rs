//! Node validation.

use super::ValidationError;
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::{DISK_LABEL, Node, NodeRole, NodeSpec, NodeState};
use gantry_model::service::Version;

/// Returns `node` with a new spec. `read` is the version that the client last read.
///
/// # Errors
///
/// Returns [`ValidationError::OutOfSequence`] if `read` is stale, and [`ValidationError::Precondition`] if
/// the update would demote the last manager. Also fails if the disk size in a label is invalid.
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
    if let Some(Err(error)) = wanted.labels.get(DISK_LABEL).map(|text| gantry_model::size::parse(text)) {
        return super::spec(format!("label {DISK_LABEL}: {error}"));
    }
    let previous_spec =
        if wanted == node.spec { node.previous_spec.clone() } else { Some(Box::new(node.spec.clone())) };
    Ok(Node { spec: wanted, previous_spec, ..node.clone() })
}

fn managers(state: &State) -> impl Iterator<Item = NodeId> {
    state.nodes().iter().filter(|node| node.spec.role == NodeRole::Manager).map(|node| node.id.clone())
}

/// Checks that a node can be removed.
///
/// # Errors
///
/// Returns [`ValidationError::Precondition`] if the node is a manager, or if it is not down and `force` is
/// unset.
pub fn node_remove(node: &Node, force: bool) -> Result<(), ValidationError> {
    let id = &node.id;
    if node.spec.role == NodeRole::Manager {
        return Err(ValidationError::Precondition(format!(
            "node {id} is a cluster manager and is a member of the raft cluster. It must be demoted to \
             worker before removal"
        )));
    }
    if !force && !matches!(node.status.state, NodeState::Down | NodeState::Disconnected) {
        return Err(ValidationError::Precondition(format!("node {id} is not down and can't be removed")));
    }
    Ok(())
}
