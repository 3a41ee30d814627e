//! Decision logic of the removal controller.

use super::{is_down, snapshot};
use crate::change::Change;
use crate::draft::Plan;
use crate::index::is_live;
use crate::object::ObjectRef;
use crate::resource::Typed;
use crate::state::State;
use crate::usage::{self, User};
use gantry_model::id::{NodeId, ResourceId};
use gantry_model::operation_status::OperationState;
use gantry_model::secret::Secret;
use gantry_model::task::Task;
use gantry_resources::application::api::ObjectName;
use gantry_resources::removal::{
    KeptObject, NodeCleanup, NodeCleanupResult, Removal, RemovalProgress, RemovalStatus, WaitingFor,
};
use gantry_resources::{RawResource, Resource};
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How long a finished removal is kept, so that clients can read its result.
const RETENTION: SignedDuration = SignedDuration::from_mins(1);
/// The delay before a node is asked again after a failure.
const RETRY_DELAY: SignedDuration = SignedDuration::from_secs(2);
/// How long a network waits for removed one-off containers to detach.
const DETACH_TIMEOUT: SignedDuration = SignedDuration::from_secs(5);
/// The number of nodes that one removal asks at the same time.
const MAX_CONCURRENT_NODES: usize = 64;

/// A request to one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cleanup {
    /// The ID of the removal.
    pub removal: ResourceId,
    /// The node to ask.
    pub node: NodeId,
    /// The work to do there.
    pub request: NodeCleanup,
}

/// State machine that drives removals. It keeps only the requests to nodes in memory, and a new leader
/// repeats those.
#[derive(Debug, Default)]
pub struct Remover {
    attempts: BTreeMap<(ResourceId, NodeId), Attempt>,
}

#[derive(Debug)]
enum Attempt {
    Running,
    Succeeded(NodeCleanupResult),
    Failed { message: String, at: Timestamp },
}

impl Remover {
    /// Records that a node has done its [`Cleanup`].
    pub fn succeeded(&mut self, removal: ResourceId, node: NodeId, result: NodeCleanupResult) {
        self.attempts.insert((removal, node), Attempt::Succeeded(result));
    }

    /// Records that a [`Cleanup`] has failed. It is tried again.
    pub fn failed(&mut self, removal: ResourceId, node: NodeId, message: String, at: Timestamp) {
        self.attempts.insert((removal, node), Attempt::Failed { message, at });
    }

    /// Records that a [`Cleanup`] has been sent.
    pub fn started(&mut self, cleanup: &Cleanup) {
        self.attempts.insert((cleanup.removal.clone(), cleanup.node.clone()), Attempt::Running);
    }

    /// Returns the next changes, and the requests to send once those are committed.
    pub fn plan(&mut self, state: &State, now: Timestamp) -> (Plan, Vec<Cleanup>) {
        let all: BTreeMap<_, _> =
            state.resources().all::<Removal>().map(|it| (&it.metadata.id, it)).collect();
        self.attempts
            .retain(|(id, node), _| all.get(id).is_some_and(|it| it.status.nodes.contains_key(node)));
        let mut step = Step { state, now, plan: Plan::default(), cleanups: Vec::new() };
        for removal in all.into_values() {
            if let Some(finished_at) = removal.status.finished_at {
                if step.has_passed(finished_at.timestamp() + RETENTION) {
                    step.plan.changes.push(Change::delete(ObjectRef::Resource(removal.raw.key())));
                }
                continue;
            }
            let (mut spec, mut status) = (removal.spec.clone(), removal.status.clone());
            self.advance_nodes(&mut step, removal, &mut status);
            if status.nodes.keys().all(|id| state.node(id).is_some_and(|node| is_down(node))) {
                // The timeout counts from the last progress.
                let updated_at = removal.metadata.updated_at.filter(|_| status == *removal.status);
                let deadline = updated_at.map_or(now, |time| time.timestamp()) + DETACH_TIMEOUT;
                step.remove_networks(&mut spec, &mut status, deadline);
                step.remove_data(&mut spec, &mut status);
                if status.nodes.is_empty() && spec.networks.is_empty() {
                    status.finished_at = Some(now.into());
                }
            }
            if (&spec, &status) != (removal.spec, removal.status) {
                step.plan.changes.push(rewrite(removal, &spec, &status));
            }
        }
        (step.plan, step.cleanups)
    }

    fn advance_nodes(&self, step: &mut Step<'_>, removal: Typed<'_, Removal>, status: &mut RemovalStatus) {
        let (id, spec, state) = (&removal.metadata.id, removal.spec, step.state);
        let tasks = unfinished_tasks(state, spec);
        let running = self.attempts.iter().filter(|(key, it)| key.0 == *id && matches!(it, Attempt::Running));
        // A volume's record is released only if each node sees what the others have already deleted.
        let limit = if spec.volumes.is_some() { 1 } else { MAX_CONCURRENT_NODES };
        let (room, mut due) = (limit.saturating_sub(running.count()), Vec::new());
        status.nodes.retain(|node_id, pending| {
            let Some(node) = state.node(node_id) else { return false };
            let mut failed_at = None;
            match self.attempts.get(&(id.clone(), node_id.clone())) {
                Some(Attempt::Running) => return true,
                Some(Attempt::Succeeded(result)) => {
                    status.removed.extend(result.removed.iter().cloned());
                    status.kept.extend(result.kept.iter().cloned());
                    return false;
                }
                Some(Attempt::Failed { message, at }) => {
                    pending.error.clone_from(message);
                    failed_at = Some(*at);
                }
                None => {}
            }
            if is_down(node) {
                let snapshot = pending.snapshot.get_or_insert_with(|| snapshot(state, spec, node, step.now));
                return !snapshot.volumes.is_empty() || tasks.contains_key(node_id);
            }
            if !tasks.contains_key(node_id) && failed_at.is_none_or(|at| step.has_passed(at + RETRY_DELAY)) {
                due.push((failed_at, node_id.clone(), pending.snapshot.clone()));
            }
            true
        });
        // A node that keeps failing must not keep the others from their turn.
        due.sort_by_key(|(failed_at, ..)| *failed_at);
        step.cleanups.extend(due.into_iter().take(room).map(|(_, node, snapshot)| Cleanup {
            removal: id.clone(),
            node,
            request: NodeCleanup {
                services: spec.services.keys().cloned().collect(),
                containers: spec.containers.clone(),
                volumes: spec.volumes.clone(),
                purge: spec.purge.clone(),
                mounted: spec.mounted.clone(),
                snapshot,
            },
        }));
    }
}

struct Step<'s> {
    state: &'s State,
    now: Timestamp,
    plan: Plan,
    cleanups: Vec<Cleanup>,
}

impl Step<'_> {
    /// Returns whether `time` has passed, and otherwise plans again at that time.
    fn has_passed(&mut self, time: Timestamp) -> bool {
        self.plan.has_passed(self.now, time)
    }

    fn remove_networks(&mut self, spec: &mut Removal, status: &mut RemovalStatus, deadline: Timestamp) {
        let state = self.state;
        spec.networks.retain(|id| {
            let Some(network) = state.network(id) else { return false };
            let mut user = first_user(state, usage::network(state, network));
            if user.is_none() && state.members_of(id).any(|task| is_live(task) && task.is_attachment()) {
                if !self.has_passed(deadline) {
                    return true;
                }
                user = Some("a container".to_owned());
            }
            let name = ObjectName::Network(network.network.spec.name.clone());
            self.settle(status, ObjectRef::Network(id.clone()), name, user);
            false
        });
    }

    fn remove_data(&mut self, spec: &mut Removal, status: &mut RemovalStatus) {
        let state = self.state;
        for config in std::mem::take(&mut spec.configs).iter().filter_map(|id| state.config(id)) {
            let (name, user) = (config.spec.name.clone(), first_user(state, usage::config(state, config)));
            self.settle(status, ObjectRef::Config(config.id.clone()), ObjectName::Config(name), user);
        }
        let user_of = |secret: &Secret| {
            // A rollback is no reason to keep the password of data that is gone.
            let counts = |user: &User| !secret.generated || user.is_current() || is_deploying(state, user);
            let cluster_volume = crate::cluster_volume::secret_user(state, secret);
            first_user(state, usage::secret(state, secret).filter(counts))
                .or_else(|| cluster_volume.map(|it| format!("cluster volume {}", it.metadata.name)))
        };
        let secrets = std::mem::take(&mut spec.secrets);
        let (generated, others): (Vec<_>, Vec<_>) =
            secrets.iter().filter_map(|id| state.secret(id)).partition(|it| it.generated);
        let mut settle = |status: &mut RemovalStatus, secret: &Secret, user| {
            let name = ObjectName::Secret(secret.spec.name.clone());
            self.settle(status, ObjectRef::Secret(secret.id.clone()), name, user);
        };
        others.into_iter().for_each(|secret| settle(status, secret, user_of(secret)));
        if status.nodes.values().any(|it| it.snapshot.as_ref().is_none_or(|it| !it.volumes.is_empty())) {
            spec.secrets.extend(generated.iter().map(|it| it.id.clone()));
            return;
        }
        // The generated secrets stay or go together, because a URL contains the passwords.
        let kept = status.kept.iter().map(|it| &it.object).find(|it| matches!(it, ObjectName::Volume(_)));
        let external = spec.volumes.iter().flat_map(|it| &it.except).find(|name| !name.is_empty());
        let volume = kept.cloned().or_else(|| external.cloned().map(ObjectName::Volume));
        let user = generated.iter().find_map(|it| user_of(it)).or_else(|| volume.map(|it| it.to_string()));
        generated.into_iter().for_each(|secret| settle(status, secret, user.clone()));
    }

    /// Deletes an object unless it has a user.
    fn settle(
        &mut self,
        status: &mut RemovalStatus,
        object: ObjectRef,
        name: ObjectName,
        user: Option<String>,
    ) {
        if user.is_some() {
            status.kept.insert(KeptObject { object: name, user });
        } else {
            self.plan.changes.push(Change::delete(object));
            status.removed.insert(name);
        }
    }
}

/// Describes the first user that keeps an object.
fn first_user(state: &State, mut users: impl Iterator<Item = User>) -> Option<String> {
    users.find(|user| user.prevents_removal(state) || is_deploying(state, user)).map(|user| user.to_string())
}

/// Returns whether a user is a release that is being deployed, whose application may have no service yet.
fn is_deploying(state: &State, user: &User) -> bool {
    matches!(user, User::Release { application, .. }
        if crate::application::status(state, application).running().is_some())
}

/// Returns the tasks of the deleted services that have not ended, by node. They include the steps of plans.
fn unfinished_tasks<'s>(state: &'s State, spec: &Removal) -> BTreeMap<&'s NodeId, Vec<&'s Arc<Task>>> {
    let mut by_node = BTreeMap::<_, Vec<_>>::new();
    for id in spec.services.keys() {
        for task in state.tasks_and_calls(id).filter(|task| !task.status.state.is_terminal()) {
            by_node.entry(&task.node_id).or_default().push(task);
        }
    }
    by_node
}

pub(super) fn rewrite(removal: Typed<'_, Removal>, spec: &Removal, status: &RemovalStatus) -> Change {
    let new = RawResource { metadata: removal.metadata.clone(), ..RawResource::new(Removal::KIND, "", spec) };
    Change::replace(new.with_status(status).into())
}

/// Returns the networks, secrets and configs that a removal would delete and keep. `state` is the state after
/// its submission, and `status` has the volumes.
pub fn preview(state: &State, spec: &Removal, mut status: RemovalStatus, now: Timestamp) -> RemovalStatus {
    let mut step = Step { state, now, plan: Plan::default(), cleanups: Vec::new() };
    let mut spec = spec.clone();
    step.remove_networks(&mut spec, &mut status, now);
    step.remove_data(&mut spec, &mut status);
    status
}

/// Returns what a removal has done, and what it waits for.
pub fn progress(state: &State, Typed { metadata, spec, status, .. }: Typed<'_, Removal>) -> RemovalProgress {
    let tasks = unfinished_tasks(state, spec);
    let name = |task: &&Arc<Task>| format!("{}.{}", task.service_name, task.slot);
    let waiting = status.nodes.iter().map(|(id, pending)| WaitingFor {
        node: state.hostname(id).to_owned(),
        is_down: state.node(id).is_some_and(|node| is_down(node)) && pending.snapshot.is_some(),
        tasks: tasks.get(id).into_iter().flatten().map(name).collect(),
        volumes: pending.snapshot.iter().flat_map(|it| it.volumes.keys()).cloned().collect(),
        error: pending.error.clone(),
    });
    let waiting: Vec<WaitingFor> = waiting.collect();
    let has_objects = !spec.networks.is_empty()
        || !spec.configs.is_empty()
        || spec.secrets.iter().filter_map(|id| state.secret(id)).any(|secret| !secret.generated);
    let is_blocked = !has_objects && !waiting.is_empty() && waiting.iter().all(|it| it.is_down);
    RemovalProgress {
        name: metadata.name.clone(),
        services: spec.services.values().cloned().collect(),
        removed: status.removed.clone(),
        kept: status.kept.clone(),
        waiting,
        state: match status.finished_at {
            Some(_) => OperationState::Succeeded,
            None if is_blocked => OperationState::Blocked,
            None => OperationState::Running,
        },
        grace_period: 0,
    }
}
