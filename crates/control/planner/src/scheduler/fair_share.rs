//! Fair sharing: when several owners have pending tasks, the one with the smallest share schedules next.
//!
//! Each turn scans the nodes, so turns grow to limit the cost: an owner schedules an eighth as many tasks as
//! it already has in this plan, and at least one. This also bounds how far an owner can get ahead.

use super::node_cache::NodeCache;
use super::preempt::Claims;
use super::{Group, reclaim, serve};
use crate::amounts::Amounts;
use crate::draft::Draft;
use crate::table::Handle;
use gantry_model::id::ServiceId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// An owner's turn size is its number of placements so far divided by this value.
const TURN_SIZE_DIVISOR: usize = 8;

/// Schedules all groups, services before jobs. `groups` must be sorted by priority.
pub fn take(draft: &mut Draft<'_>, field: &mut NodeCache, groups: Vec<(ServiceId, Group)>) {
    let waiting: Vec<Vec<Handle>> = groups.iter().map(|(_, group)| group.all().collect()).collect();
    let is_job = |(_, group): &(ServiceId, Group)| group.first(draft).is_some_and(|task| task.work.is_some());
    let (jobs, mut services): (Vec<_>, Vec<_>) = groups.into_iter().partition(is_job);
    // Schedule autoscaled services last, so that they cannot take the quota freed by another service's
    // crashed task.
    services
        .sort_by_cached_key(|(id, _)| draft.state.service(id).is_some_and(|service| service.scale.is_some()));
    let mut claims = Claims::default();
    share_out(draft, field, &mut claims, services);
    reclaim::protect(draft, field);
    share_out(draft, field, &mut claims, jobs);
    reclaim::reclaim(draft, field, &mut claims, waiting);
}

/// The groups of one owner.
#[derive(Default)]
struct Queue {
    groups: VecDeque<(ServiceId, Group)>,
    placed: usize,
}

fn share_out(
    draft: &mut Draft<'_>,
    field: &mut NodeCache,
    claims: &mut Claims,
    groups: Vec<(ServiceId, Group)>,
) {
    let mut queues: BTreeMap<String, Queue> = BTreeMap::new();
    for (service, group) in groups {
        let owner = group.first(draft).map(|task| task.spec.owner.clone()).unwrap_or_default();
        queues.entry(owner).or_default().groups.push_back((service, group));
    }
    let mut order: BTreeSet<(u64, String)> =
        queues.keys().map(|owner| (field.rank(&draft.state, owner), owner.clone())).collect();
    while let Some((_, owner)) = order.pop_first() {
        let Some(queue) = queues.get_mut(&owner) else { continue };
        let Some((service, group)) = queue.groups.front_mut() else { continue };
        let takes_room =
            group.first(draft).is_some_and(|task| Amounts::reserved(&task.spec) != Amounts::default());
        let turn = if takes_room && !order.is_empty() {
            (queue.placed / TURN_SIZE_DIVISOR).max(1)
        } else {
            usize::MAX
        };
        let before = field.placements;
        serve(draft, field, claims, service, group, turn);
        queue.placed += if takes_room { field.placements - before } else { 0 };
        if group.is_empty() {
            queue.groups.pop_front();
        }
        if !queue.groups.is_empty() {
            order.insert((field.rank(&draft.state, &owner), owner));
        }
    }
}
