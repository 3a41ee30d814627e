//! The work that drivers must do, the nodes that call them, and the effects of their results.

use super::{Stored, attaches, claimants, driver_on, releasing, rivals, secret, topology};
use crate::change::Change;
use crate::state::State;
use gantry_model::cluster_volume::{
    ClusterVolume, CsiAction, CsiArguments, CsiFailure, CsiOperation, CsiOutcome, PublishState,
};
use gantry_model::id::NodeId;
use gantry_model::node::{Node, NodeRole, NodeState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Limits what a node can store in a volume's status.
const MAX_MESSAGE_CHARS: usize = 2000;

/// Why a node must not call a volume's driver now. The leader sends it to the node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("{0}")]
pub struct NotPermitted(String);

/// Returns the operations that are due, by the node that must carry them out. Mounts are not included,
/// because a node asks for them when it starts a task.
pub fn operations(state: &State) -> BTreeMap<NodeId, Vec<CsiOperation>> {
    let mut by_node = BTreeMap::<_, Vec<_>>::new();
    for volume in state.resources().all::<ClusterVolume>() {
        for operation in due(volume) {
            if let Some(node) = caller(state, volume, &operation) {
                by_node.entry(node).or_default().push(operation);
            }
        }
    }
    by_node.values_mut().for_each(|all| all.sort_by(|a, b| a.volume.cmp(&b.volume)));
    by_node
}

fn due(volume: Stored<'_>) -> Vec<CsiOperation> {
    let (metadata, status) = (volume.metadata, volume.status);
    let operation = |action, node: &NodeId| CsiOperation {
        id: metadata.id.clone(),
        volume: metadata.name.clone(),
        action,
        node_id: node.clone(),
        task_id: None,
    };
    let is_unused = status.publications.is_empty() && status.stale_mounts.is_empty();
    match () {
        // Without the finalizer, the record could be removed while the storage exists.
        () if metadata.finalizers.is_empty() => return Vec::new(),
        () if status.info.is_none() => return vec![operation(CsiAction::Create, &NodeId::default())],
        () if metadata.deleted_at.is_some() && is_unused => {
            return vec![operation(CsiAction::Delete, &NodeId::default())];
        }
        () => {}
    }
    let published = status.publications.iter().filter_map(|it| {
        let action = match it.state {
            PublishState::PendingPublish => CsiAction::Attach,
            PublishState::Published => return None,
            PublishState::PendingNodeUnpublish => CsiAction::Unmount,
            PublishState::PendingControllerUnpublish => CsiAction::Detach,
        };
        Some(operation(action, &it.node_id))
    });
    published.chain(status.stale_mounts.iter().map(|node| operation(CsiAction::Unmount, node))).collect()
}

/// Returns the node that calls the driver for an operation, or `None` if no suitable node is up.
fn caller(state: &State, volume: Stored<'_>, operation: &CsiOperation) -> Option<NodeId> {
    if state.is_recovering() {
        // The old cluster may still have the volume attached.
        return None;
    }
    let is_up = |node: &Node| node.status.state == NodeState::Ready;
    if matches!(operation.action, CsiAction::Mount | CsiAction::Unmount) {
        return state.node(&operation.node_id).filter(|node| is_up(node)).map(|node| node.id.clone());
    }
    let wanted = &volume.spec.spec.accessibility_requirements;
    let areas = volume.status.info.as_ref().map_or(&wanted.requisite, |info| &info.accessible_topology);
    let drivers = state.nodes().iter().filter_map(|node| Some((node, driver_on(node, &volume.spec.driver)?)));
    let (inside, outside): (Vec<_>, Vec<_>) =
        drivers.partition(|(_, driver)| driver.accessible_topology.is_within_any(areas));
    // Some drivers ignore the topology and work on their own node's disk, so a controller elsewhere would
    // create the volume in the wrong place, or delete nothing. It is used only if the driver is known to run
    // in the topology without a controller.
    let is_remote = !inside.is_empty() && inside.iter().all(|(_, driver)| !driver.has_controller);
    let controllers = if is_remote { outside } else { inside };
    let controllers = controllers.into_iter().filter(|(node, driver)| driver.has_controller && is_up(node));
    let best = controllers.min_by_key(|(node, driver)| {
        let preference = wanted.preferred.iter().position(|area| driver.accessible_topology.is_within(area));
        (preference.unwrap_or(usize::MAX), node.spec.role != NodeRole::Manager, &node.id)
    });
    best.map(|(node, _)| node.id.clone())
}

/// Returns what keeps the volume from being created, used or removed, if anything.
pub fn problem(state: &State, volume: Stored<'_>) -> Option<String> {
    let due = due(volume);
    if let Some(CsiFailure { operation, message }) = &volume.status.failure {
        // A task that cannot mount the volume is replaced, so the operation is not due all the time.
        let is_wanted = matches!(operation.action, CsiAction::Attach | CsiAction::Mount)
            && claimants(state).any(|task| task.cluster_volumes.iter().any(|it| it.id == operation.id));
        if is_wanted || due.contains(operation) {
            let node = Some(&operation.node_id).filter(|node| !node.is_empty());
            let place = node.map(|node| format!(" on node {}", state.hostname(node))).unwrap_or_default();
            return Some(format!("cannot {} it{place}: {message}", operation.action));
        }
    }
    let is_removed = volume.metadata.deleted_at.is_some();
    let unmet = match volume.status.info {
        None => topology::unsupported(state, volume.spec).map(|reason| format!("cannot create it: {reason}")),
        Some(_) => topology::violation(volume).filter(|_| !is_removed),
    };
    if unmet.is_some() {
        return unmet;
    }
    due.iter().filter(|it| caller(state, volume, it).is_none()).find_map(|it| match it.action {
        CsiAction::Unmount if is_removed => Some(format!(
            "cannot delete it until node {} returns and unmounts it, or is removed",
            state.hostname(&it.node_id)
        )),
        CsiAction::Unmount => None,
        action => Some(format!(
            "cannot {action} it: no ready node in its topology runs CSI driver {}, or no node runs its controller",
            volume.spec.driver
        )),
    })
}

/// Returns the volume if `node` may carry out `operation` now, and otherwise what the operation waits for.
fn permitted<'s>(
    state: &'s State,
    node: &NodeId,
    operation: &CsiOperation,
) -> Result<Stored<'s>, NotPermitted> {
    let volume = state.resources().get::<ClusterVolume>(&operation.volume);
    let volume = volume
        .filter(|it| it.metadata.id == operation.id)
        .ok_or_else(|| NotPermitted("it was removed".to_owned()))?;
    let task = operation.task_id.as_ref().and_then(|id| state.task(id));
    let is_mount = operation.action == CsiAction::Mount && operation.node_id == *node;
    let Some(task) = task.filter(|task| is_mount && task.node_id == *node) else {
        let is_due =
            due(volume).contains(operation) && caller(state, volume, operation).as_ref() == Some(node);
        return if is_due {
            Ok(volume)
        } else {
            Err(NotPermitted("the operation is no longer due".to_owned()))
        };
    };
    let publication = volume.status.publications.iter().find(|it| it.tasks.contains(&task.id));
    let reason = match publication.map(|it| it.state) {
        Some(PublishState::Published) => return Ok(volume),
        Some(_) => "it is being attached".to_owned(),
        None => {
            match (rivals(state, volume, volume.status, task).first(), releasing(volume, volume.status, node))
            {
                (Some(rival), _) => {
                    let (rival, host) = (rival.container_name(), state.hostname(&rival.node_id));
                    return Err(NotPermitted(format!("task {rival} on node {host} may still be using it")));
                }
                (None, Some(other)) => format!("node {} is releasing it", state.hostname(other)),
                (None, None) => "it is not published on this node yet".to_owned(),
            }
        }
    };
    Err(NotPermitted(problem(state, volume).unwrap_or(reason)))
}

/// Returns the arguments for an operation that `node` is about to attempt.
///
/// # Errors
///
/// If the node must not call the driver now, returns the reason.
pub fn begin(state: &State, node: &NodeId, operation: &CsiOperation) -> Result<CsiArguments, NotPermitted> {
    let volume = permitted(state, node, operation)?;
    let secrets = volume.spec.spec.secrets.iter().filter(|_| operation.action != CsiAction::Unmount);
    let secrets =
        secrets.filter_map(|it| Some((it.key.clone(), secret(state, &it.secret)?.spec.data.clone())));
    let publication = volume.status.publications.iter().find(|it| it.node_id == operation.node_id);
    Ok(CsiArguments {
        volume: volume.spec.clone(),
        info: volume.status.info.clone().unwrap_or_default(),
        publication: publication.cloned().unwrap_or_default(),
        secrets: secrets.collect(),
    })
}

/// Returns the changes that record the outcome of an operation. Ignores operations that are no longer due.
pub fn report(state: &State, node: &NodeId, operation: &CsiOperation, outcome: &CsiOutcome) -> Vec<Change> {
    let Ok(volume) = permitted(state, node, operation) else { return Vec::new() };
    let (mut metadata, mut status) = (volume.metadata.clone(), volume.status.clone());
    status.failure.take_if(|failure| failure.operation.action == operation.action);
    let publication = status.publications.iter_mut().find(|it| it.node_id == operation.node_id);
    match (operation.action, outcome, publication) {
        (_, CsiOutcome::Failed(message), _) => {
            let message = message.chars().take(MAX_MESSAGE_CHARS).collect();
            status.failure = Some(CsiFailure { operation: operation.clone(), message });
        }
        (CsiAction::Create, CsiOutcome::Created(info), _) => status.info = Some(info.clone()),
        (CsiAction::Attach, CsiOutcome::Attached(context), Some(publication)) => {
            (publication.state, publication.publish_context) = (PublishState::Published, context.clone());
        }
        (CsiAction::Unmount, CsiOutcome::Done, publication) => {
            if let Some(publication) = publication {
                publication.state = PublishState::PendingControllerUnpublish;
            }
            status.publications.retain(|it| attaches(volume) || it.node_id != *node);
            status.stale_mounts.retain(|stale| stale != node);
        }
        (CsiAction::Detach, CsiOutcome::Done, _) => {
            status.publications.retain(|it| it.node_id != operation.node_id);
        }
        (CsiAction::Delete, CsiOutcome::Done, _) => _ = metadata.set_finalizer(super::FINALIZER, false),
        _ => {}
    }
    let mut record = volume.raw.with_status(&status);
    record.metadata = metadata;
    Vec::from_iter((record != *volume.raw).then(|| Change::replace(record.into())))
}
