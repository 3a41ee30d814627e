//! Rotation of the cluster's CA, in two steps.
//!
//! 1. [`begin`] creates the new CA and has the old one cross-sign it. The trust root becomes both
//!    certificates. Every node renews its certificate, because its trust root and issuer differ from the
//!    cluster's. Nodes that have not done so yet accept the new certificates through the cross-signature.
//! 2. When all nodes have renewed, [`finish`] removes the old CA from the trust root, and all nodes renew
//!    again.

use super::ca::{self, Authority};
use super::{IdentityError, token};
use gantry_model::node::Node;
use gantry_planner::{ClusterRecord, State};
use std::time::SystemTime;

/// Starts a rotation.
///
/// # Errors
///
/// Fails if the new CA cannot be generated or signed.
pub fn begin(record: &mut ClusterRecord, now: SystemTime) -> Result<(), IdentityError> {
    let old = Authority::from_record(record);
    let new = old.successor(now)?;
    // Join tokens identify the first root, and stay valid until the end.
    record.cluster.tls_info = ca::tls_info(&(old.root_pem + &new.root_pem), &new.root_pem)?;
    record.cluster.root_rotation_in_progress = true;
    record.secrets.ca_key = new.key_pem().to_owned();
    record.secrets.ca_certificate = new.root_pem;
    record.secrets.cross_signed_ca = new.cross_signed_pem;
    Ok(())
}

/// Returns the nodes that do not have the cluster's trust root and issuer yet.
pub fn pending_nodes(state: &State) -> impl Iterator<Item = &Node> {
    let wanted = state.cluster().map(|record| &record.cluster.tls_info);
    state
        .nodes()
        .iter()
        .map(AsRef::as_ref)
        .filter(move |node: &&Node| Some(&node.description.tls_info) != wanted)
}

/// Ends a rotation, and replaces the join tokens.
///
/// # Errors
///
/// Fails if the CA certificate is invalid or the random number generator fails.
pub fn finish(record: &mut ClusterRecord) -> Result<(), IdentityError> {
    record.secrets.cross_signed_ca.clear();
    let authority = Authority::from_record(record);
    record.cluster.tls_info = authority.tls_info()?;
    record.cluster.root_rotation_in_progress = false;
    record.secrets.join_tokens = token::generate_pair(&authority.root_der()?)?;
    Ok(())
}
