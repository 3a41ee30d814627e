//! Task eviction for reasons unrelated to the service's spec or the node's state.

use super::slot::{Start, by_number, fill, slots_of};
use crate::draft::Draft;
use gantry_model::task::{Task, TaskState};

/// Evicts a task. If the task is a replica, also creates a replacement task. The replacement uses the same
/// slot because volume names may contain the slot number. Neither the restart policy nor a running update
/// counts an eviction as a failure.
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
