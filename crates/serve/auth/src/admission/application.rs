//! Application-level permissions, which derive from the permissions on the application's services.

use super::{Refusals, service};
use crate::resource::{Resource, application_resource, release_service, service_pattern};
use crate::{Authorizer, Principal};
use gantry_http_server::ApiError;
use gantry_model::service::Service;
use gantry_model::team::{Transfer, team_of};
use gantry_planner::{State, application};
use gantry_rbac::{Kind, Labels, Policy, Verb};
use gantry_resources::Metadata;
use gantry_resources::application::Application;
use std::sync::Arc;

/// Checks that an application of this name is new, or belongs to `team`.
///
/// # Errors
///
/// Returns 409 if it belongs to another team.
pub fn check_team(principal: &Principal, state: &State, name: &str, team: &str) -> Result<(), ApiError> {
    let other = application::owner_labels(state, name).filter(|labels| team_of(labels) != team);
    other.map_or(Ok(()), |labels| Err(principal.name_in_use("application", name, labels)))
}

/// Checks that after a transfer, which turns `before` into `after`, every service may still use all that it
/// does.
///
/// # Errors
///
/// Returns 403 with everything that has to be shared or allowed first, or 409 for a hostname that the former
/// team has too.
pub fn check_transfer(
    authorizer: &Authorizer,
    principal: &Principal,
    transfer: &Transfer,
    [before, after]: [&State; 2],
) -> Result<(), ApiError> {
    let (mut later, refusals) = (principal.clone(), Refusals::default());
    later.policy = Arc::new(Policy::new(after.rbac().iter().cloned()));
    for service in after.services().iter() {
        let mut spec = service.spec.clone();
        let checked = if transfer.services.contains(&spec.name) {
            // This node's copies of the volumes do not have their new team yet.
            let mounts = spec.task_template.container_spec.iter_mut().flat_map(|it| &mut it.mounts);
            mounts
                .filter(|it| application::transfer::is_own_volume(transfer, it))
                .for_each(|it| it.source.clear());
            service::write_in(authorizer, &later, after, &mut spec, None)
        } else {
            let was_allowed =
                || service::template(authorizer, principal, before, &mut service.spec.clone()).is_ok();
            service::template(authorizer, &later, after, &mut spec)
                .or_else(|it| if was_allowed() { Err(it) } else { Ok(()) })
        };
        refusals.record(checked)?;
    }
    refusals.finish(Ok(()))
}

/// Requires the `verb` permission on every service of an application.
///
/// If the application has no services, the permission is checked against the application's own labels.
/// Without this check, anyone could take over the releases and secret key of another team's empty
/// application.
///
/// # Errors
///
/// Returns 403 if the principal lacks `verb` on any service, or on the empty application.
pub fn require(principal: &Principal, state: &State, name: &str, verb: Verb) -> Result<(), ApiError> {
    for mut resource in protected(principal, state, name, verb) {
        if !principal.may(&resource.operation(verb)) && !principal.may(&resource.operation(Verb::Read)) {
            // The client knows the application's name, but must not learn those of its services and jobs.
            name.clone_into(&mut resource.name);
            return Err(principal.refuse(&resource.operation(verb)));
        }
        principal.require(&resource.operation(verb))?;
    }
    Ok(())
}

/// Returns whether [`require`] would allow reading.
pub fn may_read(principal: &Principal, state: &State, name: &str) -> bool {
    protected(principal, state, name, Verb::Read).iter().all(|it| principal.may(&it.operation(Verb::Read)))
}

/// Returns what a principal needs `verb` on to have it on an application.
fn protected(principal: &Principal, state: &State, name: &str, verb: Verb) -> Vec<Resource> {
    if principal.is_unlimited() {
        return Vec::new();
    }
    let mut all = Vec::from_iter(application::services(state, name).map(|it| Resource::service(it)));
    let stored = state.resources().get::<Application>(name).filter(|_| all.is_empty());
    all.extend(stored.map(|stored| application_resource(principal, verb, stored.metadata)));
    all
}

/// Checks that the principal will be able to read a new application. This access must also work during the
/// first deployment, when the application has no services yet. The check uses the labels of `service`, which
/// is one of the admitted services.
///
/// # Errors
///
/// Returns 403 if the principal could not read an application with this name and the service's labels.
pub fn require_new(principal: &Principal, name: &str, service: &Service) -> Result<(), ApiError> {
    let metadata =
        Metadata { name: name.to_owned(), labels: service.spec.labels.clone(), ..Metadata::default() };
    principal.require(&application_resource(principal, Verb::Read, &metadata).operation(Verb::Read))
}

/// Checks that the principal has `verb` on an application without services, and adds the labels required by
/// the grant's selector.
///
/// # Errors
///
/// Returns 403 if no grant allows that for services under the application's name.
pub fn claim(principal: &Principal, verb: Verb, name: &str, labels: &mut Labels) -> Result<(), ApiError> {
    principal
        .claim(verb, Kind::Service, name, labels)
        .or_else(|_| principal.claim(verb, Kind::Service, &service_pattern(name), labels))
}

/// Requires permission to add a service to an application.
///
/// # Errors
///
/// Returns 403 unless the principal may update the application or could have created all of its existing
/// services.
pub fn require_to_join(principal: &Principal, state: &State, name: &str) -> Result<(), ApiError> {
    let could_create =
        |service: &Arc<Service>| principal.may(&Resource::service(service).operation(Verb::Create));
    let mut services = application::services(state, name).peekable();
    if services.peek().is_some() && services.all(could_create) {
        return Ok(());
    }
    require(principal, state, name, Verb::Update)
}

/// Requires permission to read every service of a release. The API hides services that a client may not read.
/// If such a client rolled back to the release, the rollback would leave out the hidden services.
///
/// # Errors
///
/// Returns 403 if the principal may not read one of the services.
pub fn require_release(
    principal: &Principal,
    state: &State,
    name: &str,
    number: u64,
) -> Result<(), ApiError> {
    for release in application::releases(state, name).iter().filter(|release| release.spec.number == number) {
        for spec in release.spec.services.values() {
            principal.require(&release_service(spec).operation(Verb::Read))?;
        }
    }
    Ok(())
}
