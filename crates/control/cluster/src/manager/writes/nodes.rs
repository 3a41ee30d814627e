//! Write handlers for node labels, availability, role and removal.

use super::commit;
use crate::error::{Error, Result};
use crate::manager::Manager;
use crate::request::Reply;
use gantry_model::id::NodeId;
use gantry_model::node::{Node, NodeRole, NodeSpec};
use gantry_model::service::Version;
use gantry_planner::{Change, Object, ObjectRef, find, revocation, validate};
use jiff::Timestamp;

/// Updates a node's spec.
///
/// `version` is rejected as stale only if the spec has changed since that version. Status updates by
/// managers, such as reachability and broken data paths, do not cause a conflict.
pub async fn update(manager: &Manager, id: &NodeId, version: Version, spec: NodeSpec) -> Result<Reply> {
    commit(manager, |state| {
        let node = find::node(state, id.as_str())?;
        if version.index > node.version.index
            || version.index < manager.sessions.specified(&node.id, node.version.index)
        {
            return Err(Error::out_of_sequence());
        }
        let changed = validate::node_update(state, &node, node.version, spec.clone())?;
        if node.spec.role == NodeRole::Manager && changed.spec.role == NodeRole::Worker {
            check_quorum(manager, &node)?;
        }
        Ok((vec![Change::replace(Object::Node(Box::new(changed)))], node.id.clone()))
    })
    .await
    .map(|id| {
        let version = manager.store.read().node(&id).map_or(0, |node| node.version.index);
        manager.sessions.record_specified(id, version);
        Reply::Done
    })
}

/// Checks that the remaining managers would have quorum without `node`.
fn check_quorum(manager: &Manager, node: &Node) -> Result<()> {
    if manager.store.voters().contains(&node.id) && !manager.store.can_lose(&node.id) {
        return Err(Error::precondition(
            "can't remove member from the raft: this would result in a loss of quorum",
        ));
    }
    Ok(())
}

/// Removes a node from the cluster and revokes its certificate.
pub async fn remove(manager: &Manager, id: &NodeId, force: bool) -> Result<Reply> {
    let removed = commit(manager, |state| {
        let node = find::node(state, id.as_str())?;
        if manager.store.members().iter().any(|member| member.node_id == node.id) {
            return Err(Error::precondition(format!(
                "node {} is a cluster manager and is a member of the raft cluster. It must be demoted to \
                 worker before removal",
                node.id
            )));
        }
        validate::node_remove(&node, force)?;
        let mut changes = vec![Change::delete(ObjectRef::Node(node.id.clone()))];
        changes.extend(revocation::revoke(state, &node.id, Timestamp::now()));
        Ok((changes, node.id.clone()))
    })
    .await?;
    manager.sessions.dismiss(&removed);
    Ok(Reply::Done)
}
