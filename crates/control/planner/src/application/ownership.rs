//! Ownership labels, which are the labels selected by RBAC grants. Admission adds them to a team's
//! deployments, so Compose files usually omit them.

use crate::state::State;
use gantry_rbac::Labels;

/// Returns the labels whose key and value a grant selects.
pub fn selected(state: &State, labels: &Labels) -> Labels {
    let grants = state.rbac().iter().flat_map(|entry| entry.record.grants());
    let pairs =
        grants.flat_map(|grant| &grant.labels).filter(|(key, value)| labels.get(*key) == Some(*value));
    pairs.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Returns whether an object with these labels belongs to `owner`, a result of [`selected`]. All labels must
/// match, because a team can set any label that its own grants do not restrict.
pub fn owns(owner: &Labels, labels: &Labels) -> bool {
    owner.iter().all(|(key, value)| labels.get(key) == Some(value))
}
