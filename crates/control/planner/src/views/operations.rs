//! The common status of long operations, derived from their own records.

use crate::application::service_state::ServiceState;
use crate::application::{removal, with_progress};
use crate::resource::Typed;
use crate::state::State;
use crate::{find, plan_status};
use gantry_model::node::NodeState;
use gantry_model::operation_status::{
    DEFAULT_NAME, OperationState, OperationStatus, OperationStep, OperationType, ProgressUnit,
};
use gantry_model::plan::{Plan, PlanState, StepState};
use gantry_model::service::{Service, UpdateState};
use gantry_model::volume_move::MovePhase;
use gantry_resources::application::Application;
use gantry_resources::git_repository::{EnvironmentState, GitRepository};
use gantry_resources::node_rollout::NodeRollout;
use gantry_resources::rebalance::Rebalance;
use gantry_resources::recovery::{DisasterRecovery, RecoveredService};
use gantry_resources::removal::{Removal, WaitingFor};
use gantry_resources::volume_move::VolumeMove;
use gantry_resources::{RawResource, Resource};
use jiff::Timestamp;

/// The object that an operation belongs to. Whoever may read it may see the operation.
#[derive(Debug, Clone, Copy)]
pub enum Subject<'s> {
    /// The application that is being deployed, with all of its services.
    Application(&'s str),
    /// The resource that records the operation.
    Resource(&'s RawResource),
    /// The service that records the operation.
    Service(&'s Service),
    /// All nodes.
    Nodes,
}

/// An operation with its subject.
pub type Found<'s> = (Subject<'s>, OperationStatus);

/// Returns an operation, even one that has ended. A plan's name is `SERVICE/PLAN`. The name of an
/// application stands for its latest removal.
pub fn find<'s>(state: &'s State, r#type: OperationType, name: &str, now: Timestamp) -> Option<Found<'s>> {
    let service = |reference| state.service(&find::service(state, reference).ok()?.id).map(AsRef::as_ref);
    match r#type {
        OperationType::CaRotation if name != DEFAULT_NAME => None,
        OperationType::CaRotation => Some((Subject::Nodes, ca_rotation(state)?)),
        OperationType::Deployment => deployment(state, state.resources().get(name)?, now),
        OperationType::GitDeployment => of_resource(state, name, git_deployment),
        OperationType::NodeRollout => of_resource(state, name, |it| node_rollout(state, it)),
        OperationType::Plan => {
            let (reference, name) = name.split_once('/')?;
            let service = service(reference)?;
            Some((
                Subject::Service(service),
                plan(service, service.plans.iter().find(|it| it.name == name)?)?,
            ))
        }
        OperationType::Rebalance => of_resource(state, name, rebalance),
        OperationType::Recovery => of_resource(state, name, recovery),
        OperationType::Removal => {
            let own = state.resources().all::<Removal>().filter(|it| it.spec.application == name);
            let latest = own.max_by_key(|it| it.metadata.created_at);
            of_resource(state, latest.map_or(name, |it| &it.metadata.name), |it| removal(state, it))
        }
        OperationType::ServiceUpdate => service(name).map(|it| (Subject::Service(it), update(state, it))),
        OperationType::VolumeMove => of_resource(state, name, volume_move),
    }
}

/// Returns the operations that have not ended, sorted by type and name. One without a message gets
/// that of its first unfinished step. This reads all services and nodes.
pub fn in_progress(state: &State, now: Timestamp) -> Vec<Found<'_>> {
    let deploying = state.resources().all::<Application>().filter(|it| it.status.running().is_some());
    let of_services = state.persistent_services().flat_map(|service| {
        let plans = service.plans.iter().filter_map(|it| plan(service, it));
        let is_updating = service.update_status.as_ref().is_some_and(|it| it.state.is_going_on());
        plans
            .chain(is_updating.then(|| update(state, service)))
            .map(|status| (Subject::Service(service), status))
    });
    let all = deploying
        .filter_map(|it| deployment(state, it, now))
        .chain(ca_rotation(state).map(|it| (Subject::Nodes, it)))
        .chain(of_kind(state, git_deployment))
        .chain(of_kind(state, |it| node_rollout(state, it)))
        .chain(of_kind(state, rebalance))
        .chain(of_kind(state, recovery))
        .chain(of_kind(state, |it| removal(state, it)))
        .chain(of_kind(state, volume_move))
        .chain(of_services);
    let mut all = Vec::from_iter(all.filter(|(_, status)| !status.state.has_ended()));
    for (_, status) in all.iter_mut().filter(|(_, status)| status.message.is_empty()) {
        let step = status.steps.iter().find(|it| !it.is_done);
        status.message = step.map(|it| with_reason(&it.name, &it.message)).unwrap_or_default();
    }
    all.sort_by(|(_, a), (_, b)| (a.r#type, &a.name).cmp(&(b.r#type, &b.name)));
    all
}

fn of_resource<'s, R: Resource>(
    state: &'s State,
    name: &str,
    describe: impl FnOnce(Typed<'s, R>) -> OperationStatus,
) -> Option<Found<'s>> {
    state.resources().get(name).map(|it| (Subject::Resource(it.raw), describe(it)))
}

fn of_kind<'s, R: Resource>(
    state: &'s State,
    describe: impl Fn(Typed<'s, R>) -> OperationStatus,
) -> impl Iterator<Item = Found<'s>> {
    state.resources().all().map(move |it| (Subject::Resource(it.raw), describe(it)))
}

/// Joins a step and what it waits for, if anything.
fn with_reason(step: &str, reason: &str) -> String {
    if reason.is_empty() || step.is_empty() { format!("{step}{reason}") } else { format!("{step}: {reason}") }
}

fn ca_rotation(state: &State) -> Option<OperationStatus> {
    let cluster = &state.cluster()?.cluster;
    let pending =
        Vec::from_iter(state.nodes().iter().filter(|it| it.description.tls_info != cluster.tls_info));
    let status =
        |state, message| OperationStatus::new(OperationType::CaRotation, DEFAULT_NAME, state, message);
    // A node that has joined but never reported has no CA to give up.
    if !cluster.root_rotation_in_progress
        && pending.iter().all(|it| it.description.tls_info.trust_root.is_empty())
    {
        return Some(status(OperationState::Succeeded, ""));
    }
    let goal =
        if cluster.root_rotation_in_progress { "use the new CA" } else { "no longer trust the old CA" };
    let (total, current) = (state.nodes().len(), state.nodes().len() - pending.len());
    let mut message = format!("{current} of {total} nodes {goal}");
    let down = pending.iter().filter(|node| node.status.state != NodeState::Ready);
    let mut down = Vec::from_iter(down.map(|node| node.description.hostname.as_str()));
    if !down.is_empty() {
        down.sort_unstable();
        message += &format!(". Start or remove these nodes, which are down: {}", down.join(", "));
    }
    let is_blocked = !down.is_empty() && down.len() == pending.len();
    let state = if is_blocked { OperationState::Blocked } else { OperationState::Running };
    Some(status(state, &message).with_progress(current as u64, total as u64, ProgressUnit::Nodes))
}

fn deployment<'s>(state: &State, application: Typed<'s, Application>, now: Timestamp) -> Option<Found<'s>> {
    let name = &application.metadata.name;
    let status = with_progress(state, application, now).deployments.last()?.operation(name);
    Some((Subject::Application(name), status))
}

fn git_deployment(Typed { metadata, spec, status, .. }: Typed<'_, GitRepository>) -> OperationStatus {
    let is_current = status.observed_spec == spec.digest();
    let branch = status.environments.iter().find(|it| is_current && it.application == metadata.name);
    let (state, message) = match branch.map(|it| (it.state, it.short_commit())) {
        Some((
            EnvironmentState::Deployed
            | EnvironmentState::Unchanged
            | EnvironmentState::RolledBack
            | EnvironmentState::Replaced,
            _,
        )) => (OperationState::Succeeded, String::new()),
        Some((EnvironmentState::Failed, commit)) => {
            (OperationState::Failed, format!("failed to deploy commit {commit}"))
        }
        Some(_) if !status.error.is_empty() => (OperationState::Blocked, status.error.clone()),
        Some((EnvironmentState::Deploying, commit)) => {
            (OperationState::Running, format!("deploying commit {commit}"))
        }
        _ => (OperationState::Running, String::new()),
    };
    OperationStatus::new(OperationType::GitDeployment, &metadata.name, state, &message)
}

fn node_rollout(state: &State, Typed { spec, status, .. }: Typed<'_, NodeRollout>) -> OperationStatus {
    let done = |id| OperationStep::new(format!("node {}", state.hostname(id)), "done", true);
    let operation =
        OperationStatus::new(OperationType::NodeRollout, DEFAULT_NAME, status.state, &status.message);
    OperationStatus { steps: status.done.iter().map(done).collect(), ..operation }.with_progress(
        status.done.len() as u64,
        spec.nodes.len() as u64,
        ProgressUnit::Nodes,
    )
}

fn plan(service: &Service, plan: &Plan) -> Option<OperationStatus> {
    let step = plan_status::describe(service, plan);
    let (state, message) = match plan.state {
        PlanState::Idle => return None,
        // The plan's message is then about the step that has failed.
        PlanState::Running if plan.has_failed_step() => (OperationState::Running, step),
        PlanState::Running => (OperationState::Running, with_reason(&step, &plan.message)),
        PlanState::Paused => (OperationState::Blocked, with_reason(&step, "paused")),
        PlanState::Complete => (OperationState::Succeeded, plan.warning.clone()),
        PlanState::Failed => (OperationState::Failed, plan.message.clone()),
        PlanState::Canceled => (OperationState::Canceled, plan.message.clone()),
    };
    let (name, done) = (format!("{}/{}", service.spec.name, plan.name), plan.steps.iter());
    let done = done.filter(|it| it.state != StepState::Pending).count();
    let status = OperationStatus::new(OperationType::Plan, &name, state, &message);
    Some(status.with_progress(done as u64, plan.steps.len() as u64, ProgressUnit::Steps))
}

fn rebalance(Typed { spec, status, .. }: Typed<'_, Rebalance>) -> OperationStatus {
    OperationStatus::new(OperationType::Rebalance, DEFAULT_NAME, status.state, &status.message).with_progress(
        status.services_done as u64,
        spec.services.len() as u64,
        ProgressUnit::Services,
    )
}

fn recovery(Typed { metadata, status, .. }: Typed<'_, DisasterRecovery>) -> OperationStatus {
    let step = |(name, RecoveredService { phase, message, .. }): (&String, &RecoveredService)| {
        let prefix = if message.starts_with(phase.as_str()) { "" } else { phase.as_str() };
        OperationStep::new(name, with_reason(prefix, message), phase.is_final())
    };
    let (state, message) = match status.is_idle {
        true => (OperationState::Blocked, "waiting for a user"),
        false => (OperationState::Running, ""),
    };
    OperationStatus::new(OperationType::Recovery, &metadata.name, state, message)
        .with_steps(status.services.iter().map(step).collect(), ProgressUnit::Services)
}

fn removal(state: &State, resource: Typed<'_, Removal>) -> OperationStatus {
    let (name, progress) = (&resource.metadata.name, removal::progress(state, resource));
    let steps = progress.waiting.iter().map(WaitingFor::step).collect();
    OperationStatus { steps, ..OperationStatus::new(OperationType::Removal, name, progress.state, "") }
}

fn update(state: &State, service: &Service) -> OperationStatus {
    let tasks = ServiceState::new(state, service, false, false);
    let (state, message) = match &service.update_status {
        Some(status) if status.state.is_going_on() => {
            (OperationState::Running, with_reason(&status.message, &tasks.error))
        }
        Some(status) if status.state == UpdateState::Completed => {
            (OperationState::Succeeded, status.message.clone())
        }
        // The new version does not run, and only another update changes that.
        Some(status) => (OperationState::Failed, status.message.clone()),
        // No task had to be replaced, as after a change of the scale.
        None if tasks.is_settled() => (OperationState::Succeeded, String::new()),
        None => match tasks.failure() {
            Some(reason) => (OperationState::Failed, reason),
            None => (OperationState::Running, tasks.describe(true)),
        },
    };
    let (done, wanted) = ((tasks.running + tasks.completed) as u64, tasks.wanted as u64);
    OperationStatus::new(OperationType::ServiceUpdate, &service.spec.name, state, &message).with_progress(
        done,
        wanted,
        ProgressUnit::Tasks,
    )
}

fn volume_move(Typed { metadata, status, .. }: Typed<'_, VolumeMove>) -> OperationStatus {
    let (state, step) = match status.phase {
        MovePhase::New | MovePhase::Copying => (OperationState::Running, "copying"),
        MovePhase::Stopping => (OperationState::Running, "stopping the services"),
        MovePhase::Syncing => (OperationState::Running, "copying remaining changes"),
        MovePhase::Publishing | MovePhase::Starting => (OperationState::Running, "starting the services"),
        MovePhase::Cleaning => (OperationState::Running, "removing the old copy"),
        MovePhase::Succeeded => (OperationState::Succeeded, ""),
        MovePhase::Failed => (OperationState::Failed, ""),
    };
    OperationStatus::new(
        OperationType::VolumeMove,
        &metadata.name,
        state,
        &with_reason(step, &status.message),
    )
    .with_progress(status.copied_bytes, status.total_bytes, ProgressUnit::Bytes)
}
