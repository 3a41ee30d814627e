//! The networks, secrets and configs that a service spec refers to.
//!
//! Admission decides about the object that has a name at that moment. Later, the name may belong to another team's
//! object, or be a prefix of its id. So a deployment stores ids, and the names in a release are checked again.

use super::{ownership, releases};
use crate::allocator::is_of_node;
use crate::error::ValidationError;
use crate::find;
use crate::state::State;
use gantry_model::service::{ConfigReference, SecretReference, ServiceSpec};
use gantry_model::time::Time;
use gantry_rbac::Labels;
use std::collections::BTreeSet;

/// Replaces names with the ids of the objects that they mean now. Validation reports those that mean nothing.
pub fn pin(state: &State, spec: &mut ServiceSpec) {
    for network in spec.task_template.networks.iter_mut().chain(spec.networks.iter_mut().flatten()) {
        network.target = network_id(state, &network.target);
    }
    let Some(container) = &mut spec.task_template.container_spec else { return };
    for secret in &mut container.secrets {
        if let Ok(found) = find::secret(state, id_or_name(secret.secret_id.as_str(), &secret.secret_name)) {
            secret.secret_id = found.id.clone();
        }
    }
    for config in &mut container.configs {
        if let Ok(found) = find::config(state, id_or_name(config.config_id.as_str(), &config.config_name)) {
            config.config_id = found.id.clone();
        }
    }
}

/// Checks that everything that [`pin`] has resolved still exists. Validation would also accept an object that has the
/// id as its name.
pub(super) fn check_pinned(state: &State, spec: &ServiceSpec) -> Result<(), ValidationError> {
    let require = |kind: &str, id: &str, exists: bool| {
        if exists { Ok(()) } else { Err(ValidationError::Spec(format!("{kind} not found: {id}"))) }
    };
    for id in targets(spec).filter(|target| !is_of_node(target)) {
        require("network", id, state.networks().contains(id))?;
    }
    let Some(container) = &spec.task_template.container_spec else { return Ok(()) };
    for SecretReference { secret_id: id, .. } in &container.secrets {
        require("secret", id.as_str(), state.secret(id).is_some())?;
    }
    for ConfigReference { config_id: id, .. } in &container.configs {
        require("config", id.as_str(), state.config(id).is_some())?;
    }
    Ok(())
}

/// Whether two specs join the same networks, by name or by id.
pub(super) fn has_same_networks(state: &State, one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let ids =
        |spec: &ServiceSpec| targets(spec).map(|target| network_id(state, target)).collect::<BTreeSet<_>>();
    ids(one) == ids(other)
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
                Some(found) if ownership::owns(&owner, &found.labels) => continue,
                Some(_) => "was removed, and one of another owner has its name now",
            };
            return Err(ValidationError::Precondition(format!(
                "roll back {application} to release {number}: its {kind} {name} {problem}. Run `gantry up` with the Compose files of that release instead"
            )));
        }
    }
    Ok(())
}

/// An object that a spec refers to.
struct Found {
    labels: Labels,
    created_at: Option<Time>,
}

/// Returns the kind and name of each reference, and the object that has exactly this id or name.
fn resolve<'s>(state: &State, spec: &'s ServiceSpec) -> Vec<(&'static str, &'s str, Option<Found>)> {
    let mut all = Vec::new();
    for target in targets(spec).filter(|target| !is_of_node(target)) {
        let found = find::network(state, target).ok();
        let found = found.filter(|it| it.network.id.as_str() == target || it.network.spec.name == target);
        let found = found.map(|it| Found {
            labels: it.network.spec.labels.clone(),
            created_at: it.network.created.parse().ok(),
        });
        all.push(("network", target, found));
    }
    let Some(container) = &spec.task_template.container_spec else { return all };
    for SecretReference { secret_id: id, secret_name: name, .. } in &container.secrets {
        let found = find::secret(state, id_or_name(id.as_str(), name)).ok();
        let found = found.filter(|it| if id.is_empty() { it.spec.name == *name } else { it.id == *id });
        let found = found.map(|it| Found { labels: it.spec.labels.clone(), created_at: it.created_at });
        all.push(("secret", name.as_str(), found));
    }
    for ConfigReference { config_id: id, config_name: name, .. } in &container.configs {
        let found = find::config(state, id_or_name(id.as_str(), name)).ok();
        let found = found.filter(|it| if id.is_empty() { it.spec.name == *name } else { it.id == *id });
        let found = found.map(|it| Found { labels: it.spec.labels.clone(), created_at: it.created_at });
        all.push(("config", name.as_str(), found));
    }
    all
}

fn targets(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let networks = spec.task_template.networks.iter().chain(spec.networks.iter().flatten());
    networks.map(|network| network.target.as_str())
}

/// A network of the node, or one that does not exist, keeps its name.
fn network_id(state: &State, target: &str) -> String {
    let found = find::network(state, target).ok().filter(|_| !is_of_node(target));
    found.map_or_else(|| target.to_owned(), |found| found.network.id.to_string())
}

fn id_or_name<'s>(id: &'s str, name: &'s str) -> &'s str {
    if id.is_empty() { name } else { id }
}
