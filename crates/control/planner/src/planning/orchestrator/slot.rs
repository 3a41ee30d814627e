//! A slot is the sequence of tasks that have run as one replica of a service. A global service has one slot
//! per node. The newest task in a slot is the *current* task. Any older task that is still running is being
//! replaced.

use super::restart::{self, Verdict};
use super::{container, update};
use crate::change::Change;
use crate::constraint::Constraints;
use crate::draft::{Draft, new_task};
use crate::eligibility::{Eligibility, Fitness, eligibility, fitness, is_lost};
use crate::ids::Ids;
use crate::index::{is_live, is_placed, wanted};
use crate::live_migration::arrives;
use crate::state::State;
use crate::status::is_up_to_date;
use crate::volume;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::node::Availability;
use gantry_model::service::{FailureAction, Service};
use gantry_model::task::{FirstStart, PendingCause, SlotKey, Task, TaskState};
use gantry_resources::footprint::Footprint;
use gantry_resources::rebalance::{self, Rebalance};
use jiff::Timestamp;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// If no other node can run the replacement for a task on a drained node, how long the old task keeps
/// running.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The tasks in a slot, normally sorted oldest first. The last task is the current task. If an old task kept
/// running through a failed or reverted update, that task is moved to the end and becomes the current task
/// again.
#[derive(Debug, Clone, Default)]
pub struct Slot {
    /// The slot's tasks. A `SmallVec` avoids a heap allocation in the common case of a single task. The
    /// saving matters because planning visits every slot of a service.
    tasks: SmallVec<Arc<Task>, 1>,
}

/// Whether a slot needs a new task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occupancy {
    /// A task is running or about to run.
    Live,
    /// The task has terminated and will not be restarted.
    Done,
    /// The slot needs a new task.
    Vacant,
}

impl Slot {
    /// Returns the newest task, or the one that survived a reverted update.
    pub fn current(&self) -> Option<&Arc<Task>> {
        self.tasks.last()
    }

    /// Returns all tasks except the current one.
    pub fn earlier(&self) -> &[Arc<Task>] {
        self.tasks.split_last().map_or(&[], |(_, earlier)| earlier)
    }

    /// Returns all tasks, with the current one last.
    pub fn tasks(&self) -> &[Arc<Task>] {
        &self.tasks
    }

    /// Sorts the tasks oldest first. If a rolled-back update left an old task running and the newer tasks are
    /// stopping, the old task goes last and becomes the current task.
    fn order(&mut self, service: Option<&Service>) {
        self.tasks.sort_unstable_by(|a, b| (&a.created_at, &a.id).cmp(&(&b.created_at, &b.id)));
        let is_over = |place: &usize| !self.tasks[place + 1..].iter().any(|task| wanted(task));
        let returned = service.and_then(|service| self.returned(service)).filter(is_over);
        // The successors were abandoned and must not count as current if their spec is deployed again.
        let left = || {
            let place = self.tasks.iter().rposition(|task| wanted(task))?;
            (self.tasks[place].status.state == TaskState::Running).then_some(place)
        };
        if let Some(place) = returned.or_else(left) {
            self.tasks[place..].rotate_left(1);
        }
    }

    /// Returns the index of the old task to keep after a start-first update is rolled back. That task is
    /// still running and matches the current spec, while all newer tasks in the slot have a different
    /// template.
    fn returned(&self, service: &Service) -> Option<usize> {
        let (newest, earlier) = self.tasks.split_last()?;
        let serves = |task: &Arc<Task>| wanted(task) && task.status.state == TaskState::Running;
        let place = earlier.iter().rposition(serves)?;
        let successors = || earlier[place + 1..].iter().chain([newest]);
        (is_up_to_date(service, &earlier[place]) && !successors().any(|task| is_up_to_date(service, task)))
            .then_some(place)
    }

    /// Returns whether any container in the slot may still be running, including stopping ones.
    pub fn may_run(&self) -> bool {
        self.tasks.iter().any(|task| is_placed(task) && !task.status.state.is_terminal())
    }

    /// Determines whether the slot needs a new task.
    pub fn occupancy(&self, service: &Service) -> Occupancy {
        match self.current() {
            _ if self.tasks.iter().any(|task| is_live(task)) => Occupancy::Live,
            Some(current) if current.is_stopped_by_user() && !service.has_stopped(current) => Occupancy::Done,
            Some(current) if current.status.state.is_terminal() => match restart::verdict(service, self) {
                Verdict::Done => Occupancy::Done,
                // The task has terminated, and its replacement is about to be created.
                Verdict::After(_) if wanted(current) => Occupancy::Live,
                Verdict::After(_) => Occupancy::Vacant,
            },
            _ => Occupancy::Vacant,
        }
    }
}

/// Groups a service's tasks into slots, excluding tasks marked for removal, live migration targets and job
/// run tasks.
pub fn slots_of(draft: &Draft<'_>, service: &ServiceId) -> BTreeMap<SlotKey, Slot> {
    group(draft.state.tasks_of_service(service), draft.state.service(service).map(AsRef::as_ref))
}

/// Returns the slots of one version of a staged update. `version` is either the service itself, which stands
/// for the candidate, or the result of [`crate::staging::stable_service`].
pub fn slots_of_version(draft: &Draft<'_>, version: &Service) -> BTreeMap<SlotKey, Slot> {
    let oldest = if version.staged_update.is_some() { version.spec_version } else { 0 };
    let belongs = |task: &&Arc<Task>| (oldest..=version.spec_version).contains(&task.spec_version);
    group(draft.state.tasks_of_service(&version.id).filter(belongs), Some(version))
}

fn group<'t>(
    tasks: impl Iterator<Item = &'t Arc<Task>>,
    service: Option<&Service>,
) -> BTreeMap<SlotKey, Slot> {
    let counts =
        |task: &&Arc<Task>| task.desired_state < TaskState::Remove && !task.is_in_run() && !arrives(task);
    let mut tasks: Vec<_> = tasks.filter(counts).map(|task| (task.slot_key(), task)).collect();
    tasks.sort_by(|a, b| a.0.cmp(&b.0));
    let slot = |same: &[(SlotKey, &Arc<Task>)]| {
        let mut slot = Slot { tasks: same.iter().map(|(_, task)| Arc::clone(task)).collect() };
        slot.order(service);
        (same[0].0.clone(), slot)
    };
    tasks.chunk_by(|a, b| a.0 == b.0).map(slot).collect()
}

/// Returns the target state of a service's tasks: `Complete` for jobs, otherwise `Running`.
pub fn goal(service: &Service) -> TaskState {
    if service.spec.mode.is_job() { TaskState::Complete } else { TaskState::Running }
}

/// Creates a task in a slot.
pub fn fill(draft: &mut Draft<'_>, service: &Service, key: &SlotKey, slot: Option<&Slot>, start: Start) {
    let newest = slot.and_then(|slot| slot.tasks().iter().filter_map(|task| task.created_at).max());
    // A slot's tasks are ordered by creation time, which must be monotonic even if the leader's clock moves
    // backward.
    let created = match newest.filter(|newest| *newest >= draft.now) {
        Some(newest) => newest.after(Duration::from_nanos(1)),
        None => draft.now,
    };
    let (slot_number, node_id) = match key {
        SlotKey::Replica(number) => (*number, NodeId::default()),
        SlotKey::Node(node) => (0, node.clone()),
    };
    let goal = goal(service);
    let is_gated = !service.members.is_empty() || service.holder(slot_number).is_some();
    let (desired_state, start_after) = match start {
        Start::Now if !service.spec.task_template.singleton && !is_gated => (goal, None),
        Start::Now | Start::AfterOthers => (TaskState::Ready, None),
        Start::After(delay) => (TaskState::Ready, Some(draft.now.after(delay))),
    };
    // A restart, possibly days later, does not belong to the original request's trace.
    let is_first =
        slot.is_none_or(|slot| slot.tasks().iter().all(|task| task.spec_version != service.spec_version));
    let task = Task {
        created_at: Some(created),
        slot: slot_number,
        node_id,
        desired_state,
        start_after,
        restart_count: slot.map_or(0, |slot| restart::restart_count(service, slot)),
        is_update: is_first && slot.is_some_and(|slot| !slot.tasks().is_empty()),
        first_start: first_start(service, slot),
        inherited_container: slot.and_then(|slot| container::inherited(draft, service, slot.tasks())),
        trace: if is_first { service.trace.clone() } else { String::new() },
        ..new_task(draft, service)
    };
    draft.put_task(task);
}

/// Returns the changes that start the replicas that are not running, and leave the others alone.
pub fn start_stopped(state: &State, service: &Service, now: Timestamp, ids: &mut Ids) -> Vec<Change> {
    let mut draft = Draft::new(state, now, ids);
    for (key, slot) in slots_of(&draft, &service.id) {
        let is_stopped =
            |task: &&Arc<Task>| task.is_stopped_by_user() || slot.occupancy(service) == Occupancy::Done;
        if let Some(current) = slot.current().filter(is_stopped).filter(|it| can_refill(state, service, it)) {
            draft.desire(current, TaskState::Shutdown);
            fill(&mut draft, service, &key, Some(&slot), Start::AfterOthers);
        }
    }
    draft.finish().changes
}

/// Returns whether a task's slot can get another task. A global service's cannot on a node that accepts none.
pub fn can_refill(state: &State, service: &Service, task: &Task) -> bool {
    let SlotKey::Node(node) = task.slot_key() else { return true };
    let constraints = Constraints::from_placement(&service.spec.task_template.placement).ok();
    let node = state.node(&node).zip(constraints);
    node.is_some_and(|(node, constraints)| eligibility(node, service, &constraints) == Eligibility::Open)
}

/// Returns why a slot's next task must not be stopped for being unhealthy while it starts.
fn first_start(service: &Service, slot: Option<&Slot>) -> Option<FirstStart> {
    if service.lifecycle().is_compose() {
        return None;
    }
    let healthy = slot.and_then(|slot| slot.tasks().iter().rfind(|task| task.running_at.is_some()));
    let Some(old) = healthy else { return Some(FirstStart::NewData) };
    let [old, new] = [&*old.spec, &service.spec.task_template].map(|spec| spec.container_spec.as_ref());
    let reason = match (old?, new?) {
        (old, new) if (&old.image, &old.image_id) != (&new.image, &new.image_id) => FirstStart::NewImage,
        (old, new) if old.mounts != new.mounts => FirstStart::NewData,
        _ => return None,
    };
    match update::config_of(service).failure_action() {
        FailureAction::Pause => Some(reason),
        // An update that does not pause would leave every replica unhealthy.
        FailureAction::Continue => Footprint::from_service(service).writes_data().then_some(reason),
        // Swarm rolls back only if the user has asked for that.
        FailureAction::Rollback => None,
    }
}

/// When a new task may start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// Immediately, alongside other tasks in the slot.
    Now,
    /// As soon as no other task in the slot is running.
    AfterOthers,
    /// Like `AfterOthers`, but no sooner than this delay.
    After(Duration),
}

/// Reconciles one slot. If the current task has terminated or must leave its node, creates a replacement.
/// Once a replacement is running, stops the older tasks in the slot.
pub fn reconcile(
    draft: &mut Draft<'_>,
    service: &Service,
    constraints: &Constraints,
    key: &SlotKey,
    slot: &Slot,
) {
    if let Some(place) = slot.returned(service) {
        // The old task keeps running, so there is nothing to start.
        for successor in slot.tasks[place + 1..].iter().filter(|task| wanted(task)) {
            draft.desire(successor, TaskState::Shutdown);
        }
        return;
    }
    let Some(current) = slot.current() else { return };
    if let Some(place) = regained(draft, service, constraints, slot) {
        // Remove the replacements entirely, so that the outage leaves no task history.
        for replacement in slot.tasks[place + 1..].iter().filter(|task| is_live(task)) {
            draft.desire(replacement, TaskState::Remove);
        }
        return;
    }
    for outgoing in slot.earlier().iter().filter(|task| wanted(task)) {
        if is_superfluous(draft, service, outgoing, current) {
            draft.desire(outgoing, TaskState::Shutdown);
        }
    }
    if current.status.state.is_terminal() {
        after_end(draft, service, key, slot, current);
        return;
    }
    if !wanted(current) {
        return;
    }
    match task_fitness(draft, current, constraints) {
        Fitness::Fit => {}
        unfit if !is_replaceable(draft, current, unfit) => {}
        unfit => {
            // A running task keeps serving until its replacement runs. Stop it now only if it has not started
            // or its volume was rebound.
            if current.status.state != TaskState::Running || volume::is_displaced(&draft.state, current) {
                draft.desire(current, TaskState::Shutdown);
            }
            // If a lost node returns and is also assigned the new task, the old container must stop first
            // because both may write to the same volume.
            let waits = unfit == Fitness::Lost || update::is_exclusive(service);
            let start = if waits { Start::AfterOthers } else { Start::Now };
            fill(draft, service, key, Some(slot), start);
        }
    }
}

/// Returns whether a task that must leave its node may be replaced. A task is not replaced if a user stopped
/// the task, if its work may run only once, or if it can still finish one-off work. As an exception, a task
/// whose volume is bound to another node can always be replaced.
fn is_replaceable(draft: &Draft<'_>, task: &Task, unfit: Fitness) -> bool {
    let stays = task.is_stopped_by_user()
        || restart::runs_at_most_once(task)
        || unfit == Fitness::Unwanted && restart::finishes_in_place(task);
    !stays || volume::is_displaced(&draft.state, task)
}

/// Returns whether a task can stay on its node, as determined by [`fitness`]. If the task could stay but its
/// volume is bound to another node, returns `Unwanted` instead.
fn task_fitness(draft: &mut Draft<'_>, task: &Task, constraints: &Constraints) -> Fitness {
    match fitness(draft, task, constraints) {
        Fitness::Fit if is_placed(task) && volume::is_displaced(&draft.state, task) => Fitness::Unwanted,
        other => other,
    }
}

/// If a running task's node recovered before the replacement task started, returns the index of the running
/// task, which no longer needs replacing. The first plan after the recovery detects this case, so the
/// replacement is never scheduled alongside the old task. A replacement that a rebalance has made stays.
fn regained(
    draft: &mut Draft<'_>,
    service: &Service,
    constraints: &Constraints,
    slot: &Slot,
) -> Option<usize> {
    let (replacement, earlier) = slot.tasks.split_last()?;
    let place = earlier.iter().rposition(|task| wanted(task) && task.status.state == TaskState::Running)?;
    let moving = draft.state.resources().get::<Rebalance>(rebalance::NAME);
    let stays = replacement.status.state < TaskState::Running
        && moving.and_then(|it| it.status.current.as_ref()).is_none_or(|it| it.new != replacement.id)
        && update::is_as_wanted(draft, service, &earlier[place])
        && task_fitness(draft, &earlier[place], constraints) == Fitness::Fit;
    stays.then_some(place)
}

fn is_superfluous(draft: &mut Draft<'_>, service: &Service, outgoing: &Task, current: &Task) -> bool {
    if outgoing.status.state != TaskState::Running || volume::is_displaced(&draft.state, outgoing) {
        return true;
    }
    // The new version is a one-off task that has already completed.
    if current.status.state == TaskState::Complete && restart::has_finished(current) {
        return true;
    }
    let is_lost = is_lost(draft, &outgoing.node_id);
    if current.status.state == TaskState::Running && !is_lost {
        // Keep the old version through the monitor period, so that it is still serving if the new one fails.
        return update::monitor_period(service)
            .is_none_or(|monitor| draft.passed(current.running_at, monitor));
    }
    // A task on a lost node can still be kept until a replacement has started.
    let is_replaced = is_lost && current.status.state >= TaskState::Running;
    if is_replaced || update::makes_way(draft, service, outgoing, current) {
        return true;
    }
    let drained =
        draft.state.node(&outgoing.node_id).is_some_and(|node| node.availability() == Availability::Drain);
    let stuck = current.status.state == TaskState::Pending && !current.status.err.is_empty();
    // A task bound to a volume on this node will never be scheduled elsewhere, so do not wait.
    let is_bound = current.status.pending_cause == Some(PendingCause::Volume);
    drained && stuck && (is_bound || draft.passed(current.created_at, DRAIN_TIMEOUT))
}

/// Applies the restart policy to a slot whose current task has terminated.
pub fn after_end(draft: &mut Draft<'_>, service: &Service, key: &SlotKey, slot: &Slot, current: &Arc<Task>) {
    let was_wanted = wanted(current);
    match restart::verdict(service, slot) {
        Verdict::Done => draft.desire(current, TaskState::Shutdown),
        // The task failed during its restart delay, for example on an image pull. Wait out the delay, or a
        // bad spec would create tasks in a tight loop.
        Verdict::After(_) if was_wanted && !draft.passed(current.start_after, Duration::ZERO) => {}
        Verdict::After(delay) if was_wanted => {
            draft.desire(current, TaskState::Shutdown);
            let start = if delay.is_zero() { Start::AfterOthers } else { Start::After(delay) };
            // If an older task is still serving, the replacement does not wait for it to exit.
            let serves =
                slot.earlier().iter().any(|task| is_live(task) && !update::is_in_the_way(service, task));
            fill(draft, service, key, Some(slot), if serves && delay.is_zero() { Start::Now } else { start });
        }
        Verdict::After(_) => {}
    }
}
