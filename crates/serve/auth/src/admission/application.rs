//! Permissions for an application as a whole. They are those of its services.

use crate::Principal;
use crate::resource::{Resource, application_resource, release_service, service_pattern};
use gantry_http_server::ApiError;
use gantry_model::service::Service;
use gantry_planner::{State, application};
use gantry_rbac::{Kind, Labels, Verb};
use gantry_resources::Metadata;
use gantry_resources::application::Application;
use std::sync::Arc;

/// Requires a verb for every service of an application. If none is left, the labels of the application decide, so
/// that nobody takes over another team's releases and secret key.
pub fn require(principal: &Principal, state: &State, name: &str, verb: Verb) -> Result<(), ApiError> {
    if principal.is_unlimited() {
        return Ok(());
    }
    let mut services = application::services(state, name).peekable();
    if services.peek().is_some() {
        return services
            .try_for_each(|service| principal.require(&Resource::service(service).operation(verb)));
    }
    let stored = state.resources().get::<Application>(name);
    stored.map_or(Ok(()), |stored| {
        principal.require(&application_resource(principal, verb, stored.metadata).operation(verb))
    })
}

/// Requires that the creator of an application can read it while it has no services, as at the start of its first
/// deployment. `service` is one of the admitted services.
pub fn require_new(principal: &Principal, name: &str, service: &Service) -> Result<(), ApiError> {
    let metadata =
        Metadata { name: name.to_owned(), labels: service.spec.labels.clone(), ..Metadata::default() };
    principal.require(&application_resource(principal, Verb::Read, &metadata).operation(Verb::Read))
}

/// Requires the permission to create an application without services, and adds the labels that the grant selects.
pub fn claim(principal: &Principal, name: &str, labels: &mut Labels) -> Result<(), ApiError> {
    principal
        .claim(Verb::Create, Kind::Service, name, labels)
        .or_else(|_| principal.claim(Verb::Create, Kind::Service, &service_pattern(name), labels))
}

/// Requires the permission to add a service to an application: to update the services that it has. The creator of a
/// new application may add more, even without the verb `update`.
pub fn require_to_join(principal: &Principal, state: &State, name: &str) -> Result<(), ApiError> {
    let could_create =
        |service: &Arc<Service>| principal.may(&Resource::service(service).operation(Verb::Create));
    let mut services = application::services(state, name).peekable();
    if services.peek().is_some() && services.all(could_create) {
        return Ok(());
    }
    require(principal, state, name, Verb::Update)
}

/// Requires the permission to read every service of a release. A client is served only the services that it may read,
/// and its rollback would lack the others.
pub fn require_release(
    principal: &Principal,
    state: &State,
    name: &str,
    number: u64,
) -> Result<(), ApiError> {
    for release in application::releases(state, name).iter().filter(|release| release.spec.number == number) {
        for spec in release.spec.services.values() {
            principal.require(&release_service(release.metadata, spec).operation(Verb::Read))?;
        }
    }
    Ok(())
}
