//! Gives each node a name that no other node has.
//!
//! Constraints such as `node.hostname==db1` decide which node gets a task and its secrets, and a node reports
//! its own hostname. A worker therefore chooses its name only once, when it joins.

use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::{Node, NodeRole};

/// The number of characters of its ID that tell a node from another one with the same hostname.
const SUFFIX_LEN: usize = 6;

/// Returns the name of a node that connects and reports `hostname`.
pub fn choose(state: &State, node: &Node, hostname: &str) -> String {
    let current = node.description.hostname.as_str();
    let may_change = current.is_empty() || node.spec.role == NodeRole::Manager && node.spec.name.is_empty();
    let wanted = if may_change { hostname } else { current };
    if wanted == current && !node.status.left {
        return current.to_owned();
    }
    let id = node.id.as_str();
    let short = format!("{wanted}-{}", id.get(..SUFFIX_LEN).unwrap_or(id));
    let free = [wanted, current, &short]
        .into_iter()
        .find(|it| !it.is_empty() && holder(state, &node.id, it).is_none());
    free.map_or_else(|| format!("{wanted}-{id}"), str::to_owned)
}

/// Returns the node other than `own` that has this name. Constraints ignore case, so this does too. A node
/// that has left holds no name, so that its machine can join again.
pub(crate) fn holder<'s>(state: &'s State, own: &NodeId, name: &str) -> Option<&'s Node> {
    let named = state.indexes.node_names.get(name).iter().filter_map(|id| state.node(id));
    named.map(AsRef::as_ref).find(|it: &&Node| it.id != *own && !it.status.left)
}
