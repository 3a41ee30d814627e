//! Decides which updates are staged (blue-green or canary), and describes the two versions of such an update.

use gantry_model::service::{Service, ServiceSpec, StagedUpdate, TaskSpec};
use gantry_model::update_strategy::{StrategyKind, UpdateStrategy};

/// Returns the strategy of a validated spec.
pub fn strategy(spec: &ServiceSpec) -> UpdateStrategy {
    UpdateStrategy::from_spec(spec).unwrap_or_default()
}

/// Returns whether `wanted` may replace `stable` only after a promotion. Restarting, stopping and starting a
/// service also change its template, but do not make a new version.
pub fn needs_promotion(stable: &ServiceSpec, wanted: &ServiceSpec) -> bool {
    let version = |spec: &ServiceSpec| {
        let networks = spec.effective_networks().to_vec();
        let mut template = TaskSpec { force_update: 0, networks, ..spec.task_template.clone() };
        template.placement.is_stopped = false;
        template.container_spec.iter_mut().for_each(|container| container.pull_auth = None);
        template
    };
    strategy(wanted).kind != StrategyKind::Rolling && version(stable) != version(wanted)
}

/// Returns the staged update that `service` has once `wanted` is written.
///
/// A write never ends a staged update. The orchestrator does, in the batch that stops the candidate's tasks,
/// so that those tasks cannot receive traffic in between.
pub fn after_write(service: &Service, wanted: &ServiceSpec) -> Option<StagedUpdate> {
    let (stable, stable_version) = match &service.staged_update {
        Some(staged) => (&staged.stable_spec, staged.stable_version),
        None if service.spec.is_stopped() || wanted.is_stopped() => return None,
        None if needs_promotion(&service.spec, wanted) => (&service.spec, service.spec_version),
        None => return None,
    };
    // The replica count applies to both versions, and survives an abort. A stopped service is started
    // with the count from its previous spec.
    let mode = if wanted.is_stopped() { stable.mode } else { wanted.mode };
    let stable_spec = ServiceSpec { mode, ..stable.clone() };
    Some(StagedUpdate { stable_spec, stable_version, awaits_promotion: false })
}

/// Returns the service as it would be without the staged update.
pub fn stable_service(service: &Service, staged: &StagedUpdate) -> Service {
    Service {
        spec: staged.stable_spec.clone(),
        spec_version: staged.stable_version,
        update_status: None,
        staged_update: None,
        trace: String::new(),
        ..service.clone()
    }
}

/// Returns how many tasks of a replicated service should run its current spec.
pub fn current_replicas(service: &Service) -> Option<u64> {
    let replicas = service.replicas()?;
    Some(match service.staged_update.as_ref().map(|_| strategy(&service.spec)) {
        Some(UpdateStrategy { kind: StrategyKind::Canary, weight, .. }) => {
            replicas.saturating_mul(weight.into()).div_ceil(100)
        }
        _ => replicas,
    })
}
