//! The networks, secrets and configs that a service spec refers to.
//!
//! Admission decides about the object that has a name at that moment. Later, the name may belong to another team's
//! object. So a deployment stores ids, and the names in a release are checked again.

use super::{ownership, releases};
use crate::allocator::is_of_node;
use crate::error::ValidationError;
use crate::find;
use crate::state::State;
use gantry_model::service::{NetworkAttachmentConfig, ServiceSpec};
use gantry_model::time::Time;
use gantry_rbac::Labels;

/// Replaces names with the ids of the objects that they mean now. Validation reports those that mean nothing.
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

/// Checks that each network exists under exactly its name or id. Like Docker, validation also accepts a prefix of an id.
///
/// # Errors
///
/// Names the first network that does not exist.
pub fn check_networks(state: &State, spec: &ServiceSpec) -> Result<(), ValidationError> {
    cluster_networks(spec).try_for_each(|target| find::exact_network(state, target).map(drop))
}

/// Checks that the networks that [`pin`] has resolved still exist. Validation would also accept a network that has the
/// id as its name.
pub(super) fn check_pinned(state: &State, spec: &ServiceSpec) -> Result<(), ValidationError> {
    match cluster_networks(spec).find(|id| !state.networks().contains(id)) {
        Some(id) => Err(ValidationError::Spec(format!("network not found: {id}"))),
        None => Ok(()),
    }
}

/// Checks that the specs of a release refer only to what its author could use, whoever rolls back to it.
///
/// Names are unique and never change. So an object with the exact name that is older than the release is the one that
/// was admitted. A newer one must have every label of the service that a grant selects. The submitter's own permissions
/// do not replace this check, because they may cover several teams.
///
/// # Errors
///
/// Names the first object that was removed, or replaced by one of another owner.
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
                Some(_) => "was removed, and one of another owner has its name now",
            };
            return Err(ValidationError::Precondition(format!(
                "roll back {application} to release {number}: its {kind} {name} {problem}. Run `gantry up` with the Compose files of that release instead, or create the {kind} again if it is external"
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

/// Returns the kind and name of each reference, and its object.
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

/// A network of the node, or one that does not exist, keeps its name.
pub(super) fn network_id(state: &State, target: &str) -> String {
    let found = find::exact_network(state, target).ok().filter(|_| !is_of_node(target));
    found.map_or_else(|| target.to_owned(), |found| found.network.id.to_string())
}
