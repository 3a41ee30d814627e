//! Replicated services: a fixed number of identical slots.

use super::slot::{Occupancy, Slot, Start, fill, reconcile, slots_of};
use super::update;
use crate::constraint::Constraints;
use crate::draft::Draft;
use crate::status::is_up_to_date;
use gantry_model::id::NodeId;
use gantry_model::service::Service;
use gantry_model::task::{SlotKey, TaskState};
use gantry_resources::footprint::Footprint;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Reconciles a replicated service to `replicas` tasks.
pub fn replicated(draft: &mut Draft<'_>, service: &Service, replicas: u64, constraints: &Constraints) {
    let before = draft.edits();
    let slots = slots_of(draft, &service.id);
    if service.lifecycle().is_compose() && service.spec.is_stopped() {
        // Keep the stopped containers for their logs, and do not let an update replace them.
        slots.values().flat_map(Slot::tasks).for_each(|task| draft.desire(task, TaskState::Shutdown));
        return update::advance(draft, service, &BTreeMap::new());
    }
    scale(draft, service, replicas, constraints, &slots);
    // Newly created tasks already use the new template, so they cannot make an update necessary.
    if draft.edits() == before || !update::concerns(draft, service, &slots) {
        update::advance(draft, service, &slots);
    } else {
        let slots = slots_of(draft, &service.id);
        update::advance(draft, service, &slots);
    }
}

/// Reconciles each of `slots`, and adds or removes slots until there are `replicas`.
pub fn scale(
    draft: &mut Draft<'_>,
    service: &Service,
    replicas: u64,
    constraints: &Constraints,
    slots: &BTreeMap<SlotKey, Slot>,
) {
    let wanted = usize::try_from(replicas).unwrap_or(usize::MAX);
    // A service may be restarted with fewer replicas than before.
    for (_, slot) in slots.range(SlotKey::Replica(replicas.saturating_add(1))..) {
        if slot.tasks().iter().all(|task| task.spec_version < service.start_version) {
            slot.tasks().iter().for_each(|task| draft.desire(task, TaskState::Remove));
        }
    }
    let (occupied, vacant): (Vec<_>, Vec<_>) =
        slots.iter().partition(|(_, slot)| slot.occupancy(service) != Occupancy::Vacant);
    // Reconcile the remaining slots too: after rolling back an update that also scaled up, some hold an old
    // task that must keep running.
    let removed = remove_slots(draft, service, &occupied, occupied.len().saturating_sub(wanted));
    for (key, slot) in occupied.iter().filter(|(key, _)| !removed.contains(key)) {
        reconcile(draft, service, constraints, key, slot);
    }
    let vacant: BTreeMap<_, _> = vacant.into_iter().collect();
    add_slots(draft, service, slots, &vacant, wanted.saturating_sub(occupied.len()));
}

fn add_slots(
    draft: &mut Draft<'_>,
    service: &Service,
    slots: &BTreeMap<SlotKey, Slot>,
    vacant: &BTreeMap<&SlotKey, &Slot>,
    count: usize,
) {
    let mut numbers = 1u64..;
    for _ in 0..count {
        let free = numbers
            .by_ref()
            .map(SlotKey::Replica)
            .find(|key| vacant.contains_key(key) || !slots.contains_key(key));
        let Some(key) = free else { return };
        let slot = vacant.get(&key).copied();
        // A stopping task may still be running in this slot.
        let start = if slot.is_some_and(Slot::may_run) { Start::AfterOthers } else { Start::Now };
        fill(draft, service, &key, slot, start);
    }
}

/// Removes `count` slots and returns their keys.
///
/// Slots are removed in this order:
///
/// 1. Slots that are not running.
/// 2. Slots on reserve nodes.
/// 3. Slots with an outdated template.
/// 4. Slots on the most crowded nodes.
/// 5. Slots with the highest numbers.
///
/// If the service has volumes, only the slot number counts, so that the same replicas and their data remain
/// after failures or after scaling to zero.
fn remove_slots<'s>(
    draft: &mut Draft<'_>,
    service: &Service,
    occupied: &[(&'s SlotKey, &Slot)],
    count: usize,
) -> BTreeSet<&'s SlotKey> {
    if count == 0 {
        return BTreeSet::new();
    }
    let has_volumes = Footprint::from_service(service).has_local_data();
    let mut on_node: HashMap<&NodeId, usize> = HashMap::new();
    let mut ranked = Vec::with_capacity(occupied.len());
    for (key, slot) in occupied {
        let mut all_running = slot.tasks().iter().filter(|task| task.status.state == TaskState::Running);
        let stale = !all_running.clone().any(|task| is_up_to_date(service, task));
        let running = all_running.next_back();
        let rank = running.map(|task| {
            let place = on_node.entry(&task.node_id).or_default();
            *place += 1;
            *place
        });
        let node = running.and_then(|task| draft.state.node(&task.node_id));
        let in_reserve = node.is_some_and(|node| node.is_reserve());
        let order = (!has_volumes).then_some((rank.is_none(), in_reserve, stale, rank));
        ranked.push(((order, *key), *slot));
    }
    ranked.sort_unstable_by(|a, b| b.0.cmp(&a.0));
    ranked.truncate(count);
    for task in ranked.iter().flat_map(|(_, slot)| slot.tasks()) {
        draft.desire(task, TaskState::Remove);
    }
    ranked.into_iter().map(|((.., key), _)| key).collect()
}
