//! Coordinates a task's live migration (`gantry_planner::live_migration`). The manager that received the
//! request acts as the coordinator.
//!
//! The cluster recovers if the coordinator crashes during a migration. The source container resumes when its
//! freeze timeout expires, and the leader removes the new task.

use crate::daemon::Daemon;
use axum::body::Body;
use gantry_endpoints::applications::LiveMigrationResult;
use gantry_http_server::ApiError;
use gantry_model::id::TaskId;
use gantry_model::task::{Task, TaskState};
use gantry_planner::live_migration::{PREPARE_TIMEOUT, arrives, find_task};
use http::{Method, Request};
use std::time::{Duration, Instant};

/// Extra time that the source container stays frozen after the migration timeout. This margin gives the
/// source node time to receive the order to stop the container.
pub const FREEZE_MARGIN: Duration = Duration::from_secs(15);
/// The timeout for a short request to a node. Also used as the maximum wait for the new task to reach the
/// running state.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval at which the new task's state is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The maximum size of a node's response, in bytes. This limit does not apply to checkpoint archives.
const MAX_RESPONSE_SIZE: usize = 64 << 10;

/// Live-migrates `task` to `node`, freezing the task for at most `timeout`.
pub async fn execute(
    daemon: &Daemon,
    task: &str,
    node: &str,
    timeout: Duration,
) -> Result<LiveMigrationResult, ApiError> {
    let moved = async {
        let state = daemon.cluster.state().await?;
        let old = find_task(&state, task).map_err(gantry_cluster::Error::from)?;
        // A new migration aborts an earlier one, which must not happen once the earlier one has frozen the
        // task.
        if let Some(earlier) =
            state.tasks_of_service(&old.service_id).find(|one| arrives(one) && one.slot == old.slot)
        {
            LiveMigration { daemon, old: &old, new: &earlier.id }.check(&old).await?;
        }
        let new = daemon.cluster.begin_migration(&old.id, node).await?;
        let paused = LiveMigration { daemon, old: &old, new: &new }.whole(timeout).await?;
        let name = reached(daemon, &new, TaskState::Running, STEP_TIMEOUT).await?.container_name();
        Ok(LiveMigrationResult { task_id: new, name, paused_ms: paused.as_millis() })
    };
    let named = |error: ApiError| {
        ApiError::new(error.status, format!("failed to move {task} to {node}: {}", error.message))
    };
    moved.await.map_err(named)
}

struct LiveMigration<'a> {
    daemon: &'a Daemon,
    old: &'a Task,
    new: &'a TaskId,
}

impl LiveMigration<'_> {
    /// Completes the migration, or aborts it on failure. Returns how long the task was frozen.
    async fn whole(&self, timeout: Duration) -> Result<Duration, ApiError> {
        let cluster = &self.daemon.cluster;
        let new = match self.prepare().await {
            Ok(new) => new,
            Err(error) => {
                // If the abort fails, the leader cleans up later.
                drop(cluster.abort_migration(self.new).await);
                return Err(error);
            }
        };
        let begun = Instant::now();
        let carried =
            within(timeout, "transfer the checkpoint", self.carry(&new, timeout + FREEZE_MARGIN)).await;
        let is_carried = carried.is_ok();
        let error = match carried {
            Ok(()) => match cluster.finish_migration(self.new).await {
                Ok(()) => return Ok(begun.elapsed()),
                Err(error) => error.into(),
            },
            Err(error) => error,
        };
        // An unacknowledged write may still have been committed, in which case the source container must not
        // resume.
        if cluster.abort_migration(self.new).await.is_ok() || !is_carried {
            let query = format!("?move={}", self.new);
            let resume = self.ask(self.old, Method::DELETE, &query, Body::empty());
            if let Err(error) = within(STEP_TIMEOUT, "resume the task", resume).await {
                tracing::warn!(task = %self.old.id, error = error.message, "failed to resume the task. The task stays frozen until the freeze timeout expires");
            }
        }
        Err(error)
    }

    /// Runs the migration steps that can be done before the old task is frozen. Returns the new task.
    async fn prepare(&self) -> Result<Task, ApiError> {
        let here = self.check(self.old).await?;
        let new = reached(self.daemon, self.new, TaskState::Ready, PREPARE_TIMEOUT).await?;
        if self.check(&new).await? != here {
            return Err(ApiError::conflict(
                "the service's image name refers to different images on the source node and the \
                 destination node",
            ));
        }
        Ok(new)
    }

    /// Asks the task's node whether the container can be migrated, and returns the container's image ID.
    async fn check(&self, task: &Task) -> Result<String, ApiError> {
        let answer = async { text(self.ask(task, Method::GET, "", Body::empty()).await?).await };
        within(STEP_TIMEOUT, "check a node", answer).await
    }

    async fn carry(&self, new: &Task, limit: Duration) -> Result<(), ApiError> {
        let query = format!("?move={}&timeout={}ms", self.new, limit.as_millis());
        let archive = self.ask(self.old, Method::POST, &query, Body::empty()).await?;
        self.ask(new, Method::PUT, "", archive).await.map(drop)
    }

    /// Sends a migration request to the node that runs `task`, and returns the response body on success.
    async fn ask(&self, task: &Task, method: Method, query: &str, body: Body) -> Result<Body, ApiError> {
        let container =
            task.status.container_status.as_ref().map_or("", |status| status.container_id.as_str());
        // Validate the ID, because another node reported it and it becomes part of a URL path.
        let container =
            gantry_model::id::ContainerId::parse(container).map_err(|e| ApiError::internal(e.to_string()))?;
        let request = Request::builder().method(method).uri(format!("/gantry/moves/{container}{query}"));
        let request = request.body(body).map_err(|error| ApiError::internal(error.to_string()))?;
        let answer = gantry_dashboard::ask(&self.daemon.dashboard, task.node_id.as_str(), request).await?;
        let (status, body) = (answer.status(), Body::new(answer.into_body()));
        if status.is_success() {
            return Ok(body);
        }
        let said: serde_json::Value = serde_json::from_str(&text(body).await?).unwrap_or_default();
        let node = self.daemon.cluster.known_nodes().into_iter().find(|node| node.id == task.node_id);
        let node = node.map_or_else(|| task.node_id.to_string(), |node| node.description.hostname);
        Err(ApiError::new(
            status,
            format!("on {node}: {}", said["message"].as_str().unwrap_or("unknown error")),
        ))
    }
}

async fn text(body: Body) -> Result<String, ApiError> {
    let bytes = axum::body::to_bytes(body, MAX_RESPONSE_SIZE).await;
    let bytes = bytes
        .map_err(|error| ApiError::unavailable(format!("failed to read the node's response: {error}")))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

async fn within<T>(
    limit: Duration,
    operation: &str,
    work: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    let late = |_| Err(ApiError::unavailable(format!("{operation}: timed out after {limit:?}")));
    tokio::time::timeout(limit, work).await.unwrap_or_else(late)
}

/// Waits until the new task reaches the state `wanted`.
async fn reached(daemon: &Daemon, id: &TaskId, wanted: TaskState, limit: Duration) -> Result<Task, ApiError> {
    let wait = async {
        loop {
            let task = daemon.cluster.known_state().and_then(|state| state.task(id).cloned());
            let Some(task) = task
                .filter(|task| task.desired_state <= TaskState::Running || task.status.state.is_terminal())
            else {
                return Err(ApiError::conflict(
                    "the new task was stopped during the migration, for example by an update or another migration",
                ));
            };
            match task.status.state {
                state if state.is_terminal() => {
                    return Err(ApiError::conflict(format!("the new task is {state}: {}", task.status.err)));
                }
                state if state >= wanted => return Ok(Task::clone(&task)),
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    };
    within(limit, &format!("wait until the new task is {wanted}"), wait).await
}
