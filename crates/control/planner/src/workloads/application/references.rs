//! Resolves the networks, secrets and configs that a service spec refers to.
//!
//! Admission control checks access to the object that has a given name when the request arrives. Later, that
//! object may be removed and another team may reuse the name. Deployments therefore store IDs instead of
//! names. Releases still contain names, so a rollback checks those names again.

use super::{ownership, releases};
use crate::allocator::is_of_node;
use crate::error::ValidationError;
use crate::find;
use crate::state::State;
use gantry_model::service::{NetworkAttachmentConfig, ServiceSpec};
use gantry_model::time::Time;
use gantry_rbac::Labels;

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
    cluster_networks(spec).try_for_each(|target| find::exact_network(state, target).map(drop))
}

/// Checks that the network IDs resolved by [`pin`] still exist. Regular validation is not enough, because it
/// would also accept a different network whose name equals the ID.
pub(super) fn check_pinned(state: &State, spec: &ServiceSpec) -> Result<(), ValidationError> {
    match cluster_networks(spec).find(|id| !state.networks().contains(id)) {
        Some(id) => Err(ValidationError::Spec(format!("network not found: {id}"))),
        None => Ok(()),
    }
}

/// Checks that a release refers only to objects that the release's author was allowed to use. The check does
/// not depend on who requests the rollback.
///
/// Names are unique and cannot be changed. If an object has the referenced name and is older than the
/// release, admission control has therefore already approved that object. If the object is newer than the
/// release, the object must have all of the service's ownership labels.
///
/// Checking the permissions of the user who requests the rollback would not be enough, because that user may
/// have access to several teams.
///
/// # Errors
///
/// Fails if the release does not exist, or if a referenced object was removed or replaced by one with a
/// different owner.
pub fn check_rollback<'s>(
    state: &State,
    application: &str,
    number: u64,
    specs: impl IntoIterator<Item = &'s ServiceSpec>,
) -> Result<(), ValidationError> {
    let release = releases(state, application).into_iter().find(|release| release.spec.number == number);
    let release = release.ok_or_else(|| ValidationError::NoSuchResource {
        noun: "release",
        name: format!("{application}.release-{number}"),
    })?;
    let released_at = release.metadata.created_at.map(Time::timestamp);
    for spec in specs {
        let mut labels = spec.labels.clone();
        labels.extend(release.metadata.labels.clone());
        let owner = ownership::selected(state, &labels);
        for (kind, name, found) in resolve(state, spec) {
            let problem = match found {
                None => "was removed, for example by `docker stack rm`",
                Some(found) if found.created_at.is_some_and(|time| Some(time.timestamp()) <= released_at) => {
                    continue;
                }
                Some(found) if ownership::owns(&owner, found.labels) => continue,
                Some(_) => "was recreated with a different owner",
            };
            return Err(ValidationError::Precondition(format!(
                "cannot roll back {application} to release {number} because the release's {kind} {name} \
                 {problem}. Run `gantry up` with that release's Compose files instead. If the {kind} is \
                 external, you can recreate the {kind} and retry the rollback"
            )));
        }
    }
    Ok(())
}

/// An object that a spec refers to.
struct Found<'s> {
    labels: &'s Labels,
    created_at: Option<Time>,
}

/// Returns the kind, name and resolved object of each reference in `spec`.
fn resolve<'s>(state: &'s State, spec: &'s ServiceSpec) -> Vec<(&'static str, &'s str, Option<Found<'s>>)> {
    let mut all = Vec::new();
    for target in cluster_networks(spec) {
        let found = find::exact_network(state, target)
            .ok()
            .map(|it| Found { labels: &it.network.spec.labels, created_at: it.network.created.parse().ok() });
        all.push(("network", target, found));
    }
    let Some(container) = &spec.task_template.container_spec else { return all };
    for secret in &container.secrets {
        let found = find::referenced_secret(state, secret).ok();
        let found = found.map(|it| Found { labels: &it.spec.labels, created_at: it.created_at });
        all.push(("secret", secret.secret_name.as_str(), found));
    }
    for config in &container.configs {
        let found = find::referenced_config(state, config).ok();
        let found = found.map(|it| Found { labels: &it.spec.labels, created_at: it.created_at });
        all.push(("config", config.config_name.as_str(), found));
    }
    all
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
