//! Teams: what they own and share (docs/guides/access-control.md), and their quotas (docs/guides/quotas.md).
//!
//! - `ledger` adjusts the [`crate::index::Accounts`] for one decision and computes fair shares.
//! - `admission` checks service specs against quotas.
//! - `limits` checks writes against the limits that every team has.
//! - `view` builds the API representation.
//!
//! Quotas are enforced twice. Admission rejects a request if the owner's services would exceed the quota, and
//! the scheduler keeps any task pending while the owner's tasks exhaust it.

mod admission;
mod ledger;
pub(crate) mod limits;
mod view;

pub use crate::quota::Quota;
pub(crate) use admission::admit;
pub(crate) use ledger::Ledger;
pub use view::{quota_status, quota_statuses};

use crate::error::ValidationError;
use crate::state::State;
use gantry_model::task::TaskState;
use gantry_model::team::{DEFAULT_TEAM, team_of};
use gantry_rbac::Operation;
use gantry_rbac::record::{RecordType, Team};
use gantry_rbac::team::Allowance;
use gantry_resources::Resource;
use gantry_resources::removal::Removal;

/// Returns whether the object of `operation` belongs to `team`, or is shared with it.
pub(crate) fn may_use(state: &State, team: &str, operation: &Operation<'_>) -> bool {
    operation.team() == Some(team)
        || record(state, team).is_some_and(|team| Allowance::new(team).covers(operation))
}

/// Returns whether a team exists. The default team always does.
pub(crate) fn exists(state: &State, team: &str) -> bool {
    team == DEFAULT_TEAM || record(state, team).is_some()
}

/// Returns when a team was created, which tells it from an earlier team with the same name. Returns `None`
/// for the default team, and if there is no such team.
pub(crate) fn created_at(state: &State, name: &str) -> Option<jiff::Timestamp> {
    state.rbac().get(&Team::key(name)).filter(|_| name != DEFAULT_TEAM).map(|entry| entry.created_at)
}

fn record<'s>(state: &'s State, team: &str) -> Option<&'s Team> {
    Team::from_record(&state.rbac().get(&Team::key(team))?.record)
}

/// Checks that a team can be removed.
///
/// # Errors
///
/// Fails while it owns a cluster object, which a later team with its name would get.
pub fn check_removal(state: &State, team: &str) -> Result<(), ValidationError> {
    const MAX_NAMED: usize = 20;
    let services = state.services().iter().map(|it| ("service", &it.spec.name, &it.spec.labels));
    // The container of a removed service runs on during its grace period.
    let stopping = state.tasks().iter().filter(|it| state.service(&it.service_id).is_none());
    let stopping = stopping.filter(|it| it.status.state == TaskState::Running);
    let all = services
        .chain(stopping.map(|it| ("stopping task of", &it.service_name, &it.service_labels)))
        .chain(state.networks().iter().map(|it| ("network", &it.network.spec.name, &it.network.spec.labels)))
        .chain(state.secrets().iter().map(|it| ("secret", &it.spec.name, &it.spec.labels)))
        .chain(state.configs().iter().map(|it| ("config", &it.spec.name, &it.spec.labels)))
        .chain(
            state
                .resources()
                .iter()
                .map(|it| &it.raw)
                .map(|it| (it.kind.as_str(), &it.metadata.name, &it.metadata.labels)),
        );
    let is_its = |kind: &str, name: &str, labels| match kind {
        Quota::KIND => name == team,
        _ => team_of(labels) == team && kind != Removal::KIND,
    };
    let mut own = all.filter(|(kind, name, labels)| is_its(kind, name, labels));
    let named =
        Vec::from_iter(own.by_ref().take(MAX_NAMED).map(|(kind, name, _)| format!("the {kind} {name}")));
    if named.is_empty() {
        return Ok(());
    }
    let rest = Some(own.count()).filter(|it| *it > 0).map(|it| format!(" and {it} more")).unwrap_or_default();
    Err(ValidationError::Precondition(format!(
        "cannot remove team {team}: it still has {}{rest}",
        named.join(", ")
    )))
}
