//! Validation of client specs, following Docker's rules and error messages.
//!
//! Validators return the spec with defaults filled in and names resolved to IDs, ready for [`crate::edit`].

mod data;
mod handover;
mod job;
mod network;
mod node;
mod service;
mod stateful;
mod swarm;
mod update_strategy;

pub use crate::error::{Kind, ValidationError};
pub use data::{config_remove, config_spec, secret_remove, secret_spec};
pub use job::job_times;
pub use network::{network_remove, network_spec, network_warnings};
pub use node::{node_remove, node_update};
pub(crate) use service::restored_spec;
pub use service::{returned_spec, service_spec, service_warnings};
pub use swarm::swarm_spec;

use crate::error::spec;
use crate::usage::User;
use std::collections::BTreeSet;

/// Checks that a service, network or cluster name is a valid DNS label, like SwarmKit's
/// `validateAnnotations`.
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

/// If an application release still uses the object, returns a message that explains why the object cannot be
/// removed.
fn needed_by_releases(kind: &str, name: &str, users: &[User]) -> Option<String> {
    let releases = users.iter().filter_map(|user| match user {
        User::Release { name, .. } => Some(name.as_str()),
        User::Service(_)
        | User::Job(_)
        | User::Rollback(_)
        | User::Move(_)
        | User::Reservation(_)
        | User::GitRepository(_)
        | User::Channel(_) => None,
    });
    let releases = Vec::from_iter(releases.collect::<BTreeSet<_>>()).join(" ");
    (!releases.is_empty()).then(|| {
        format!("{kind} '{name}' is needed for a rollback. To remove the {kind}, first remove the releases that refer to the {kind} by running `gantry resource rm release {releases}`")
    })
}
