//! The endpoints that describe add-ons.

use super::settings::state;
use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_auth::Principal;
use gantry_auth::resource::{Resource, sees_service};
use gantry_endpoints::addons::{InspectAddon, ListAddons, RevealAddonUrl};
use gantry_http_server::ApiError;
use gantry_model::service::Service;
use gantry_planner::{State, addon};
use gantry_rbac::{Kind, Verb};
use gantry_resources::addon::{Addon, secret_name};

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(list).endpoint(inspect).endpoint(reveal_url)
}

fn not_found(name: &str) -> ApiError {
    ApiError::not_found(format!("no such add-on: {name}. See `gantry addon ls`"))
}

fn find<'s>(state: &'s State, principal: &Principal, name: &str) -> Result<&'s Service, ApiError> {
    addon::find(state, name).filter(|it| sees_service(principal, &it.spec)).ok_or_else(|| not_found(name))
}

async fn list(daemon: Shared, principal: Principal, _: ListAddons) -> Result<Vec<Addon>, ApiError> {
    let state = state(&daemon).await?;
    let (clients, is_visible) = (addon::clients(&state), |it: &Service| sees_service(&principal, &it.spec));
    let services = state.persistent_services().filter(|it| addon::name_of(it).is_some() && is_visible(it));
    let mut all = Vec::from_iter(services.filter_map(|it| addon::view(&state, it, &clients, is_visible)));
    all.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(all)
}

async fn inspect(
    daemon: Shared,
    principal: Principal,
    InspectAddon { name }: InspectAddon,
) -> Result<Addon, ApiError> {
    let state = state(&daemon).await?;
    let (service, clients) = (find(&state, &principal, &name)?, addon::clients(&state));
    addon::view(&state, service, &clients, |it| sees_service(&principal, &it.spec))
        .ok_or_else(|| not_found(&name))
}

/// Whoever may run commands in the database's container can read its passwords there.
async fn reveal_url(
    daemon: Shared,
    principal: Principal,
    RevealAddonUrl { name }: RevealAddonUrl,
) -> Result<String, ApiError> {
    let state = state(&daemon).await?;
    principal.require(&Resource::containers_of(find(&state, &principal, &name)?).operation(Verb::Exec))?;
    let secret = state.secret_named(&secret_name(&name, "url"));
    let secret = secret.filter(|it| it.generated && it.application.as_ref() == Some(&name));
    let secret = secret.ok_or_else(|| ApiError::not_found(format!("add-on {name} has no URL")))?;
    principal.require(&Resource::data(Kind::Secret, "", &secret.spec).operation(Verb::Use))?;
    principal.audit_event.is_about("reveal", "secret", &secret.spec.name);
    Ok(String::from_utf8_lossy(&secret.spec.content().unwrap_or_default()).into_owned())
}
