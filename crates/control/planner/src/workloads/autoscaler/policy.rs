//! Parses autoscaling policies from service labels.

use crate::schedule::{self, Schedule, ScheduleError, UnknownZone};
use gantry_model::function::Function;
use gantry_model::http_ingress::{self, SCALE_PREFIX as PREFIX};
use gantry_model::service::{ServiceMode, ServiceSpec};
use gantry_model::{duration, size};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::time::Duration;

/// Default time for which demand must stay low before scaling down.
const DEFAULT_SCALE_DOWN_DELAY: Duration = Duration::from_secs(60);
/// Default time without requests before scaling to zero.
const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum length of a scheduled window.
const MAX_WINDOW: Duration = Duration::from_secs(366 * 24 * 3600);

/// A service's autoscaling policy.
#[derive(Debug, Clone, PartialEq)]
pub struct Policy {
    /// Minimum replica count.
    pub min: u64,
    /// Maximum replica count.
    pub max: u64,
    /// Target load per task.
    pub each: TaskTargets,
    /// URL of the custom metric, if any.
    pub metric: Option<String>,
    /// Scheduled windows that raise the minimum replica count.
    pub windows: Vec<Window>,
    /// Maximum tasks added per minute, or `None` for no limit.
    pub up: Option<u64>,
    /// Maximum tasks removed per minute, or `None` for no limit.
    pub down: Option<u64>,
    /// Time for which demand must stay low before scaling down.
    pub calm: Duration,
    /// Time without requests before scaling to zero.
    pub idle: Duration,
}

/// Target load per task. Metrics set to `None` are ignored.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct TaskTargets {
    /// Concurrent requests.
    pub at_once: Option<f64>,
    /// Requests per second.
    pub rate: Option<f64>,
    /// CPU usage in cores.
    pub cpu: Option<f64>,
    /// Memory in bytes.
    pub memory: Option<f64>,
    /// Value of the custom metric.
    pub metric: Option<f64>,
}

/// A recurring period with a higher minimum replica count.
#[derive(Debug, Clone, PartialEq)]
pub struct Window {
    begin: Schedule,
    length: Duration,
    /// Minimum replica count during the window.
    pub min: u64,
    /// The window as written in the label.
    pub text: String,
}

/// An error in a service's autoscaling labels.
#[derive(Debug, thiserror::Error)]
pub enum InvalidPolicy {
    /// The service is not replicated.
    #[error("{PREFIX}* labels require a replicated service")]
    NotReplicated,
    /// The setting name is unknown.
    #[error(
        "unknown label {PREFIX}{0}: expected one of min, max, at-once, rate, cpu, memory, metric, \
         metric-each, schedule, zone, up, down, calm, idle"
    )]
    UnknownSetting(String),
    /// A setting has an invalid value.
    #[error("label {PREFIX}{name}: invalid value {value:?}: expected {expected}")]
    Value {
        /// The name of the setting.
        name: String,
        /// The rejected value.
        value: String,
        /// Description of the accepted values.
        expected: &'static str,
    },
    /// A percentage refers to a resource limit that is not set on the service.
    #[error(
        "label {PREFIX}{name}: percentage {value:?} requires --limit-{name}, because the percentage is \
         calculated from that limit"
    )]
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
    /// A schedule window requests more tasks than the maximum.
    #[error("label {PREFIX}schedule: the replica count in {0:?} exceeds {PREFIX}max")]
    WindowAboveMax(String),
    /// The maximum is missing or zero.
    #[error(
        "label {PREFIX}max is required. Set the label to the maximum number of tasks, which must be at \
         least 1"
    )]
    MissingMax,
    /// The maximum is less than the minimum.
    #[error("label {PREFIX}max is below {PREFIX}min")]
    MaxBelowMin,
    /// A custom metric lacks its URL or its target.
    #[error(
        "labels {PREFIX}metric and {PREFIX}metric-each must be set together. Set {PREFIX}metric to a URL \
         that returns a number. Set {PREFIX}metric-each to the target value per task"
    )]
    IncompleteMetric,
    /// A function has a CPU or memory target.
    #[error(
        "functions cannot scale on CPU or memory because each call runs in a separate container. Use \
         {PREFIX}at-once or {PREFIX}rate instead"
    )]
    FunctionWithResourceTarget,
    /// The policy has no scaling target, so the replica count would never change.
    #[error(
        "{PREFIX}* labels define no scaling trigger, so the replica count would never change. Add a \
         trigger such as at-once, cpu, schedule or min=0"
    )]
    NoTarget,
}

impl InvalidPolicy {
    fn value(name: &str, value: &str, expected: &'static str) -> Self {
        Self::Value { name: name.to_owned(), value: value.to_owned(), expected }
    }
}

/// An error in an autoscaling schedule window.
#[derive(Debug, thiserror::Error)]
pub enum InvalidWindow {
    /// The given window does not have the form `CRON for DURATION: NUMBER`.
    #[error(
        "invalid window {0:?}: expected \"SCHEDULE for DURATION: REPLICAS\", such as \"55 7 * * mon-fri \
         for 10h: 5\""
    )]
    Syntax(String),
    /// The cron expression is invalid.
    #[error(transparent)]
    Start(#[from] ScheduleError),
    /// The duration is invalid.
    #[error(transparent)]
    Duration(#[from] duration::InvalidDuration),
    /// The given window's duration is zero or too long.
    #[error("invalid window {0:?}: duration must be positive and at most a year")]
    Length(String),
}

impl Window {
    /// Returns whether the window is active at `now`.
    pub fn is_open(&self, now: Timestamp) -> bool {
        let first = self.begin.next(now.saturating_sub(self.length).unwrap_or(now));
        first.is_some_and(|begin| begin <= now)
    }

    /// Parses `CRON for DURATION: NUMBER`.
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
    /// Parses a service's autoscaling labels. Returns `None` if it has none.
    ///
    /// # Errors
    ///
    /// Fails if the service is not replicated, a label is unknown or malformed, `max` is missing, or the
    /// settings are inconsistent or define no scaling trigger.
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
            let count = || value.parse::<u64>().map_err(|_| wrong("a non-negative integer"));
            let some = || match count()? {
                0 => Err(wrong("a positive integer")),
                count => Ok(Some(count)),
            };
            let amount = || positive(value).map(Some).ok_or_else(|| wrong("a positive number"));
            let time = || duration::parse(value).map_err(|_| wrong("a duration such as 5m"));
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
                "metric" => return Err(wrong("a URL such as http://127.0.0.1:9100/queue")),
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

/// Parses an absolute amount or a percentage of `limit`.
fn share(
    name: &str,
    value: &str,
    limit: Option<f64>,
    amount: impl Fn(&str) -> Option<f64>,
) -> Result<f64, InvalidPolicy> {
    let wrong = |expected: &'static str| InvalidPolicy::value(name, value, expected);
    let Some(percent) = value.strip_suffix('%') else {
        return amount(value).ok_or_else(|| wrong("a positive amount or a percentage such as 70%"));
    };
    let percent = positive(percent.trim()).ok_or_else(|| wrong("a percentage such as 70%"))?;
    let limit =
        limit.ok_or_else(|| InvalidPolicy::NoLimit { name: name.to_owned(), value: value.to_owned() })?;
    Ok(limit * percent / 100.0)
}

/// Returns a task's CPU limit in nano-CPUs and its memory limit in bytes. If a limit is not set, uses the
/// corresponding reservation instead.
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
        assert!(reason(&[("max", "many")]).contains("non-negative integer"));
        assert!(reason(&[("max", "3"), ("min", "4")]).contains("below"));
        assert!(reason(&[("max", "3"), ("cpus", "4")]).contains("unknown label"));
        assert!(reason(&[("max", "3"), ("at-once", "0")]).contains("a positive number"));
        assert!(reason(&[("max", "3"), ("cpu", "70%")]).contains("--limit-cpu"));
        assert!(reason(&[("max", "3"), ("memory", "lots")]).contains("percentage"));
        assert!(reason(&[("max", "3"), ("metric", "http://a/")]).contains("metric-each"));
        assert!(
            reason(&[("max", "3"), ("schedule", "0 8 * * * for 1h: 4")]).contains("exceeds gantry.scale.max")
        );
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
