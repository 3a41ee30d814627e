//! Quota admission, which rejects a spec if its owner's services would exceed the quota.
//!
//! Only steady-state tasks count. Job tasks and tasks added by the autoscaler are transient, so the scheduler
//! queues them instead.

use crate::amounts::{Amounts, Resource};
use crate::constraint::Constraints;
use crate::eligibility::runs_platform;
use crate::error::ValidationError;
use crate::quota::Quota;
use crate::state::State;
use gantry_model::job::is_transient;
use gantry_model::node::Node;
use gantry_model::service::{Service, ServiceMode, ServiceSpec};
use gantry_model::team::OWNER_LABEL;

/// Checks a spec against the quota of the owner in its template.
pub fn admit(state: &State, wanted: &ServiceSpec, existing: Option<&Service>) -> Result<(), ValidationError> {
    let (owner, quotas) = (&wanted.task_template.owner, state.indexes.accounts.quotas());
    let old = existing.map(|service| &service.spec);
    let Some(quota) = quotas.get(owner) else {
        return match old.map(|old| &old.task_template.owner).filter(|old| quotas.contains_key(*old)) {
            Some(old) => Err(ValidationError::Precondition(format!(
                "service {} counts toward the quota of {old}: label {OWNER_LABEL} can only be changed to \
                 another owner with a quota (see: gantry quota ls)",
                wanted.name
            ))),
            None => Ok(()),
        };
    };
    let old = old.filter(|old| old.task_template.owner == *owner);
    let message = |reason: String| format!("quota of {owner} {reason}");
    let error = too_many(state, quota, wanted, old)
        .map(message)
        .map(ValidationError::QuotaExceeded)
        .or_else(|| unbounded(state, quota, wanted, old).map(message).map(ValidationError::Precondition))
        .or_else(|| too_much(state, quota, wanted, old).map(message).map(ValidationError::QuotaExceeded));
    error.map_or(Ok(()), Err)
}

fn too_many(state: &State, quota: &Quota, wanted: &ServiceSpec, old: Option<&ServiceSpec>) -> Option<String> {
    let has = state.indexes.accounts.get(&wanted.task_template.owner).map_or(0, |account| account.services);
    let limit = quota.services.filter(|limit| old.is_none() && has >= *limit)?;
    Some(format!("exceeded: services limit is {limit}, with {has} in use; cannot add {}", wanted.name))
}

/// Reports a missing resource limit. A service that predates the quota is exempt as long as it does not scale
/// up.
fn unbounded(
    state: &State,
    quota: &Quota,
    wanted: &ServiceSpec,
    old: Option<&ServiceSpec>,
) -> Option<String> {
    Resource::ALL.into_iter().find_map(|resource| {
        let (limit, flag) = (quota.limit(resource)?, resource.missing_limit(&wanted.task_template)?);
        let is_as_before = |old: &ServiceSpec| {
            resource.missing_limit(&old.task_template).as_ref() == Some(&flag)
                && steady_tasks(state, wanted) <= steady_tasks(state, old)
        };
        let (key, limit, name) = (resource.key(), resource.show(limit), &wanted.name);
        (!old.is_some_and(is_as_before))
            .then(|| format!("limits {key} to {limit}, but service {name} has no limit; set {flag}"))
    })
}

fn too_much(state: &State, quota: &Quota, wanted: &ServiceSpec, old: Option<&ServiceSpec>) -> Option<String> {
    let (name, cost) = (&wanted.name, Amounts::cost(&wanted.task_template));
    let old_cost = old.map(|old| Amounts::cost(&old.task_template)).unwrap_or_default();
    if let Some((resource, limit)) = quota.exceeded(Amounts::default(), old_cost, cost) {
        let [limit, one] = [limit, cost[resource]].map(|amount| resource.show(amount));
        return Some(format!(
            "exceeded: {} limit is {limit}, but a single task of {name} requests {one}",
            resource.key()
        ));
    }
    let tasks = Some(steady_tasks(state, wanted)).filter(|tasks| *tasks > 0)?;
    let is_other =
        |spec: &&ServiceSpec| spec.task_template.owner == wanted.task_template.owner && spec.name != *name;
    let others = state.persistent_services().map(|service| &service.spec).filter(is_other);
    let others: Amounts = others.map(|other| asked(state, other)).sum();
    let new = cost * tasks.into();
    let (resource, limit) =
        quota.exceeded(others, old.map(|old| asked(state, old)).unwrap_or_default(), new)?;
    let [limit, others, new, one] =
        [limit, others[resource], new[resource], cost[resource]].map(|amount| resource.show(amount));
    Some(format!(
        "exceeded: {} limit is {limit}, other services use {others}, and {name} requests {new} ({tasks} × \
         {one})",
        resource.key()
    ))
}

/// Returns the quota usage of a service's steady-state tasks.
pub(super) fn asked(state: &State, spec: &ServiceSpec) -> Amounts {
    Amounts::cost(&spec.task_template) * steady_tasks(state, spec).into()
}

/// Returns a service's steady-state task count. For a global service, this includes drained and down nodes,
/// which are expected to return.
fn steady_tasks(state: &State, spec: &ServiceSpec) -> u64 {
    let template = &spec.task_template;
    match (spec.mode, Constraints::parse(&template.placement.constraints)) {
        _ if is_transient(spec) || spec.is_stopped() => 0,
        (ServiceMode::Replicated { replicas }, _) => replicas,
        (ServiceMode::Global, Ok(constraints)) => {
            let suits = |node: &Node| {
                constraints.met_by(node)
                    && runs_platform(node, &template.placement.platforms)
                    && node.is_for(&template.owner)
            };
            state.nodes().iter().filter(|node| suits(node)).count() as u64
        }
        _ => 0,
    }
}

/// Warns if the owner has no quota while others do, which suggests a typo.
pub fn warnings(state: &State, wanted: &ServiceSpec) -> Option<String> {
    let (owner, quotas) = (&wanted.task_template.owner, state.indexes.accounts.quotas());
    (!owner.is_empty() && !quotas.is_empty() && !quotas.contains_key(owner))
        .then(|| format!("label {OWNER_LABEL}: {owner} has no quota (see: gantry quota ls)"))
}
