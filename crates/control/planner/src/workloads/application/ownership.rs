//! Handles ownership labels, which are the labels that an RBAC grant selects on. Compose files usually omit
//! these labels, because admission control adds the labels when a team deploys.

use crate::state::State;
use gantry_rbac::Labels;

/// Returns the ownership labels among `labels`: the key-value pairs that appear in the selector of an RBAC
/// grant.
pub fn selected(state: &State, labels: &Labels) -> Labels {
    let grants = state.rbac().iter().flat_map(|entry| entry.record.grants());
    let pairs =
        grants.flat_map(|grant| &grant.labels).filter(|(key, value)| labels.get(*key) == Some(*value));
    pairs.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Returns whether `labels` contains every ownership label in `owner` (see [`selected`]). A team can set any
/// label that its grants do not restrict. Matching only some of the labels therefore does not prove
/// ownership.
pub fn owns(owner: &Labels, labels: &Labels) -> bool {
    owner.iter().all(|(key, value)| labels.get(key) == Some(value))
}
