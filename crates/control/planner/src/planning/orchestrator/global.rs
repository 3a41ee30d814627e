//! Global services: one task on each suitable node.

use super::restart::finishes_in_place;
use super::slot::{Occupancy, Slot, Start, fill, reconcile, slots_of};
use super::update;
use crate::constraint::Constraints;
use crate::draft::Draft;
use crate::eligibility::{Eligibility, eligibility, is_lost};
use crate::index::{is_live, wanted};
use gantry_model::id::NodeId;
use gantry_model::node::{Availability, Node};
use gantry_model::service::Service;
use gantry_model::task::{SlotKey, TaskState};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns each node's eligibility for a global service.
pub fn eligibilities(
    draft: &Draft<'_>,
    service: &Service,
    constraints: &Constraints,
) -> BTreeMap<NodeId, Eligibility> {
    draft
        .state
        .nodes()
        .iter()
        .map(|node| (node.id.clone(), eligibility(node, service, constraints)))
        .collect()
}

/// Reconciles a global service to one task per eligible node.
pub fn global(draft: &mut Draft<'_>, service: &Service, constraints: &Constraints) {
    let before = draft.edits();
    let slots = slots_of(draft, &service.id);
    let mut places = eligibilities(draft, service, constraints);
    // Let one-off tasks finish on a draining node. Otherwise they would rerun when the node is reactivated.
    for task in
        slots.values().filter_map(Slot::current).filter(|task| is_live(task) && finishes_in_place(task))
    {
        let is_only_drained =
            |node: &Arc<Node>| node.availability() == Availability::Drain && constraints.met_by(node);
        if draft.state.node(&task.node_id).is_some_and(is_only_drained) {
            places.insert(task.node_id.clone(), Eligibility::Kept);
        }
    }
    stop_elsewhere(draft, &slots, &places);
    for (node, place) in &places {
        if *place != Eligibility::Open {
            continue;
        }
        let key = SlotKey::Node(node.clone());
        let slot = slots.get(&key);
        match slot.map(|slot| slot.occupancy(service)) {
            None | Some(Occupancy::Vacant) => {
                let start = if slot.is_some_and(Slot::may_run) { Start::AfterOthers } else { Start::Now };
                fill(draft, service, &key, slot, start);
            }
            Some(_) => {
                if let Some(slot) = slot {
                    reconcile(draft, service, constraints, &key, slot);
                }
            }
        }
    }
    let mut slots = if draft.edits() == before || !update::concerns(draft, service, &slots) {
        slots
    } else {
        slots_of(draft, &service.id)
    };
    // An unresponsive node cannot be updated and must not delay the others.
    slots.retain(|key, _| match key {
        SlotKey::Node(node) => matches!(places.get(node), Some(Eligibility::Open)) && !is_lost(draft, node),
        SlotKey::Replica(_) => false,
    });
    update::advance(draft, service, &slots);
}

/// Stops the tasks on ineligible nodes.
pub fn stop_elsewhere(
    draft: &mut Draft<'_>,
    slots: &BTreeMap<SlotKey, Slot>,
    places: &BTreeMap<NodeId, Eligibility>,
) {
    for (key, slot) in slots {
        let closed = match key {
            SlotKey::Node(node) => !matches!(places.get(node), Some(Eligibility::Open | Eligibility::Kept)),
            SlotKey::Replica(_) => true,
        };
        if closed {
            for task in slot.tasks().iter().filter(|task| wanted(task)) {
                draft.desire(task, TaskState::Shutdown);
            }
        }
    }
}
