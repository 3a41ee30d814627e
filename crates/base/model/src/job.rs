//! Jobs: services that do their work in runs, by the clock, after other jobs or on request.
//!
//! The labels `gantry.job.*` make a service a job ([`JobSpec`]). A [`Run`] has one or more shards, and each attempt at a shard is
//! a task. docs/jobs.md says what is guaranteed.

mod run;
mod spec;

pub use run::{Attempt, AttemptState, Cause, Run, RunId, RunState, Shard, UpstreamRun};
pub use spec::{
    Condition, Dependency, InvalidJob, InvalidSetting, JobSpec, MAX_SHARDS, Missed, Overlap, ResidentTrigger,
};

use crate::http_ingress::{all_labels, is_scaled};
use crate::id::{ServiceId, TaskId};
use crate::service::{STOPPED_CONSTRAINT, Service, ServiceMode, ServiceSpec, Version};
use crate::string_enum::string_enum;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What the labels of a job begin with.
pub const PREFIX: &str = "gantry.job.";
/// The label of jobs and services of which a shard or a replica must never run twice at a time.
pub const SINGLETON_LABEL: &str = "gantry.singleton";

/// Whether a service is a job.
pub fn is_job(spec: &ServiceSpec) -> bool {
    all_labels(spec).any(|(key, _)| key.starts_with(PREFIX))
}

/// Whether a service is a job that has containers only while it runs.
pub fn is_transient(spec: &ServiceSpec) -> bool {
    is_job(spec) && !all_labels(spec).any(|(key, _)| key.strip_prefix(PREFIX) == Some("resident"))
}

impl ServiceSpec {
    /// Whether it is to have no containers: it has the constraint [`STOPPED_CONSTRAINT`], or 0 replicas without
    /// autoscaling. The replicas of an autoscaled service are only its initial number.
    pub fn is_stopped(&self) -> bool {
        self.task_template.placement.constraints.iter().any(|constraint| constraint == STOPPED_CONSTRAINT)
            || (self.mode == (ServiceMode::Replicated { replicas: 0 }) && !is_scaled(self))
    }
}

impl Service {
    /// How many tasks a replicated service has now: as many as the scaler wants, or else the user. A transient job
    /// and a stopped service keep none.
    pub fn replicas(&self) -> Option<u64> {
        match self.spec.mode {
            ServiceMode::Replicated { .. } if is_transient(&self.spec) || self.spec.is_stopped() => Some(0),
            ServiceMode::Replicated { replicas } => {
                // A new version must prove itself with a task, also if the service is scaled to zero.
                let least = u64::from(self.is_updating() && replicas > 0);
                Some(self.scale.as_ref().map_or(replicas, |scale| scale.replicas.max(least)))
            }
            _ => None,
        }
    }
}

/// Whether a service is a singleton.
pub fn is_singleton(spec: &ServiceSpec) -> Result<bool, InvalidJob> {
    let label = all_labels(spec).filter(|(key, _)| *key == SINGLETON_LABEL).last();
    label.map_or(Ok(false), |(key, value)| {
        spec::flag(value).map_err(|reason| InvalidJob::Label { key: key.to_owned(), reason })
    })
}

/// How far a job has got. The store keeps it beside the service, so that a run does not write the specification again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JobRecord {
    /// Id of the service.
    #[serde(rename = "ID")]
    pub id: ServiceId,
    /// Version.
    pub version: Version,
    /// Whether only people start runs.
    pub paused: bool,
    /// All times up to this one are dealt with.
    pub until: Timestamp,
    /// How far the job had got before the clock went far back. It counts again if the clock returns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reached: Option<Timestamp>,
    /// The first time after that one; `None` if there is none, or if the job rests.
    pub next: Option<Timestamp>,
    /// The version of the specification from which `next` comes; `None` if it must be worked out again.
    pub planned: Option<Version>,
    /// The number of the newest run.
    pub runs: u64,
    /// How many runs have failed or were missed since the last success.
    pub failures: u64,
}

/// What a task does for a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct WorkItem {
    /// The number of the run.
    pub run: u64,
    /// When the run was due.
    pub due: Timestamp,
    /// The number of the shard, from 0.
    pub shard: usize,
    /// How many shards the run has.
    pub shards: usize,
    /// The name of the shard.
    pub name: String,
    /// Its parameter.
    pub parameter: String,
    /// The number of the attempt, from 1.
    pub attempt: usize,
    /// The priority of the job.
    pub priority: i32,
    /// Whether it gives the room that it has reserved to an owner with a smaller share.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub yields: bool,
    /// For a resident job: the container that does the work. The task has none of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub call: Option<ResidentCall>,
}

/// Where a resident job is told to run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ResidentCall {
    /// The task of the warm container.
    pub host: TaskId,
    /// How it is told.
    pub by: ResidentTrigger,
}

impl WorkItem {
    /// The variables that the container of a transient job gets.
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

    /// The same facts for the container of a resident job: one line of JSON.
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
    /// What a job does now.
    JobState, "job state":
    /// It has no open run.
    Idle = "idle",
    /// A run waits for its turn, or for other jobs.
    Waiting = "waiting",
    /// A run is under way.
    Running = "running",
    /// Only people start runs.
    Paused = "paused",
    /// Its service is stopped, so nothing starts.
    Stopped = "stopped",
}

string_enum! {
    /// What can be wrong with a job.
    JobProblemKind, "trouble":
    /// Its last runs have all failed.
    Failing = "failing",
    /// A run takes much longer than usual, or can never come.
    Stuck = "stuck",
    /// A run should have started a while ago.
    Late = "late",
}

/// Something that is wrong with a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct JobProblem {
    /// Its kind.
    pub kind: JobProblemKind,
    /// What was seen, in a few words.
    pub detail: String,
}

/// A job as clients see it (`GET /gantry/jobs`).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Job {
    /// Id of the service.
    #[serde(rename = "ID")]
    pub id: ServiceId,
    /// Name of the service.
    pub name: String,
    /// What it does now.
    pub state: JobState,
    /// What its labels say, with all defaults.
    pub settings: JobSpec,
    /// When it is due next.
    #[schemars(with = "Option<crate::time::Time>")]
    pub next: Option<Timestamp>,
    /// The newest run that has ended, without its shards.
    pub last: Option<Run>,
    /// What is wrong.
    pub trouble: Option<JobProblem>,
    /// The specification of the service. Lists leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<ServiceSpec>,
}

/// What people can ask of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobAction {
    /// Make a run now. The jobs that depend on this one follow.
    Run,
    /// The same, but no other job follows.
    RunAlone,
    /// Repeat what has failed of this run, or else of the newest, and of the runs that followed it.
    RunFailed(Option<u64>),
    /// End this run, or else all open ones.
    Stop(Option<u64>),
    /// Start no more runs.
    Pause,
    /// Start runs again. Those of the pause are not made up for.
    Resume,
}

/// A time to come, for people to read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct UpcomingTime {
    /// The moment.
    #[schemars(with = "crate::time::Time")]
    pub at: Timestamp,
    /// The time in the zone of the schedule: `Sun 2027-03-28 03:00:00 CEST`.
    pub local: String,
    /// What a change of the clocks means for it. Mostly empty.
    pub note: String,
}
