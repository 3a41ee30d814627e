//! The allowance: a task gets no node while the tasks of its owner hold all of the quota.
//!
//! There is one exception. A task that replaces another one in its slot takes over that one's part of the quota, so both may be
//! there for a while. Otherwise a full quota would stop each update and each drain. This is granted to one slot of a service at a
//! time, and to all whose nodes do not answer.

use super::node_cache::NodeCache;
use super::successor::{Slot, slot_of};
use super::{PendingStatus, wait};
use crate::amounts::{Amounts, Resource};
use crate::draft::Draft;
use crate::index::{holds_resources, is_live, is_placed};
use crate::quota::Quota;
use crate::state::{State, upgrade};
use crate::table::Handle;
use gantry_model::task::{PendingCause, Task, TaskState};
use std::collections::BTreeMap;

/// The message in the status of a task that waits for its quota.
const MESSAGE: &str = "pending quota";

/// Whether a task waits for its quota. Stopping others on a node would not help it.
pub fn waits_for_quota(task: &Task) -> bool {
    task.status.state == TaskState::Pending
        && (task.status.pending_cause.is_some_and(PendingCause::is_quota)
            || upgrade::waits_for_quota(&task.status))
}

/// What the quota says to the tasks of one template. `None`: there is no quota.
pub struct QuotaCheck(Option<QuotaState>);

struct QuotaState {
    quota: Quota,
    cost: Amounts,
    /// They are looked up when the quota is full.
    slots: Option<Slots>,
}

/// The tasks that the slots of a service have.
struct Slots {
    /// Their cost, and whether their node answers.
    held: BTreeMap<Slot, (Amounts, bool)>,
    /// Whether a slot has two already.
    is_doubled: bool,
    /// The last task that was allowed to be the second. Perhaps it has found no node.
    second: Option<Handle>,
}

impl QuotaCheck {
    /// The allowance for tasks like this one.
    pub fn for_task(state: &State, task: &Task) -> Self {
        let quota = state.indexes.accounts.quotas().get(&task.spec.owner);
        Self(quota.map(|quota| QuotaState { quota: *quota, cost: Amounts::cost(&task.spec), slots: None }))
    }

    /// Whether a task may have a node. If not, its status says why.
    pub fn admits(&mut self, draft: &mut Draft<'_>, field: &NodeCache, handle: Handle) -> bool {
        let (Some(terms), Some(ledger)) = (&mut self.0, &field.ledger) else { return true };
        let Some(task) = draft.state.tasks.at(handle) else { return true };
        let (owner, cost) = (&task.spec.owner, terms.cost);
        let used = ledger.used(&draft.state, owner);
        let Some((resource, limit)) = terms.quota.exceeded(used, Amounts::default(), cost) else {
            return true;
        };
        if task.work.is_none() && terms.replaces(&draft.state, handle, task, used) {
            return true;
        }
        let stored_limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let cause = Some(match resource {
            Resource::Cpu => PendingCause::CpuQuota(stored_limit),
            Resource::Memory => PendingCause::MemoryQuota(stored_limit),
            Resource::Storage => PendingCause::StorageQuota(stored_limit),
        });
        // The use changes all the time. That must not write all waiting tasks again.
        if task.status.pending_cause != cause {
            let key = resource.key();
            let [limit, cost, used] =
                [limit, cost[resource], used[resource]].map(|amount| resource.show(amount));
            let reason = format!(
                "the quota of {owner} for {key} is {limit}: the task asks for {cost}, and others held {used}"
            );
            let waiting =
                PendingStatus { state: TaskState::Pending, message: MESSAGE, reason: &reason, cause };
            wait(draft, handle, waiting, Vec::new());
        }
        false
    }
}

impl QuotaState {
    /// Whether a task fits into the quota in place of the one in its slot.
    fn replaces(&mut self, state: &State, handle: Handle, task: &Task, used: Amounts) -> bool {
        let slots = self.slots.get_or_insert_with(|| Slots::for_task(state, task));
        slots.is_doubled |=
            slots.second.take().and_then(|second| state.tasks.at(second)).is_some_and(|t| is_placed(t));
        let Some(&(old, answers)) = slots.held.get(&slot_of(task)) else { return false };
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
            if !holds_resources(other) || other.work.is_some() || other.spec.owner != task.spec.owner {
                continue;
            }
            let (slot, cost) = (slot_of(other), Amounts::cost(&other.spec));
            if !state.indexes.silent.contains(&other.node_id) {
                slots.is_doubled |= slots.held.insert(slot, (cost, true)).is_some_and(|(_, answers)| answers);
            } else if is_live(other) {
                slots.held.entry(slot).or_insert((cost, false));
            }
        }
        slots
    }
}
