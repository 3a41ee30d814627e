//! Start gates, which hold a prepared task until its predecessor has stopped and its restart delay has
//! elapsed.

use super::slot::goal;
use super::update::is_in_the_way;
use crate::draft::Draft;
use crate::eligibility::is_lost;
use crate::index::{is_placed, wanted};
use crate::live_migration::arrives;
use gantry_model::id::ServiceId;
use gantry_model::service::Service;
use gantry_model::task::{SlotKey, Task, TaskState};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// A service's outgoing tasks that may still be running, by slot.
type StoppingTasks = HashMap<SlotKey, Vec<Arc<Task>>>;

/// Starts each gated task once its restart delay has elapsed, the older tasks in its slot have stopped and no
/// plan holds the slot.
pub fn open_gates(draft: &mut Draft<'_>) {
    let mut by_service: BTreeMap<ServiceId, Vec<Arc<Task>>> = BTreeMap::new();
    for task in draft.state.listed(Some(&draft.state.indexes.gated)).filter(|task| !arrives(task)) {
        by_service.entry(task.service_id.clone()).or_default().push(Arc::clone(task));
    }
    for (id, gated) in by_service {
        let Some(service) = draft.state.service(&id).cloned() else { continue };
        let goal = goal(&service);
        let leaving = leaving(draft, &service);
        for task in gated {
            if service.holder(task.slot).is_none()
                && time_has_come(draft, &task)
                && !slot_is_busy(draft, &task, &leaving)
                && (!task.spec.singleton || clear_slot(draft, &task))
            {
                draft.desire(&task, goal);
            }
        }
    }
}

/// If the singleton `task` is ready to start, stops the other tasks in the same slot. Returns whether all of
/// the other tasks have terminated. A task on a lost node counts as running until the node's lease expires.
fn clear_slot(draft: &mut Draft<'_>, task: &Task) -> bool {
    let may_run = |other: &&Arc<Task>| {
        other.slot_key() == task.slot_key()
            && other.desired_state > TaskState::Ready
            && !other.status.state.is_terminal()
    };
    let mut others: Vec<Arc<Task>> =
        draft.state.tasks_of_service(&task.service_id).filter(may_run).cloned().collect();
    // A task from before the service became a singleton has no lease to wait for.
    others.retain(|other| other.needs_lease() || !is_placed(other) || !is_lost(draft, &other.node_id));
    if task.status.state >= TaskState::Ready {
        others.iter().for_each(|other| draft.desire(other, TaskState::Shutdown));
    }
    others.is_empty()
}

fn leaving(draft: &Draft<'_>, service: &Service) -> StoppingTasks {
    let mut leaving = StoppingTasks::new();
    for task in draft.state.tasks_of_service(&service.id) {
        let is_to_go = !wanted(task) || is_in_the_way(service, task);
        if is_placed(task) && !task.status.state.is_terminal() && is_to_go {
            leaving.entry(task.slot_key()).or_default().push(Arc::clone(task));
        }
    }
    leaving
}

fn time_has_come(draft: &mut Draft<'_>, task: &Task) -> bool {
    let Some(start) = task.start_after else { return true };
    if start > draft.now {
        draft.wake(start);
    }
    start <= draft.now
}

/// Returns whether another container in the slot must exit before `task` can start.
///
/// Once `task` is scheduled, containers on a lost node are ignored, because their exit would never be
/// reported. Containers that may keep serving until `task` runs, as in a drain or a start-first update, are
/// also ignored.
fn slot_is_busy(draft: &mut Draft<'_>, task: &Task, leaving: &StoppingTasks) -> bool {
    // Count only older tasks. Otherwise two tasks would wait for each other forever.
    let older = |other: &&Arc<Task>| (&other.created_at, &other.id) < (&task.created_at, &task.id);
    let others = leaving.get(&task.slot_key()).map(Vec::as_slice).unwrap_or_default();
    // Both tasks of a member would run when their node returns.
    let shares_node = |other: &Task| task.member.is_some() && other.node_id == task.node_id;
    others
        .iter()
        .filter(older)
        .any(|other| !is_placed(task) || shares_node(other) || !is_lost(draft, &other.node_id))
}
