//! The settings of a job, read from the labels of its service.

use super::{PREFIX, Shard};
use crate::duration;
use crate::http_ingress::all_labels;
use crate::service::{ServiceMode, ServiceSpec};
use crate::string_enum::string_enum;
use crate::url::http_call;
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Dependency {
    /// Its name.
    pub job: String,
    /// How its run must end.
    pub on: Condition,
}

/// How a warm container is told to run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    pub deadline: Duration,
    /// How often a shard is tried again after a failure.
    pub retries: usize,
    /// The pause before the first retry. Each later one is twice as long.
    #[serde(with = "duration::text")]
    pub backoff: Duration,
    /// How long an attempt may run; zero means no limit.
    #[serde(with = "duration::text")]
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
    pub keep_for: Duration,
    /// The address that is told about failures; may be empty.
    pub webhook: String,
}

impl JobSpec {
    /// Reads the labels; `None` if the service is no job. `Err` names the label and what is wrong with it. The times and
    /// the zone are the planner's to read.
    pub fn from_service(service: &ServiceSpec) -> Result<Option<Self>, String> {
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
                spec.set(name, value.trim()).map_err(|reason| format!("label {key}: {reason}"))?;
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

    /// The jobs that a service's job follows. Most follow none, and then the other labels are not read.
    pub fn followed_by(service: &ServiceSpec) -> Vec<Dependency> {
        if !all_labels(service).any(|(key, _)| key.strip_prefix(PREFIX) == Some("after")) {
            return Vec::new();
        }
        Self::from_service(service).ok().flatten().map(|job| job.after).unwrap_or_default()
    }

    /// Whether the service is stopped ([`ServiceSpec::is_stopped`]), so that nothing runs.
    pub fn is_stopped(&self) -> bool {
        self.shards.is_empty() && !self.each_node
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        if value.len() > MAX_LABEL_LEN || value.contains('\0') {
            return Err(format!("expected at most {MAX_LABEL_LEN} bytes, none of them zero"));
        }
        match name {
            "schedule" => value.clone_into(&mut self.schedule),
            "zone" => value.clone_into(&mut self.zone),
            "after" => self.after = dependencies(value)?,
            "overlap" => self.overlap = word(value)?,
            "missed" => self.missed = word(value)?,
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
            _ => return Err(format!("there is no such setting, only {SETTING_NAMES}")),
        }
        Ok(())
    }

    /// Without the label for shards, a run has one for each replica.
    fn follow(&mut self, mode: ServiceMode) -> Result<(), String> {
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
                return Err(format!("label {PREFIX}shards: a job on each node has one shard for each node"));
            }
        };
        if replicas == 0 {
            self.shards.clear();
        } else if self.shards.is_empty() {
            self.shards =
                shards(&replicas.to_string()).map_err(|reason| format!("replicas of a job: {reason}"))?;
        }
        Ok(())
    }
}

fn word<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error: T::Err| error.to_string())
}

pub(super) fn flag(text: &str) -> Result<bool, String> {
    text.trim().parse().map_err(|_| format!("{text:?} is neither true nor false"))
}

fn number<T: FromStr + PartialOrd + Display>(text: &str, range: RangeInclusive<T>) -> Result<T, String> {
    let read = text.parse().ok().filter(|number| range.contains(number));
    read.ok_or_else(|| format!("{text:?} is no number from {} to {}", range.start(), range.end()))
}

/// One of Go's durations, or a number of days.
fn span(text: &str, least: Duration) -> Result<Duration, String> {
    let days = text.strip_suffix('d').and_then(|days| DAY.checked_mul(days.parse().ok()?));
    let read =
        days.or_else(|| duration::parse(text).ok()).filter(|span| (least..=MAX_DURATION).contains(span));
    let least = duration::format(least);
    read.ok_or_else(|| {
        format!("{text:?} is no duration with a unit, such as 90s, 1h30m or 7d, from {least} to ten years")
    })
}

fn is_name(text: &str) -> bool {
    (1..=63).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
}

/// Reads `NAME` or `NAME<mark>TEXT`, with commas between them.
fn named(text: &str, mark: char) -> Result<Vec<(&str, Option<&str>)>, String> {
    let (mut seen, mut all) = (BTreeSet::new(), Vec::new());
    for part in text.split(',').map(str::trim) {
        let (name, more) = part.split_once(mark).map_or((part, None), |(name, more)| (name, Some(more)));
        if !is_name(name) {
            return Err(format!("{name:?} is no name of letters, digits, '-', '_' and '.'"));
        }
        if !seen.insert(name) {
            return Err(format!("{name} is named twice"));
        }
        all.push((name, more));
    }
    if all.len() > MAX_SHARDS { Err(format!("expected at most {MAX_SHARDS} names")) } else { Ok(all) }
}

/// `import,check:always`.
fn dependencies(text: &str) -> Result<Vec<Dependency>, String> {
    let one = |(job, on): (&str, Option<&str>)| {
        Ok(Dependency { job: job.to_owned(), on: on.map_or(Ok(Condition::Success), word)? })
    };
    named(text, ':')?.into_iter().map(one).collect()
}

/// `16`, or `north=db1,south=db2`.
fn shards(text: &str) -> Result<Vec<Shard>, String> {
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
fn resident(text: &str) -> Result<ResidentTrigger, String> {
    let http = || http_call(text).map(|(port, path)| ResidentTrigger::Http { port, path });
    let read = if text == "stdin" { Some(ResidentTrigger::Stdin) } else { http() };
    read.ok_or_else(|| format!("{text:?} is neither stdin nor a port with a path, such as http:8080/run"))
}

fn address(text: &str) -> Result<String, String> {
    match text.split_once("://") {
        Some(("http" | "https", rest)) if !rest.is_empty() && rest.bytes().all(|b| b.is_ascii_graphic()) => {
            Ok(text.to_owned())
        }
        _ => Err("expected an address that begins with http:// or https://".to_owned()),
    }
}
