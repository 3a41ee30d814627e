//! Quota enforcement in the scheduler: a task stays pending while its owner's quota is exhausted.
//!
//! As an exception, a replacement task may reuse the quota held by the task that it replaces, so the two can
//! overlap. Without this exception, a full quota would block every update and drain. It applies to one slot
//! per service at a time, plus all slots on unresponsive nodes.

use super::node_cache::NodeCache;
use super::{PendingStatus, wait};
use crate::amounts::{Amounts, Resource};
use crate::draft::Draft;
use crate::index::{holds_resources, is_live, is_placed};
use crate::quota::Quota;
use crate::state::State;
use crate::table::Handle;
use gantry_model::task::{PendingCause, SlotKey, Task, TaskState};
use std::collections::BTreeMap;

/// Status message of a task that is waiting for quota.
const MESSAGE: &str = "pending quota";

/// Returns whether a task is waiting for quota, in which case freeing node capacity would not help.
pub fn waits_for_quota(task: &Task) -> bool {
    task.status.state == TaskState::Pending && task.status.pending_cause.is_some_and(PendingCause::is_quota)
}

/// Checks tasks that share a template against their owner's quota. The inner value is `None` if the owner has
/// no quota.
pub struct QuotaCheck(Option<QuotaState>);

struct QuotaState {
    quota: Quota,
    cost: Amounts,
    /// Usage by slot, loaded only when the quota is exhausted.
    slots: Option<Slots>,
}

/// Quota usage of a service's slots.
struct Slots {
    /// Each slot's usage, and whether its node is responsive.
    held: BTreeMap<SlotKey, (Amounts, bool)>,
    /// Whether some slot already has two overlapping tasks.
    is_doubled: bool,
    /// The most recent replacement task that was allowed to overlap with its predecessor. This task might
    /// still be waiting for a node.
    second: Option<Handle>,
}

impl QuotaCheck {
    /// Creates the check for tasks with the same template as `task`.
    pub fn for_task(state: &State, task: &Task) -> Self {
        let quota = state.indexes.accounts.quotas().get(&task.spec.owner);
        // A reservation already counts against the quota.
        let quota = quota.filter(|_| task.reservation().is_none());
        Self(quota.map(|quota| QuotaState { quota: *quota, cost: Amounts::cost(&task.spec), slots: None }))
    }

    /// Returns whether the quota admits a task. If not, records the reason in its status.
    pub fn admits(&mut self, draft: &mut Draft<'_>, field: &NodeCache, handle: Handle) -> bool {
        let (Some(terms), Some(ledger)) = (&mut self.0, &field.ledger) else { return true };
        let Some(task) = draft.state.tasks.at(handle) else { return true };
        let (owner, cost) = (&task.spec.owner, terms.cost);
        let used = ledger.used(&draft.state, owner);
        let Some((resource, limit)) = terms.quota.exceeded(used, Amounts::default(), cost) else {
            return true;
        };
        if !task.is_in_run() && terms.replaces(&draft.state, handle, task, used) {
            return true;
        }
        let stored_limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let cause = Some(match resource {
            Resource::Cpu => PendingCause::CpuQuota(stored_limit),
            Resource::Memory => PendingCause::MemoryQuota(stored_limit),
            Resource::Storage => PendingCause::StorageQuota(stored_limit),
        });
        // Usage changes constantly, so rewrite the status only when the cause changes.
        if task.status.pending_cause != cause {
            let key = resource.key();
            let [limit, cost, used] =
                [limit, cost[resource], used[resource]].map(|amount| resource.show(amount));
            let reason = format!(
                "quota of {owner} exceeded: {key} limit is {limit}, with {cost} requested and {used} in use"
            );
            let waiting =
                PendingStatus { state: TaskState::Pending, message: MESSAGE, reason: &reason, cause };
            wait(draft, handle, waiting, Vec::new());
        }
        false
    }
}

impl QuotaState {
    /// Returns whether `task` fits within the quota when it reuses the quota held by the old task in the same
    /// slot.
    fn replaces(&mut self, state: &State, handle: Handle, task: &Task, used: Amounts) -> bool {
        let slots = self.slots.get_or_insert_with(|| Slots::for_task(state, task));
        slots.is_doubled |=
            slots.second.take().and_then(|second| state.tasks.at(second)).is_some_and(|t| is_placed(t));
        let Some(&(old, answers)) = slots.held.get(&task.slot_key()) else { return false };
        if answers && slots.is_doubled || self.quota.exceeded(used - old, old, self.cost).is_some() {
            return false;
        }
        slots.second = answers.then_some(handle);
        true
    }
}

impl Slots {
    fn for_task(state: &State, task: &Task) -> Self {
        let mut slots = Self { held: BTreeMap::new(), is_doubled: false, second: None };
        for other in state.tasks_of_service(&task.service_id) {
            if !holds_resources(other) || other.is_in_run() || other.spec.owner != task.spec.owner {
                continue;
            }
            let (slot, cost) = (other.slot_key(), Amounts::cost(&other.spec));
            if !state.indexes.silent.contains(&other.node_id) {
                slots.is_doubled |= slots.held.insert(slot, (cost, true)).is_some_and(|(_, answers)| answers);
            } else if is_live(other) {
                slots.held.entry(slot).or_insert((cost, false));
            }
        }
        slots
    }
}
