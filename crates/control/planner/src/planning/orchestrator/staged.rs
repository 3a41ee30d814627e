//! Staged updates (blue-green and canary), which run a candidate next to the stable version.
//!
//! ```text
//!            candidate passes monitoring                        promote
//! updating ──────────────────────────────▶ paused, awaiting ─────────────▶ updating ─▶ completed
//!    │                                        promotion
//!    ├◀───────────────────────────────────────────┘
//!    ├─ candidate fails ─▶ paused, or rollback_started
//!    └─ abort ───────────▶ rollback_started
//! ```
//!
//! Each version is reconciled like a service of its own, and a candidate task has the slot number of the
//! stable task that it will replace. After a promotion or an abort, the rolling update does what is left.

use super::replicated::scale;
use super::slot::{Occupancy, Slot, Start, fill, reconcile, slots_of_version};
use super::update::{
    advance_stable, all_recovered, config_of, react_to_failure, set_status, too_many_failures,
};
use crate::change::Change;
use crate::constraint::Constraints;
use crate::draft::Draft;
use crate::error::ValidationError;
use crate::ids::Ids;
use crate::index::is_live;
use crate::staging::{current_replicas, needs_promotion, stable_service, strategy};
use crate::state::State;
use crate::status::serves;
use gantry_model::service::{FailureAction, Service, StagedUpdate, UpdateConfig, UpdateState};
use gantry_model::task::{SlotKey, Task, TaskState};
use gantry_model::update_strategy::StrategyKind;
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Ends a staged update and stops its candidate if the spec has returned to the stable version or to the
/// rolling strategy. Returns whether it did.
pub fn end_if_abandoned(draft: &mut Draft<'_>, service: &Service) -> bool {
    if service.staged_update.as_ref().is_none_or(|staged| needs_promotion(&staged.stable_spec, &service.spec))
    {
        return false;
    }
    // Candidates stay in the history for their logs, except where a stable task is still starting. There, the
    // candidate would count as the slot's current task and supersede the stable one.
    let is_starting = |task: &&Arc<Task>| {
        !service.is_candidate(task) && is_live(task) && task.status.state < TaskState::Running
    };
    let starting: BTreeSet<u64> =
        draft.state.tasks_of_service(&service.id).filter(is_starting).map(|task| task.slot).collect();
    retire(draft, service, TaskState::Remove, |task| {
        service.is_candidate(task) && starting.contains(&task.slot)
    });
    retire(draft, service, TaskState::Shutdown, |task| service.is_candidate(task));
    draft.put_service(Service { staged_update: None, ..service.clone() });
    true
}

/// Reconciles the tasks of both versions, and updates the status.
pub fn advance(
    draft: &mut Draft<'_>,
    service: &Service,
    staged: &StagedUpdate,
    replicas: u64,
    constraints: &Constraints,
) {
    let stable = stable_service(service, staged);
    let Ok(stable_constraints) = Constraints::from_placement(&stable.spec.task_template.placement) else {
        return;
    };
    // If the service was stopped and started between two plans, the earlier candidate is still running.
    retire(draft, service, TaskState::Shutdown, |task| service.has_stopped(task));
    let (slots, before) = (slots_of_version(draft, &stable), draft.edits());
    scale(draft, &stable, replicas, &stable_constraints, &slots);
    if draft.edits() != before {
        // A slot can be vacant until the next plan, and must not lose its candidate because of that.
        return;
    }
    advance_stable(draft, &stable, &slots);

    let slots = slots_of_version(draft, service);
    let keys = candidate_keys(draft, service, &stable, &slots);
    retire(draft, service, TaskState::Remove, |task| {
        service.is_candidate(task)
            && (task.spec_version != service.spec_version || !keys.contains(&task.slot_key()))
    });
    for key in &keys {
        match slots.get(key) {
            Some(slot) if slot.occupancy(service) != Occupancy::Vacant => {
                reconcile(draft, service, constraints, key, slot)
            }
            Some(slot) => fill(draft, service, key, Some(slot), Start::AfterOthers),
            None => fill(draft, service, key, None, Start::Now),
        }
    }
    // Without replicas, nothing has tested the candidate. The autoscaler wakes a service that is updating.
    if replicas > 0 && (service.is_updating() || staged.awaits_promotion) {
        monitor(draft, service);
    }
}

/// Chooses the slots that run the candidate, preferring those that already do.
fn candidate_keys(
    draft: &Draft<'_>,
    service: &Service,
    stable: &Service,
    existing: &BTreeMap<SlotKey, Slot>,
) -> BTreeSet<SlotKey> {
    let slots = slots_of_version(draft, stable);
    let mut keys: Vec<&SlotKey> = slots.keys().collect();
    keys.sort_by_cached_key(|key| {
        (slots[*key].occupancy(stable) == Occupancy::Vacant, !existing.contains_key(*key))
    });
    keys.into_iter().take(wanted_candidates(service)).cloned().collect()
}

fn wanted_candidates(service: &Service) -> usize {
    usize::try_from(current_replicas(service).unwrap_or(0)).unwrap_or(usize::MAX)
}

/// Applies the failure action if the candidate fails, and pauses the update once the candidate is ready.
fn monitor(draft: &mut Draft<'_>, service: &Service) {
    let (config, slots) = (config_of(service), slots_of_version(draft, service));
    let awaiting = |awaits_promotion| {
        let mut service = service.clone();
        service.staged_update.iter_mut().for_each(|staged| staged.awaits_promotion = awaits_promotion);
        service
    };
    // `continue` would wait forever, because only a running candidate can be promoted.
    let strict = UpdateConfig { failure_action: Some(FailureAction::Pause), ..config.clone() };
    let ended =
        slots.values().find(|slot| slot.occupancy(service) == Occupancy::Done).and_then(Slot::current);
    if let Some(task) = too_many_failures(service, &strict, &slots).or_else(|| Some(ended?.id.to_string())) {
        let cause = format!("due to failure or early termination of task {task}");
        react_to_failure(draft, &awaiting(false), &config, &cause);
    } else if !service.awaits_promotion() && all_recovered(draft, &slots, config.monitor()) {
        let (name, strategy) = (&service.spec.name, strategy(&service.spec));
        let role = match strategy.kind {
            StrategyKind::Canary => format!("as a canary with weight {}%", strategy.weight),
            _ => "without traffic".to_owned(),
        };
        let message = format!(
            "awaiting promotion: the new version is running {role}. Run `gantry service promote {name}` or \
             `gantry service abort {name}`"
        );
        set_status(draft, &awaiting(true), UpdateState::Paused, &message);
    }
}

/// Returns the batch that promotes the candidate of a blue-green or canary update. The same batch stops the
/// tasks that the candidate replaces, so traffic switches in one step.
///
/// # Errors
///
/// Returns [`ValidationError::Precondition`] unless the update awaits promotion and all of the candidate's
/// tasks are running.
pub fn promote(
    state: &State,
    service: &Service,
    now: Timestamp,
    ids: &mut Ids,
) -> Result<Vec<Change>, ValidationError> {
    let serving =
        state.tasks_of_service(&service.id).filter(|task| service.is_candidate(task) && serves(state, task));
    let ready: BTreeMap<u64, _> = serving.map(|task| (task.slot, task.created_at)).collect();
    if let Some(reason) = obstacle(service, ready.len()) {
        return Err(ValidationError::Precondition(format!(
            "cannot promote service {}: {reason}",
            service.spec.name
        )));
    }
    let mut draft = Draft::new(state, now, ids);
    let successor = |task: &Task| ready.get(&task.slot).filter(|_| !service.is_candidate(task));
    // A slot's newest task counts as its current one, so no later stable task may remain in the history.
    retire(&mut draft, service, TaskState::Remove, |task| {
        successor(task).is_some_and(|created| task.created_at >= *created)
    });
    retire(&mut draft, service, TaskState::Shutdown, |task| successor(task).is_some());
    let promoted = Service { staged_update: None, ..service.clone() };
    set_status(&mut draft, &promoted, UpdateState::Updating, "update promoted");
    Ok(draft.finish().changes)
}

/// Returns why a service with `ready` running candidate tasks cannot be promoted.
fn obstacle(service: &Service, ready: usize) -> Option<String> {
    let (name, wanted) = (&service.spec.name, wanted_candidates(service));
    if service.staged_update.is_none() {
        Some("it has no blue-green or canary update in progress".to_owned())
    } else if service.spec.is_stopped() {
        Some("it is stopped. Start the service first".to_owned())
    } else if service.is_updating() {
        Some(format!("the new version has not passed its monitor period yet. See `gantry service ps {name}`"))
    } else if !service.awaits_promotion() {
        Some(format!(
            "the new version failed. Update the service again, or run `gantry service abort {name}`"
        ))
    } else {
        (ready < wanted).then(|| {
            format!("only {ready} of {wanted} new tasks are running. See `gantry service ps {name}`")
        })
    }
}

fn retire(draft: &mut Draft<'_>, service: &Service, state: TaskState, which: impl Fn(&Task) -> bool) {
    let tasks: Vec<Arc<Task>> =
        draft.state.tasks_of_service(&service.id).filter(|task| which(task)).cloned().collect();
    tasks.iter().for_each(|task| draft.desire(task, state));
}
