//! Checks of clients' specifications before they become changes: Docker's rules, in Docker's words.
//!
//! The checked specification is returned with its defaults filled in and names replaced by ids, ready for
//! [`crate::edit`].

mod data;
mod handover;
mod job;
mod network;
mod node;
mod service;
mod swarm;

pub use crate::error::{Kind, ValidationError};
pub use data::{config_remove, config_spec, secret_remove, secret_spec};
pub use job::job_times;
pub use network::{network_remove, network_spec};
pub use node::{node_remove, node_update};
pub use service::{returned_spec, service_spec, service_warnings};
pub use swarm::swarm_spec;

use crate::error::spec;
use crate::usage::User;
use std::collections::BTreeSet;

/// The rule for names of services, networks and the cluster: each must be valid in a DNS name (SwarmKit's
/// `validateAnnotations`).
fn check_dns_name(name: &str) -> Result<(), ValidationError> {
    if name.is_empty() {
        return spec("meta: name must be provided");
    }
    let ends = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    let inside = name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'));
    if !inside || !ends(name.chars().next()) || !ends(name.chars().last()) {
        return spec("name must be valid as a DNS name component");
    }
    if name.len() > 63 {
        return spec("name must be 63 characters or fewer");
    }
    Ok(())
}

/// Returns why an object cannot be removed if releases are among its users.
fn needed_by_releases(kind: &str, name: &str, users: &[User]) -> Option<String> {
    let releases = users.iter().filter_map(|user| match user {
        User::Release { name, .. } => Some(name.as_str()),
        User::Service(_) | User::Job(_) | User::Rollback(_) | User::Move(_) => None,
    });
    let releases = Vec::from_iter(releases.collect::<BTreeSet<_>>()).join(" ");
    (!releases.is_empty()).then(|| {
        format!("{kind} '{name}' is needed for a rollback: remove the releases first, with `gantry resource rm release {releases}`")
    })
}

/// Whether a name is in use. Names that differ only in case would be one name in DNS.
fn is_taken<'n>(name: &str, mut known: impl Iterator<Item = &'n String>) -> bool {
    known.any(|known| known.eq_ignore_ascii_case(name))
}
