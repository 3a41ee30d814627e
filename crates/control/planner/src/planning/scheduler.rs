//! The scheduler, which assigns each pending task to a node or records why it cannot.
//!
//! Tasks with the same template are scheduled together. A node must pass every [`filter`]. Tasks are then
//! [`spread`] over the label values in their placement preferences, favoring nodes with the fewest tasks of
//! the service and then the fewest tasks overall. A task with a volume must run where its data is
//! ([`crate::volume`]), and a handover [`successor`] must run on its predecessor's node. A task
//! with a new image returns to its predecessor's node, which has prefetched it, if that keeps the spread. A
//! task that inherits a container returns to that container's node, unless it keeps failing there.
//!
//! A [`member`] of a stateful service returns to its node. Members are scheduled first, then the tasks of
//! other services, then jobs by priority. A job that does not fit can [`preempt`] lower-priority jobs.
//!
//! Each owner's tasks stay within its [`quota`]. Owners take turns by [`fair_share`], and can [`reclaim`]
//! capacity from owners with larger shares.

mod affinity;
mod fair_share;
mod filter;
mod generic;
mod init;
mod member;
mod neighbors;
mod node_cache;
mod order;
mod preempt;
mod quota;
mod reclaim;
mod spread;
mod successor;
mod tree;

pub use quota::waits_for_quota;

use crate::allocator::TaskNetworks;
use crate::cluster_volume::Demand;
use crate::draft::Draft;
use crate::eligibility::is_lost;
use crate::index::wanted;
use crate::lease::predecessor;
use crate::prefetch_gate::outdated;
use crate::state::State;
use crate::table::Handle;
use crate::unallocated::Unallocated;
use crate::volume::{self, Location};
use filter::{Failures, Filter, NO_NODE, NodeWithLoad, Requirements};
use gantry_model::id::{NodeId, ServiceId, TaskId};
use gantry_model::node::Node;
use gantry_model::task::{NetworkAttachment, PendingCause, Task, TaskState};
use gantry_resources::volume::Volume;
use neighbors::Neighbors;
use node_cache::NodeCache;
use preempt::{Claims, priority};
use quota::QuotaCheck;
use spread::Picker;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Status message of a scheduled task.
const ASSIGNED: &str = "scheduler assigned task to node";

/// Pending tasks that share a template.
#[derive(Default)]
struct Group {
    /// Tasks pinned to one node, such as global tasks and network attachments.
    bound: Vec<Handle>,
    free: Vec<Handle>,
}

impl Group {
    fn all(&self) -> impl Iterator<Item = Handle> {
        self.bound.iter().chain(&self.free).copied()
    }

    fn is_empty(&self) -> bool {
        self.bound.is_empty() && self.free.is_empty()
    }

    /// Returns a representative task.
    fn first<'d>(&self, draft: &'d Draft<'_>) -> Option<&'d Task> {
        draft.state.tasks.at(self.all().next()?).map(Arc::as_ref)
    }
}

/// Schedules all pending tasks.
pub fn schedule(draft: &mut Draft<'_>) {
    let mut groups: Vec<_> = groups(draft).into_iter().collect();
    if groups.is_empty() {
        return;
    }
    let mut field = NodeCache::new(draft);
    let members: Vec<_> =
        groups.extract_if(.., |((id, _), _)| draft.state.settings(id).stateful.is_some()).collect();
    for ((service, _), group) in members {
        member::place_members(draft, &mut field, &service, group);
    }
    groups.sort_by_cached_key(|(_, group)| Reverse(group.first(draft).map_or(i32::MAX, priority)));
    let groups = groups.into_iter().map(|((service, _), group)| (service, group));
    if field.ledger.is_some() {
        return fair_share::take(draft, &mut field, groups.collect());
    }
    let mut claims = Claims::default();
    for (service, mut group) in groups {
        serve(draft, &mut field, &mut claims, &service, &mut group, usize::MAX);
    }
}

/// Takes all pinned tasks and up to `turn` unpinned tasks out of `group`. Each task is either assigned to a
/// node or marked as pending.
fn serve(
    draft: &mut Draft<'_>,
    field: &mut NodeCache,
    claims: &mut Claims,
    service: &ServiceId,
    group: &mut Group,
    turn: usize,
) {
    if service.is_empty() {
        // Each attachment has its own template.
        return std::mem::take(group)
            .bound
            .iter()
            .for_each(|task| place_bound(draft, field, service, &[*task]));
    }
    let first = group.first(draft);
    let is_job = first.is_some_and(|task| task.is_in_run());
    if let Some(reason) =
        first.and_then(|task| predecessor(&draft.state, task).or_else(|| claims.hold_back(task)))
    {
        return std::mem::take(group)
            .all()
            .for_each(|task| wait(draft, task, PendingStatus::held_back(&reason), Vec::new()));
    }
    successor::place_successors(draft, field, service, group);
    let bound = std::mem::take(&mut group.bound);
    place_bound(draft, field, service, &bound);
    in_order(draft, &mut group.free);
    let (mut tried, before) = (turn.min(group.free.len()), field.placements);
    place_free(draft, field, service, &group.free[..tried]);
    if field.placements - before < tried {
        // One task did not fit, so process the rest now instead of spending more turns on them.
        place_free(draft, field, service, &group.free[tried..]);
        tried = group.free.len();
    }
    if is_job {
        claims.free_capacity(draft, field, &[&bound, &group.free[..tried]].concat());
    }
    group.free.drain(..tried);
}

fn groups(draft: &Draft<'_>) -> BTreeMap<(ServiceId, u64), Group> {
    let mut groups: BTreeMap<(ServiceId, u64), Group> = BTreeMap::new();
    let (mut last, mut run) = ((ServiceId::default(), 0), Group::default());
    for handle in draft.state.indexes.unplaced.iter() {
        let Some(task) = draft.state.tasks.at(handle) else { continue };
        // Tasks that were created together have consecutive handles, so a lookup of the group is rarely
        // needed.
        if (&task.service_id, task.spec_version) != (&last.0, last.1) {
            add(&mut groups, last, std::mem::take(&mut run));
            last = (task.service_id.clone(), task.spec_version);
        }
        if task.node_id.is_empty() { run.free.push(handle) } else { run.bound.push(handle) }
    }
    add(&mut groups, last, run);
    groups
}

fn add(groups: &mut BTreeMap<(ServiceId, u64), Group>, key: (ServiceId, u64), run: Group) {
    if !run.is_empty() {
        let group = groups.entry(key).or_default();
        group.bound.extend(run.bound);
        group.free.extend(run.free);
    }
}

/// Resolves the networks that a group's tasks join. On failure, returns the reason that addresses cannot be
/// allocated.
fn joining(draft: &Draft<'_>, service: &ServiceId, first: &Task) -> Result<TaskNetworks, Unallocated> {
    match draft.blocked(service) {
        Some(reason) => Err(reason.clone()),
        None => TaskNetworks::resolve(&draft.state, draft.state.service(service).map(Arc::as_ref), first),
    }
}

/// Picks network addresses for a task. If the task already has addresses, returns an empty list. If
/// allocation fails, records the reason in the task's status and returns `None`.
fn addressed(
    draft: &mut Draft<'_>,
    joining: &Result<TaskNetworks, Unallocated>,
    handle: Handle,
) -> Option<Vec<NetworkAttachment>> {
    let task = draft.state.tasks.at(handle)?;
    if !task.networks_attachments.is_empty() {
        return Some(Vec::new());
    }
    match joining.as_ref().map_err(Clone::clone).and_then(|joining| joining.addresses(&draft.state)) {
        Ok(attachments) => Some(attachments),
        Err(reason) => {
            let message = "pending address allocation";
            wait(
                draft,
                handle,
                PendingStatus { state: TaskState::New, message, reason: &reason.to_string(), cause: None },
                Vec::new(),
            );
            None
        }
    }
}

struct PendingStatus<'w> {
    state: TaskState,
    message: &'w str,
    reason: &'w str,
    cause: Option<PendingCause>,
}

impl<'w> PendingStatus<'w> {
    /// Builds the status for a task that must wait for other tasks to exit or start.
    fn held_back(reason: &'w str) -> Self {
        Self { state: TaskState::Pending, message: "pending task scheduling", reason, cause: None }
    }

    /// Builds the status for a task with no suitable node.
    fn for_node(reason: &'w str) -> Self {
        Self { cause: Some(PendingCause::NoNode), ..Self::held_back(reason) }
    }

    /// Builds the status for a task whose volume is unavailable.
    fn for_volume(reason: &'w str) -> Self {
        Self { cause: Some(PendingCause::Volume), ..Self::held_back(reason) }
    }
}

/// Records why a task is pending, along with any addresses allocated to it. Skips the write if nothing
/// changed.
fn wait(
    draft: &mut Draft<'_>,
    task: Handle,
    waiting: PendingStatus<'_>,
    attachments: Vec<NetworkAttachment>,
) {
    let Some(task) = draft.state.tasks.at(task) else { return };
    let state = waiting.state.max(task.status.state);
    let status = &task.status;
    let same = status.state == state && status.err == waiting.reason && status.message == waiting.message;
    if same && status.pending_cause == waiting.cause && attachments.is_empty() {
        return;
    }
    let mut task = Task::clone(task);
    if !attachments.is_empty() {
        task.networks_attachments = attachments;
    }
    task.status.state = state;
    task.status.timestamp = Some(draft.now);
    task.status.message = waiting.message.to_owned();
    task.status.err = waiting.reason.to_owned();
    task.status.pending_cause = waiting.cause;
    draft.put_task(task);
}

/// Assigns a task to a node, and claims its volumes and generic resources.
fn assign(
    draft: &mut Draft<'_>,
    handle: Handle,
    node: &Node,
    needs: &Requirements,
    attachments: Vec<NetworkAttachment>,
) {
    if !needs.generic.is_empty()
        && let Some(share) = generic::share(&needs.generic, NodeWithLoad::new(&draft.state, node))
        && let Some(task) = draft.state.tasks.at(handle)
    {
        let task = Task { assigned_generic_resources: share, ..Task::clone(task) };
        draft.put_task(task);
    }
    if !needs.volumes.is_empty()
        && let Some(task) = draft.state.tasks.at(handle)
        && let Ok(cluster_volumes) = Demand::for_task(&draft.state, task).claims_on(node)
    {
        let task = Task { cluster_volumes, ..Task::clone(task) };
        draft.put_task(task);
    }
    volume::claim(draft, handle, node);
    draft.place(handle, &node.id, attachments, ASSIGNED);
}

/// Returns whether the task's requirements depend on its slot and on the tasks placed before it.
fn is_scheduled_alone(task: &Task) -> bool {
    task.cluster_sources().next().is_some() || !task.volume_sizes().is_empty()
}

/// Schedules tasks that are pinned to a node, such as global tasks and network attachments.
fn place_bound(draft: &mut Draft<'_>, field: &mut NodeCache, service: &ServiceId, tasks: &[Handle]) {
    let Some(first) = tasks.first().and_then(|first| draft.state.tasks.at(*first)).cloned() else { return };
    if is_scheduled_alone(&first) && tasks.len() > 1 {
        return tasks.chunks(1).for_each(|task| place_bound(draft, field, service, task));
    }
    let (needs, joining) = (Requirements::for_task(&draft.state, &first), joining(draft, service, &first));
    let mut allowance = QuotaCheck::for_task(&draft.state, &first);
    drop(first);
    for &handle in tasks {
        if !init::admits(draft, handle) || !allowance.admits(draft, field, handle) {
            continue;
        }
        let Some(attachments) = addressed(draft, &joining, handle) else { continue };
        let Some(task) = draft.state.tasks.at(handle) else { continue };
        let Some(node) = draft.state.node(&task.node_id).cloned() else { continue };
        let elsewhere = match volume::locate(&draft.state, task) {
            Ok(data) => data.filter(|data| data.node.id != node.id).map(|data| {
                format!(
                    "{} is on another node, {}",
                    Volume::describe(&data.volume),
                    data.node.description.hostname
                )
            }),
            Err(reason) => Some(reason.to_string()),
        };
        if let Some(reason) = elsewhere {
            wait(draft, handle, PendingStatus::for_volume(&reason), attachments);
            continue;
        }
        let seen = NodeWithLoad::new(&draft.state, &node);
        let failed = failed_filters(&needs, seen).next();
        // An attachment cannot be rejected, because its container is already running.
        if let Some(filter) = failed.filter(|_| !service.is_empty()) {
            let mut failures = Failures::default();
            failures.count(filter, &needs, &node);
            let reason = failures.explain() + &generic::explain(&draft.state, &needs.generic, &[seen]);
            wait(draft, handle, PendingStatus::for_node(&reason), attachments);
            continue;
        }
        if field.ledger.is_some() && field.is_closed(&node.id, &needs) {
            let reason = format!("{NO_NODE} (preemption in progress on 1 node)");
            wait(draft, handle, PendingStatus::for_node(&reason), attachments);
            continue;
        }
        assign(draft, handle, &node, &needs, attachments);
        field.count(&node.id, &needs);
    }
}

/// Places tasks of one template, in the given order.
fn place_free(draft: &mut Draft<'_>, field: &mut NodeCache, service: &ServiceId, tasks: &[Handle]) {
    let Some(first) = tasks.first().and_then(|first| draft.state.tasks.at(*first)).cloned() else { return };
    if is_scheduled_alone(&first) && tasks.len() > 1 {
        return tasks.chunks(1).for_each(|task| place_free(draft, field, service, task));
    }
    let (mut needs, joining) =
        (Requirements::for_task(&draft.state, &first), joining(draft, service, &first));
    needs.forget_owner(&field.owners);
    let placement = first.spec.placement.clone();
    let prefetched = prefetched_nodes(&draft.state, service, &first);
    let mut allowance = QuotaCheck::for_task(&draft.state, &first);
    drop(first);
    let mut picker = match field.is_hopeless(&needs) {
        true => None,
        false => Some(Picker::new(draft, field, service, &placement, &needs)),
    };
    let mut explanation: Option<String> = None;
    for &handle in tasks {
        if !init::admits(draft, handle) || !allowance.admits(draft, field, handle) {
            continue;
        }
        let Some(attachments) = addressed(draft, &joining, handle) else { continue };
        let Some(task) = draft.state.tasks.at(handle) else { continue };
        let data = match volume::locate(&draft.state, task) {
            Ok(data) => data,
            Err(reason) => {
                wait(draft, handle, PendingStatus::for_volume(&reason.to_string()), attachments);
                continue;
            }
        };
        let former = prefetched.get(&task.slot).and_then(|node| field.index_of(node));
        let inherited = task.inherited_container.clone();
        let home = inherited.as_ref().and_then(|it| field.index_of(&it.node_id));
        let home = home.filter(|it| picker.as_ref().is_some_and(|picker| !picker.is_troubled(*it)));
        let mut places: Vec<usize> = match &data {
            Some(data) => field.index_of(&data.node.id).into_iter().collect(),
            None => Neighbors::for_task(&draft.state, task)
                .map(|neighbors| beside(field, &neighbors))
                .or_else(|| Some(vec![home?]))
                .or_else(|| {
                    Some(vec![former.filter(|it| {
                        picker.as_mut().is_some_and(|picker| picker.may_stay(draft, field, *it))
                    })?])
                })
                .unwrap_or_default(),
        };
        places.sort_by_key(|place| Some(*place) != home);
        if let Some(picker) = &mut picker
            && let Some(place) = picker.first_allowed(draft, field, places)
        {
            assign(draft, handle, &field.nodes[place], &needs, attachments);
            picker.placed_apart(draft, field, place);
            continue;
        }
        // The predecessor's ports and resources are about to be free.
        if inherited.is_some_and(|it| is_stopping(draft, &it.task_id)) {
            let message = "waiting for the container to stop";
            wait(draft, handle, PendingStatus { message, ..PendingStatus::held_back("") }, attachments);
            continue;
        }
        if let Some(data) = data {
            wait_for_data(draft, handle, &data, &needs, attachments);
            continue;
        }
        let choice = match &mut picker {
            Some(picker) if explanation.is_none() => picker.next(draft, field),
            _ => None,
        };
        match (choice, &mut picker) {
            (Some(place), Some(picker)) => {
                assign(draft, handle, &field.nodes[place], &needs, attachments);
                picker.placed(field, place);
            }
            _ => {
                let reason = explanation.get_or_insert_with(|| field.explain(draft, &needs));
                wait(draft, handle, PendingStatus::for_node(reason), attachments);
            }
        }
    }
    if let Some(picker) = picker {
        picker.finish(field);
    }
}

/// Returns whether a task has been asked to stop, and its node can be expected to report that it has.
fn is_stopping(draft: &mut Draft<'_>, id: &TaskId) -> bool {
    let task = draft.state.task(id).filter(|task| !wanted(task) && !task.status.state.is_terminal()).cloned();
    task.is_some_and(|task| !is_lost(draft, &task.node_id))
}

/// Returns, by slot, the nodes of the tasks that `new` and its siblings replace with other images. These
/// nodes have prefetched the images.
fn prefetched_nodes(state: &State, service: &ServiceId, new: &Task) -> BTreeMap<u64, NodeId> {
    let service = state.service(service).filter(|it| it.is_updating() && it.staged_update.is_none());
    let old = service.into_iter().flat_map(|service| outdated(state, service));
    old.filter(|old| old.spec.placement == new.spec.placement)
        .map(|old| (old.slot, old.node_id.clone()))
        .collect()
}

/// Returns the indexes of the nodes that can run all services in `neighbors`. The least loaded nodes come
/// first, and reserve nodes last.
fn beside(field: &NodeCache, neighbors: &Neighbors) -> Vec<usize> {
    let mut places: Vec<usize> =
        (0..field.nodes.len()).filter(|place| neighbors.accept(&field.nodes[*place])).collect();
    places.sort_by_key(|place| (field.reserve.has(*place), field.spare[*place].active));
    places
}

/// Records in a task's status why the task cannot run on the node that holds its data.
fn wait_for_data(
    draft: &mut Draft<'_>,
    handle: Handle,
    data @ Location { node, .. }: &Location,
    needs: &Requirements,
    attachments: Vec<NetworkAttachment>,
) {
    // The planner can clear these conditions by stopping or starting other tasks.
    let is_temporary = |filter: &Filter| {
        matches!(
            filter,
            Filter::Resources
                | Filter::HostPorts
                | Filter::MaxReplicas
                | Filter::Colocation
                | Filter::Affinity
        )
    };
    let failed = failed_filters(needs, NodeWithLoad::new(&draft.state, node)).min_by_key(is_temporary);
    let mut failures = Failures::default();
    failed.into_iter().for_each(|filter| failures.count(filter, needs, node));
    let reason = data
        .outage()
        .unwrap_or_else(|| data.explain(&format!("cannot run the task: {}", failures.explain())));
    let is_temporary = failed.as_ref().is_none_or(is_temporary);
    let status =
        if is_temporary { PendingStatus::for_node(&reason) } else { PendingStatus::for_volume(&reason) };
    wait(draft, handle, status, attachments);
}

/// Sorts tasks by slot, then by age.
fn in_order(draft: &Draft<'_>, tasks: &mut [Handle]) {
    let slot = |handle: Handle| draft.state.tasks.at(handle).map(|task| task.slot);
    let age = |handle: Handle| draft.state.tasks.at(handle).map(|task| (&task.created_at, &task.id));
    let is_before = |a: Handle, b: Handle| slot(a).cmp(&slot(b)).then_with(|| age(a).cmp(&age(b)));
    if !tasks.is_sorted_by(|a, b| is_before(*a, *b).is_lt()) {
        tasks.sort_unstable_by(|a, b| is_before(*a, *b));
    }
}

/// Returns the filters that reject a node, in the order of [`Filter::ALL`].
fn failed_filters(needs: &Requirements, seen: NodeWithLoad<'_>) -> impl Iterator<Item = Filter> {
    Filter::ALL.into_iter().filter(move |filter| !filter.passes(needs, seen))
}

/// Returns why `node` cannot run another task like `task`, or `None` if it can.
pub fn why_not(state: &State, task: &Task, node: &Node) -> Option<String> {
    let (needs, mut failures) = (Requirements::for_task(state, task), Failures::default());
    let failed = failed_filters(&needs, NodeWithLoad::new(state, node)).next()?;
    failures.count(failed, &needs, node);
    Some(failures.explain())
}

/// Returns whether a host port conflict with task `holder` is the only reason that the pending `task` cannot
/// run on the same node as `holder`. Ignores the per-node replica limit.
pub fn waits_for_port(state: &State, task: &Task, holder: &Task) -> bool {
    let is_waiting = task.status.pending_cause == Some(PendingCause::NoNode) && task.spec.handover.is_empty();
    let Some(node) = state.node(&holder.node_id).filter(|_| is_waiting) else { return false };
    let (needs, seen) = (Requirements::for_task(state, task), NodeWithLoad::new(state, node));
    let mut failed = failed_filters(&needs, seen);
    task.host_ports.iter().any(|port| port.published_port != 0 && holder.host_ports.contains(port))
        && failed.all(|filter| matches!(filter, Filter::HostPorts | Filter::MaxReplicas))
}

/// Builds the "no suitable node" message, with the number of nodes that each filter rejected.
fn explain(draft: &Draft<'_>, needs: &Requirements) -> String {
    if let Some(name) = needs.starting_companion(&draft.state) {
        return format!("waiting for service {name} to run, because this task joins its container");
    }
    let (mut failures, mut full) = (Failures::default(), Vec::new());
    for node in draft.state.nodes().iter() {
        let seen = NodeWithLoad::new(&draft.state, node);
        if let Some(filter) = failed_filters(needs, seen).next() {
            failures.count(filter, needs, node);
            full.extend((filter == Filter::Resources && !needs.generic.is_empty()).then_some(seen));
        }
    }
    failures.explain() + &generic::explain(&draft.state, &needs.generic, &full)
}
