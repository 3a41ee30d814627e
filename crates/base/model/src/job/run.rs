//! A run of a job, and what has happened in it.
//!
//! ```text
//! blocked ─► waiting ─► running ─► succeeded | failed | missed (no node had room)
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

/// The id of a run: that of its job, a dot, and its number. Two leaders that make the same run give it the same id.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct RunId(String);

impl RunId {
    /// The id of a job's run.
    pub fn new(job: &ServiceId, number: u64) -> Self {
        Self(format!("{job}.{number}"))
    }

    /// Reads an id.
    pub fn parse(text: &str) -> Option<Self> {
        let (job, number) = text.split_once('.')?;
        Some(Self::new(&ServiceId::parse(job).ok()?, number.parse().ok()?))
    }

    /// The id as a text.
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
    /// How far a run is.
    #[derive(Default)]
    RunState, "run state":
    /// Some of the jobs that it follows have not ended yet.
    Blocked = "blocked",
    /// It waits for earlier runs of its job.
    #[default]
    Waiting = "waiting",
    /// Its shards run, or wait for a node.
    Running = "running",
    /// Its tasks were told to stop.
    Stopping = "stopping",
    /// All shards have succeeded.
    Succeeded = "succeeded",
    /// A shard has failed for good.
    Failed = "failed",
    /// Somebody has stopped it, or a newer run has replaced it.
    Stopped = "stopped",
    /// It was left out, as the job asks.
    Skipped = "skipped",
    /// It could not start in time.
    Missed = "missed",
}

impl RunState {
    /// Whether the run is over.
    pub fn has_ended(self) -> bool {
        self >= Self::Succeeded
    }

    /// Whether the run is over, and its work is not done although the job asks for it.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::Missed)
    }
}

string_enum! {
    /// Why there is a run.
    #[derive(Default)]
    Cause, "cause":
    /// Its time has come.
    #[default]
    Schedule = "schedule",
    /// Runs of other jobs have ended.
    Dependency = "dependency",
    /// Somebody asked for it.
    Request = "request",
}

/// A run. Its times are those of the managers' clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Run {
    /// Id.
    #[serde(rename = "ID")]
    pub id: RunId,
    /// Version.
    pub version: Version,
    /// Id of the job's service.
    #[serde(rename = "JobID")]
    pub job_id: ServiceId,
    /// Its name.
    pub job: String,
    /// Runs of a job are counted from 1.
    pub number: u64,
    /// Why there is this run.
    pub cause: Cause,
    /// The run with which its graph began, which may be this one. `None`: no other job follows.
    pub origin: Option<RunId>,
    /// The time that it stands for. All runs of a graph have that of the first.
    #[schemars(with = "crate::time::Time")]
    pub due: Timestamp,
    /// When it could have started. The deadline counts from here.
    #[schemars(with = "crate::time::Time")]
    pub ready_at: Timestamp,
    /// When its turn came.
    #[schemars(with = "Option<crate::time::Time>")]
    pub started_at: Option<Timestamp>,
    /// When it ended.
    #[schemars(with = "Option<crate::time::Time>")]
    pub ended_at: Option<Timestamp>,
    /// How far it is.
    pub state: RunState,
    /// Why it has not succeeded, or what it waits for.
    pub reason: String,
    /// The runs of other jobs that it follows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<UpstreamRun>,
    /// Its shards. They are dealt when its turn comes.
    pub shards: Vec<Shard>,
    /// How many tasks were made for it. So each new task changes the run's version, and a plan that is repeated is refused.
    pub tasks: u64,
    /// Whether the job's web hook has yet to be told.
    #[serde(rename = "Untold", skip_serializing_if = "std::ops::Not::not")]
    pub unnotified: bool,
}

impl Run {
    /// The attempts at all shards.
    pub fn attempts(&self) -> impl Iterator<Item = &Attempt> {
        self.shards.iter().flat_map(|shard| &shard.attempts)
    }
}

/// The end of another job's run, for which a run has waited.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct UpstreamRun {
    /// The name of the other job.
    pub job: String,
    /// The number of its run.
    pub run: u64,
    /// The origin of that run.
    pub origin: RunId,
    /// How it has ended.
    pub state: RunState,
}

impl UpstreamRun {
    /// Whether the other run has ended as asked.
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
    /// Its name: the user's, the host name of its node, or its number.
    pub name: String,
    /// A text for the program.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub parameter: String,
    /// Its node, if the job runs on each node.
    #[serde(rename = "NodeID", skip_serializing_if = "NodeId::is_empty")]
    pub node_id: NodeId,
    /// The run in which it has succeeded already, if this run repeats what has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub done_in: Option<u64>,
    /// Why its present attempt has failed, while its task is being stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verdict: Option<String>,
    /// The attempts, the oldest first. The store has those that have ended; clients also get the present one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<Attempt>,
}

impl Shard {
    /// Whether its work is done.
    pub fn has_succeeded(&self) -> bool {
        self.done_in.is_some()
            || self.attempts.last().is_some_and(|last| last.state == AttemptState::Succeeded)
    }
}

string_enum! {
    /// How far an attempt is.
    #[derive(Default)]
    AttemptState, "attempt state":
    /// It waits for a node, an image or its container.
    #[default]
    Pending = "pending",
    /// Its program runs.
    Running = "running",
    /// Its program has ended without an error.
    Succeeded = "succeeded",
    /// Its program has failed, has taken too long, or could not be started.
    Failed = "failed",
    /// It had to stop, or its node was lost. That uses up no retry.
    Interrupted = "interrupted",
}

/// One task's try at a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Attempt {
    /// Id of the task.
    #[serde(rename = "TaskID")]
    pub task_id: TaskId,
    /// Id of its node; empty if it never got one.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// Host name of that node.
    pub node: String,
    /// How far it is.
    pub state: AttemptState,
    /// When the managers learned that it runs.
    #[schemars(with = "Option<crate::time::Time>")]
    pub started_at: Option<Timestamp>,
    /// When they learned of its end.
    #[schemars(with = "Option<crate::time::Time>")]
    pub ended_at: Option<Timestamp>,
    /// The exit code of its program.
    pub exit_code: Option<i64>,
    /// Why it has not succeeded, or what it waits for.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
}
