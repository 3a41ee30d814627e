//! Quota admission, which rejects a service spec if the owner's services would then exceed the owner's quota.
//!
//! Admission counts only tasks that run permanently. It does not count job tasks or tasks added by the
//! autoscaler, because those tasks are temporary. If a temporary task would exceed the quota, the scheduler
//! keeps the task pending.

use crate::amounts::{Amounts, Resource};
use crate::constraint::Constraints;
use crate::eligibility::runs_platform;
use crate::error::ValidationError;
use crate::quota::Quota;
use crate::state::State;
use gantry_model::job::is_transient;
use gantry_model::node::Node;
use gantry_model::offer::reservation_of;
use gantry_model::service::{Service, ServiceMode, ServiceSpec};
use gantry_model::team::TEAM_LABEL;
use gantry_resources::reservation::Reservation;

/// Checks that a spec keeps its service's team, and fits in that team's quota.
pub fn admit(state: &State, wanted: &ServiceSpec, existing: Option<&Service>) -> Result<(), ValidationError> {
    let (owner, quotas) = (&wanted.task_template.owner, state.indexes.accounts.quotas());
    let old = existing.map(|service| &service.spec);
    if old.is_some_and(|old| old.task_template.owner != *owner) {
        return Err(ValidationError::Precondition(format!(
            "cannot change the team of service {}, which is in its label {TEAM_LABEL}",
            wanted.name
        )));
    }
    let Some(quota) = quotas.get(owner) else { return Ok(()) };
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
    Some(format!(
        "exceeded: services limit is {limit}, and the team already has {has}, so service {} cannot be added",
        wanted.name
    ))
}

/// If the quota caps a resource but the service sets no limit for that resource, returns an error message. An
/// update is exempt if the service already lacked the limit and the update adds no tasks.
fn unbounded(
    state: &State,
    quota: &Quota,
    wanted: &ServiceSpec,
    old: Option<&ServiceSpec>,
) -> Option<String> {
    // A persistent volume counts through its reservation, whether or not its size is enforced.
    let is_exempt =
        |resource: &Resource| *resource == Resource::Storage && reservation_of(&wanted.labels).is_some();
    Resource::ALL.into_iter().filter(|resource| !is_exempt(resource)).find_map(|resource| {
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
    let others = others.map(|other| asked(state, other)).sum::<Amounts>()
        + reserved(state, &wanted.task_template.owner);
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

/// Returns the quota usage of the reservations that schedulers have made for an owner.
pub(super) fn reserved(state: &State, owner: &str) -> Amounts {
    let own = state.resources().all::<Reservation>().filter(|it| it.spec.owner == owner);
    own.map(|it| Amounts::of_reservation(&it.spec.resources)).sum()
}

/// Returns the quota usage of a service's steady-state tasks.
pub(super) fn asked(state: &State, spec: &ServiceSpec) -> Amounts {
    Amounts::cost(&spec.task_template) * steady_tasks(state, spec).into()
}

/// Returns the number of tasks that a service runs in steady state. For a global service, nodes that are
/// drained or down are counted too, because those nodes are expected to return.
fn steady_tasks(state: &State, spec: &ServiceSpec) -> u64 {
    let template = &spec.task_template;
    match (spec.mode, Constraints::from_placement(&template.placement)) {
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
