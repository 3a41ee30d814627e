//! Task eviction for reasons unrelated to the service's spec or the node's state.

use super::slot::{Start, fill, slots_of_version};
use crate::draft::Draft;
use crate::staging::stable_service;
use gantry_model::task::{Task, TaskState};
use std::sync::Arc;

/// Evicts a task. If the task is a replica, also creates a replacement task. The replacement uses the same
/// slot because volume names may contain the slot number. Neither the restart policy nor a running update
/// counts an eviction as a failure.
pub fn evict(draft: &mut Draft<'_>, task: &Task) {
    let service = draft.state.service(&task.service_id).map(|service| match &service.staged_update {
        Some(staged) if !service.is_candidate(task) => Arc::new(stable_service(service, staged)),
        _ => Arc::clone(service),
    });
    let slots = service.as_ref().map(|service| slots_of_version(draft, service)).unwrap_or_default();
    let key = task.slot_key();
    let slot = slots.get(&key).filter(|slot| slot.current().is_some_and(|current| current.id == task.id));
    draft.desire(task, TaskState::Shutdown);
    if let Some(service) = service
        && slot.is_some()
        && task.slot != 0
        && !task.is_stopped_by_user()
    {
        fill(draft, &service, &key, slot, Start::AfterOthers);
    }
}
