//! Jobs: services that run on a schedule, after other jobs, or on demand.
//!
//! The `gantry.job.*` labels turn a service into a job ([`JobSpec`]). Each execution of a job is a [`Run`],
//! whose work is split into one or more shards. Every attempt to run a shard creates a task. See
//! docs/guides/jobs.md for the guarantees.

mod run;
mod spec;

pub use run::{Attempt, AttemptState, Cause, Run, RunId, RunState, Shard, UpstreamRun};
pub use spec::{
    Condition, Dependency, InvalidJob, InvalidSetting, JobSpec, MAX_SHARDS, Missed, Overlap, ResidentTrigger,
};

use crate::http_ingress::{all_labels, is_scaled};
use crate::id::{ServiceId, TaskId};
use crate::service::{Service, ServiceMode, ServiceSpec, Version};
use crate::string_enum::string_enum;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Prefix of job labels.
pub const PREFIX: &str = "gantry.job.";
/// Label that marks a job or service as a singleton. In a singleton, each shard or replica has at most one
/// running instance at any time.
pub const SINGLETON_LABEL: &str = "gantry.singleton";

/// Returns whether a service has job labels.
pub fn is_job(spec: &ServiceSpec) -> bool {
    all_labels(spec).any(|(key, _)| key.starts_with(PREFIX))
}

/// Returns whether the service is a transient job. A transient job has containers only while a run is in
/// progress.
pub fn is_transient(spec: &ServiceSpec) -> bool {
    is_job(spec) && !all_labels(spec).any(|(key, _)| key.strip_prefix(PREFIX) == Some("resident"))
}

impl ServiceSpec {
    /// Returns whether the service is stopped.
    ///
    /// A service is stopped if its placement says so, or if it has 0 replicas and is not autoscaled.
    /// Autoscaled services are excluded because their replica count is only an initial value.
    pub fn is_stopped(&self) -> bool {
        self.task_template.placement.is_stopped
            || (self.mode == (ServiceMode::Replicated { replicas: 0 }) && !is_scaled(self))
    }
}

impl Service {
    /// If the service is replicated, returns its desired number of tasks. Returns `None` for other service
    /// modes.
    ///
    /// If the autoscaler has chosen a number, that number overrides the replica count in the spec. For
    /// transient jobs and stopped services, the result is 0.
    pub fn replicas(&self) -> Option<u64> {
        match self.spec.mode {
            ServiceMode::Replicated { .. } if is_transient(&self.spec) || self.spec.is_stopped() => Some(0),
            ServiceMode::Replicated { replicas } => {
                // Run at least one task to verify an update, even if the service is scaled to zero.
                let least = u64::from(self.is_updating() && replicas > 0);
                Some(self.scale.as_ref().map_or(replicas, |scale| scale.replicas.max(least)))
            }
            _ => None,
        }
    }
}

/// Returns whether a service is a singleton.
///
/// # Errors
///
/// Fails if [`SINGLETON_LABEL`] is set to a value other than `true` or `false`.
pub fn is_singleton(spec: &ServiceSpec) -> Result<bool, InvalidJob> {
    let label = all_labels(spec).filter(|(key, _)| *key == SINGLETON_LABEL).last();
    label.map_or(Ok(false), |(key, value)| {
        spec::flag(value).map_err(|reason| InvalidJob::Label { key: key.to_owned(), reason })
    })
}

/// A job's scheduling state. The state is stored separately from the service, so that the service spec does
/// not have to be rewritten for every run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JobRecord {
    /// Service ID.
    #[serde(rename = "ID")]
    pub id: ServiceId,
    /// Object version for optimistic concurrency control.
    pub version: Version,
    /// Whether automatic runs are suspended. Manual runs are still allowed.
    pub paused: bool,
    /// Time up to which the schedule has been processed.
    pub until: Timestamp,
    /// If the clock has jumped far backward, the value that `until` had before the jump. If the clock later
    /// jumps forward again, the saved value is used again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reached: Option<Timestamp>,
    /// First scheduled time after `until`. `None` if the schedule has no further times or the job is
    /// inactive.
    pub next: Option<Timestamp>,
    /// Spec version from which `next` was computed, or `None` if `next` must be recomputed.
    pub planned: Option<Version>,
    /// Number of the latest run.
    pub runs: u64,
    /// Number of failed or missed runs since the last success.
    pub failures: u64,
}

/// The part of a run that is assigned to one task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct WorkItem {
    /// Run number.
    pub run: u64,
    /// Time at which the run was due.
    pub due: Timestamp,
    /// Shard index (0-based).
    pub shard: usize,
    /// Total number of shards in the run.
    pub shards: usize,
    /// Shard name.
    pub name: String,
    /// Shard parameter.
    pub parameter: String,
    /// Attempt number (1-based).
    pub attempt: usize,
    /// The priority of the job.
    pub priority: i32,
    /// Whether the scheduler may preempt this task to share the cluster fairly. The freed resources go to an
    /// owner that uses less of the cluster than this task's owner does.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub yields: bool,
    /// If the job is resident, identifies the long-running container that does this task's work. A task of a
    /// resident job has no container of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub call: Option<ResidentCall>,
}

/// A request to run a shard in one of the containers that a resident job keeps running between runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ResidentCall {
    /// Task that owns the resident job's long-running container.
    pub host: TaskId,
    /// Mechanism used to trigger the run.
    pub by: ResidentTrigger,
}

impl WorkItem {
    /// Returns the environment variables that describe this work item. Used for jobs that start a new
    /// container for each attempt.
    pub fn environment(&self, job: &str) -> [String; 8] {
        [
            format!("GANTRY_JOB={job}"),
            format!("GANTRY_RUN={}", self.run),
            format!("GANTRY_DUE={}", self.due),
            format!("GANTRY_SHARD={}", self.shard),
            format!("GANTRY_SHARDS={}", self.shards),
            format!("GANTRY_SHARD_NAME={}", self.name),
            format!("GANTRY_SHARD_PARAMETER={}", self.parameter),
            format!("GANTRY_ATTEMPT={}", self.attempt),
        ]
    }

    /// Formats the work item as one line of JSON. Used for resident jobs, whose containers keep running
    /// between runs.
    pub fn line(&self, job: &str) -> String {
        let Self { run, due, shard, shards, name, parameter, attempt, .. } = self;
        let facts = serde_json::json!({
            "job": job, "run": run, "due": due, "shard": shard, "shards": shards,
            "name": name, "parameter": parameter, "attempt": attempt,
        });
        format!("{facts}\n")
    }
}

string_enum! {
    /// The current state of a job.
    JobState, "job state":
    /// The job has no unfinished runs.
    Idle = "idle",
    /// A run is queued or waiting for other jobs.
    Waiting = "waiting",
    /// A run is in progress.
    Running = "running",
    /// The job is paused: runs can only be started manually.
    Paused = "paused",
    /// The job's service is stopped, so no runs start.
    Stopped = "stopped",
}

string_enum! {
    /// The category of a job problem.
    JobProblemKind, "trouble":
    /// The last run has failed, or several in a row.
    Failing = "failing",
    /// A run is taking much longer than usual, or can never start.
    Stuck = "stuck",
    /// A run is overdue.
    Late = "late",
}

/// A problem detected in a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct JobProblem {
    /// Problem category.
    pub kind: JobProblemKind,
    /// Short description of the symptoms.
    pub detail: String,
}

/// A job, as returned by `GET /gantry/jobs`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Job {
    /// Service ID.
    #[serde(rename = "ID")]
    pub id: ServiceId,
    /// Name of the service.
    pub name: String,
    /// Current state.
    pub state: JobState,
    /// Settings parsed from the job's labels, with defaults applied.
    pub settings: JobSpec,
    /// Time of the next scheduled run.
    #[schemars(with = "Option<crate::time::Time>")]
    pub next: Option<Timestamp>,
    /// Most recent finished run, without its shards.
    pub last: Option<Run>,
    /// Detected problem, if any.
    pub trouble: Option<JobProblem>,
    /// Service spec. Omitted from list responses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<ServiceSpec>,
}

/// A user-requested operation on a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobAction {
    /// Start a run now and trigger dependent jobs.
    Run,
    /// Start a run now without triggering dependent jobs.
    RunAlone,
    /// Retry the failed parts of a run. The failed parts of dependent runs are retried too. The value is the
    /// run number, or `None` for the latest run.
    RunFailed(Option<u64>),
    /// Stop a run. Holds the run number, or `None` to stop all unfinished runs.
    Stop(Option<u64>),
    /// Suspend automatic runs.
    Pause,
    /// Resume automatic runs. Runs that became due while the job was paused are not started.
    Resume,
}

/// An upcoming scheduled time, formatted for display.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct UpcomingTime {
    /// Absolute time.
    #[schemars(with = "crate::time::Time")]
    pub at: Timestamp,
    /// Local time in the schedule's time zone, such as `Sun 2027-03-28 03:00:00 CEST`.
    pub local: String,
    /// Explanation of how a daylight saving transition affects this time. Usually empty.
    pub note: String,
}
