//! The cluster's feature version, which an operator raises once every node runs a release that supports it.
//!
//! Managers of two releases apply the same log during an upgrade. A release that adds a stored format must
//! therefore not write it until [`State::feature_version`] allows it.

use crate::change::Change;
use crate::error::ValidationError;
use crate::object::{ClusterRecord, Object};
use crate::state::State;
use gantry_model::swarm::FEATURE_VERSION;

/// Returns the changes that raise the cluster's feature version to that of this release.
///
/// # Errors
///
/// Returns [`ValidationError::Precondition`] if any node last ran an older release, even if it is down.
pub fn raise(state: &State) -> Result<Vec<Change>, ValidationError> {
    let Some(record) = state.cluster().filter(|_| state.feature_version() < FEATURE_VERSION) else {
        return Ok(Vec::new());
    };
    let nodes = state.nodes().sorted().into_iter().map(|node| &node.description);
    let older = nodes.filter(|node| {
        !node.engine.engine_version.is_empty() && node.engine.feature_version < FEATURE_VERSION
    });
    let older: Vec<&str> = older.map(|node| node.hostname.as_str()).collect();
    if !older.is_empty() {
        return Err(ValidationError::Precondition(format!(
            "cannot raise the cluster's feature version to {FEATURE_VERSION} because these nodes run an \
             older release: {}. Upgrade or remove those nodes first",
            older.join(", ")
        )));
    }
    let mut record = ClusterRecord::clone(record);
    record.cluster.feature_version = FEATURE_VERSION;
    Ok(vec![Change::replace(Object::Cluster(Box::new(record)))])
}
