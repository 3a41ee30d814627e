//! Resolves the networks, secrets and configs that a service spec refers to.
//!
//! Admission control checks access to the object that has a given name when the request arrives. Later, that
//! object may be removed and another team may reuse the name. Deployments therefore store IDs instead of
//! names. Releases still contain names, so a rollback goes through admission again.

use crate::allocator::is_of_node;
use crate::error::ValidationError;
use crate::find;
use crate::state::State;
use gantry_model::service::{NetworkAttachmentConfig, ServiceSpec};
use gantry_resources::addon::{PARTS, secret_name};

/// Resolves the network, secret and config names in `spec` and stores their IDs in `spec`. An unknown name is
/// left unchanged, so that validation reports the name later.
pub fn pin(state: &State, spec: &mut ServiceSpec) {
    for network in spec.task_template.networks.iter_mut().chain(spec.networks.iter_mut().flatten()) {
        network.target = network_id(state, &network.target);
    }
    let Some(container) = &mut spec.task_template.container_spec else { return };
    for secret in &mut container.secrets {
        if let Ok(found) = find::referenced_secret(state, secret) {
            secret.secret_id = found.id.clone();
        }
    }
    for config in &mut container.configs {
        if let Ok(found) = find::referenced_config(state, config) {
            config.config_id = found.id.clone();
        }
    }
}

/// Checks that each network is referenced by its exact name or ID. This is stricter than validation, which
/// accepts ID prefixes as Docker does.
///
/// # Errors
///
/// Fails with the first network that does not exist.
pub fn check_networks(state: &State, spec: &ServiceSpec) -> Result<(), ValidationError> {
    cluster_networks(spec).try_for_each(|target| {
        match (find::exact_network(state, target), bound_addon(spec, target)) {
            (Err(_), Some(addon)) => Err(ValidationError::Spec(format!(
                "add-on {addon} not found. Create it with `gantry addon create`, or see `gantry addon ls`"
            ))),
            (found, _) => found.map(drop),
        }
    })
}

/// Returns the add-on that a binding has added the network `target` for.
fn bound_addon<'s>(spec: &ServiceSpec, target: &'s str) -> Option<&'s str> {
    let addon = target.strip_suffix("_default")?;
    let mut secrets = spec.task_template.container_spec.iter().flat_map(|it| &it.secrets);
    secrets.any(|it| PARTS.iter().any(|part| it.secret_name == secret_name(addon, part))).then_some(addon)
}

/// Checks that the network IDs resolved by [`pin`] still exist. Regular validation is not enough, because it
/// would also accept a different network whose name equals the ID.
pub(super) fn check_pinned(state: &State, spec: &ServiceSpec) -> Result<(), ValidationError> {
    match cluster_networks(spec).find(|id| !state.networks().contains(id)) {
        Some(id) => Err(ValidationError::Spec(format!("network not found: {id}"))),
        None => Ok(()),
    }
}

/// Checks that the objects that a release refers to still exist.
///
/// # Errors
///
/// Fails with the first one that was removed.
pub fn check_rollback<'s>(
    state: &State,
    application: &str,
    number: u64,
    specs: impl IntoIterator<Item = &'s ServiceSpec>,
) -> Result<(), ValidationError> {
    specs.into_iter().find_map(|spec| first_missing(state, spec)).map_or(Ok(()), |(kind, name)| {
        Err(ValidationError::Precondition(format!(
            "cannot roll back {application} to release {number} because the release's {kind} {name} was removed, for \
             example by `docker stack rm`. Run `gantry up` with that release's Compose files instead. If the {kind} is \
             external, you can recreate the {kind} and retry the rollback"
        )))
    })
}

/// Returns the kind and name of a reference in `spec` that does not resolve.
fn first_missing<'s>(state: &State, spec: &'s ServiceSpec) -> Option<(&'static str, &'s str)> {
    if let Some(network) = cluster_networks(spec).find(|it| find::exact_network(state, it).is_err()) {
        return Some(("network", network));
    }
    let container = spec.task_template.container_spec.as_ref()?;
    let secret = container.secrets.iter().find(|it| find::referenced_secret(state, it).is_err());
    let config = container.configs.iter().find(|it| find::referenced_config(state, it).is_err());
    secret
        .map(|it| ("secret", it.secret_name.as_str()))
        .or(config.map(|it| ("config", it.config_name.as_str())))
}

fn cluster_networks(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    attachments(spec).map(|network| network.target.as_str()).filter(|target| !is_of_node(target))
}

fn attachments(spec: &ServiceSpec) -> impl Iterator<Item = &NetworkAttachmentConfig> {
    spec.task_template.networks.iter().chain(spec.networks.iter().flatten())
}

/// Resolves a network name to its ID. Node-local and unknown networks are returned unchanged.
pub(super) fn network_id(state: &State, target: &str) -> String {
    let found = find::exact_network(state, target).ok().filter(|_| !is_of_node(target));
    found.map_or_else(|| target.to_owned(), |found| found.network.id.to_string())
}
