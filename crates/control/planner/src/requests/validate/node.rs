//! Node validation.

use super::ValidationError;
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::{DISK_LABEL, Node, NodeRole, NodeSpec, NodeState};
use gantry_model::service::Version;

/// The maximum length of a hostname on Linux.
const MAX_NAME_LEN: usize = 64;

/// Returns `node` with a new spec. `read` is the version that the client last read.
///
/// # Errors
///
/// Returns [`ValidationError::OutOfSequence`] if `read` is stale, and [`ValidationError::Precondition`] if
/// the update would demote the last manager. Also fails if the disk size in a label is invalid, or if a new
/// name is invalid or taken.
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
    let mut description = node.description.clone();
    if !wanted.name.is_empty() && wanted.name != node.spec.name {
        check_name(state, node, &wanted.name)?;
        description.hostname.clone_from(&wanted.name);
    }
    let previous_spec =
        if wanted == node.spec { node.previous_spec.clone() } else { Some(Box::new(node.spec.clone())) };
    Ok(Node { spec: wanted, previous_spec, description, ..node.clone() })
}

fn check_name(state: &State, node: &Node, name: &str) -> Result<(), ValidationError> {
    gantry_model::names::check_short_name(name, MAX_NAME_LEN)
        .or_else(|error| super::spec(format!("cannot rename node {}: {error}", node.description.hostname)))?;
    crate::node_name::holder(state, &node.id, name).map_or(Ok(()), |other| {
        Err(ValidationError::Precondition(format!(
            "cannot rename node {}: node {} has the name {name}. Rename or remove that node first",
            node.description.hostname, other.id
        )))
    })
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
