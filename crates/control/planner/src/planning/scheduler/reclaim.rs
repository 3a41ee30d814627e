//! Fair-share preemption. When a task has been pending for a long time, the scheduler frees capacity by
//! stopping job attempts of owners that have a larger share.
//!
//! An owner loses capacity only if its share remains at least as large as the recipient's, which prevents
//! oscillation. Service tasks are never preempted.

use super::filter::Requirements;
use super::node_cache::NodeCache;
use super::preempt::{Claims, lacks_capacity};
use crate::amounts::Amounts;
use crate::draft::Draft;
use crate::index::yields;
use crate::state::State;
use crate::table::Handle;
use crate::team::Ledger;
use crate::volume::required_node;
use gantry_model::node::Node;
use gantry_model::task::{Task, TaskState};
use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Time that a task must be pending before the scheduler preempts job attempts for it. The delay gives short
/// job attempts time to finish without being preempted.
const RECLAIM_DELAY: Duration = Duration::from_secs(30);
/// Maximum number of tasks to reclaim capacity for in one plan.
const MAX_CLAIMS: usize = 256;

/// Returns the nodes on which preemptible attempts are stopping.
fn being_cleared(state: &State, field: &NodeCache) -> Vec<usize> {
    let is_cleared =
        |place: &usize| state.load_of(&field.nodes[*place].id).is_some_and(|load| load.leaving > 0);
    (0..field.nodes.len()).filter(is_cleared).collect()
}

/// Prevents jobs from being scheduled on nodes where preemption is in progress. If jobs could use these
/// nodes, the preempted tasks that exit first would be rescheduled there while the remaining preempted tasks
/// are still exiting.
pub fn protect(draft: &Draft<'_>, field: &mut NodeCache) {
    let has_claim = |task: &Arc<Task>| {
        lacks_capacity(task) && task.created_at.is_none_or(|at| at.after(RECLAIM_DELAY) <= draft.now)
    };
    let cleared = being_cleared(&draft.state, field);
    if !cleared.is_empty() && draft.state.unplaced().any(has_claim) {
        cleared.into_iter().for_each(|place| field.close(place));
    }
}

/// Tasks of one template that have been pending for at least `RECLAIM_DELAY`.
struct Claimants {
    tasks: VecDeque<Handle>,
    /// Current search positions in two lists: the nodes on which preemption is in progress, and all nodes.
    passed: (usize, usize),
}

/// Reclaims capacity for the tasks in `groups` that are still pending. The owner with the smallest share of
/// the cluster is served first.
pub fn reclaim(draft: &mut Draft<'_>, field: &mut NodeCache, claims: &mut Claims, groups: Vec<Vec<Handle>>) {
    let mut queues = claimants(draft, claims, groups);
    let mut order: BTreeSet<(u64, String)> =
        queues.keys().map(|owner| (field.rank(&draft.state, owner), owner.clone())).collect();
    let mut search = Search::new(&draft.state, field);
    let mut left = MAX_CLAIMS;
    while let Some((_, owner)) = order.pop_first().filter(|_| left > 0) {
        let Some(queue) = queues.get_mut(&owner) else { continue };
        let Some(mut group) = queue.pop_front() else { continue };
        let next =
            group.tasks.pop_front().and_then(|handle| Some((handle, draft.state.tasks.at(handle)?.clone())));
        if let Some((handle, task)) = next {
            let found = search.find_candidate(&draft.state, field, claims, &task, &mut group.passed);
            // If an unpinned task finds no node, the rest of its group would not either.
            if found.is_some() || required_node(&draft.state, &task).is_some() {
                queue.push_front(group);
            }
            if let Some((node, victims)) = found {
                victims.iter().for_each(|victim| draft.desire(victim, TaskState::Shutdown));
                claims.nominate(field, handle, &task, &node.id);
                left -= 1;
            }
        }
        order.insert((field.rank(&draft.state, &owner), owner));
    }
}

fn claimants(
    draft: &mut Draft<'_>,
    claims: &Claims,
    groups: Vec<Vec<Handle>>,
) -> BTreeMap<String, VecDeque<Claimants>> {
    let mut queues: BTreeMap<String, VecDeque<Claimants>> = BTreeMap::new();
    for mut tasks in groups {
        tasks.retain(|handle| {
            let task =
                draft.state.tasks.at(*handle).filter(|task| lacks_capacity(task) && !claims.has(*handle));
            task.map(|task| task.created_at).is_some_and(|since| draft.passed(since, RECLAIM_DELAY))
        });
        if let Some(first) = tasks.first().and_then(|first| draft.state.tasks.at(*first)) {
            let queue = queues.entry(first.spec.owner.clone()).or_default();
            queue.push_back(Claimants { tasks: tasks.into(), passed: (0, 0) });
        }
    }
    queues
}

/// State of the search for reclaimable capacity during one plan.
struct Search {
    /// Indexes of the nodes on which earlier plans stopped attempts.
    cleared: Vec<usize>,
    /// The largest share that any owner would still have after losing one job attempt.
    ///
    /// If placing a pending task would raise its owner's share above this value, no other owner can give up
    /// capacity for the task. The task's claim is then rejected without scanning the nodes. In a full,
    /// balanced cluster, this shortcut rejects every claim.
    richest: f64,
    in_vain: HashSet<Requirements>,
}

/// A node and the attempts to preempt on it.
type Candidate = (Arc<Node>, Vec<Arc<Task>>);

impl Search {
    fn new(state: &State, field: &NodeCache) -> Self {
        let kept = state.indexes.accounts.all().flat_map(|account| {
            let kinds = account.attempts.keys().filter(|kind| kind.yields);
            kinds.filter_map(|kind| {
                Some(field.ledger.as_ref()?.share(state, &account.owner, kind.reserved * -1))
            })
        });
        Self {
            cleared: being_cleared(state, field),
            richest: kept.fold(0.0, f64::max),
            in_vain: HashSet::new(),
        }
    }

    fn find_candidate(
        &mut self,
        state: &State,
        field: &NodeCache,
        claims: &Claims,
        task: &Task,
        passed: &mut (usize, usize),
    ) -> Option<Candidate> {
        let ledger = field.ledger.as_ref().filter(|ledger| ledger.allows(state, &task.spec))?;
        let needs = Requirements::for_task(state, task);
        let level = ledger.share(state, &task.spec.owner, Amounts::reserved(&task.spec));
        let claim = Claim { state, ledger, claims, task, needs: &needs, level };
        if let Some(node) = required_node(state, task) {
            return claim.on(state.node(&node)?);
        }
        if self.in_vain.contains(&needs) {
            return None;
        }
        // Prefer capacity that is already being freed, or every plan would stop more attempts for the same
        // task.
        let coming =
            |at: usize| claim.on(&field.nodes[self.cleared[at]]).filter(|(_, victims)| victims.is_empty());
        // With host ports or a replica limit, a node may not fit a second task, so move past it.
        let step = usize::from(needs.max_replicas > 0 || needs.has_ports());
        let found = first_from(&mut passed.0, self.cleared.len(), step, coming).or_else(|| {
            let nodes = if self.richest >= level { field.nodes.len() } else { 0 };
            first_from(&mut passed.1, nodes, step, |place| claim.on(&field.nodes[place]))
        });
        if found.is_none() {
            self.in_vain.insert(needs);
        }
        found
    }
}

/// Searches the indexes `position..end` and returns the first candidate that `way` yields. On success, moves
/// `position` to the matching index plus `step`.
fn first_from(
    position: &mut usize,
    end: usize,
    step: usize,
    way: impl Fn(usize) -> Option<Candidate>,
) -> Option<Candidate> {
    let (at, found) = (*position..end).find_map(|at| Some((at, way(at)?)))?;
    *position = at + step;
    Some(found)
}

/// One pending task's claim on other owners' capacity.
struct Claim<'c> {
    state: &'c State,
    ledger: &'c Ledger,
    claims: &'c Claims,
    task: &'c Task,
    needs: &'c Requirements,
    /// The owner's share once the task is running.
    level: f64,
}

impl Claim<'_> {
    fn can_spare(&self, owner: &str, capacity: Amounts) -> bool {
        owner != self.task.spec.owner && self.ledger.share(self.state, owner, capacity * -1) >= self.level
    }

    fn on(&self, node: &Arc<Node>) -> Option<Candidate> {
        let load = self.state.load_of(&node.id)?;
        let at_best = Amounts::of_node(node) - Amounts::new(load.nano_cpus, load.memory_bytes)
            + Amounts::new(load.yielding.0, load.yielding.1);
        if load.yielding == (0, 0) || !Amounts::reserved(&self.task.spec).fits(at_best) {
            return None;
        }
        let may_stop =
            |other: &Task| yields(other) && self.can_spare(&other.spec.owner, Amounts::reserved(&other.spec));
        let victims = self.claims.victims(self.state, node, self.needs, may_stop)?;
        let mut losses: BTreeMap<&str, Amounts> = BTreeMap::new();
        for victim in &victims {
            *losses.entry(&victim.spec.owner).or_default() += Amounts::reserved(&victim.spec);
        }
        let is_fair = losses.into_iter().all(|(owner, loss)| self.can_spare(owner, loss));
        is_fair.then(|| (Arc::clone(node), victims))
    }
}
