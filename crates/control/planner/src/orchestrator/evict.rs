//! Replaces a task for a reason that has nothing to do with its service's spec or its node.

use super::slot::{Start, by_number, fill, slots_of};
use crate::draft::Draft;
use gantry_model::task::{Task, TaskState};

/// Stops a task. A replica gets its successor in the same slot, whose number may be part of the names of its volumes.
/// This is no failure, so neither the restart policy nor an update counts it.
pub fn evict(draft: &mut Draft<'_>, task: &Task) {
    let (key, slots) = (by_number(task), slots_of(draft, &task.service_id, by_number));
    let slot = slots.get(&key).filter(|slot| slot.current().is_some_and(|current| current.id == task.id));
    draft.desire(task, TaskState::Shutdown);
    if let Some(service) = draft.state.service(&task.service_id).cloned()
        && slot.is_some()
        && task.slot != 0
        && !task.is_stopped_by_user()
    {
        fill(draft, &service, &key, slot, Start::AfterOthers);
    }
}
