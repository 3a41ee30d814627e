//! Carries out the move of a task (`gantry_planner::live_migration`), on the manager that was asked for it.
//!
//! Nothing depends on this daemon's survival. If it dies before the move is finished, the old container goes on by itself when
//! its time is over, and the leader removes the new task.

use crate::daemon::Daemon;
use axum::body::Body;
use gantry_endpoints::applications::LiveMigrationResult;
use gantry_http_server::ApiError;
use gantry_model::id::TaskId;
use gantry_model::task::{Task, TaskState};
use gantry_planner::live_migration::{PREPARE_TIMEOUT, arrives, find_task};
use http::{Method, Request};
use std::time::{Duration, Instant};

/// The old container stays frozen for so much longer than the move may take. Meanwhile its node learns that it has to stop.
pub const FREEZE_MARGIN: Duration = Duration::from_secs(15);
/// How long a node may take for a small request, and the new task until it counts as running.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the state of the new task is looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The longest answer of a node that is no archive.
const MAX_RESPONSE_SIZE: usize = 64 << 10;

/// Moves a task. It is frozen for `timeout` at most.
pub async fn execute(
    daemon: &Daemon,
    task: &str,
    node: &str,
    timeout: Duration,
) -> Result<LiveMigrationResult, ApiError> {
    let moved = async {
        let state = daemon.cluster.state().await?;
        let old = find_task(&state, task).map_err(gantry_cluster::Error::from)?;
        // A new move gives an earlier one up. It should not, if that has frozen the task already.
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
    let named =
        |error: ApiError| ApiError::new(error.status, format!("move {task} to {node}: {}", error.message));
    moved.await.map_err(named)
}

struct LiveMigration<'a> {
    daemon: &'a Daemon,
    old: &'a Task,
    new: &'a TaskId,
}

impl LiveMigration<'_> {
    /// Finishes the move, or gives it up. Returns how long the task was frozen.
    async fn whole(&self, timeout: Duration) -> Result<Duration, ApiError> {
        let cluster = &self.daemon.cluster;
        let new = match self.prepare().await {
            Ok(new) => new,
            Err(error) => {
                // Otherwise the leader does it later.
                drop(cluster.abort_migration(self.new).await);
                return Err(error);
            }
        };
        let begun = Instant::now();
        let carried =
            within(timeout, "carry the memory over", self.carry(&new, timeout + FREEZE_MARGIN)).await;
        let is_carried = carried.is_ok();
        let error = match carried {
            Ok(()) => match cluster.finish_migration(self.new).await {
                Ok(()) => return Ok(begun.elapsed()),
                Err(error) => error.into(),
            },
            Err(error) => error,
        };
        // A write without an answer may have happened. Then the old container must not go on.
        if cluster.abort_migration(self.new).await.is_ok() || !is_carried {
            let query = format!("?move={}", self.new);
            let resume = self.ask(self.old, Method::DELETE, &query, Body::empty());
            if let Err(error) = within(STEP_TIMEOUT, "let the task go on", resume).await {
                tracing::warn!(task = %self.old.id, error = error.message, "a task stays frozen until its time is over");
            }
        }
        Err(error)
    }

    /// Does all that needs no pause. Returns the new task.
    async fn prepare(&self) -> Result<Task, ApiError> {
        let here = self.check(self.old).await?;
        let new = reached(self.daemon, self.new, TaskState::Ready, PREPARE_TIMEOUT).await?;
        if self.check(&new).await? != here {
            return Err(ApiError::conflict(
                "the two nodes have different images under the name in the service",
            ));
        }
        Ok(new)
    }

    /// Asks the node of a task whether its container can take part. Returns the id of its image.
    async fn check(&self, task: &Task) -> Result<String, ApiError> {
        let answer = async { text(self.ask(task, Method::GET, "", Body::empty()).await?).await };
        within(STEP_TIMEOUT, "check a node", answer).await
    }

    async fn carry(&self, new: &Task, limit: Duration) -> Result<(), ApiError> {
        let query = format!("?move={}&timeout={}ms", self.new, limit.as_millis());
        let archive = self.ask(self.old, Method::POST, &query, Body::empty()).await?;
        self.ask(new, Method::PUT, "", archive).await.map(drop)
    }

    /// Sends a request about the container of a task to its node. Returns the body of a good answer.
    async fn ask(&self, task: &Task, method: Method, query: &str, body: Body) -> Result<Body, ApiError> {
        let container =
            task.status.container_status.as_ref().map_or("", |status| status.container_id.as_str());
        // A node has reported the id, and it becomes part of a path.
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
        Err(ApiError::new(status, format!("on {node}: {}", said["message"].as_str().unwrap_or("no reason"))))
    }
}

async fn text(body: Body) -> Result<String, ApiError> {
    let bytes = axum::body::to_bytes(body, MAX_RESPONSE_SIZE).await;
    let bytes =
        bytes.map_err(|error| ApiError::unavailable(format!("read the answer of a node: {error}")))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

async fn within<T>(
    limit: Duration,
    operation: &str,
    work: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    let late = |_| Err(ApiError::unavailable(format!("{operation}: not done within {limit:?}")));
    tokio::time::timeout(limit, work).await.unwrap_or_else(late)
}

/// Waits until the new task has come so far.
async fn reached(daemon: &Daemon, id: &TaskId, wanted: TaskState, limit: Duration) -> Result<Task, ApiError> {
    let wait = async {
        loop {
            let task = daemon.cluster.known_state().and_then(|state| state.task(id).cloned());
            let Some(task) = task
                .filter(|task| task.desired_state <= TaskState::Running || task.status.state.is_terminal())
            else {
                return Err(ApiError::conflict("the new task has been stopped meanwhile"));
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
