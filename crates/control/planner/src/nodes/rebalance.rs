//! Moves stateless tasks to less loaded nodes, one at a time (docs/guides/maintenance.md).
//!
//! A move adds a task to the slot. The orchestrator stops the old task once the new one runs, so a service
//! never has fewer healthy tasks than before. The scheduler chooses the node, so all placement rules apply.

use crate::draft::{Draft, Plan, new_task};
use crate::index::{holds_resources, is_live, is_placed};
use crate::state::State;
use crate::status::{serves, service_status};
use crate::{Change, Ids, Object, ObjectRef, scheduler};
use gantry_model::duration;
use gantry_model::node::Node;
use gantry_model::operation_status::OperationState;
use gantry_model::service::Service;
use gantry_model::task::{Task, TaskState};
use gantry_model::time::Time;
use gantry_resources::footprint::Footprint;
use gantry_resources::rebalance::{NAME, Rebalance, RebalanceStatus, TaskMove};
use jiff::Timestamp;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// How many of a service's most loaded nodes are tried as the source of a move. Each try runs the scheduler.
const MAX_SOURCES: usize = 8;
/// How many services one plan examines.
const MAX_SERVICES: usize = 20;

/// Advances the rebalance by at most one move.
pub fn plan(state: &State, now: Timestamp, ids: &mut Ids) -> Plan {
    let rebalance = state.resources().get::<Rebalance>(NAME);
    let Some(rebalance) = rebalance.filter(|it| it.status.state == OperationState::Running) else {
        return Plan::default();
    };
    let (mut status, mut plan) = (rebalance.status.clone(), Plan::default());
    match status.current.clone() {
        Some(current) => plan = follow(state, rebalance.spec, &current, &mut status, now.into()),
        None => plan.changes.extend(begin(state, rebalance.spec, &mut status, now, ids)),
    }
    plan.changes
        .extend((status != *rebalance.status).then(|| Change::write(rebalance.raw.with_status(&status))));
    plan
}

fn begin(
    state: &State,
    spec: &Rebalance,
    status: &mut RebalanceStatus,
    now: Timestamp,
    ids: &mut Ids,
) -> Option<Change> {
    for id in spec.services.iter().skip(status.services_done).take(MAX_SERVICES) {
        if let Some(service) = state.service(id) {
            if let Some(reason) = obstacle(state, service) {
                status.skipped.insert(service.spec.name.clone(), reason);
            } else if let Some((old, new)) = next_move(state, service, status, now, ids) {
                let (from, to) = (state.hostname(&old.node_id), state.hostname(&new.node_id));
                status.message = format!("moving {}.{} from {from} to {to}", service.spec.name, old.slot);
                status.slots.insert(old.slot);
                status.current =
                    Some(TaskMove { old: old.id.clone(), new: new.id.clone(), since: now.into() });
                return Some(Change::create(Object::Task(Box::new(new))));
            }
        }
        status.services_done += 1;
        status.slots.clear();
    }
    if status.services_done >= spec.services.len() {
        (status.state, status.message) = (OperationState::Succeeded, String::new());
    }
    None
}

/// Waits until the old task has stopped, and the new one has run for the service's monitor period.
fn follow(
    state: &State,
    spec: &Rebalance,
    current: &TaskMove,
    status: &mut RebalanceStatus,
    now: Time,
) -> Plan {
    let timeout = Duration::from_secs(spec.timeout_seconds);
    let found = state.task(&current.new).and_then(|new| Some((new, state.service(&new.service_id)?)));
    // A scale-down or an update has taken over the slot.
    let is_current = |new: &Task, service: &Service| {
        new.desired_state < TaskState::Remove && new.spec_version == service.spec_version
    };
    let Some((new, service)) = found.filter(|(new, service)| is_current(new, service)) else {
        status.current = None;
        return Plan::default();
    };
    let old = state.task(&current.old).filter(|old| holds_resources(old));
    let monitor = service.spec.update_config.clone().unwrap_or_default().monitor();
    let proven_at = new.running_at.filter(|_| serves(state, new)).map(|at| at.after(monitor));
    let deadline = current.since.after(timeout + monitor);
    if old.is_none() && proven_at.is_some_and(|at| now >= at) {
        (status.current, status.moved) = (None, status.moved + 1);
        return Plan::default();
    } else if is_live(new) && now < deadline {
        let wake_at = proven_at.filter(|at| *at > now).unwrap_or(deadline);
        return Plan { changes: Vec::new(), wake_at: Some(wake_at.timestamp()) };
    }
    let reason = match new.status.err.as_str() {
        "" if is_live(new) => format!("timed out after {}", duration::format(timeout)),
        "" => "the new task has stopped".to_owned(),
        error => error.to_owned(),
    };
    status.message = format!("{} failed: {reason}", status.message);
    (status.state, status.current) = (OperationState::Failed, None);
    // If the old task still serves, it stays, and nothing replaces the new one.
    let has_old = old.is_some_and(|old| is_live(old));
    let successors = state
        .tasks_of_service(&service.id)
        .filter(|task| has_old && task.slot == new.slot && task.id != current.old && is_live(task));
    let stop = successors.map(|task| Change::Desire { task: task.id.clone(), state: TaskState::Remove });
    Plan { changes: stop.collect(), wake_at: None }
}

/// Returns why a service's tasks must stay where they are.
fn obstacle(state: &State, service: &Service) -> Option<String> {
    if let Err(obstacle) = Footprint::from_service(service).may_move() {
        return Some(obstacle.to_string());
    }
    let (spec, counts) = (&service.spec, service_status(state, service));
    let mut companions = state.persistent_services().flat_map(|it| it.spec.task_template.companions());
    let reason = if companions.any(|name| name == spec.name) {
        "another service must run next to it"
    } else if service.is_updating()
        || service.staged_update.is_some()
        || state
            .tasks_of_service(&service.id)
            .any(|it| is_live(it) && !crate::status::is_up_to_date(service, it))
    {
        "it is being updated"
    } else if !spec.is_stopped() && counts.running_tasks + counts.finished_tasks != counts.desired_tasks {
        "not all of its tasks are healthy"
    } else {
        return None;
    };
    Some(reason.to_owned())
}

/// Returns a task that would be better off elsewhere, and its replacement.
fn next_move<'s>(
    state: &'s State,
    service: &Service,
    status: &RebalanceStatus,
    now: Timestamp,
    ids: &mut Ids,
) -> Option<(&'s Task, Task)> {
    let mut by_node = BTreeMap::<_, Vec<&Task>>::new();
    for task in state.tasks_of_service(&service.id).filter(|task| serves(state, task)) {
        by_node.entry(&task.node_id).or_default().push(task);
    }
    let sources = by_node.into_iter().filter_map(|(id, tasks)| {
        let task = *tasks.iter().filter(|it| !status.slots.contains(&it.slot)).max_by_key(|it| it.slot)?;
        Some((task, state.node(id)?))
    });
    let mut sources: Vec<_> = sources.collect();
    sources.sort_by_cached_key(|(_, node)| Reverse(load(state, service, node)));
    sources.into_iter().take(MAX_SOURCES).find_map(|(old, source)| {
        let mut draft = Draft::new(state, now, ids);
        draft.delete(ObjectRef::Task(old.id.clone()));
        let without = draft.state.clone();
        // A slot's tasks are ordered by their creation time, even if the clock has moved backward.
        let created_at = Some(draft.now).max(old.created_at.map(|at| at.after(Duration::from_nanos(1))));
        let new = Task {
            slot: old.slot,
            desired_state: TaskState::Running,
            created_at,
            ..new_task(&mut draft, service)
        };
        draft.put_task(new.clone());
        scheduler::schedule(&mut draft);
        let target = state.node(&draft.state.task(&new.id).filter(|task| is_placed(task))?.node_id)?;
        (load(&without, service, target) < load(&without, service, source))
            .then(|| (old, Task { node_id: target.id.clone(), ..new }))
    })
}

/// Returns the counts by which the scheduler ranks a node for a service, most significant first.
fn load(state: &State, service: &Service, node: &Node) -> Vec<usize> {
    let own: Vec<&Node> = state
        .tasks_of_service(&service.id)
        .filter(|task| is_live(task))
        .filter_map(|task| state.node(&task.node_id).map(AsRef::as_ref))
        .collect();
    let mut counts = vec![usize::from(node.is_reserve())];
    let mut group = own.clone();
    for spread in service.spec.task_template.placement.preferences.iter().flat_map(|it| &it.spread) {
        let label = |node: &Node| match spread.spread_descriptor.split_once(".labels.") {
            Some(("engine", key)) => node.description.engine.labels.get(key).cloned(),
            other => node.spec.labels.get(other?.1).cloned(),
        };
        group.retain(|other| label(other) == label(node));
        counts.push(group.len());
    }
    counts.push(own.iter().filter(|other| other.id == node.id).count());
    counts.push(state.tasks_of_node(&node.id).filter(|task| is_live(task)).count());
    counts
}
