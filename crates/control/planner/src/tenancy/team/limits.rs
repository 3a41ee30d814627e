//! Checks writes to the cluster state against the limits of their team.

use crate::error::ValidationError;
use crate::job::MAX_OPEN_RUNS;
use crate::settings::ServiceSettings;
use crate::state::State;
use gantry_model::job::Overlap;
use gantry_model::secret::DataSpec;
use gantry_model::service::{Service, ServiceMode, ServiceSpec};
use gantry_model::team::team_of;
use gantry_rbac::team::{LimitExceeded, Limits};
use gantry_rbac::{Labels, Limit};

impl From<LimitExceeded> for ValidationError {
    fn from(error: LimitExceeded) -> Self {
        Self::QuotaExceeded(error.to_string())
    }
}

/// Returns the limits of the team of the object with these labels.
pub fn of_team<'a>(state: &'a State, labels: &'a Labels) -> Limits<'a> {
    let team = team_of(labels);
    Limits { team, record: super::record(state, team) }
}

/// Checks a new resource.
pub fn check_resource(state: &State, kind: &str, labels: &Labels) -> Result<(), LimitExceeded> {
    let existing = state.resources().of_kind(kind).iter().map(|it| &it.raw.metadata.labels);
    of_team(state, labels).check_another(Limit::Objects, &format!("resources of the kind {kind}"), existing)
}

/// Checks a new secret or config. `existing` are those of the same kind, which `noun` names in the plural.
pub fn check_data<'s>(
    state: &State,
    noun: &str,
    wanted: &DataSpec,
    existing: impl Iterator<Item = &'s DataSpec>,
) -> Result<(), LimitExceeded> {
    let limits = of_team(state, &wanted.labels);
    limits.check_another(Limit::Objects, noun, existing.map(|it| &it.labels))?;
    limits.check(Limit::SecretBytes, "bytes of secrets and configs", || {
        let all = state.secrets().iter().map(|it| &it.spec).chain(state.configs().iter().map(|it| &it.spec));
        let own = all.filter(|it| team_of(&it.labels) == limits.team).chain([wanted]);
        own.map(|it| it.data.len() as u64 / 4 * 3).sum()
    })
}

/// Checks a new service, or an update to `existing`. A team that is over its limit can still scale down.
pub fn check_service(
    state: &State,
    wanted: &ServiceSpec,
    settings: &ServiceSettings,
    existing: Option<&Service>,
) -> Result<(), LimitExceeded> {
    let limits = of_team(state, &wanted.labels);
    if existing.is_none() {
        limits.check_another(
            Limit::Objects,
            "services",
            state.services().iter().map(|it| &it.spec.labels),
        )?;
    }
    let of_stored = |service: &Service| most_tasks(&service.spec, state.settings(&service.id));
    let Some(more) =
        most_tasks(wanted, settings).checked_sub(existing.map_or(0, of_stored)).filter(|it| *it > 0)
    else {
        return Ok(());
    };
    limits.check(Limit::Tasks, "tasks", || {
        let own = state.services().iter().filter(|it| team_of(&it.spec.labels) == limits.team);
        own.fold(more, |sum, it| sum.saturating_add(of_stored(it)))
    })
}

/// Returns how many tasks a service can have without another write. One task on every node counts as one,
/// because that grows with the cluster.
fn most_tasks(spec: &ServiceSpec, settings: &ServiceSettings) -> u64 {
    if let Some(job) = settings.valid_job() {
        let runs = if job.overlap == Overlap::Allow { MAX_OPEN_RUNS } else { 1 };
        return (job.shards.len().max(1) * runs) as u64;
    }
    match spec.mode {
        ServiceMode::Replicated { replicas } => {
            settings.valid_autoscaling().map_or(0, |it| it.max).max(replicas)
        }
        // Completed tasks are kept, and count toward the total.
        ServiceMode::ReplicatedJob { total_completions, .. } => total_completions,
        ServiceMode::Global | ServiceMode::GlobalJob => 1,
    }
}
