//! Job settings, parsed from service labels.

use super::{PREFIX, Shard};
use crate::duration;
use crate::http_ingress::all_labels;
use crate::service::{ServiceMode, ServiceSpec};
use crate::string_enum::{UnknownVariant, string_enum};
use crate::url::http_call;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

/// Maximum number of shards per run. The limit is needed because a run is stored as a single object, which is
/// rewritten whenever a shard finishes.
pub const MAX_SHARDS: usize = 1000;
/// Maximum length of a label value, in bytes.
const MAX_LABEL_LEN: usize = 64 << 10;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Maximum value of a duration setting, which keeps timestamp arithmetic from overflowing.
const MAX_DURATION: Duration = DAY.saturating_mul(3650);
/// Default start deadline for a job whose policy is to drop missed runs. The deadline is long enough that a
/// leader election does not cause a run to be dropped.
const DROP_MISSED_DEADLINE: Duration = Duration::from_secs(10);
const SETTING_NAMES: &str = "schedule, zone, after, overlap, missed, deadline, retries, backoff, timeout, priority, shards, \
                     parallel, failover, resident, keep, keep-for, webhook, manual";

string_enum! {
    /// The policy that applies when a new run becomes due before the previous run has finished.
    Overlap, "overlap":
    /// Run both concurrently.
    Allow = "allow",
    /// Skip the new run.
    Skip = "skip",
    /// Queue the new run.
    Queue = "queue",
    /// Queue the new run, however long it has to wait, unless another one is queued already.
    QueueOne = "queue-one",
    /// Stop the earlier run, then start the new one.
    Replace = "replace",
}

string_enum! {
    /// The catch-up policy for runs that were due while the cluster had no leader.
    Missed, "choice":
    /// Start every missed run that is still within its deadline.
    All = "all",
    /// Start only the latest missed run, if it is still within its deadline.
    Last = "last",
    /// Start only the latest missed run, however late it is.
    Once = "once",
    /// Drop runs that cannot start within a few seconds of their scheduled time.
    Drop = "drop",
}

string_enum! {
    /// The upstream outcome that triggers a dependent job.
    Condition, "condition":
    /// The upstream run succeeded.
    Success = "success",
    /// The upstream run failed or was missed.
    Failure = "failure",
    /// The upstream run finished with any outcome.
    Always = "always",
}

/// A dependency on another job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "JobDependency")]
pub struct Dependency {
    /// Name of the upstream job.
    pub job: String,
    /// Required outcome of the upstream run.
    pub on: Condition,
}

/// How a resident job is told to start a run. The container of a resident job is already running when the run
/// starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase", rename_all_fields = "PascalCase")]
pub enum ResidentTrigger {
    /// The run is triggered by writing a line to the container's stdin.
    Stdin,
    /// An HTTP POST request.
    Http {
        /// Container port to which the HTTP request is sent.
        port: u16,
        /// Request path, with an optional query string.
        path: String,
    },
}

/// Job settings. In JSON, durations are strings such as `1m30s`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct JobSpec {
    /// Schedule expressions separated by `;`. Empty if the job has no schedule.
    pub schedule: String,
    /// Time zone for schedule expressions that do not specify one.
    pub zone: String,
    /// Whether users can start a run.
    pub manual: bool,
    /// Jobs that this job depends on. This job runs after all of them have finished a run.
    pub after: Vec<Dependency>,
    /// The policy that applies when a new run becomes due before the previous run has finished.
    pub overlap: Overlap,
    /// Catch-up policy for missed runs.
    pub missed: Missed,
    /// Maximum time by which the start of a run may be delayed. If the run has not started within this time,
    /// it counts as missed.
    #[serde(with = "duration::text")]
    #[schemars(with = "String")]
    pub deadline: Duration,
    /// Maximum number of retries for a failed shard.
    pub retries: usize,
    /// Delay before the first retry. It doubles with each further retry.
    #[serde(with = "duration::text")]
    #[schemars(with = "String")]
    pub backoff: Duration,
    /// Timeout per attempt; zero means no limit.
    #[serde(with = "duration::text")]
    #[schemars(with = "String")]
    pub timeout: Duration,
    /// Scheduling priority. A job can preempt jobs with a lower priority.
    pub priority: i32,
    /// Shards of each run. Empty if the job has one shard per node or the service is stopped.
    pub shards: Vec<Shard>,
    /// Whether each run has one shard per node.
    pub each_node: bool,
    /// Maximum number of concurrent shards per run; 0 means unlimited.
    pub parallel: usize,
    /// Whether interrupted shards are restarted.
    pub failover: bool,
    /// If `true`, a new attempt for a shard starts only after the previous attempt is confirmed to have
    /// stopped.
    pub singleton: bool,
    /// If the job is resident, how to start a run in its containers. A resident job keeps its containers
    /// running between runs. If the field is unset, each attempt starts a new container.
    pub resident: Option<ResidentTrigger>,
    /// Number of runs to retain in the history.
    pub keep: usize,
    /// Retention period for the run history.
    #[serde(with = "duration::text")]
    #[schemars(with = "String")]
    pub keep_for: Duration,
    /// URL to notify of failures; empty if there is none.
    pub webhook: String,
}

/// The error returned when a service is not a valid job.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidJob {
    /// A label is invalid.
    #[error("label {key}: {reason}")]
    Label {
        /// The key of the label.
        key: String,
        /// The reason the label was rejected.
        reason: InvalidSetting,
    },
    /// A shard list was specified for a global job.
    #[error(
        "label {PREFIX}shards: not allowed for a global job, because a global job always has one shard per \
         node"
    )]
    GlobalWithShards,
    /// The replica count is not a valid shard count.
    #[error("invalid replica count for a job: {0}")]
    Replicas(InvalidSetting),
}

/// The error returned for an invalid job setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSetting {
    /// The setting name is unknown.
    #[error("unknown setting: expected one of {SETTING_NAMES}")]
    Unknown,
    /// The value is too long, or contains a NUL byte.
    #[error("the value must be at most {MAX_LABEL_LEN} bytes long and must not contain NUL bytes")]
    Bytes,
    /// The value is not one of the setting's keywords.
    #[error(transparent)]
    Keyword(#[from] UnknownVariant),
    /// This value is not a boolean.
    #[error("{0:?} is neither true nor false")]
    Boolean(String),
    /// The value is not a number in the allowed range.
    #[error("{text:?} is not a number from {least} to {most}")]
    Number {
        /// The rejected value.
        text: String,
        /// The minimum allowed value.
        least: String,
        /// The maximum allowed value.
        most: String,
    },
    /// The value is not a duration in the allowed range.
    #[error(
        "invalid duration {text:?}: expected a value between {} and ten years, with a unit (such as 90s, \
         1h30m or 7d)",
        duration::format(*least)
    )]
    Duration {
        /// The rejected value.
        text: String,
        /// The minimum allowed value.
        least: Duration,
    },
    /// A list contains this invalid name.
    #[error("invalid name {0:?}: expected 1 to 63 letters, digits, '-', '_' or '.'")]
    Name(String),
    /// This name occurs twice in a list.
    #[error("{0} is listed twice")]
    DuplicateName(String),
    /// A list is too long.
    #[error("expected at most {MAX_SHARDS} names")]
    TooManyNames,
    /// This value is not a [`ResidentTrigger`].
    #[error("invalid trigger {0:?}: expected stdin or an HTTP port and path, such as http:8080/run")]
    Trigger(String),
    /// The value is not an HTTP URL. The error omits the value because webhook URLs often contain tokens.
    #[error("expected a URL that starts with http:// or https://")]
    Url,
}

impl JobSpec {
    /// Parses job settings from a service's labels. Returns `None` if the service is not a job.
    ///
    /// The schedule and time zone are left for the planner to parse.
    ///
    /// # Errors
    ///
    /// Fails if a job label is unknown or invalid, a global job lists shards, or the replica count would
    /// yield more than [`MAX_SHARDS`] shards.
    pub fn from_service(service: &ServiceSpec) -> Result<Option<Self>, InvalidJob> {
        if !super::is_job(service) {
            return Ok(None);
        }
        let mut spec = Self {
            schedule: String::new(),
            zone: "UTC".to_owned(),
            manual: true,
            after: Vec::new(),
            overlap: Overlap::Skip,
            missed: Missed::Last,
            deadline: Duration::ZERO,
            retries: 0,
            backoff: Duration::from_secs(10),
            timeout: Duration::ZERO,
            priority: 0,
            shards: Vec::new(),
            each_node: service.mode.is_by_node(),
            parallel: 0,
            failover: true,
            singleton: super::is_singleton(service)?,
            resident: None,
            keep: 20,
            keep_for: DAY * 90,
            webhook: String::new(),
        };
        for (key, value) in all_labels(service) {
            if let Some(name) = key.strip_prefix(PREFIX) {
                spec.set(name, value.trim())
                    .map_err(|reason| InvalidJob::Label { key: key.to_owned(), reason })?;
            }
        }
        if spec.deadline.is_zero() {
            spec.deadline = if spec.missed == Missed::Drop { DROP_MISSED_DEADLINE } else { DAY };
        }
        spec.follow(service.mode)?;
        if service.is_stopped() {
            (spec.shards, spec.each_node) = (Vec::new(), false);
        }
        Ok(Some(spec))
    }

    /// Returns whether the job's service is stopped ([`ServiceSpec::is_stopped`]).
    pub fn is_stopped(&self) -> bool {
        self.shards.is_empty() && !self.each_node
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), InvalidSetting> {
        if value.len() > MAX_LABEL_LEN || value.contains('\0') {
            return Err(InvalidSetting::Bytes);
        }
        match name {
            "schedule" => value.clone_into(&mut self.schedule),
            "zone" => value.clone_into(&mut self.zone),
            "manual" => self.manual = flag(value)?,
            "after" => self.after = dependencies(value)?,
            "overlap" => self.overlap = value.parse()?,
            "missed" => self.missed = value.parse()?,
            "deadline" => self.deadline = span(value, Duration::from_secs(1))?,
            "retries" => self.retries = number(value, 0..=100)?,
            "backoff" => self.backoff = span(value, Duration::ZERO)?,
            "timeout" => self.timeout = span(value, Duration::ZERO)?,
            "priority" => self.priority = number(value, -1000..=1000)?,
            "shards" => self.shards = shards(value)?,
            "parallel" => self.parallel = number(value, 0..=MAX_SHARDS)?,
            "failover" => self.failover = flag(value)?,
            "resident" => self.resident = Some(resident(value)?),
            "keep" => self.keep = number(value, 1..=1000)?,
            "keep-for" => self.keep_for = span(value, Duration::from_secs(1))?,
            "webhook" => self.webhook = address(value)?,
            _ => return Err(InvalidSetting::Unknown),
        }
        Ok(())
    }

    /// Applies defaults from the service mode. Without a `shards` label, a run has one shard per replica.
    fn follow(&mut self, mode: ServiceMode) -> Result<(), InvalidJob> {
        let replicas = match mode {
            ServiceMode::Replicated { replicas } => replicas,
            ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
                if self.parallel == 0 && self.shards.is_empty() {
                    self.parallel = usize::try_from(max_concurrent).unwrap_or(MAX_SHARDS);
                }
                total_completions
            }
            ServiceMode::Global | ServiceMode::GlobalJob if self.shards.is_empty() => return Ok(()),
            ServiceMode::Global | ServiceMode::GlobalJob => {
                return Err(InvalidJob::GlobalWithShards);
            }
        };
        if replicas == 0 {
            self.shards.clear();
        } else if self.shards.is_empty() {
            self.shards = shards(&replicas.to_string()).map_err(InvalidJob::Replicas)?;
        }
        Ok(())
    }
}

pub(super) fn flag(text: &str) -> Result<bool, InvalidSetting> {
    text.trim().parse().map_err(|_| InvalidSetting::Boolean(text.to_owned()))
}

fn number<T: FromStr + PartialOrd + Display>(
    text: &str,
    range: RangeInclusive<T>,
) -> Result<T, InvalidSetting> {
    let read = text.parse().ok().filter(|number| range.contains(number));
    read.ok_or_else(|| InvalidSetting::Number {
        text: text.to_owned(),
        least: range.start().to_string(),
        most: range.end().to_string(),
    })
}

/// Parses a Go duration or a number of days, such as `7d`.
fn span(text: &str, least: Duration) -> Result<Duration, InvalidSetting> {
    let read = duration::parse_with_days(text).ok().filter(|span| (least..=MAX_DURATION).contains(span));
    read.ok_or_else(|| InvalidSetting::Duration { text: text.to_owned(), least })
}

fn is_name(text: &str) -> bool {
    (1..=63).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
}

/// Parses a comma-separated list. Each entry is a name, optionally followed by the separator character `mark`
/// and a value.
fn named(text: &str, mark: char) -> Result<Vec<(&str, Option<&str>)>, InvalidSetting> {
    let (mut seen, mut all) = (BTreeSet::new(), Vec::new());
    for part in text.split(',').map(str::trim) {
        let (name, more) = part.split_once(mark).map_or((part, None), |(name, more)| (name, Some(more)));
        if !is_name(name) {
            return Err(InvalidSetting::Name(name.to_owned()));
        }
        if !seen.insert(name) {
            return Err(InvalidSetting::DuplicateName(name.to_owned()));
        }
        all.push((name, more));
    }
    if all.len() > MAX_SHARDS { Err(InvalidSetting::TooManyNames) } else { Ok(all) }
}

/// Parses a dependency list such as `import,check:always`.
fn dependencies(text: &str) -> Result<Vec<Dependency>, InvalidSetting> {
    let one = |(job, on): (&str, Option<&str>)| {
        Ok(Dependency { job: job.to_owned(), on: on.map_or(Ok(Condition::Success), str::parse)? })
    };
    named(text, ':')?.into_iter().map(one).collect()
}

/// Parses a shard count (`16`) or a shard list (`north=db1,south=db2`).
fn shards(text: &str) -> Result<Vec<Shard>, InvalidSetting> {
    let shard = |name: &str, parameter: Option<&str>| Shard {
        name: name.to_owned(),
        parameter: parameter.unwrap_or_default().to_owned(),
        ..Shard::default()
    };
    if text.parse::<f64>().is_ok() {
        return Ok((0..number(text, 1..=MAX_SHARDS)?).map(|n| shard(&n.to_string(), None)).collect());
    }
    Ok(named(text, '=')?.into_iter().map(|(name, parameter)| shard(name, parameter)).collect())
}

/// Parses `stdin` or an HTTP trigger such as `http:8080/run`.
fn resident(text: &str) -> Result<ResidentTrigger, InvalidSetting> {
    let http = || http_call(text).map(|(port, path)| ResidentTrigger::Http { port, path });
    let read = if text == "stdin" { Some(ResidentTrigger::Stdin) } else { http() };
    read.ok_or_else(|| InvalidSetting::Trigger(text.to_owned()))
}

fn address(text: &str) -> Result<String, InvalidSetting> {
    match text.split_once("://") {
        Some(("http" | "https", rest)) if !rest.is_empty() && rest.bytes().all(|b| b.is_ascii_graphic()) => {
            Ok(text.to_owned())
        }
        _ => Err(InvalidSetting::Url),
    }
}
