//! Parsed and validated fault settings.

use super::settings::{InvalidFault, InvalidValue, Reader, Settings, share};
use super::{Effect, Selector};
use std::time::Duration;

/// Minimum duration of an injection round. The nodes are queried before the fault is injected, so a round
/// must be long enough for that query.
const MIN_ROUND_DURATION: Duration = Duration::from_secs(1);
/// Default round duration for the `kill` effect.
const DEFAULT_SIGNAL_ROUND: Duration = Duration::from_secs(3);
/// Maximum number of HTTP probes per fault.
const MAX_PROBES: usize = 16;
const MAX_PORTS: usize = 64;

/// The effect, targets, schedule and budget of a fault.
#[derive(Debug, Clone, PartialEq)]
pub struct Policy {
    /// Containers or nodes into which the fault may be injected.
    pub target: Selector,
    /// Effect applied to each selected container or node.
    pub effect: Effect,
    /// Restricts the fault to traffic with the selected peers. If no peers are selected, the default depends
    /// on the target. For a container, all traffic is affected. For a node, traffic with all other nodes is
    /// affected.
    pub peer: Option<Selector>,
    /// Source or destination ports to match. Empty matches all packets.
    pub ports: Vec<u16>,
    /// Timing of the rounds.
    pub schedule: Schedule,
    /// Limits on simultaneous disruption.
    pub budget: Budget,
    /// HTTP probes to run while the fault is active.
    pub probes: Vec<Probe>,
    /// Thresholds that the application must meet. The fault's report lists any violations.
    pub expectations: Expectations,
}

/// The timing of a fault, relative to its creation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Schedule {
    /// Delay before the first round.
    pub after: Duration,
    /// Duration of each round of fault injection.
    pub length: Duration,
    /// Interval between the starts of consecutive rounds.
    pub every: Duration,
    /// Time from the start of the first round until injection stops.
    pub duration: Duration,
    /// Monitoring period after injection stops.
    pub recovery: Duration,
}

/// A phase of a fault's schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchedulePhase {
    /// Before the first round.
    Before,
    /// The injection round with this number (1-based) is in progress.
    Round(u64),
    /// Between rounds.
    Between,
    /// In the monitoring period after injection has stopped.
    Recovery,
    /// After the recovery period.
    Over,
}

/// A number of tasks or nodes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Limit {
    /// An absolute count.
    Count(u64),
    /// A fraction of the total.
    Share(f64),
}

/// The disruption budget of a fault.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Budget {
    /// Maximum number of targets that may be affected or unavailable at once. For a fault on nodes, this is a
    /// number of nodes. For a fault on containers, it is a number of tasks per service.
    pub max: Limit,
    /// Minimum number of tasks per service that must remain healthy and unaffected.
    pub min_healthy: Limit,
}

/// An HTTP endpoint that is polled while a fault runs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Probe {
    /// `HOST:PORT` of the server.
    pub server: String,
    /// Value of the `Host` header.
    pub host: String,
    /// Path and query.
    pub path: String,
}

/// Thresholds that the application is expected to meet during a fault.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Expectations {
    /// Maximum fraction of requests that may fail while the fault is being injected.
    pub max_failed: Option<f64>,
    /// Maximum probe response time.
    pub max_answer_time: Option<Duration>,
}

impl Policy {
    /// Parses and validates fault settings.
    ///
    /// # Errors
    ///
    /// Fails if a setting is unknown, malformed, out of range or incompatible with another, if the target or
    /// duration is missing, or if there is not exactly one effect.
    pub fn from_settings(settings: &Settings) -> Result<Self, InvalidFault> {
        let from = &mut Reader::new(settings)?;
        let effect = Effect::read(from)?;
        let nobody = || InvalidFault::new("target", "a target is required, such as service=web");
        let port = |text: &str| {
            text.parse::<std::num::NonZeroU16>()
                .map(u16::from)
                .map_err(|_| InvalidValue::Port(text.to_owned()))
        };
        let has_packets = effect.direction().is_some();
        let policy = Self {
            target: Selector::read(from, "target")?.ok_or_else(nobody)?,
            peer: if has_packets { Selector::read(from, "peer")? } else { None },
            ports: if has_packets { from.list("port", port)? } else { Vec::new() },
            schedule: Schedule::read(from, &effect)?,
            budget: Budget {
                max: from.one("max", Limit::parse)?.unwrap_or(Limit::Count(1)),
                min_healthy: from.one("min-healthy", Limit::parse)?.unwrap_or(Limit::Count(0)),
            },
            probes: from.list("probe", Probe::parse)?,
            expectations: Expectations {
                max_failed: from.share("max-failed")?,
                max_answer_time: from.time("max-answer-time")?,
            },
            effect,
        };
        from.finish(&policy.effect)?;
        policy.check().map(|()| policy)
    }

    /// Returns whether the policy has any expectations for the report to check.
    pub fn expects(&self) -> bool {
        let Expectations { max_failed, max_answer_time } = self.expectations;
        max_failed.is_some() || max_answer_time.is_some() || !self.schedule.recovery.is_zero()
    }

    fn check(&self) -> Result<(), InvalidFault> {
        let (on_nodes, effect) = (self.target.means_nodes(), &self.effect);
        let refuse = |key, reason: &str| Err(InvalidFault::new(key, reason));
        if !self.target.addresses.is_empty() {
            return refuse(
                "target",
                "address selectors are only valid for peers, not for the target. Select the target by \
                 service, container, label or node",
            );
        }
        if on_nodes && !effect.suits_nodes() {
            return refuse(
                "target",
                &format!(
                    "cannot apply {effect} to a node. To target containers instead, add a container \
                     selector, such as service=web"
                ),
            );
        }
        if !on_nodes && *effect == Effect::NodeDown {
            return refuse("target", "node-down accepts only node=NAME and node.label=KEY[=VALUE]");
        }
        if on_nodes && self.peer.as_ref().is_some_and(Selector::means_containers) {
            return refuse(
                "peer",
                "when the target is a node, the peer must select nodes or addresses, not containers",
            );
        }
        if self.budget.most(1) == 0 {
            return refuse("max", "must be greater than zero");
        }
        if self.ports.len() > MAX_PORTS {
            return refuse("port", &format!("at most {MAX_PORTS} ports are allowed"));
        }
        if self.probes.len() > MAX_PROBES {
            return refuse("probe", &format!("at most {MAX_PROBES} probes are allowed"));
        }
        if self.expectations.max_answer_time.is_some() && self.probes.is_empty() {
            return refuse("max-answer-time", "requires a probe");
        }
        Ok(())
    }
}

impl Schedule {
    fn read(from: &mut Reader, effect: &Effect) -> Result<Self, InvalidFault> {
        let (length, every, duration) = (from.time("for")?, from.time("every")?, from.time("duration")?);
        let refuse = |key, reason| Err(InvalidFault::new(key, reason));
        let (length, duration) = match (length, every, duration) {
            (_, Some(_), None) => {
                return refuse(
                    "duration",
                    "the fault repeats, so you must specify the total duration of all rounds",
                );
            }
            (None, None, None) if matches!(effect, Effect::Kill(_)) => {
                (DEFAULT_SIGNAL_ROUND, DEFAULT_SIGNAL_ROUND)
            }
            (None, None, None) => {
                return refuse("for", "a duration is required, such as 30s");
            }
            (None, Some(every), Some(duration)) if matches!(effect, Effect::Kill(_)) => (every, duration),
            (None, Some(_), _) => {
                return refuse("for", "the fault repeats, so you must specify how long each round lasts");
            }
            (Some(length), _, Some(duration)) => (length, duration),
            (Some(one), None, None) | (None, None, Some(one)) => (one, one),
        };
        if length < MIN_ROUND_DURATION {
            return refuse("for", "a round must last at least 1s");
        }
        if every.is_some_and(|every| every < length) {
            return refuse("every", "must not be shorter than one round");
        }
        if duration < length {
            return refuse("duration", "must not be shorter than one round");
        }
        Ok(Self {
            after: from.time("after")?.unwrap_or_default(),
            length,
            every: every.unwrap_or(duration),
            duration,
            recovery: from.time("recovery")?.unwrap_or_default(),
        })
    }

    /// Returns the total time from creation to the end of the recovery period.
    pub fn whole(&self) -> Duration {
        self.after + self.duration + self.recovery
    }

    /// Returns the phase that the fault is in and the time until that phase ends. `age` is the time since the
    /// fault was created.
    pub fn at(&self, age: Duration) -> (SchedulePhase, Duration) {
        let Some(gone) = age.checked_sub(self.after) else {
            return (SchedulePhase::Before, self.after - age);
        };
        let Some(left) = self.duration.checked_sub(gone).filter(|left| !left.is_zero()) else {
            let left = self.whole().saturating_sub(age);
            return (if left.is_zero() { SchedulePhase::Over } else { SchedulePhase::Recovery }, left);
        };
        // The cast cannot truncate: there is at most one round per second, for at most seven days.
        let before = (gone.as_nanos() / self.every.as_nanos()) as u32;
        let into = gone - self.every * before;
        match into < self.length {
            true => (SchedulePhase::Round(u64::from(before) + 1), left.min(self.length - into)),
            false => (SchedulePhase::Between, left.min(self.every - into)),
        }
    }
}

impl Limit {
    fn parse(text: &str) -> Result<Self, InvalidValue> {
        match text {
            "all" => Ok(Self::Share(1.0)),
            _ if text.ends_with('%') => share(text).map(Self::Share),
            _ => text.parse().map(Self::Count).map_err(|_| InvalidValue::Limit(text.to_owned())),
        }
    }

    /// Converts the limit to an absolute count for a group of `size` tasks or nodes. The result is rounded
    /// up, as in Kubernetes disruption budgets.
    fn for_group_size(self, size: u64) -> u64 {
        match self {
            Self::Count(count) => count,
            // Compensate for floating-point error: 0.07 × 100 is slightly more than 7.
            Self::Share(share) => (share * size as f64 - 1e-9).ceil() as u64,
        }
    }
}

impl Budget {
    /// Returns how many members of a group may be affected or unavailable at the same time. `size` is the
    /// number of tasks or nodes in the group.
    pub fn most(&self, size: u64) -> u64 {
        self.max.for_group_size(size)
    }

    /// Returns how many out of `size` tasks must remain healthy and unaffected.
    pub fn least(&self, size: u64) -> u64 {
        self.min_healthy.for_group_size(size)
    }
}

impl Probe {
    fn parse(text: &str) -> Result<Self, InvalidValue> {
        let odd = || InvalidValue::Probe(text.to_owned());
        let (url, host) = text.split_once(' ').map_or((text, None), |(url, host)| (url, Some(host.trim())));
        let rest = url.strip_prefix("http://").ok_or_else(odd)?;
        let (authority, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
        let is_plain = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        if ![authority, path, host.unwrap_or(authority)].into_iter().all(is_plain)
            || authority.contains(['@', '?'])
        {
            return Err(odd());
        }
        let server = match authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
            Some((_, port)) => port.parse::<u16>().map(|_| authority.to_owned()).map_err(|_| odd())?,
            None => format!("{authority}:80"),
        };
        Ok(Self { server, host: host.unwrap_or(authority).to_owned(), path: path.to_owned() })
    }

    /// Returns the probe's display name for reports.
    pub fn name(&self) -> String {
        format!("http://{}{}", self.host, self.path)
    }
}
