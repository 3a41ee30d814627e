//! Builds updated objects from client requests that have passed [`crate::validate`].

use crate::allocator::is_reached_by_nodes;
use crate::error::ValidationError;
use crate::staging;
use gantry_model::id::{NetworkId, NodeId, ReportedContainerId, ServiceId, TaskId};
use gantry_model::job::is_transient;
use gantry_model::service::{
    FailureAction, JobStatus, NetworkAttachmentConfig, NetworkAttachmentSpec, PortConfig, PublishMode,
    Service, ServiceSpec, StagedUpdate, TaskRuntime, TaskSpec, UpdateState, UpdateStatus, Version,
};
use gantry_model::task::{Task, TaskState, TaskStatus};
use gantry_model::team::{set_team, team_labels, team_of};
use gantry_model::time::Time;
use gantry_resources::application::{give_containers, take_containers};
use jiff::Timestamp;
use std::mem::discriminant;

/// Builds a new service from its spec.
pub fn service_created(id: ServiceId, spec: ServiceSpec) -> Service {
    let job_status = spec.mode.is_job().then(|| iteration(1, None));
    Service { id, spec, spec_version: 1, job_status, ..Service::default() }
}

fn iteration(index: u64, began: Option<Timestamp>) -> JobStatus {
    JobStatus { job_iteration: Version { index }, last_execution: began.map(Time::from) }
}

/// Returns `service` updated to `spec`. `read` is the version that the client last read.
///
/// # Errors
///
/// Returns [`ValidationError::OutOfSequence`] if `read` is stale, and [`ValidationError::Spec`] if the
/// service mode would change.
pub fn service_updated(
    service: &Service,
    read: Version,
    spec: ServiceSpec,
    now: Timestamp,
) -> Result<Service, ValidationError> {
    if !service.was_read_at(read) {
        return Err(ValidationError::OutOfSequence);
    }
    let staged = staging::after_write(service, &spec);
    with_spec(service, spec, staged, now)
}

/// Returns `service` started or stopped, as by `gantry start` and `gantry stop`.
pub(crate) fn service_switched(service: &Service, runs: bool, now: Timestamp) -> Service {
    let mut spec = service.spec.clone();
    match runs {
        _ if runs != spec.is_stopped() => return service.clone(),
        true => give_containers(&mut spec, service.previous_spec.as_deref()),
        false => take_containers(&mut spec),
    }
    service_updated(service, service.version, spec, now).unwrap_or_else(|_| service.clone())
}

/// Returns `service` updated to the `spec` of an earlier release. Whatever the update strategy, this starts a
/// rolling update and discards any candidate.
pub(crate) fn service_restored(
    service: &Service,
    spec: ServiceSpec,
    now: Timestamp,
) -> Result<Service, ValidationError> {
    let Some(staged) = service.staged_update.as_deref() else { return with_spec(service, spec, None, now) };
    // The orchestrator ends a staged update whose spec has returned to the stable version.
    let abandoned = StagedUpdate { stable_spec: spec.clone(), awaits_promotion: false, ..staged.clone() };
    let restored = with_spec(service, spec, Some(abandoned), now)?;
    Ok(Service { previous_spec: Some(Box::new(staged.stable_spec.clone())), ..restored })
}

/// Returns `service` with a new spec, and with the staged update that follows from it.
fn with_spec(
    service: &Service,
    spec: ServiceSpec,
    staged: Option<StagedUpdate>,
    now: Timestamp,
) -> Result<Service, ValidationError> {
    if discriminant(&spec.mode) != discriminant(&service.spec.mode) {
        return Err(ValidationError::Spec("service mode change is not allowed".to_owned()));
    }
    // The tasks of an abandoned candidate must not count as progress of a rolling update.
    let is_abandoned = staged.as_ref().is_some_and(|it| !staging::needs_promotion(&it.stable_spec, &spec));
    let new_tasks = is_abandoned || asks_for_new_tasks(&service.spec, &spec);
    let mut updated = Service { staged_update: staged.map(Box::new), ..service.clone() };
    if spec.task_template.force_update != service.spec.task_template.force_update {
        updated.restarts = 0;
    }
    if spec.mode != service.spec.mode || spec.is_stopped() {
        // Restart autoscaling from the configured replica count.
        updated.scale = None;
    }
    // Stopping cancels the update so that a rollback cannot restart the service. A transient job's update
    // would never finish.
    updated
        .update_status
        .take_if(|status| status.state != UpdateState::Updating || spec.is_stopped() || is_transient(&spec));
    // An automatic rollback must not revert to a spec that was never fully rolled out.
    let keeps_previous = updated.update_status.is_some()
        && spec.update_config.as_ref().is_some_and(|it| it.failure_action() == FailureAction::Rollback);
    // Scaling is independent of the in-progress update and must survive its rollback.
    if keeps_previous && !new_tasks && spec.mode != service.spec.mode {
        updated.previous_spec.iter_mut().for_each(|previous| previous.mode = spec.mode);
    }
    let replaced = Box::new(std::mem::replace(&mut updated.spec, spec));
    updated.previous_spec = updated.previous_spec.take().filter(|_| keeps_previous).or(Some(replaced));
    if new_tasks {
        updated.spec_version += 1;
        if updated.spec.mode.is_job() {
            updated.job_status = Some(iteration(updated.spec_version, Some(now)));
        } else if !is_transient(&updated.spec) {
            updated.update_status = Some(started(UpdateState::Updating, "update in progress", now));
        }
    }
    if let Some(staged) = &updated.staged_update {
        updated.previous_spec = Some(Box::new(staged.stable_spec.clone()));
        if !updated.spec.is_stopped() {
            updated
                .update_status
                .get_or_insert_with(|| started(UpdateState::Updating, "update in progress", now));
        }
    }
    Ok(with_start_version(service, updated))
}

/// If the update starts a stopped Compose service, sets `start_version` to the new spec version. Tasks from
/// earlier spec versions then no longer occupy their slots, even if those tasks completed successfully. The
/// old tasks are kept so that their logs stay available.
fn with_start_version(old: &Service, mut new: Service) -> Service {
    if old.spec.is_stopped() && !new.spec.is_stopped() && old.lifecycle().is_compose() {
        new.spec_version = old.spec_version + 1;
        new.start_version = new.spec_version;
        if let Some(staged) = &mut new.staged_update {
            staged.stable_version = new.start_version;
            new.spec_version += 1;
        }
    }
    new
}

/// Copies the registry credentials from `from` if `spec` has no credentials. The API never returns
/// credentials, so a client that reads and updates a spec cannot send them back.
pub fn inherit_pull_auth(spec: &mut ServiceSpec, from: Option<&ServiceSpec>) {
    if let Some(container) = spec.task_template.container_spec.as_mut().filter(|it| it.pull_auth.is_none()) {
        container.pull_auth =
            from.and_then(|from| from.task_template.container_spec.as_ref()?.pull_auth.clone());
    }
}

/// Returns `service` reverted to its previous spec.
///
/// # Errors
///
/// Returns [`ValidationError::OutOfSequence`] if `read` is stale, and [`ValidationError::Precondition`] if
/// there is no previous spec.
pub fn service_rolled_back(
    service: &Service,
    read: Version,
    now: Timestamp,
) -> Result<Service, ValidationError> {
    if !service.was_read_at(read) {
        return Err(ValidationError::OutOfSequence);
    }
    let Some(previous) = service.previous_spec.clone() else {
        return Err(ValidationError::Precondition(format!(
            "service {} does not have a previous spec",
            service.id
        )));
    };
    let mut back = service.clone();
    back.previous_spec = Some(Box::new(std::mem::replace(&mut back.spec, *previous)));
    back.spec_version += 1;
    back.update_status = None;
    if let Some(staged) = &mut back.staged_update {
        staged.awaits_promotion = false;
        // Otherwise a second rollback would release the version that was never promoted.
        back.previous_spec = Some(Box::new(back.spec.clone()));
        if service.spec.is_stopped() {
            // The previous spec keeps the replica count for the next start.
            back.spec.mode = service.spec.mode;
            if !back.spec.is_stopped() {
                back.spec.task_template.placement.is_stopped = true;
            }
            return Ok(back);
        }
    }
    if back.spec.mode.is_job() {
        back.job_status = Some(iteration(back.spec_version, Some(now)));
    } else if !is_transient(&back.spec) {
        back.update_status = Some(started(UpdateState::RollbackStarted, "manually requested rollback", now));
    }
    Ok(with_start_version(service, back))
}

fn started(state: UpdateState, message: &str, now: Timestamp) -> UpdateStatus {
    UpdateStatus { state, started_at: Some(now.into()), completed_at: None, message: message.to_owned() }
}

/// Returns whether the spec change requires replacing tasks. Changing only the replica count, the labels or
/// the update settings keeps the existing tasks.
fn asks_for_new_tasks(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    old.task_template != new.task_template
        || old.networks != new.networks
        || task_ports(old) != task_ports(new)
}

/// Returns the port settings that are fixed when a task is created, as a tuple of (host-mode ports, whether
/// the task receives ingress traffic).
fn task_ports(spec: &ServiceSpec) -> (Vec<&PortConfig>, bool) {
    let host = spec.ports().iter().filter(|port| port.publish_mode == PublishMode::Host);
    (host.collect(), is_reached_by_nodes(spec))
}

/// A request to attach a standalone container to a cluster network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttachmentRequest {
    /// The team of the container.
    pub team: String,
    /// The network to join.
    pub network: NetworkId,
    /// The container to attach.
    pub container_id: ReportedContainerId,
    /// The container's name, followed by its aliases.
    pub names: Vec<String>,
    /// Requested addresses. Address families not listed get any free address.
    pub addresses: Vec<String>,
}

/// Builds the task that represents a standalone container on a cluster network.
///
/// The task terminates through an agent status report, or through [`crate::Change::Desire`] with
/// [`TaskState::Remove`]. The reaper then deletes it.
pub fn attachment(id: TaskId, node: NodeId, request: AttachmentRequest, now: Timestamp) -> Task {
    let network = NetworkAttachmentConfig {
        target: request.network.to_string(),
        addresses: request.addresses,
        ..NetworkAttachmentConfig::default()
    };
    let spec = TaskSpec {
        network_attachment_spec: Some(NetworkAttachmentSpec {
            container_id: request.container_id,
            names: request.names.clone(),
        }),
        networks: vec![network],
        runtime: Some(TaskRuntime::Attachment),
        ..TaskSpec::default()
    };
    Task {
        id,
        service_labels: team_labels(&request.team),
        name: request.names.into_iter().next().unwrap_or_default(),
        spec: spec.into(),
        node_id: node,
        desired_state: TaskState::Running,
        created_at: Some(now.into()),
        status: TaskStatus {
            timestamp: Some(now.into()),
            message: "created".to_owned(),
            ..TaskStatus::default()
        },
        ..Task::default()
    }
}

/// Returns a copy of a network attachment task with this team and these DNS names, or `None` if it has them
/// already.
pub fn renamed_attachment(task: &Task, team: &str, names: &[String]) -> Option<Task> {
    let spec = task.spec.network_attachment_spec.as_ref()?;
    if spec.names == names && team_of(&task.service_labels) == team {
        return None;
    }
    let mut renamed = task.clone();
    set_team(&mut renamed.service_labels, team);
    renamed.name = names.first().cloned().unwrap_or_default();
    for attachment in &mut renamed.networks_attachments {
        attachment.aliases = names.to_vec();
    }
    renamed.spec.network_attachment_spec =
        Some(NetworkAttachmentSpec { names: names.to_vec(), ..spec.clone() });
    Some(renamed)
}
