//! The settings of a job, read from the labels of its service.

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

/// A run is one object of the store, and is written whenever a shard ends.
pub const MAX_SHARDS: usize = 1000;
/// The longest value of a label, in bytes.
const MAX_LABEL_LEN: usize = 64 << 10;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The longest duration of a setting. So sums of times stay inside the calendar.
const MAX_DURATION: Duration = DAY.saturating_mul(3650);
/// The deadline of a job that drops missed runs. An election takes less.
const DROP_MISSED_DEADLINE: Duration = Duration::from_secs(10);
const SETTING_NAMES: &str = "schedule, zone, after, overlap, missed, deadline, retries, backoff, timeout, priority, shards, \
                     parallel, failover, resident, keep, keep-for, webhook";

string_enum! {
    /// What happens to a run while an earlier one is open.
    Overlap, "overlap":
    /// It runs beside it.
    Allow = "allow",
    /// It is left out.
    Skip = "skip",
    /// It waits.
    Queue = "queue",
    /// The earlier one is stopped first.
    Replace = "replace",
}

string_enum! {
    /// Which runs are made up for if their time has passed without a leader.
    Missed, "choice":
    /// Each one within the deadline.
    All = "all",
    /// The last one, if it is within the deadline.
    Last = "last",
    /// None: the deadline is a few seconds.
    Drop = "drop",
}

string_enum! {
    /// After which ends of another job's run a job runs.
    Condition, "condition":
    /// It has succeeded.
    Success = "success",
    /// It has failed, or was missed.
    Failure = "failure",
    /// After any.
    Always = "always",
}

/// Another job that a job follows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "JobDependency")]
pub struct Dependency {
    /// Its name.
    pub job: String,
    /// How its run must end.
    pub on: Condition,
}

/// How a warm container is told to run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase", rename_all_fields = "PascalCase")]
pub enum ResidentTrigger {
    /// By a line on its standard input.
    Stdin,
    /// By a POST.
    Http {
        /// The port in the container.
        port: u16,
        /// The path, with a query if it has one.
        path: String,
    },
}

/// The settings of a job. In JSON, durations are texts such as `1m30s`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct JobSpec {
    /// Its times, with `;` between them; may be empty.
    pub schedule: String,
    /// The time zone of those that name none.
    pub zone: String,
    /// It runs when each of these has ended a run.
    pub after: Vec<Dependency>,
    /// What happens to a run while an earlier one is open.
    pub overlap: Overlap,
    /// Which runs are made up for.
    pub missed: Missed,
    /// How late a run may start.
    #[serde(with = "duration::text")]
    #[schemars(with = "String")]
    pub deadline: Duration,
    /// How often a shard is tried again after a failure.
    pub retries: usize,
    /// The pause before the first retry. Each later one is twice as long.
    #[serde(with = "duration::text")]
    #[schemars(with = "String")]
    pub backoff: Duration,
    /// How long an attempt may run; zero means no limit.
    #[serde(with = "duration::text")]
    #[schemars(with = "String")]
    pub timeout: Duration,
    /// A job takes the room of those with a lower number.
    pub priority: i32,
    /// The shards of a run. Empty if there is one for each node, or if the service is stopped.
    pub shards: Vec<Shard>,
    /// Whether a run has a shard for each node.
    pub each_node: bool,
    /// How many shards of a run may run at a time; 0 means all.
    pub parallel: usize,
    /// Whether a shard that was interrupted starts again.
    pub failover: bool,
    /// Whether a shard starts again only when its last attempt has certainly ended.
    pub singleton: bool,
    /// How its warm containers are told to run; `None` if each attempt has a container of its own.
    pub resident: Option<ResidentTrigger>,
    /// How many runs the history keeps.
    pub keep: usize,
    /// For how long it keeps them.
    #[serde(with = "duration::text")]
    #[schemars(with = "String")]
    pub keep_for: Duration,
    /// The address that is told about failures; may be empty.
    pub webhook: String,
}

/// Why a service is not a valid job.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidJob {
    /// A label is invalid.
    #[error("label {key}: {reason}")]
    Label {
        /// The key of the label.
        key: String,
        /// What is wrong with it.
        reason: InvalidSetting,
    },
    /// A global job has a list of shards.
    #[error("label {PREFIX}shards: a job on each node has one shard for each node")]
    GlobalWithShards,
    /// The number of replicas is not a valid number of shards.
    #[error("replicas of a job: {0}")]
    Replicas(InvalidSetting),
}

/// Why a setting of a job is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSetting {
    /// No setting has the name.
    #[error("there is no such setting, only {SETTING_NAMES}")]
    Unknown,
    /// The value is too long, or contains a NUL byte.
    #[error("expected at most {MAX_LABEL_LEN} bytes, none of them zero")]
    Bytes,
    /// The value is not one of the setting's keywords.
    #[error(transparent)]
    Keyword(#[from] UnknownVariant),
    /// This value is not a boolean.
    #[error("{0:?} is neither true nor false")]
    Boolean(String),
    /// The value is not a number in the allowed range.
    #[error("{text:?} is no number from {least} to {most}")]
    Number {
        /// The value.
        text: String,
        /// The minimum.
        least: String,
        /// The maximum.
        most: String,
    },
    /// The value is not a duration in the allowed range.
    #[error(
        "{text:?} is no duration with a unit, such as 90s, 1h30m or 7d, from {} to ten years",
        duration::format(*least)
    )]
    Duration {
        /// The value.
        text: String,
        /// The minimum.
        least: Duration,
    },
    /// This name in a list is invalid.
    #[error("{0:?} is no name of letters, digits, '-', '_' and '.'")]
    Name(String),
    /// This name occurs twice in a list.
    #[error("{0} is named twice")]
    DuplicateName(String),
    /// A list is too long.
    #[error("expected at most {MAX_SHARDS} names")]
    TooManyNames,
    /// This value is not a [`ResidentTrigger`].
    #[error("{0:?} is neither stdin nor a port with a path, such as http:8080/run")]
    Trigger(String),
    /// The value is not an HTTP URL. It is left out, because the URL of a webhook often contains a token.
    #[error("expected an address that begins with http:// or https://")]
    Url,
}

impl JobSpec {
    /// Reads the labels; `None` if the service is no job. The times and the zone are the planner's to read.
    pub fn from_service(service: &ServiceSpec) -> Result<Option<Self>, InvalidJob> {
        if !super::is_job(service) {
            return Ok(None);
        }
        let mut spec = Self {
            schedule: String::new(),
            zone: "UTC".to_owned(),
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

    /// Whether the service is stopped ([`ServiceSpec::is_stopped`]), so that nothing runs.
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

    /// Without the label for shards, a run has one for each replica.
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

/// One of Go's durations, or a number of days.
fn span(text: &str, least: Duration) -> Result<Duration, InvalidSetting> {
    let days = text.strip_suffix('d').and_then(|days| DAY.checked_mul(days.parse().ok()?));
    let read =
        days.or_else(|| duration::parse(text).ok()).filter(|span| (least..=MAX_DURATION).contains(span));
    read.ok_or_else(|| InvalidSetting::Duration { text: text.to_owned(), least })
}

fn is_name(text: &str) -> bool {
    (1..=63).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
}

/// Reads `NAME` or `NAME<mark>TEXT`, with commas between them.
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

/// `import,check:always`.
fn dependencies(text: &str) -> Result<Vec<Dependency>, InvalidSetting> {
    let one = |(job, on): (&str, Option<&str>)| {
        Ok(Dependency { job: job.to_owned(), on: on.map_or(Ok(Condition::Success), str::parse)? })
    };
    named(text, ':')?.into_iter().map(one).collect()
}

/// `16`, or `north=db1,south=db2`.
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

/// `stdin`, or `http:8080/run`.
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
