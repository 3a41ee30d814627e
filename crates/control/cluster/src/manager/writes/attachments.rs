//! Attachments of standalone containers to cluster networks. Each attachment is stored as a task, which is
//! assigned to the container's node from the start.

use super::{commit, random};
use crate::error::{Error, Result};
use crate::manager::Manager;
use crate::request::{ADDRESS_TIMEOUT, AttachRequest, Reply};
use gantry_model::id::{NodeId, TaskId};
use gantry_model::task::{Task, TaskState};
use gantry_model::team::check_name;
use gantry_planner::{Change, ClusterNetwork, Object, State, edit, find};
use std::sync::Arc;
use std::time::Duration;

/// How long to wait for an IP address to be released if the network has no free addresses. A removed
/// container keeps its address until its node reports the task as stopped.
const ADDRESS_RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// Attaches a container to a network and waits until an IP address is allocated. If the container is already
/// attached, updates the attachment's DNS names and returns the existing attachment.
pub async fn attach(manager: &Manager, request: AttachRequest) -> Result<Reply> {
    check_name(&request.team)
        .map_err(|error| Error::precondition(format!("cannot attach a container of this team: {error}")))?;
    let fresh = TaskId::from_random(random()?);
    let (task, network) = commit(manager, |state| {
        let network = find::network(state, &request.network)?;
        check(&network)?;
        if let Some(known) = existing(state, &request, &network) {
            let renamed = edit::renamed_attachment(&known, &request.team, &request.names);
            let change = renamed.map(|task| Change::replace(Object::Task(Box::new(task))));
            return Ok((change.into_iter().collect(), (known.id.clone(), network)));
        }
        let wanted = edit::AttachmentRequest {
            team: request.team.clone(),
            network: network.network.id.clone(),
            container_id: request.container_id.clone(),
            names: request.names.clone(),
            addresses: [&request.address, &request.ipv6_address]
                .into_iter()
                .filter(|address| !address.is_empty())
                .cloned()
                .collect(),
        };
        let task = edit::attachment(fresh.clone(), request.node.clone(), wanted, manager.store.now());
        Ok((vec![Change::create(Object::Task(Box::new(task)))], (fresh.clone(), network)))
    })
    .await?;
    let waited = wait_for_address(manager, &task).await;
    let found = manager.store.read().task(&task).cloned();
    match found {
        Some(task) if !task.networks_attachments.is_empty() && !ended(&task) => Ok(Reply::Attached {
            task: Box::new(Task::clone(&task)),
            network: Box::new(network.network.clone()),
        }),
        found => {
            let reason = found.map(|task| task.status.err.clone()).filter(|reason| !reason.is_empty());
            give_up(manager, task).await;
            let name = &network.network.spec.name;
            Err(match reason {
                // Retrying would not help, even on another manager.
                Some(reason) => Error::precondition(format!("failed to attach to network {name}: {reason}")),
                None if waited => Error::unavailable(format!(
                    "failed to attach to network {name}: the attachment was removed"
                )),
                None => Error::unavailable(format!(
                    "failed to attach to network {name}: timed out waiting for an address"
                )),
            })
        }
    }
}

/// Waits until address allocation for the task succeeds or fails. Returns `false` on timeout.
async fn wait_for_address(manager: &Manager, task: &TaskId) -> bool {
    let placed = |state: &State| {
        state.task(task).is_none_or(|task| !task.networks_attachments.is_empty() || ended(task))
    };
    let refused = |state: &State| state.task(task).is_some_and(|task| !task.status.err.is_empty());
    let mut changes = manager.store.watch();
    let either = changes.wait_for(|_| {
        let state = manager.store.read();
        placed(&state) || refused(&state)
    });
    if tokio::time::timeout(ADDRESS_TIMEOUT, either).await.is_err() {
        return false;
    }
    tokio::time::timeout(ADDRESS_RELEASE_TIMEOUT, changes.wait_for(|_| placed(&manager.store.read())))
        .await
        .is_ok()
}

fn ended(task: &Task) -> bool {
    task.status.state.is_terminal() || task.desired_state > TaskState::Complete
}

fn check(network: &ClusterNetwork) -> Result<()> {
    let name = &network.network.spec.name;
    if network.network.spec.ingress {
        return Err(Error::denied(format!(
            "network {name} is reserved for the routing mesh, so containers cannot join this network"
        )));
    }
    if !network.network.spec.attachable {
        return Err(Error::denied(format!(
            "network {name} not manually attachable. Only services may use this network. To let standalone \
             containers join, create the network with --attachable"
        )));
    }
    Ok(())
}

fn existing(state: &State, request: &AttachRequest, network: &Arc<ClusterNetwork>) -> Option<Arc<Task>> {
    let matches = |task: &&Arc<Task>| {
        task.node_id == request.node
            && !ended(task)
            && task
                .spec
                .network_attachment_spec
                .as_ref()
                .is_some_and(|spec| spec.container_id == request.container_id)
            && task.spec.networks.iter().any(|wanted| wanted.target == network.network.id.as_str())
    };
    state.attachments().find(matches).cloned()
}

async fn give_up(manager: &Manager, task: TaskId) {
    let change = Change::Desire { task: task.clone(), state: TaskState::Remove };
    if let Err(error) = manager.store.propose(vec![change]).await {
        tracing::warn!(%task, %error, "failed to remove a network attachment that was never assigned an address");
    }
}

/// Detaches a container from a network.
pub async fn detach(manager: &Manager, node: &NodeId, task: TaskId) -> Result<Reply> {
    commit(manager, |state| {
        let Some(known) = state.task(&task) else { return Ok((Vec::new(), Reply::Done)) };
        if known.node_id != *node || known.spec.network_attachment_spec.is_none() {
            return Err(Error::denied(format!("task {task} is not a network attachment of node {node}")));
        }
        Ok((vec![Change::Desire { task: task.clone(), state: TaskState::Remove }], Reply::Done))
    })
    .await
}
