//! Task eviction for reasons unrelated to the service's spec or the node's state.

use super::slot::{Start, by_number, fill, slots_of};
use crate::draft::Draft;
use gantry_model::task::{Task, TaskState};

/// Stops a task and replaces a replica in the same slot, since volume names may contain the slot number. An
/// eviction does not count as a failure for the restart policy or an update.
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
