//! Job runs, shards and attempts.
//!
//! ```text
//! blocked ─► waiting ─► running ─► succeeded | failed | missed (no node had capacity)
//!    │          │          └─► stopping ─► stopped
//!    └► skipped └► missed
//! ```

use super::Condition;
use crate::id::{NodeId, ServiceId, TaskId};
use crate::service::Version;
use crate::string_enum::string_enum;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A run ID of the form `JOB_ID.NUMBER`. It is deterministic, so two leaders that create the same run assign
/// the same ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct RunId(String);

impl RunId {
    /// Creates the ID of run `number` of `job`.
    pub fn new(job: &ServiceId, number: u64) -> Self {
        Self(format!("{job}.{number}"))
    }

    /// Parses `JOB_ID.NUMBER`.
    pub fn parse(text: &str) -> Option<Self> {
        let (job, number) = text.split_once('.')?;
        Some(Self::new(&ServiceId::parse(job).ok()?, number.parse().ok()?))
    }

    /// Returns the ID as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

string_enum! {
    /// The state of a run.
    #[derive(Default)]
    RunState, "run state":
    /// Waiting for upstream jobs to finish.
    Blocked = "blocked",
    /// Queued behind earlier runs of the same job.
    #[default]
    Waiting = "waiting",
    /// Shards are running or waiting for a node.
    Running = "running",
    /// The run's tasks are shutting down.
    Stopping = "stopping",
    /// All shards have succeeded.
    Succeeded = "succeeded",
    /// A shard failed and will not be retried.
    Failed = "failed",
    /// Stopped by a user or replaced by a newer run.
    Stopped = "stopped",
    /// Skipped according to the job's settings.
    Skipped = "skipped",
    /// The run could not start before its deadline.
    Missed = "missed",
}

impl RunState {
    /// Returns whether the state is terminal.
    pub fn has_ended(self) -> bool {
        self >= Self::Succeeded
    }

    /// Returns whether the run failed or was missed.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::Missed)
    }
}

string_enum! {
    /// The trigger that created a run.
    #[derive(Default)]
    Cause, "cause":
    /// The job's schedule.
    #[default]
    Schedule = "schedule",
    /// The run was triggered because the jobs that it depends on finished.
    Dependency = "dependency",
    /// A manual request.
    Request = "request",
}

/// One execution of a job. Timestamps use the managers' clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Run {
    /// Run ID.
    #[serde(rename = "ID")]
    pub id: RunId,
    /// Object version for optimistic concurrency control.
    pub version: Version,
    /// ID of the job's service.
    #[serde(rename = "JobID")]
    pub job_id: ServiceId,
    /// Job name.
    pub job: String,
    /// Sequence number within the job, starting at 1.
    pub number: u64,
    /// Trigger that created the run.
    pub cause: Cause,
    /// The first run in the chain of dependent runs that this run belongs to. If this run is the first, the
    /// field holds this run's own ID. If the field is unset, this run does not trigger dependent jobs.
    pub origin: Option<RunId>,
    /// Time for which the run was scheduled. A run triggered by another job inherits this time from the first
    /// run in the dependency chain.
    #[schemars(with = "crate::time::Time")]
    pub due: Timestamp,
    /// Time at which the run became eligible to start. The deadline is measured from this time.
    #[schemars(with = "crate::time::Time")]
    pub ready_at: Timestamp,
    /// Time at which the run left the queue.
    #[schemars(with = "Option<crate::time::Time>")]
    pub started_at: Option<Timestamp>,
    /// Time at which the run finished.
    #[schemars(with = "Option<crate::time::Time>")]
    pub ended_at: Option<Timestamp>,
    /// Current state.
    pub state: RunState,
    /// Reason the run is waiting or did not succeed.
    pub reason: String,
    /// Upstream runs that this run depends on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<UpstreamRun>,
    /// The shards into which the run's work is split. Empty until the run starts.
    pub shards: Vec<Shard>,
    /// Number of tasks created for the run. Creating a task increments this counter, which changes the run's
    /// version. A second attempt to create the same task would be based on the old version, so the store
    /// rejects that attempt.
    pub tasks: u64,
    /// Whether a webhook notification about this run has yet to be sent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unnotified: bool,
}

impl Run {
    /// Iterates over the attempts of all shards.
    pub fn attempts(&self) -> impl Iterator<Item = &Attempt> {
        self.shards.iter().flat_map(|shard| &shard.attempts)
    }
}

/// The outcome of an upstream job's run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct UpstreamRun {
    /// Name of the upstream job.
    pub job: String,
    /// Number of the upstream run.
    pub run: u64,
    /// The first run in the upstream run's dependency chain.
    pub origin: RunId,
    /// Final state of the upstream run.
    pub state: RunState,
}

impl UpstreamRun {
    /// Returns whether the outcome satisfies `condition`.
    pub fn meets(&self, condition: Condition) -> bool {
        match condition {
            Condition::Success => self.state == RunState::Succeeded,
            Condition::Failure => self.state.is_failure(),
            Condition::Always => true,
        }
    }
}

/// One part of a run's work.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Shard {
    /// Shard name: a user-defined name, the node's hostname, or the shard index.
    pub name: String,
    /// Opaque value passed to the job's process.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub parameter: String,
    /// If the job runs one shard on every node, the node that this shard must run on.
    #[serde(rename = "NodeID", skip_serializing_if = "NodeId::is_empty")]
    pub node_id: NodeId,
    /// If this run retries an earlier run and the shard has already succeeded, the number of the run in which
    /// the shard succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub done_in: Option<u64>,
    /// The reason why the current attempt failed. The shard keeps the reason in this field while it waits for
    /// the attempt's task to stop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verdict: Option<String>,
    /// Attempts, oldest first. Only finished attempts are stored, but API responses also include the current
    /// one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<Attempt>,
}

impl Shard {
    /// Returns whether the shard succeeded in this run or an earlier one.
    pub fn has_succeeded(&self) -> bool {
        self.done_in.is_some()
            || self.attempts.last().is_some_and(|last| last.state == AttemptState::Succeeded)
    }
}

string_enum! {
    /// The state of an attempt.
    #[derive(Default)]
    AttemptState, "attempt state":
    /// Waiting for a node, an image or a container.
    #[default]
    Pending = "pending",
    /// The process is running.
    Running = "running",
    /// The process exited successfully.
    Succeeded = "succeeded",
    /// The process failed, timed out or could not be started.
    Failed = "failed",
    /// The task was stopped or its node was lost. This does not count against the retry limit.
    Interrupted = "interrupted",
}

/// One task's attempt to run a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Attempt {
    /// Task ID.
    #[serde(rename = "TaskID")]
    pub task_id: TaskId,
    /// Node ID; empty if the task was never scheduled.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// Node hostname.
    pub node: String,
    /// Current state.
    pub state: AttemptState,
    /// Time at which the managers learned that the attempt had started.
    #[schemars(with = "Option<crate::time::Time>")]
    pub started_at: Option<Timestamp>,
    /// Time at which the managers learned that the attempt had finished.
    #[schemars(with = "Option<crate::time::Time>")]
    pub ended_at: Option<Timestamp>,
    /// Exit code of the process.
    pub exit_code: Option<i64>,
    /// Reason the attempt is waiting or did not succeed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
}
