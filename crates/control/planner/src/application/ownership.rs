//! Ownership labels: those that RBAC grants select. Admission adds them to what a team deploys, so they are usually not
//! in the Compose files.

use crate::state::State;
use gantry_rbac::Labels;

/// Returns those of `labels` that a grant selects, by key and value.
pub fn selected(state: &State, labels: &Labels) -> Labels {
    let grants = state.rbac().iter().flat_map(|entry| entry.record.grants());
    let pairs =
        grants.flat_map(|grant| &grant.labels).filter(|(key, value)| labels.get(*key) == Some(*value));
    pairs.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Whether an object with these labels belongs to `owner`, a result of [`selected`]. One matching label is not enough,
/// because a team can give its service any label that its own grants do not restrict.
pub fn owns(owner: &Labels, labels: &Labels) -> bool {
    owner.iter().all(|(key, value)| labels.get(key) == Some(value))
}
