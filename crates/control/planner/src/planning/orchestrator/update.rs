//! Rolling updates and rollbacks, which replace outdated tasks a few slots at a time.
//!
//! ```text
//!            API: template changed            all new tasks pass monitoring
//!   (none) ───────────────────────▶ updating ─────────────────────────▶ completed
//!                                     │  │ too many failures
//!                              pause ◀┘  └▶ rollback_started ─▶ rollback_completed | rollback_paused
//! ```
//!
//! Under the Compose lifecycle, there is no automatic rollback once the new version may have written data.
//! The update pauses if old tasks remain or a new one has failed permanently, and otherwise continues until
//! the new tasks are running.

use super::container;
use super::restart::{has_finished, starts_again_after_success, stopped_by_managers};
use super::slot::{Occupancy, Slot, Start, fill};
use crate::allocator::lacks_ingress_address;
use crate::draft::{Draft, host_ports, template_of};
use crate::index::{is_live, wanted};
use crate::scheduler::{waits_for_port, waits_for_quota};
use crate::state::State;
use crate::status::is_up_to_date;
use crate::validate;
use gantry_model::container::Mount;
use gantry_model::service::{
    FailureAction, Lifecycle, Service, UpdateConfig, UpdateOrder, UpdateState, UpdateStatus,
};
use gantry_model::task::{PendingCause, SlotKey, Task, TaskState};
use gantry_resources::application::{Application, LABEL_STACK};
use gantry_resources::footprint::Footprint;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Time to wait for a new task to be scheduled. If the new task is still unscheduled after this time, the old
/// task is stopped to free capacity.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// If an update cannot be rolled back, how long to wait for its failed tasks to restart successfully. Matches
/// the default of Kubernetes' `progressDeadlineSeconds`.
const PROGRESS_DEADLINE: Duration = Duration::from_secs(600);

/// How long tasks must run before a paused update is considered complete.
const STABLE_RUN: Duration = Duration::from_secs(10);

/// Returns whether an update is in progress or a slot is outdated.
pub fn concerns(draft: &Draft<'_>, service: &Service, slots: &BTreeMap<SlotKey, Slot>) -> bool {
    service.is_updating() || slots.values().any(|slot| is_dirty(draft, service, slot))
}

/// Returns the state of the last update. Returns `None` if the service was never updated or its latest update
/// has not started yet.
fn state_of(service: &Service) -> Option<UpdateState> {
    service.update_status.as_ref().map(|status| status.state)
}

fn is_rolling_back(service: &Service) -> bool {
    state_of(service).is_some_and(UpdateState::is_rollback)
}

/// Advances a service's rolling update.
pub fn advance(draft: &mut Draft<'_>, service: &Service, slots: &BTreeMap<SlotKey, Slot>) {
    if state_of(service).is_some_and(UpdateState::is_paused) {
        // Restarts continue while paused, and succeed once a user fixes the cause.
        if (service.lifecycle().is_compose() || Footprint::from_service(service).writes_data())
            && !slots.values().any(|slot| is_dirty(draft, service, slot))
            && all_recovered(draft, slots, config_of(service).monitor().max(STABLE_RUN))
        {
            complete(draft, service);
        }
        return;
    }
    let dirty: Vec<(&SlotKey, &Slot)> =
        slots.iter().filter(|(_, slot)| is_dirty(draft, service, slot)).collect();
    let running = service.is_updating();
    if dirty.is_empty() && !running {
        return;
    }
    let config = config_of(service);
    if let Some(failed) = too_many_failures(service, &config, slots) {
        let cause = format!("due to failure or early termination of task {failed}");
        let may_roll_back = config.failure_action() == FailureAction::Rollback && !is_rolling_back(service);
        return match may_roll_back.then(|| rollback_hazard(&draft.state, service, slots)).flatten() {
            None => react_to_failure(draft, service, &config, &cause),
            Some(_) if dirty.is_empty() && all_recovered(draft, slots, config.monitor()) => {
                complete(draft, service)
            }
            Some(_) if dirty.is_empty() && may_recover(draft, service, slots) => {}
            Some(hazard) => {
                let message = format!("update paused {cause}. Gantry is not rolling back because {hazard}");
                set_status(draft, service, UpdateState::Paused, &message);
            }
        };
    }
    if dirty.is_empty() {
        if all_proven(draft, service, slots, config.monitor()) {
            complete(draft, service);
        }
        return;
    }
    if !running {
        // A client's write clears a completed status, so this spec is still the one that was rolled back to.
        let (state, message) = if is_rolling_back(service) {
            (UpdateState::RollbackStarted, "rollback in progress")
        } else {
            (UpdateState::Updating, "update in progress")
        };
        set_status(draft, service, state, message);
    }
    let (failed, dirty): (Vec<_>, Vec<_>) =
        dirty.into_iter().partition(|(_, slot)| has_failed(service, slot));
    if dirty.is_empty() && all_proven(draft, service, slots, config.monitor()) {
        let message = format!(
            "update paused: {} of the new tasks failed and the restart policy allows no retry",
            failed.len()
        );
        return set_status(draft, service, UpdateState::Paused, &message);
    }
    // A plan updates the members of a stateful service.
    if service.members.is_empty() && !draft.prefetch.holds(&draft.state, service) {
        start_batch(draft, service, &config, slots, dirty);
    }
}

/// Continues a rolling update that had not finished when a blue-green or canary update was staged. `stable`
/// is the result of [`crate::staging::stable_service`]. The service's update status and previous spec now
/// belong to the staged update, so failures stop this update but cannot roll it back.
pub fn advance_stable(draft: &mut Draft<'_>, stable: &Service, slots: &BTreeMap<SlotKey, Slot>) {
    // Only the template counts, because the service's endpoint follows the candidate's spec.
    let is_due = |slot: &Slot| {
        slot.current().is_some_and(|task| !is_up_to_date(stable, task)) && !has_failed(stable, slot)
    };
    let dirty: Vec<_> = slots.iter().filter(|(_, slot)| is_due(slot)).collect();
    let config = config_of(stable);
    if !dirty.is_empty() && too_many_failures(stable, &config, slots).is_none() {
        start_batch(draft, stable, &config, slots, dirty);
    }
}

/// Returns whether the slot's last new task has exited. If the old task is still current, it is kept, because
/// another attempt would violate the restart policy.
fn has_failed(service: &Service, slot: &Slot) -> bool {
    let last = updated(service, slot).last();
    last.is_some_and(|task| task.status.state.is_terminal() && !stopped_by_managers(task))
}

/// Returns how long old tasks keep running alongside new tasks during an update that rolls back on failure.
/// Returns `None` if the service uses state handover, because an old task cannot resume after handing over
/// its state.
pub fn monitor_period(service: &Service) -> Option<Duration> {
    let config = config_of(service);
    let may_return = config.failure_action() == FailureAction::Rollback && !hands_over_state(service);
    (state_of(service) == Some(UpdateState::Updating) && may_return).then(|| config.monitor())
}

/// Returns whether `old` must exit before a newer task in its slot can start.
pub fn is_in_the_way(service: &Service, old: &Task) -> bool {
    is_exclusive(service)
        || config_of(service).order() == UpdateOrder::StopFirst && !is_up_to_date(service, old)
}

/// Returns whether a slot's tasks must never overlap, be it in an update or in a drain.
pub fn is_exclusive(service: &Service) -> bool {
    !must_overlap(service) && Footprint::from_service(service).may_overlap().is_err()
}

fn must_overlap(service: &Service) -> bool {
    hands_over_state(service) || service.staged_update.is_some()
}

/// Returns whether to stop task `old` now so that task `new` can start.
///
/// If `old` blocks `new`, `old` is stopped when `new` is ready. An outdated task is also stopped when `new`
/// has waited `PLACEMENT_TIMEOUT` for a node. If `new` is waiting for quota or a volume, returns `false`,
/// because stopping `old` would not help.
pub fn makes_way(draft: &mut Draft<'_>, service: &Service, old: &Task, new: &Task) -> bool {
    let is_outdated = !is_up_to_date(service, old);
    (is_in_the_way(service, old) || is_outdated && waits_for_port(&draft.state, new, old))
        && !waits_for_quota(new)
        && new.status.pending_cause != Some(PendingCause::Volume)
        && match new.status.state {
            TaskState::New | TaskState::Pending => {
                is_outdated && draft.passed(new.created_at, PLACEMENT_TIMEOUT)
            }
            state => state >= TaskState::Ready && !state.is_terminal(),
        }
}

/// Returns the effective configuration for the current update or rollback.
pub fn config_of(service: &Service) -> UpdateConfig {
    let spec = &service.spec;
    let config = if is_rolling_back(service) { &spec.rollback_config } else { &spec.update_config };
    let mut config = config.clone().unwrap_or_else(UpdateConfig::standard);
    if must_overlap(service) {
        config.order = Some(UpdateOrder::StartFirst);
    } else if is_exclusive(service) {
        config.order = Some(UpdateOrder::StopFirst);
    }
    config
}

/// Returns whether the service uses state handover, which requires old and new tasks to overlap.
fn hands_over_state(service: &Service) -> bool {
    service.spec.task_template.handover.state.is_some()
}

/// Returns whether the slot's current task is outdated.
fn is_dirty(draft: &Draft<'_>, service: &Service, slot: &Slot) -> bool {
    slot.current().is_some_and(|task| !is_as_wanted(draft, service, task))
}

/// Returns whether a task matches the service's current spec.
pub fn is_as_wanted(draft: &Draft<'_>, service: &Service, task: &Task) -> bool {
    task.spec_version == service.spec_version
        || (*task.spec == *template_of(service)
            && task.host_ports == host_ports(service)
            && !lacks_ingress_address(&draft.state, service, task))
}

/// Returns the slot's tasks that the current update created.
fn updated<'s>(service: &Service, slot: &'s Slot) -> impl Iterator<Item = &'s Task> {
    let version = service.spec_version;
    slot.tasks().iter().map(AsRef::as_ref).filter(move |task| task.spec_version == version)
}

/// Returns whether a task counts as failed because it is unhealthy. Returns `false` if the service writes
/// data, because the task may be in the middle of a data migration.
fn fails_health_check(service: &Service, task: &Task) -> bool {
    task.is_unhealthy() && !Footprint::from_service(service).writes_data()
}

fn failed_early(service: &Service, task: &Task, monitor: Duration) -> bool {
    if fails_health_check(service, task) {
        return true;
    }
    let failed = match task.status.state {
        TaskState::Failed | TaskState::Rejected => true,
        // A clean exit is a failure only if the task was meant to keep running.
        TaskState::Complete => starts_again_after_success(service),
        _ => false,
    };
    if !failed {
        return false;
    }
    match (task.running_at, task.ended_at) {
        (Some(began), Some(ended)) => ended < began.after(monitor),
        _ => true,
    }
}

/// Returns a failed task's ID if the failure ratio exceeds the configured maximum.
pub fn too_many_failures(
    service: &Service,
    config: &UpdateConfig,
    slots: &BTreeMap<SlotKey, Slot>,
) -> Option<String> {
    if config.failure_action() == FailureAction::Continue {
        return None;
    }
    let mut failures = 0u32;
    let mut last = None;
    for slot in slots.values() {
        if let Some(task) = updated(service, slot).find(|task| failed_early(service, task, config.monitor()))
        {
            failures += 1;
            last = Some(task.id.to_string());
        }
    }
    let slots = u32::try_from(slots.len()).unwrap_or(u32::MAX);
    let too_many = f64::from(failures) / f64::from(slots.max(1)) > config.max_failure_ratio;
    if too_many { last } else { None }
}

/// If an automatic rollback is unsafe, returns the reason. Only services with the Compose lifecycle are
/// checked.
fn rollback_hazard(
    state: &State,
    service: &Service,
    slots: &BTreeMap<SlotKey, Slot>,
) -> Option<&'static str> {
    let previous = service.previous_spec.as_deref().filter(|_| service.lifecycle().is_compose())?;
    let previous = Service { spec: previous.clone(), ..Service::default() };
    let template = template_of(&previous);
    let is_old = |task: &&Arc<Task>| *task.spec == *template;
    slots.values().find_map(|slot| {
        let old = slot.tasks().iter().rfind(is_old);
        // Task history is truncated, so a newer writer may have existed even if none is found.
        let last_writer = slot.tasks().iter().rfind(|task| task.may_have_run());
        match old {
            Some(old) if wanted(old) && old.status.state == TaskState::Running => None,
            Some(old) if has_finished(old) => {
                Some("the old version has already completed, and a rollback would run the old version a second time")
            }
            Some(old) if was_migrated(state, service, old) => {
                Some("another service was also updated, and its new version has written to this service's data")
            }
            _ if Footprint::from_service(service).writes_data() && !last_writer.as_ref().is_some_and(is_old) => {
                Some("the new version may have written to the service's data")
            }
            _ => None,
        }
    })
}

/// Returns whether another service may have migrated the data that task `old` uses. A migration is assumed if
/// all of these conditions hold:
///
/// - The other service writes to the same data.
/// - The latest deployment added or changed the other service.
/// - The other service has run.
///
/// A one-off service always counts as changed, because its scripts may come from a mount.
fn was_migrated(state: &State, service: &Service, old: &Task) -> bool {
    let Some(application) = service.spec.labels.get(LABEL_STACK) else { return false };
    let deployment =
        state.resources().get::<Application>(application).and_then(|it| it.status.deployments.last());
    let since = old.created_at.max(deployment.map(|it| it.started_at.into()));
    let is_shared = |written: &Mount| {
        written.is_writable_data() && old.spec.mounts().iter().any(|own| own.source == written.source)
    };
    state.services_of_stack(application).filter(|other| other.id != service.id).any(|other| {
        let previous = other.previous_spec.as_ref().map(|spec| &spec.task_template.container_spec);
        state.tasks_of_service(&other.id).any(|task| {
            task.created_at >= since
                && task.may_have_run()
                && (task.spec.lifecycle == Lifecycle::Once || Some(&task.spec.container_spec) != previous)
                && (task.spec.mounts().iter().any(is_shared) || task.spec.may_inherit(&old.spec))
        })
    })
}

/// Returns whether restarts are still being attempted and the progress deadline has not passed.
fn may_recover(draft: &mut Draft<'_>, service: &Service, slots: &BTreeMap<SlotKey, Slot>) -> bool {
    let has_given_up = |slot: &Slot| {
        slot.occupancy(service) == Occupancy::Done
            && slot.current().is_some_and(|task| task.status.state != TaskState::Complete)
    };
    let started_at = service.update_status.as_ref().and_then(|status| status.started_at);
    !slots.values().any(has_given_up) && !draft.passed(started_at, PROGRESS_DEADLINE)
}

/// Returns whether each slot's current task has run for the monitor period, regardless of earlier failures.
pub fn all_recovered(draft: &mut Draft<'_>, slots: &BTreeMap<SlotKey, Slot>, monitor: Duration) -> bool {
    slots.values().filter_map(Slot::current).all(|task| match task.status.state {
        TaskState::Running => task.status.condition.is_none() && draft.passed(task.running_at, monitor),
        state => state == TaskState::Complete && !wanted(task),
    })
}

/// Pauses the update or rolls it back.
pub fn react_to_failure(draft: &mut Draft<'_>, service: &Service, config: &UpdateConfig, cause: &str) {
    if is_rolling_back(service) {
        return set_status(draft, service, UpdateState::RollbackPaused, &format!("rollback paused {cause}"));
    }
    let previous = service
        .previous_spec
        .as_deref()
        .cloned()
        .filter(|_| config.failure_action() == FailureAction::Rollback);
    let Some(previous) = previous else {
        return set_status(draft, service, UpdateState::Paused, &format!("update paused {cause}"));
    };
    if let Err(refusal) = validate::returned_spec(&draft.state, &previous, service) {
        let message = format!("update paused {cause}. The service cannot be rolled back: {refusal}");
        return set_status(draft, service, UpdateState::Paused, &message);
    }
    let mut back = service.clone();
    back.spec = previous;
    back.previous_spec = None;
    back.spec_version += 1;
    draft.put_service(back.clone());
    set_status(draft, &back, UpdateState::RollbackStarted, &format!("update rolled back {cause}"));
}

/// Returns whether every new task has run for the monitor period.
fn all_proven(
    draft: &mut Draft<'_>,
    service: &Service,
    slots: &BTreeMap<SlotKey, Slot>,
    monitor: Duration,
) -> bool {
    let mut proven = true;
    for slot in slots.values() {
        let Some(current) = slot.current() else { continue };
        if current.spec_version != service.spec_version {
            // The task has an older spec version but an identical template, so it was not replaced.
            continue;
        }
        if updated(service, slot).any(|task| failed_early(service, task, monitor)) {
            // This failure was already counted and is within the allowed ratio.
            continue;
        }
        proven &= match current.status.state {
            TaskState::Running => {
                container::is_proven(&draft.state, current) || draft.passed(current.running_at, monitor)
            }
            state => state.is_terminal() && !wanted(current),
        };
    }
    proven
}

fn complete(draft: &mut Draft<'_>, service: &Service) {
    let (state, message) = if is_rolling_back(service) {
        (UpdateState::RollbackCompleted, "rollback completed")
    } else {
        (UpdateState::Completed, "update completed")
    };
    set_status(draft, service, state, message);
}

/// Writes `service` with a new update status.
pub fn set_status(draft: &mut Draft<'_>, service: &Service, state: UpdateState, message: &str) {
    let before = service.update_status.as_ref().filter(|_| !state.is_going_on());
    let started_at = before.and_then(|before| before.started_at);
    let status = UpdateStatus {
        state,
        started_at: started_at.or(Some(draft.now)),
        completed_at: state.is_completed().then_some(draft.now),
        message: message.to_owned(),
    };
    draft.put_service(Service { update_status: Some(status), ..service.clone() });
}

fn start_batch(
    draft: &mut Draft<'_>,
    service: &Service,
    config: &UpdateConfig,
    slots: &BTreeMap<SlotKey, Slot>,
    mut dirty: Vec<(&SlotKey, &Slot)>,
) {
    let delay = config.delay();
    let busy = slots.values().filter(|slot| is_in_flight(draft, service, slot, delay)).count();
    let free = match usize::try_from(config.parallelism) {
        Ok(0) | Err(_) => dirty.len(),
        Ok(parallelism) => parallelism.saturating_sub(busy),
    };
    // Update non-running slots first, since that costs no availability.
    let serves =
        |task: &Arc<Task>| task.status.state == TaskState::Running && task.status.condition.is_none();
    dirty.sort_by_key(|(_, slot)| slot.current().is_some_and(serves));
    for (in_flight, (key, slot)) in (busy..).zip(dirty.into_iter().take(free)) {
        let only = slot.current().filter(|_| !slot.earlier().iter().any(|task| is_live(task)));
        if let Some(old) = only.filter(|task| container::is_restarted(service, task)) {
            // Whatever the parallelism, a restart must not take all replicas down at once.
            if in_flight > 0 && serves(old) {
                break;
            }
            // There is nothing to prepare until the container has stopped.
            draft.desire(old, TaskState::Shutdown);
            fill(draft, service, key, Some(slot), Start::AfterOthers);
        } else if config.order() == UpdateOrder::StartFirst {
            fill(draft, service, key, Some(slot), Start::Now);
        } else {
            fill(draft, service, key, Some(slot), Start::AfterOthers);
            // A running task keeps serving until its replacement is ready; see `makes_way`.
            let is_idle = |task: &&Arc<Task>| wanted(task) && task.status.state != TaskState::Running;
            for task in slot.tasks().iter().filter(is_idle) {
                draft.desire(task, TaskState::Shutdown);
            }
        }
    }
}

/// Returns whether the slot counts toward the update's parallelism limit. A slot counts until its new task
/// has been running for `delay`.
fn is_in_flight(draft: &mut Draft<'_>, service: &Service, slot: &Slot, delay: Duration) -> bool {
    let Some(current) = slot.current().filter(|task| task.spec_version == service.spec_version) else {
        return false;
    };
    if slot.earlier().iter().all(|task| task.spec_version == service.spec_version) {
        return false;
    }
    if updated(service, slot).any(|task| task.status.state.is_terminal() || fails_health_check(service, task))
    {
        return false;
    }
    current.status.state < TaskState::Running || !draft.passed(current.running_at, delay)
}
