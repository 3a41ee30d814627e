//! Admission: a request may need more rights than its endpoint. A container names volumes, networks and other containers,
//! and asks for parts of the host.
//!
//! These functions read the typed specification that the engine or the leader gets, so both see the same. They add labels to
//! it, and put ids in place of names. The requests of who may do everything stay as they are.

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

/// Demands a verb for a thing that exists.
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

/// Admits a new secret or config, or its new labels.
pub fn data(
    principal: &Principal,
    kind: Kind,
    spec: &mut DataSpec,
    old: Option<&DataSpec>,
) -> Result<(), ApiError> {
    let name = old.map_or(&spec.name, |old| &old.name).clone();
    match kind_of_data(kind, spec) {
        same if same == kind => principal.own(kind, &name, &mut spec.labels, old.map(|old| &old.labels))?,
        // It acts on all teams.
        other => {
            principal.audit_event.is_about(Verb::Create.as_str(), other.as_str(), &name);
            principal.require(&Operation::on_all(Verb::Create, other))?;
        }
    }
    let driver = spec.driver.iter().map(|driver| &driver.name).find(|name| !name.is_empty());
    driver.map_or(Ok(()), |name| principal.require(&Operation::named(Verb::Use, Kind::Plugin, name)))
}
