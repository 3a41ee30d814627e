//! Permissions for an application as a whole. They are those of its services.

use crate::Principal;
use crate::resource::{Resource, release_service};
use gantry_http_server::ApiError;
use gantry_model::service::Service;
use gantry_planner::{State, application};
use gantry_rbac::{Kind, Operation, Verb};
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
        principal.require(&Operation::new(verb, Kind::Service, name, &stored.metadata.labels))
    })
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
