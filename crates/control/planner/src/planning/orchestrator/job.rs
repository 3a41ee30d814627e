//! Orchestrators for the swarm job modes, whose tasks run to completion. Each spec version is one iteration
//! of the job, so updating the service starts a new iteration.

use super::global::{eligibilities, stop_elsewhere};
use super::restart::stopped_by_managers;
use super::slot::{Occupancy, Slot, Start, fill, reconcile, slots_of};
use crate::constraint::Constraints;
use crate::draft::Draft;
use crate::eligibility::Eligibility;
use crate::index::{is_live, wanted};
use gantry_model::service::Service;
use gantry_model::task::{SlotKey, TaskState};
use std::collections::BTreeMap;

/// Reconciles a replicated job toward `total` completions, with at most `concurrent` tasks at a time.
pub fn replicated_job(
    draft: &mut Draft<'_>,
    service: &Service,
    concurrent: u64,
    total: u64,
    constraints: &Constraints,
) {
    let slots = this_iteration(draft, service);
    let mut busy = 0u64;
    for (key, slot) in &slots {
        let has_completed = slot.earlier().iter().any(|task| task.status.state == TaskState::Complete);
        if let Some(needless) =
            slot.current().filter(|it| has_completed && it.status.state < TaskState::Running)
        {
            // The task on a drained node has finished before its replacement could start.
            draft.desire(needless, TaskState::Remove);
        } else if slot.occupancy(service) == Occupancy::Live {
            busy += 1;
            reconcile(draft, service, constraints, key, slot);
        } else {
            finish(draft, slot);
        }
    }
    for number in 1..=total {
        if busy >= concurrent {
            return;
        }
        let key = SlotKey::Replica(number);
        let slot = slots.get(&key);
        if slot.is_none_or(|slot| slot.occupancy(service) == Occupancy::Vacant) {
            fill(
                draft,
                service,
                &key,
                slot,
                if slot.is_some_and(Slot::may_run) { Start::AfterOthers } else { Start::Now },
            );
            busy += 1;
        }
    }
}

/// Runs one task to completion on each eligible node.
pub fn global_job(draft: &mut Draft<'_>, service: &Service, constraints: &Constraints) {
    let slots = this_iteration(draft, service);
    let places = eligibilities(draft, service, constraints);
    stop_elsewhere(draft, &slots, &places);
    for (node, _) in places.iter().filter(|(_, place)| **place == Eligibility::Open) {
        let key = SlotKey::Node(node.clone());
        match slots.get(&key) {
            Some(slot) if slot.occupancy(service) == Occupancy::Live => {
                reconcile(draft, service, constraints, &key, slot)
            }
            Some(slot) if slot.occupancy(service) == Occupancy::Done => finish(draft, slot),
            slot => fill(draft, service, &key, slot, Start::Now),
        }
    }
}

/// Removes the tasks of earlier iterations and returns the slots of the current one.
fn this_iteration(draft: &mut Draft<'_>, service: &Service) -> BTreeMap<SlotKey, Slot> {
    let old: Vec<_> = draft
        .state
        .tasks_of_service(&service.id)
        .filter(|task| task.spec_version != service.spec_version)
        .cloned()
        .collect();
    for task in old {
        draft.desire(&task, TaskState::Remove);
    }
    slots_of(draft, &service.id)
}

/// Sets the desired state of a job's failed task to `Shutdown`, to record that it will not be retried.
fn finish(draft: &mut Draft<'_>, slot: &Slot) {
    if let Some(current) = slot.current()
        && wanted(current)
        && !is_live(current)
        && !stopped_by_managers(current)
        && current.status.state != TaskState::Complete
    {
        draft.desire(current, TaskState::Shutdown);
    }
}
