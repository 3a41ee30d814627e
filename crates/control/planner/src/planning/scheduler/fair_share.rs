//! Fair sharing: when several owners have pending tasks, the owner with the smallest share schedules next.
//!
//! In each turn, an owner places `max(1, n / 8)` tasks, where `n` is the number that it has already placed in
//! this plan. Turns grow because each one costs a scan of the nodes. The divisor bounds how far one owner can
//! get ahead of the others.

use super::node_cache::NodeCache;
use super::preempt::Claims;
use super::{Group, reclaim, serve};
use crate::amounts::Amounts;
use crate::draft::Draft;
use crate::table::Handle;
use gantry_model::id::ServiceId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Determines how many tasks an owner may place in one turn. The number of tasks that the owner has already
/// placed is divided by this value.
const TURN_SIZE_DIVISOR: usize = 8;

/// Schedules all groups, services before jobs. `groups` must be sorted by priority.
pub fn take(draft: &mut Draft<'_>, field: &mut NodeCache, groups: Vec<(ServiceId, Group)>) {
    let waiting: Vec<Vec<Handle>> = groups.iter().map(|(_, group)| group.all().collect()).collect();
    let is_job = |(_, group): &(ServiceId, Group)| group.first(draft).is_some_and(|task| task.is_in_run());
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

/// One owner's groups of pending tasks.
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
