//! Stateful services: keeps one task in the slot of each member. [`super::plans`] adds, removes and updates
//! the members.
//!
//! Unlike a replica, a member is not replaced when its node is lost, because it may still be running there.

use super::slot::{Occupancy, Slot, Start, after_end, fill, slots_of};
use super::update;
use crate::draft::Draft;
use crate::index::{is_live, is_placed, wanted};
use crate::status::answers;
use crate::{member, volume};
use gantry_model::member::StartReason;
use gantry_model::plan::{Action, PlanState};
use gantry_model::service::Service;
use gantry_model::task::{SlotKey, Task, TaskState};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Reconciles the tasks of a stateful service with its members.
pub fn stateful(draft: &mut Draft<'_>, service: &Service) {
    let slots = slots_of(draft, &service.id);
    if service.spec.is_stopped() {
        slots.values().flat_map(Slot::tasks).for_each(|task| draft.desire(task, TaskState::Shutdown));
        return update::advance(draft, service, &BTreeMap::new());
    }
    for task in slots.values().flat_map(Slot::tasks).filter(|task| service.member(task.slot).is_none()) {
        draft.desire(task, TaskState::Remove);
    }
    for member in &service.members {
        let key = SlotKey::Replica(member.slot);
        reconcile(draft, service, member.slot, slots.get(&key).unwrap_or(&Slot::default()));
    }
    let mut observed = service.clone();
    member::record_tasks(&draft.state, &mut observed);
    let ready = member::ready(&draft.state, service);
    for member in &mut observed.members {
        let told = ready.get(&member.slot).and_then(|task| task.member.as_ref());
        if told.is_some_and(|told| told.start_reason == member.start_reason) {
            (member.start_reason, member.replaced_address) = (StartReason::Restart, None);
        }
    }
    if observed.members != service.members {
        draft.put_service(observed.clone());
    }
    update::advance(draft, &observed, &slots_of(draft, &service.id));
}

fn reconcile(draft: &mut Draft<'_>, service: &Service, number: u64, slot: &Slot) {
    let key = SlotKey::Replica(number);
    let live = || slot.tasks().iter().filter(|task| is_live(task));
    let active = live().rfind(|task| task.desired_state > TaskState::Ready).or_else(|| live().next_back());
    let Some(active) = active else {
        slot.earlier().iter().for_each(|task| draft.desire(task, TaskState::Shutdown));
        match slot.current() {
            Some(last) if slot.occupancy(service) != Occupancy::Vacant => {
                after_end(draft, service, &key, slot, last)
            }
            _ => fill(draft, service, &key, Some(slot), Start::AfterOthers),
        }
        return;
    };
    for other in slot.tasks().iter().filter(|task| wanted(task) && task.id != active.id) {
        if !is_live(other) {
            draft.desire(other, TaskState::Shutdown);
        } else if !is_updating(service, number) || !update::is_as_wanted(draft, service, other) {
            // The update that prepared this task has been paused or superseded.
            draft.desire(other, TaskState::Remove);
        }
    }
    if must_leave(draft, service, active) {
        recreate(draft, service, number);
    }
}

/// Returns whether a plan is updating the member in `slot`.
fn is_updating(service: &Service, slot: u64) -> bool {
    let running = service.plans.iter().filter(|plan| plan.state == PlanState::Running);
    let mut steps = running.filter_map(|plan| plan.steps.get(plan.current()?));
    service.is_updating() && steps.any(|step| step.action == Action::Update && step.slot == slot)
}

/// Returns whether to stop a member's task because its node is drained or its volume was bound elsewhere.
fn must_leave(draft: &Draft<'_>, service: &Service, task: &Task) -> bool {
    let state = &draft.state;
    let is_drained = member::is_drained(state, task)
        && answers(state, &task.node_id)
        && !task.is_stopped_by_user()
        && service.holder(task.slot).is_none()
        && member::budget_obstacle(state, service, task.slot).is_none();
    is_drained || is_placed(task) && volume::is_displaced(state, task)
}

/// Returns the tasks in one slot of a service.
pub(super) fn slot(draft: &Draft<'_>, service: &Service, number: u64) -> Slot {
    slots_of(draft, &service.id).remove(&SlotKey::Replica(number)).unwrap_or_default()
}

/// Stops the tasks in a slot, and creates a task that starts after them.
pub(super) fn recreate(draft: &mut Draft<'_>, service: &Service, number: u64) {
    let slot = slot(draft, service, number);
    let stopping: Vec<&Arc<Task>> = slot.tasks().iter().filter(|task| wanted(task)).collect();
    stopping.into_iter().for_each(|task| draft.desire(task, TaskState::Shutdown));
    fill(draft, service, &SlotKey::Replica(number), Some(&slot), Start::AfterOthers);
}
