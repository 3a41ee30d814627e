//! Lets Docker clients start the stopped containers of an application.
//!
//! Only the managers can give such a container an address and access to its data again, so the request
//! becomes `gantry compose start SERVICE`, whose task takes the container over.

use crate::daemon::{Daemon, Shared};
use crate::routes::services::operations;
use gantry_api::error::ErrorKind;
use gantry_api::filters::Filters;
use gantry_auth::Principal;
use gantry_endpoints::applications::StartApplication;
use gantry_engine::ContainerView;
use gantry_executor::LABEL_TASK_ID;
use gantry_http_server::ApiError;
use gantry_model::id::TaskId;
use gantry_model::operation_status::OperationState;
use gantry_model::task::{Task, TaskState};
use gantry_planner::{State, application, is_container_replaced};
use gantry_resources::application::api::LifecycleRequest;
use gantry_resources::application::{LABEL_HASH, LABEL_STACK, service_key};
use std::time::Duration;

/// How long a start may take, including the wait for other deployments of the application.
const START_TIMEOUT: Duration = Duration::from_secs(300);

fn task_id(view: &ContainerView) -> Option<TaskId> {
    TaskId::parse(view.spec.program.labels.get(LABEL_TASK_ID)?).ok()
}

/// Returns the task of a container, if that task has the Compose lifecycle, and has ended or waits for its
/// restart delay.
fn idle_task<'s>(daemon: &Daemon, state: &'s State, view: &ContainerView) -> Option<&'s Task> {
    let task = state.task(&task_id(view)?)?;
    let is_waiting = task.restart_count > 0 && task.desired_state == TaskState::Ready;
    let is_idle = is_waiting || daemon.engine.containers.is_disabled(view.id.as_str());
    (task.spec.lifecycle.is_compose() && is_idle).then_some(task)
}

/// Returns whether a listing selects by one of the labels with which Docker Compose finds its containers.
pub(super) fn is_from_compose(filters: &Filters) -> bool {
    let labels = filters.to_lists().remove("label").unwrap_or_default();
    labels.iter().any(|label| label.starts_with(LABEL_HASH) || label.starts_with("com.docker.compose.oneoff"))
}

/// Returns whether a container is kept only for its log. Docker Compose removes the containers that it has
/// replaced, and would try to start any that it finds.
pub(super) fn is_replaced(daemon: &Daemon, view: &ContainerView) -> bool {
    let Some(state) = daemon.cluster.known_state() else { return false };
    idle_task(daemon, &state, view).is_some_and(|task| is_container_replaced(&state, task))
}

/// Starts the service of a container whose task is idle, and waits until the container or its replacement has
/// started. Returns `false` if the container is of another kind.
pub(super) async fn start(daemon: &Shared, principal: &Principal, id: &str) -> Result<bool, ApiError> {
    let view = daemon.engine.containers.get(id)?;
    let Some(state) = daemon.cluster.known_state() else { return Ok(false) };
    let task = idle_task(daemon, &state, &view).filter(|task| !is_container_replaced(&state, task));
    let Some(service) = task.and_then(|task| state.service(&task.service_id)) else { return Ok(false) };
    let Some(name) = service.spec.labels.get(LABEL_STACK) else { return Ok(false) };
    let services = vec![service_key(&service.spec).to_owned()];
    let Some(mut changes) = daemon.cluster.watch_state() else { return Ok(false) };
    let deployed = async {
        let mut generation = None;
        loop {
            let Some(state) = daemon.cluster.known_state() else { return Ok(false) };
            let status = application::status(&state, name);
            match generation {
                _ if status.running().is_some() => {}
                // `start` has skipped the service.
                Some(0) => return Ok(false),
                Some(own) if status.generation() >= own => {
                    let ended = status.deployments.iter().find(|it| it.generation == own);
                    let Some(failed) = ended.filter(|it| it.state != OperationState::Succeeded) else {
                        return Ok(true);
                    };
                    let problem = format!("failed to start container {}: {}", view.name, failed.reason());
                    return Err(ApiError::conflict(problem));
                }
                None => {
                    let body = LifecycleRequest { services: services.clone(), ..Default::default() };
                    let request = StartApplication { name: name.clone(), body };
                    match operations::start(daemon.clone(), principal.clone(), request).await {
                        Ok(submitted) => generation = Some(submitted.generation),
                        // Docker Compose starts several containers at once.
                        Err(error) if error.kind == Some(ErrorKind::DeploymentConflict) => {}
                        Err(error) => return Err(error),
                    }
                }
                _ => {}
            }
            if changes.changed().await.is_err() {
                return Ok(false);
            }
        }
    };
    let is_new_run =
        |now: &ContainerView| now.state.started_at.is_some_and(|it| Some(it) != view.state.started_at);
    let started = async {
        tokio::select! {
            // If the container is replaced, the deployment decides.
            Ok(_) = daemon.engine.containers.wait_until(id, is_new_run) => Ok(true),
            outcome = deployed => outcome,
        }
    };
    tokio::time::timeout(START_TIMEOUT, started).await.unwrap_or_else(|_| {
        Err(ApiError::conflict(format!(
            "container {} has not started in time. To see why, run `gantry service ps {}`",
            view.name, service.spec.name
        )))
    })
}
