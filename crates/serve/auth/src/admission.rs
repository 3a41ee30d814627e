//! Admission control: permission checks that depend on a request's contents. For example, a container
//! references volumes, networks and other containers, and may request host access.
//!
//! These functions inspect the same typed spec that the engine or leader receives, so the two cannot
//! interpret it differently. They add labels to the spec and replace names with IDs. Requests from
//! unrestricted principals are left unchanged.

pub mod application;
pub mod build;
pub mod container;
pub mod host;
pub mod http_ingress;
pub mod image;
pub mod network;
pub mod service;
pub mod volume;

use crate::Authorizer;
use crate::Principal;
use crate::resource::{Resource, kind_of_data};
use gantry_http_server::ApiError;
use gantry_model::secret::DataSpec;
use gantry_rbac::{Kind, Operation, Verb};

/// Checks that the principal may perform `verb` on an existing resource.
///
/// # Errors
///
/// Returns 403 if the principal lacks the permission. For `exec` on a container, fails like
/// [`container::enter`].
pub fn resource(
    authorizer: &Authorizer,
    principal: &Principal,
    verb: Verb,
    resource: &Resource,
) -> Result<(), ApiError> {
    match (verb, resource.kind) {
        (Verb::Exec, Kind::Container) => container::enter(authorizer, principal, &resource.id).map(drop),
        (Verb::Read, Kind::Network) if network::is_predefined(&resource.name) => {
            principal.require_some(verb, resource.kind)
        }
        _ => principal.require(&resource.operation(verb)),
    }
}

/// Admits a new secret or config, or a change to its labels.
///
/// # Errors
///
/// Returns 403 if the principal may not write the object or use its driver plugin.
pub fn data(
    principal: &Principal,
    kind: Kind,
    spec: &mut DataSpec,
    old: Option<&DataSpec>,
) -> Result<(), ApiError> {
    let name = old.map_or(&spec.name, |old| &old.name).clone();
    match kind_of_data(kind, spec) {
        same if same == kind => principal.own(kind, &name, &mut spec.labels, old.map(|old| &old.labels))?,
        // This kind of object affects all teams.
        other => {
            principal.audit_event.is_about(Verb::Create.as_str(), other.as_str(), &name);
            principal.require(&Operation::on_all(Verb::Create, other))?;
        }
    }
    let driver = spec.driver.iter().map(|driver| &driver.name).find(|name| !name.is_empty());
    driver.map_or(Ok(()), |name| principal.require(&Operation::named(Verb::Use, Kind::Plugin, name)))
}
