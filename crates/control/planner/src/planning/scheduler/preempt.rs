//! Priority preemption. If a job does not fit on any node, the scheduler stops tasks of lower-priority jobs
//! with the same owner. Those tasks restart when capacity frees up. Services are never preempted.

use super::filter::{Filter, NodeWithLoad, Requirements};
use super::node_cache::NodeCache;
use crate::draft::Draft;
use crate::index::{holds_resources, is_live};
use crate::state::State;
use crate::table::Handle;
use crate::volume::required_node;
use gantry_model::id::NodeId;
use gantry_model::node::Node;
use gantry_model::task::{PendingCause, Task, TaskState};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// Capacity being freed by preemption during one plan.
#[derive(Default)]
pub struct Claims {
    /// Nano-CPUs and memory bytes earmarked for pending tasks, by node.
    nominated: BTreeMap<NodeId, (i64, i64)>,
    /// The pending tasks that have a nominated node.
    tasks: HashSet<Handle>,
    /// For each owner, the priority and name of the most urgent job that is preempting other jobs.
    first: BTreeMap<String, (i32, String)>,
}

/// Returns the CPU and memory that a task adds to its node's load.
fn reserved(task: &Task) -> (i64, i64) {
    task.spec
        .reserved()
        .filter(|_| !task.is_on_reservation())
        .map_or((0, 0), |has| (has.nano_cpus, has.memory_bytes))
}

/// Returns a task's priority. Service tasks outrank all jobs.
pub fn priority(task: &Task) -> i32 {
    task.work.as_ref().map_or(i32::MAX, |work| work.priority)
}

/// Returns whether preempting other tasks might free the capacity that a pending task needs. Returns `false`
/// for a handover successor, because a successor can run only on its predecessor's node.
pub fn lacks_capacity(task: &Task) -> bool {
    task.status.state == TaskState::Pending
        && task.status.pending_cause == Some(PendingCause::NoNode)
        && task.spec.handover.is_empty()
        && reserved(task) != (0, 0)
}

/// Returns whether the task's owner has lower-priority job attempts that reserve resources. Uses an index
/// instead of scanning all tasks.
fn has_lesser(state: &State, task: &Task) -> bool {
    let least =
        state.indexes.accounts.get(&task.spec.owner).and_then(|account| account.attempts.keys().next());
    least.is_some_and(|least| least.priority < priority(task))
}

impl Claims {
    /// Returns whether capacity is being freed for a task.
    pub fn has(&self, task: Handle) -> bool {
        self.tasks.contains(&task)
    }

    /// Earmarks capacity on `node` for a pending task.
    pub fn nominate(&mut self, field: &mut NodeCache, handle: Handle, task: &Task, node: &NodeId) {
        let (promised, more) = (self.nominated.entry(node.clone()).or_default(), reserved(task));
        *promised = (promised.0 + more.0, promised.1 + more.1);
        self.tasks.insert(handle);
        if let Some(ledger) = &mut field.ledger {
            ledger.add_pending(&task.spec);
        }
    }

    /// If `task` could take capacity that is being freed for a higher-priority job, returns the reason to
    /// keep `task` pending. Without this check, the preempted tasks that exit first would be rescheduled into
    /// the freed capacity while the remaining preempted tasks are still exiting.
    pub fn hold_back(&self, task: &Task) -> Option<String> {
        let (urgent, job) = self.first.get(&task.spec.owner)?;
        (priority(task) < *urgent && reserved(task) != (0, 0))
            .then(|| format!("capacity is being freed for job {job}"))
    }

    /// Frees capacity for a job's pending tasks by preempting other tasks. Chooses the nodes on which the
    /// fewest tasks must be stopped.
    pub fn free_capacity(&mut self, draft: &mut Draft<'_>, field: &mut NodeCache, tasks: &[Handle]) {
        for handle in tasks {
            let waits = |task: &&Arc<Task>| {
                lacks_capacity(task)
                    && has_lesser(&draft.state, task)
                    && field.ledger.as_ref().is_none_or(|ledger| ledger.allows(&draft.state, &task.spec))
            };
            let Some(task) = draft.state.tasks.at(*handle).filter(waits).cloned() else { continue };
            let (state, needs) = (&draft.state, Requirements::for_task(&draft.state, &task));
            let required = required_node(state, &task);
            let nodes = state.nodes().iter().filter(|node| required.as_ref().is_none_or(|id| node.id == *id));
            let is_lesser = |other: &Task| {
                priority(other) < priority(&task)
                    && other.spec.owner == task.spec.owner
                    && starts_again(state, other)
            };
            let ways = nodes
                .filter_map(|node| Some((self.victims(state, node, &needs, is_lesser)?, node.id.clone())));
            match ways.min_by_key(|(victims, node)| (victims.len(), node.clone())) {
                Some((victims, node)) => {
                    victims.iter().for_each(|victim| draft.desire(victim, TaskState::Shutdown));
                    self.nominate(field, *handle, &task, &node);
                    let first = self.first.entry(task.spec.owner.clone());
                    first.or_insert_with(|| (priority(&task), task.service_name.clone()));
                }
                // The remaining tasks have the same requirements and would fail too.
                None if required.is_none() => return,
                None => {}
            }
        }
    }

    /// Returns the tasks to stop so that `needs` fits on `node`, or `None` if preemption cannot make it fit.
    pub fn victims(
        &self,
        state: &State,
        node: &Node,
        needs: &Requirements,
        may_stop: impl Fn(&Task) -> bool,
    ) -> Option<Vec<Arc<Task>>> {
        let seen = NodeWithLoad::new(state, node);
        if !Filter::ALL.into_iter().all(|filter| filter == Filter::Resources || filter.passes(needs, seen)) {
            return None;
        }
        // Generic resources are never freed by preemption.
        if !needs.find_generic(seen) {
            return None;
        }
        let (has, promised) =
            (&node.description.resources, self.nominated.get(&node.id).copied().unwrap_or_default());
        let load = seen.load.map_or((0, 0), |load| (load.nano_cpus, load.memory_bytes));
        let mut free = (has.nano_cpus - promised.0 - load.0, has.memory_bytes - promised.1 - load.1);
        let without =
            |free: (i64, i64), other: &Task| (free.0 - reserved(other).0, free.1 - reserved(other).1);
        let holding = state.tasks_of_node(&node.id).filter(|other| holds_resources(other));
        let mut lesser: Vec<_> =
            holding.filter(|other| !is_live(other) || may_stop(other)).cloned().collect();
        free =
            lesser.iter().map(|other| reserved(other)).fold(free, |free, it| (free.0 + it.0, free.1 + it.1));
        lesser.retain(|other| is_live(other));
        if !needs.fit_into(free.0, free.1) {
            return None;
        }
        // Spare higher-priority tasks first, then the oldest.
        lesser.sort_unstable_by_key(|other| (Reverse(priority(other)), other.created_at, other.id.clone()));
        lesser.retain(|other| {
            let left = without(free, other);
            let is_spared = needs.fit_into(left.0, left.1);
            free = if is_spared { left } else { free };
            !is_spared
        });
        Some(lesser)
    }
}

/// Returns whether a task would be retried after preemption.
fn starts_again(state: &State, task: &Task) -> bool {
    state.settings(&task.service_id).valid_job().is_some_and(|job| job.failover)
}
