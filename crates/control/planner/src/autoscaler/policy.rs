//! The policy: how a service is scaled, as its labels say.

use crate::schedule::{self, Schedule, ScheduleError, UnknownZone};
use gantry_model::function::Function;
use gantry_model::http_ingress::{self, SCALE_PREFIX as PREFIX};
use gantry_model::service::{ServiceMode, ServiceSpec};
use gantry_model::{duration, size};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::time::Duration;

/// For how long fewer tasks must be enough until some are removed.
const DEFAULT_SCALE_DOWN_DELAY: Duration = Duration::from_secs(60);
/// How long a service that may have no task goes without a request until it has none.
const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The longest window of a schedule.
const MAX_WINDOW: Duration = Duration::from_secs(366 * 24 * 3600);

/// How a service is scaled.
#[derive(Debug, Clone, PartialEq)]
pub struct Policy {
    /// The fewest tasks.
    pub min: u64,
    /// The most tasks.
    pub max: u64,
    /// What one task is for.
    pub each: TaskTargets,
    /// Where a figure of the user's comes from.
    pub metric: Option<String>,
    /// When there are more tasks than the fewest.
    pub windows: Vec<Window>,
    /// The most tasks that are added in a minute.
    pub up: Option<u64>,
    /// The most tasks that are removed in a minute.
    pub down: Option<u64>,
    /// For how long fewer tasks must be enough until some are removed.
    pub calm: Duration,
    /// After this time without a request, the last task goes.
    pub idle: Duration,
}

/// The share of one task, by each measure.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct TaskTargets {
    /// Requests at once.
    pub at_once: Option<f64>,
    /// Requests in a second.
    pub rate: Option<f64>,
    /// Processors.
    pub cpu: Option<f64>,
    /// Memory in bytes.
    pub memory: Option<f64>,
    /// Of the user's figure.
    pub metric: Option<f64>,
}

/// A time with more tasks.
#[derive(Debug, Clone, PartialEq)]
pub struct Window {
    begin: Schedule,
    length: Duration,
    /// The fewest tasks meanwhile.
    pub min: u64,
    /// The words of the label.
    pub text: String,
}

/// Why the autoscaling labels of a service are invalid.
#[derive(Debug, thiserror::Error)]
pub enum InvalidPolicy {
    /// The service is not replicated.
    #[error("labels {PREFIX}… need a replicated service")]
    NotReplicated,
    /// No setting has this name.
    #[error(
        "label {PREFIX}{0} is not known: there are min, max, at-once, rate, cpu, memory, metric, metric-each, schedule, zone, up, down, calm, idle"
    )]
    UnknownSetting(String),
    /// A value does not parse.
    #[error("label {PREFIX}{name}: {value:?} is no {expected}")]
    Value {
        /// The name of the setting.
        name: String,
        /// Its value.
        value: String,
        /// The kind of value that it accepts.
        expected: &'static str,
    },
    /// A value is a percentage of a limit that the service does not have.
    #[error("label {PREFIX}{name}: {value:?} is no share of anything without --limit-{name}")]
    NoLimit {
        /// `cpu` or `memory`.
        name: String,
        /// The percentage.
        value: String,
    },
    /// The time zone does not exist.
    #[error("label {PREFIX}zone: {0}")]
    Zone(UnknownZone),
    /// A window of the schedule is invalid.
    #[error("label {PREFIX}schedule: {0}")]
    Window(InvalidWindow),
    /// This window asks for more tasks than the maximum.
    #[error("label {PREFIX}schedule: {0:?} wants more tasks than {PREFIX}max")]
    WindowAboveMax(String),
    /// The maximum is missing or zero.
    #[error("label {PREFIX}max is missing: the most tasks, from 1 on")]
    MissingMax,
    /// The maximum is less than the minimum.
    #[error("label {PREFIX}max is below {PREFIX}min")]
    MaxBelowMin,
    /// A custom metric lacks its URL or its target.
    #[error(
        "labels {PREFIX}metric and {PREFIX}metric-each belong together: an address that gives a number, and how much of it is for one task"
    )]
    IncompleteMetric,
    /// A function has a CPU or memory target.
    #[error("functions are scaled by {PREFIX}at-once or {PREFIX}rate: each call has its own container")]
    FunctionWithResourceTarget,
    /// The number of tasks would never change.
    #[error(
        "labels {PREFIX}… name nothing by which the number of tasks could change, such as at-once, cpu, schedule, or min=0"
    )]
    NoTarget,
}

impl InvalidPolicy {
    fn value(name: &str, value: &str, expected: &'static str) -> Self {
        Self::Value { name: name.to_owned(), value: value.to_owned(), expected }
    }
}

/// Why a window of an autoscaling schedule is invalid.
#[derive(Debug, thiserror::Error)]
pub enum InvalidWindow {
    /// This window does not have the form `CRON for DURATION: NUMBER`.
    #[error("{0:?} is no schedule such as \"55 7 * * mon-fri for 10h: 5\"")]
    Syntax(String),
    /// Its start is invalid.
    #[error(transparent)]
    Start(#[from] ScheduleError),
    /// Its duration does not parse.
    #[error(transparent)]
    Duration(#[from] duration::InvalidDuration),
    /// This window is empty or too long.
    #[error("{0:?} must last for more than no time and at most a year")]
    Length(String),
}

impl Window {
    /// Whether it is open.
    pub fn is_open(&self, now: Timestamp) -> bool {
        let first = self.begin.next(now.saturating_sub(self.length).unwrap_or(now));
        first.is_some_and(|begin| begin <= now)
    }

    /// Reads `CRON for DURATION: NUMBER`.
    fn parse(text: &str, zone: &TimeZone) -> Result<Self, InvalidWindow> {
        let parts = text.rsplit_once(':').and_then(|(time, min)| Some((time.rsplit_once(" for ")?, min)));
        let form = || InvalidWindow::Syntax(text.to_owned());
        let ((begin, length), min) = parts.ok_or_else(form)?;
        let length = duration::parse(length.trim())?;
        if length.is_zero() || length > MAX_WINDOW {
            return Err(InvalidWindow::Length(text.to_owned()));
        }
        Ok(Self {
            begin: Schedule::parse(begin.trim(), zone)?,
            length,
            min: min.trim().parse().map_err(|_| form())?,
            text: text.to_owned(),
        })
    }
}

impl Policy {
    /// Reads the labels; `None` if there are none.
    pub fn from_spec(spec: &ServiceSpec) -> Result<Option<Self>, InvalidPolicy> {
        let labels = http_ingress::labels_below(spec, &[PREFIX]);
        if labels.is_empty() {
            return Ok(None);
        }
        let ServiceMode::Replicated { replicas } = spec.mode else {
            return Err(InvalidPolicy::NotReplicated);
        };
        let mut policy = Self {
            min: replicas.min(1),
            max: 0,
            each: TaskTargets::default(),
            metric: None,
            windows: Vec::new(),
            up: None,
            down: None,
            calm: DEFAULT_SCALE_DOWN_DELAY,
            idle: DEFAULT_IDLE_TIMEOUT,
        };
        let (mut windows, mut zone) = (Vec::new(), TimeZone::UTC);
        let named = labels.iter().filter_map(|(key, value)| Some((key.strip_prefix(PREFIX)?, value.trim())));
        for (name, value) in named {
            let wrong = |expected: &'static str| InvalidPolicy::value(name, value, expected);
            let count = || value.parse::<u64>().map_err(|_| wrong("whole number"));
            let some = || match count()? {
                0 => Err(wrong("whole number above zero")),
                count => Ok(Some(count)),
            };
            let amount = || positive(value).map(Some).ok_or_else(|| wrong("number above zero"));
            let time = || duration::parse(value).map_err(|_| wrong("duration such as 5m"));
            match name {
                "min" => policy.min = count()?,
                "max" => policy.max = count()?,
                "at-once" => policy.each.at_once = amount()?,
                "rate" => policy.each.rate = amount()?,
                "cpu" => {
                    let (nanos, _) = limits(spec);
                    policy.each.cpu = Some(share(name, value, nanos.map(|nanos| nanos / 1e9), positive)?);
                }
                "memory" => {
                    let bytes =
                        |text: &str| size::parse(text).ok().map(to_float).filter(|bytes| *bytes > 0.0);
                    policy.each.memory = Some(share(name, value, limits(spec).1, bytes)?);
                }
                "metric" if value.starts_with("http://") || value.starts_with("https://") => {
                    policy.metric = Some(value.to_owned());
                }
                "metric" => return Err(wrong("address such as http://127.0.0.1:9100/queue")),
                "metric-each" => policy.each.metric = amount()?,
                "schedule" => {
                    windows = value.split(';').map(str::trim).filter(|text| !text.is_empty()).collect()
                }
                "zone" => zone = schedule::zone(value).map_err(InvalidPolicy::Zone)?,
                "up" => policy.up = some()?,
                "down" => policy.down = some()?,
                "calm" => policy.calm = time()?,
                "idle" => policy.idle = time()?,
                _ => return Err(InvalidPolicy::UnknownSetting(name.to_owned())),
            }
        }
        if policy.max == 0 {
            return Err(InvalidPolicy::MissingMax);
        }
        if policy.max < policy.min {
            return Err(InvalidPolicy::MaxBelowMin);
        }
        if policy.metric.is_some() != policy.each.metric.is_some() {
            return Err(InvalidPolicy::IncompleteMetric);
        }
        for text in windows {
            let window = Window::parse(text, &zone).map_err(InvalidPolicy::Window)?;
            if window.min > policy.max {
                return Err(InvalidPolicy::WindowAboveMax(text.to_owned()));
            }
            policy.windows.push(window);
        }
        let of_processes = policy.each.cpu.is_some() || policy.each.memory.is_some();
        if of_processes && matches!(Function::from_spec(spec), Ok(Some(_))) {
            return Err(InvalidPolicy::FunctionWithResourceTarget);
        }
        if policy.min > 0 && policy.each == TaskTargets::default() && policy.windows.is_empty() {
            return Err(InvalidPolicy::NoTarget);
        }
        Ok(Some(policy))
    }
}

fn positive(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| *number > 0.0 && number.is_finite())
}

#[allow(clippy::cast_precision_loss)]
fn to_float(bytes: u64) -> f64 {
    bytes as f64
}

/// An amount, or the percentage of a limit.
fn share(
    name: &str,
    value: &str,
    limit: Option<f64>,
    amount: impl Fn(&str) -> Option<f64>,
) -> Result<f64, InvalidPolicy> {
    let wrong = |expected: &'static str| InvalidPolicy::value(name, value, expected);
    let Some(percent) = value.strip_suffix('%') else {
        return amount(value).ok_or_else(|| wrong("amount above zero, nor a percentage such as 70%"));
    };
    let percent = positive(percent.trim()).ok_or_else(|| wrong("percentage such as 70%"))?;
    let limit =
        limit.ok_or_else(|| InvalidPolicy::NoLimit { name: name.to_owned(), value: value.to_owned() })?;
    Ok(limit * percent / 100.0)
}

/// The processor time (in nanoseconds for each second) and the memory that a task may use, or else those that it reserves.
#[allow(clippy::cast_precision_loss)]
fn limits(spec: &ServiceSpec) -> (Option<f64>, Option<f64>) {
    let resources = &spec.task_template.resources;
    let limits = resources.limits.iter().map(|limits| (limits.nano_cpus, limits.memory_bytes));
    let reserved = resources.reservations.iter().map(|reserved| (reserved.nano_cpus, reserved.memory_bytes));
    let all: Vec<(i64, i64)> = limits.chain(reserved).collect();
    let first =
        |which: fn(&(i64, i64)) -> i64| all.iter().map(which).find(|amount| *amount > 0).map(|n| n as f64);
    (first(|amounts| amounts.0), first(|amounts| amounts.1))
}

#[cfg(test)]
mod tests {
    use super::super::tests::service;
    use super::*;
    use gantry_model::service::TaskResources;

    #[test]
    fn wrong_policies_say_what_is_wrong() {
        let reason = |labels: &[(&str, &str)]| {
            Policy::from_spec(&service(labels, 1, None).spec).expect_err("it is wrong").to_string()
        };
        assert!(reason(&[("min", "1")]).contains("max"));
        assert!(reason(&[("max", "many")]).contains("whole number"));
        assert!(reason(&[("max", "3"), ("min", "4")]).contains("below"));
        assert!(reason(&[("max", "3"), ("cpus", "4")]).contains("not known"));
        assert!(reason(&[("max", "3"), ("at-once", "0")]).contains("above zero"));
        assert!(reason(&[("max", "3"), ("cpu", "70%")]).contains("--limit-cpu"));
        assert!(reason(&[("max", "3"), ("memory", "lots")]).contains("percentage"));
        assert!(reason(&[("max", "3"), ("metric", "http://a/")]).contains("metric-each"));
        assert!(reason(&[("max", "3"), ("schedule", "0 8 * * * for 1h: 4")]).contains("more tasks"));
        assert!(reason(&[("max", "3"), ("schedule", "at eight")]).contains("such as"));
        assert!(reason(&[("max", "3"), ("zone", "Mars/Olympus")]).contains("time zone"));
        assert_eq!(Policy::from_spec(&service(&[], 1, None).spec).expect("no labels"), None);
        let global = ServiceSpec { mode: ServiceMode::Global, ..service(&[("max", "3")], 1, None).spec };
        assert!(Policy::from_spec(&global).expect_err("it has no number").to_string().contains("replicated"));
    }

    #[test]
    fn percentages_are_those_of_the_limits() {
        let mut spec = service(&[("max", "3"), ("cpu", "50%"), ("memory", "80%")], 1, None).spec;
        spec.task_template.resources.limits =
            Some(TaskResources { nano_cpus: 500_000_000, memory_bytes: 1000, ..TaskResources::default() });
        let each = Policy::from_spec(&spec).expect("right labels").expect("a policy").each;
        assert_eq!((each.cpu, each.memory), (Some(0.25), Some(800.0)));
    }

    #[test]
    fn windows_open_and_close_by_the_clock() {
        let labels = [("max", "9"), ("schedule", "0 8 * * mon-fri for 10h: 5; 55 23 24 12 * for 6h: 9")];
        let policy =
            Policy::from_spec(&service(&labels, 1, None).spec).expect("right labels").expect("a policy");
        let open = |time: &str| -> Vec<u64> {
            let now: Timestamp = time.parse().expect("a time");
            policy.windows.iter().filter(|window| window.is_open(now)).map(|window| window.min).collect()
        };
        assert_eq!(open("2026-12-24T07:59:59Z"), [0; 0]);
        assert_eq!(open("2026-12-24T08:00:00Z"), [5]);
        assert_eq!(open("2026-12-24T17:59:59Z"), [5]);
        assert_eq!(open("2026-12-24T18:00:00Z"), [0; 0]);
        assert_eq!(open("2026-12-25T05:00:00Z"), [9]);
        assert_eq!(open("2026-12-26T10:00:00Z"), [0; 0], "a Saturday");
    }
}
