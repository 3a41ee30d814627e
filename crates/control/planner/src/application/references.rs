//! Resolves the networks, secrets and configs that a service spec refers to.
//!
//! Admission authorizes the object that holds a name at the time of the request, but the name may later pass
//! to another team's object. Deployments therefore store IDs, and the names in a release are rechecked on
//! rollback.

use super::{ownership, releases};
use crate::allocator::is_of_node;
use crate::error::ValidationError;
use crate::find;
use crate::state::State;
use gantry_model::service::{NetworkAttachmentConfig, ServiceSpec};
use gantry_model::time::Time;
use gantry_rbac::Labels;

/// Replaces names with the IDs they currently resolve to. Unresolved names are left for validation to report.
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

/// Checks that the networks resolved by [`pin`] still exist. Validation alone would accept a different
/// network named after the ID.
pub(super) fn check_pinned(state: &State, spec: &ServiceSpec) -> Result<(), ValidationError> {
    match cluster_networks(spec).find(|id| !state.networks().contains(id)) {
        Some(id) => Err(ValidationError::Spec(format!("network not found: {id}"))),
        None => Ok(()),
    }
}

/// Checks that a release refers only to objects that its author could use, regardless of who requests the
/// rollback.
///
/// Names are unique and immutable, so an object that has the exact name and predates the release is the one
/// that was admitted. A newer object must carry all of the service's ownership labels. The submitter's
/// permissions cannot replace this check, because they may span several teams.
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
                Some(_) => "was replaced by one with a different owner",
            };
            return Err(ValidationError::Precondition(format!(
                "cannot roll back {application} to release {number}: its {kind} {name} {problem}; run \
                 `gantry up` with that release's Compose files instead, or recreate the {kind} if it is \
                 external"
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
