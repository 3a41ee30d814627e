//! Looks up objects by ID, name or unique ID prefix.
//!
//! References in deployments, and all references to secrets and configs, require an exact match. With prefix
//! matching, the name of a missing object could resolve to an unrelated object whose ID starts with that
//! name.

use crate::error::ValidationError;
use crate::object::ClusterNetwork;
use crate::state::State;
use crate::table::{Keyed, Table};
use gantry_model::job::{JobSpec, Run, RunId, RunState};
use gantry_model::node::Node;
use gantry_model::secret::{Config, Secret};
use gantry_model::service::{ConfigReference, SecretReference, Service};
use gantry_model::task::Task;
use std::sync::Arc;

/// Finds a service by ID, name or ID prefix.
///
/// # Errors
///
/// Fails if no service matches or the prefix is ambiguous.
pub fn service(state: &State, name: &str) -> Result<Arc<Service>, ValidationError> {
    find("service", state.services(), name, state.service_named(name))
}

/// Finds a job and returns its service and settings.
///
/// # Errors
///
/// Fails if no unique service matches, the service is not a job, or its job labels are invalid.
pub fn job(state: &State, name: &str) -> Result<(Arc<Service>, Arc<JobSpec>), ValidationError> {
    let service = service(state, name).map_err(|error| match error {
        ValidationError::NotFound { name, .. } => ValidationError::NotFound { kind: "job", name },
        other => other,
    })?;
    let spec = state.settings(&service.id).job.clone().ok_or_else(|| {
        ValidationError::Precondition(format!("service {} is not a job", service.spec.name))
    })?;
    Ok((service, spec.map_err(|error| ValidationError::Spec(error.to_string()))?))
}

/// Finds a job's run by number. If `number` is `None`, returns the newest run that was either started or
/// missed. If there is no such run, returns the newest run in any state.
///
/// # Errors
///
/// Fails if the run does not exist or the job has no runs.
pub fn run(state: &State, job: &Service, number: Option<u64>) -> Result<Arc<Run>, ValidationError> {
    let name = &job.spec.name;
    if let Some(number) = number {
        let run = state.run(&RunId::new(&job.id, number)).cloned();
        return run.ok_or_else(|| ValidationError::NotFound {
            kind: "run",
            name: format!("{number} of job {name}"),
        });
    }
    let runs = state.runs_of(&job.id);
    let newest =
        runs.iter().rfind(|run| run.started_at.is_some() || run.state == RunState::Missed).or(runs.last());
    newest
        .cloned()
        .ok_or_else(|| ValidationError::Precondition(format!("job {name} has no runs in its history")))
}

/// Finds a node by ID, name, hostname or ID prefix.
///
/// # Errors
///
/// Fails if no node or more than one matches.
pub fn node(state: &State, name: &str) -> Result<Arc<Node>, ValidationError> {
    let named =
        state.nodes().iter().filter(|node| node.spec.name == name || node.description.hostname == name);
    find("node", state.nodes(), name, named)
}

/// Finds a cluster network by ID, name or ID prefix.
///
/// # Errors
///
/// Fails if no network or more than one matches.
pub fn network(state: &State, name: &str) -> Result<Arc<ClusterNetwork>, ValidationError> {
    find("network", state.networks(), name, state.network_named(name))
}

/// Finds a secret by ID, name or ID prefix.
///
/// # Errors
///
/// Fails if no secret or more than one matches.
pub fn secret(state: &State, name: &str) -> Result<Arc<Secret>, ValidationError> {
    find("secret", state.secrets(), name, state.secret_named(name))
}

/// Finds a config by ID, name or ID prefix.
///
/// # Errors
///
/// Fails if no config or more than one matches.
pub fn config(state: &State, name: &str) -> Result<Arc<Config>, ValidationError> {
    find("config", state.configs(), name, state.config_named(name))
}

/// Finds a network by exact ID or name.
///
/// # Errors
///
/// Returns [`ValidationError::NotFound`] if the network does not exist.
pub fn exact_network<'s>(state: &'s State, name: &str) -> Result<&'s Arc<ClusterNetwork>, ValidationError> {
    let found = state.networks().get(name).or_else(|| state.network_named(name));
    found.ok_or_else(|| ValidationError::NotFound { kind: "network", name: name.to_owned() })
}

/// Resolves a secret reference by ID, or by name if it has no ID.
///
/// # Errors
///
/// Returns [`ValidationError::Spec`] if the secret does not exist.
pub fn referenced_secret<'s>(
    state: &'s State,
    reference: &SecretReference,
) -> Result<&'s Arc<Secret>, ValidationError> {
    let SecretReference { secret_id: id, secret_name: name, .. } = reference;
    let (found, asked) = if id.is_empty() {
        (state.secret_named(name), name.as_str())
    } else {
        (state.secret(id), id.as_str())
    };
    found.ok_or_else(|| ValidationError::Spec(format!("secret not found: {asked}")))
}

/// Resolves a config reference by ID, or by name if it has no ID.
///
/// # Errors
///
/// Returns [`ValidationError::Spec`] if the config does not exist.
pub fn referenced_config<'s>(
    state: &'s State,
    reference: &ConfigReference,
) -> Result<&'s Arc<Config>, ValidationError> {
    let ConfigReference { config_id: id, config_name: name, .. } = reference;
    let (found, asked) = if id.is_empty() {
        (state.config_named(name), name.as_str())
    } else {
        (state.config(id), id.as_str())
    };
    found.ok_or_else(|| ValidationError::Spec(format!("config not found: {asked}")))
}

/// Finds a task by ID, container name or ID prefix.
///
/// # Errors
///
/// Fails if no task matches or the prefix is ambiguous.
pub fn task(state: &State, name: &str) -> Result<Arc<Task>, ValidationError> {
    // A task's container name ends with the task ID.
    let id = name.rsplit_once('.').map_or(name, |(_, id)| id);
    match state.tasks().get(id) {
        Some(task) if id == name || task.container_name() == name => Ok(Arc::clone(task)),
        _ => find("task", state.tasks(), name, None),
    }
}

/// Finds an object by ID, else among the objects that are `named` so, else by ID prefix.
fn find<'s, T: Keyed>(
    kind: &'static str,
    table: &'s Table<T>,
    name: &str,
    named: impl IntoIterator<Item = &'s Arc<T>>,
) -> Result<Arc<T>, ValidationError> {
    let not_found = || ValidationError::NotFound { kind, name: name.to_owned() };
    if name.is_empty() {
        return Err(not_found());
    }
    if let Some(object) = table.get(name) {
        return Ok(Arc::clone(object));
    }
    let mut found = Vec::from_iter(named);
    if found.is_empty() {
        found = table.iter().filter(|object| object.key().starts_with(name)).collect();
    }
    match found.as_slice() {
        [] => Err(not_found()),
        [one] => Ok(Arc::clone(one)),
        several => Err(ValidationError::Ambiguous { kind, name: name.to_owned(), matches: several.len() }),
    }
}
