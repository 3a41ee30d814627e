//! Schedules the tasks of members. A member returns to its node, where its resources are already reserved.

use super::filter::{Failures, Filter, NodeWithLoad, Requirements};
use super::node_cache::NodeCache;
use super::quota::QuotaCheck;
use super::spread::Picker;
use super::{Group, PendingStatus, assign, failed_filters, in_order, init, joining, wait};
use crate::draft::Draft;
use crate::eligibility::is_lost;
use crate::index::holds_resources;
use crate::state::State;
use crate::table::Handle;
use crate::{lease, member, volume};
use gantry_model::id::ServiceId;
use gantry_model::member::{Member, StartReason};
use gantry_model::node::{Availability, Node, NodeState};
use gantry_model::service::Service;
use gantry_model::task::{PendingCause, Task, TaskState};
use std::sync::Arc;

/// Why a member's task stays pending.
struct Obstacle {
    reason: String,
    cause: Option<PendingCause>,
}

/// Assigns each task of a stateful service to a node, or marks it pending.
pub(super) fn place_members(draft: &mut Draft<'_>, field: &mut NodeCache, id: &ServiceId, mut group: Group) {
    let Some(first) = group.first(draft) else { return };
    let (joining, mut allowance) = (joining(draft, id, first), QuotaCheck::for_task(&draft.state, first));
    in_order(draft, &mut group.free);
    for handle in group.free {
        if !init::admits(draft, handle) || !allowance.admits(draft, field, handle) {
            continue;
        }
        let (Some(task), Some(service)) = (draft.state.tasks.at(handle), draft.state.service(id)) else {
            continue;
        };
        let (mut task, service) = (Task::clone(task), Arc::clone(service));
        let Some(member) = service.member(task.slot) else { continue };
        let addresses =
            joining.as_ref().map_err(Clone::clone).and_then(|it| it.of_member(&draft.state, member));
        task.networks_attachments = match addresses {
            Ok(attachments) => attachments,
            Err(reason) => {
                let (reason, message) = (reason.to_string(), "pending address allocation");
                let status = PendingStatus { state: TaskState::New, message, reason: &reason, cause: None };
                wait(draft, handle, status, Vec::new());
                continue;
            }
        };
        match choose(draft, field, &service, member, &task) {
            Ok((node, needs)) => {
                commit(draft, handle, Service::clone(&service), task, &node, &needs);
                field.count(&node.id, &needs);
            }
            Err(Obstacle { reason, cause }) => {
                wait(draft, handle, PendingStatus { cause, ..PendingStatus::held_back(&reason) }, Vec::new());
            }
        }
    }
}

/// Returns the member's node, and what the task needs there in addition to the member's reservation.
fn choose(
    draft: &mut Draft<'_>,
    field: &mut NodeCache,
    service: &Service,
    member: &Member,
    task: &Task,
) -> Result<(Arc<Node>, Requirements), Obstacle> {
    let (state, name) = (&draft.state, member::name(service, member.slot));
    let no_data = |reason: String| Obstacle { reason, cause: Some(PendingCause::Volume) };
    if let Some(reason) = lease::predecessor(state, task) {
        return Err(no_data(reason));
    }
    let data = match member.rebinds_volumes {
        true => None,
        false => volume::locate(state, task).map_err(|reason| no_data(reason.to_string()))?,
    };
    // A member that has never been ready and has no data may still go elsewhere.
    let is_bound = data.is_some()
        || !member.node_id.is_empty()
            && (member.rebinds_volumes || member.start_reason == StartReason::Restart);
    let home = data.map(|data| data.node).or_else(|| state.node(&member.node_id).cloned());
    let (node, needs) = match home.map(|node| (fits(state, member, task, &node), node)) {
        Some((Ok(needs), node)) => (node, needs),
        Some((Err(Obstacle { reason, cause }), node)) if is_bound => {
            let host = &node.description.hostname;
            return Err(Obstacle {
                reason: format!("member {name} is on node {host}, which {reason}"),
                cause,
            });
        }
        None if is_bound => {
            return Err(no_data(format!(
                "the node of member {name} is no longer in the cluster. Run `gantry member replace {} {name}`",
                service.spec.name
            )));
        }
        _ => pick(draft, field, task)?,
    };
    // The address moves with the member, so its last task on another node must have exited.
    let elsewhere = draft
        .state
        .tasks_of_service(&service.id)
        .filter(|other| other.slot == task.slot && holds_resources(other) && other.node_id != node.id);
    for other in elsewhere.cloned().collect::<Vec<_>>() {
        if !is_lost(draft, &other.node_id) {
            let host = draft.state.hostname(&other.node_id);
            return Err(no_data(format!("member {name} waits for its previous task on node {host} to stop")));
        }
    }
    Ok((node, needs))
}

/// Checks that a member can run on `node`. The reason in the error continues the words "the node".
fn fits(state: &State, member: &Member, task: &Task, node: &Node) -> Result<Requirements, Obstacle> {
    let mut needs = Requirements::for_task(state, task);
    let is_own = node.id == member.node_id;
    if is_own {
        needs.subtract(&member.reservation);
    }
    let outage = match node.availability() {
        _ if node.status.state != NodeState::Ready => Some("is down"),
        Availability::Drain => Some("is drained"),
        Availability::Pause | Availability::Active => None,
    };
    if let Some(reason) = outage {
        return Err(Obstacle { reason: reason.to_owned(), cause: Some(PendingCause::Volume) });
    }
    // A member that returns to its node is not a new placement.
    let is_waived = |filter: &Filter| {
        is_own
            && !member.rebinds_volumes
            && matches!(filter, Filter::Ready | Filter::MaxReplicas | Filter::Affinity)
    };
    let failed = failed_filters(&needs, NodeWithLoad::new(state, node)).find(|filter| !is_waived(filter));
    let Some(filter) = failed else { return Ok(needs) };
    let mut failures = Failures::default();
    failures.count(filter, &needs, node);
    let reason = format!("cannot run the task: {}", failures.explain());
    Err(Obstacle { reason, cause: Some(PendingCause::NoNode) })
}

fn pick(
    draft: &Draft<'_>,
    field: &mut NodeCache,
    task: &Task,
) -> Result<(Arc<Node>, Requirements), Obstacle> {
    let needs = Requirements::for_task(&draft.state, task);
    let mut picker = Picker::new(draft, field, &task.service_id, &task.spec.placement, &needs);
    let place = picker.next(draft, field);
    picker.finish(field);
    match place {
        Some(place) => Ok((Arc::clone(&field.nodes[place]), needs)),
        None => Err(Obstacle { reason: super::explain(draft, &needs), cause: Some(PendingCause::NoNode) }),
    }
}

/// Assigns the task, and records its node, addresses and resources in the member.
fn commit(
    draft: &mut Draft<'_>,
    handle: Handle,
    mut service: Service,
    mut task: Task,
    node: &Node,
    needs: &Requirements,
) {
    let Some(index) = service.members.iter().position(|member| member.slot == task.slot) else { return };
    if std::mem::take(&mut service.members[index].rebinds_volumes) {
        volume::rebind(draft, &task, &node.id);
    }
    task.member = Some(Box::new(member::info(&draft.state, &service, &service.members[index], &task, node)));
    let attachments = std::mem::take(&mut task.networks_attachments);
    draft.put_task(task);
    assign(draft, handle, node, needs, attachments);
    service.members[index].node_id.clone_from(&node.id);
    member::record_tasks(&draft.state, &mut service);
    draft.put_service(service);
}
