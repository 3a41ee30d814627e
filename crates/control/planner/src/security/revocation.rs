//! Revocations of the certificates of removed nodes.
//!
//! Each revocation is a record of its own. The cluster object must not hold them, because a write to it makes
//! the planner scan all services, and a node pool can remove thousands of nodes before the first one expires.

use crate::change::Change;
use crate::object::{Object, ObjectRef, Revocation};
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::time::Time;
use jiff::Timestamp;
use std::time::Duration;

/// The default lifetime of a node certificate, which those issued under an earlier spec may have.
const MIN_CERTIFICATE_LIFETIME: Duration = Duration::from_secs(90 * 24 * 3600);
/// Maximum number of expired revocations that one removal deletes, which keeps its batch small.
const MAX_PRUNED: usize = 64;

/// Returns the changes that revoke the certificate of `node`, and delete expired revocations.
pub fn revoke(state: &State, node: &NodeId, now: Timestamp) -> Vec<Change> {
    let now = Time::from(now);
    let nanos = state.cluster().map_or(0, |record| record.cluster.spec.ca_config.node_cert_expiry);
    // Twice the lifetime covers certificates that were issued before the spec changed.
    let life = Duration::from_nanos(u64::try_from(nanos).unwrap_or(0)).max(MIN_CERTIFICATE_LIFETIME) * 2;
    let revocation =
        Revocation { id: node.clone(), expires_at: now.after(life), version: Default::default() };
    let expired = state.revocations().iter().filter(|old| old.expires_at < now).take(MAX_PRUNED);
    let expired = expired.map(|old| Change::delete(ObjectRef::Revocation(old.id.clone())));
    expired.chain([Change::force(Object::Revocation(Box::new(revocation)))]).collect()
}

/// Returns the changes that give a state restored from a backup the revocations of `present`. Without them,
/// a restore would readmit the nodes that were removed after the backup.
pub fn keep(restored: &State, present: &State) -> Vec<Change> {
    let gone = restored.revocations().iter().filter(|old| !present.is_revoked(&old.id));
    let gone = gone.map(|old| Change::delete(ObjectRef::Revocation(old.id.clone())));
    let kept = present.revocations().iter().map(|it| Object::Revocation(Box::new(Revocation::clone(it))));
    gone.chain(kept.map(Change::force)).collect()
}
