//! A fault's settings, understood.

use super::settings::{InvalidFault, InvalidValue, Reader, Settings, share};
use super::{Effect, Selector};
use std::time::Duration;

/// The shortest round. The nodes have to be asked first.
const MIN_ROUND_DURATION: Duration = Duration::from_secs(1);
/// The round of a signal whose length is not given.
const DEFAULT_SIGNAL_ROUND: Duration = Duration::from_secs(3);
/// So many probes and ports a fault may have.
const MAX_PROBES: usize = 16;
const MAX_PORTS: usize = 64;

/// What a fault does, to whom, when, and within which budget.
#[derive(Debug, Clone, PartialEq)]
pub struct Policy {
    /// Whom it may hit.
    pub target: Selector,
    /// What it does.
    pub effect: Effect,
    /// The other end of the packets; `None`: anybody for containers, all other nodes for nodes.
    pub peer: Option<Selector>,
    /// The ports at either end; all packets if there is none.
    pub ports: Vec<u16>,
    /// When.
    pub schedule: Schedule,
    /// How much at a time.
    pub budget: Budget,
    /// What is asked meanwhile.
    pub probes: Vec<Probe>,
    /// What the report checks.
    pub expectations: Expectations,
}

/// When a fault acts. Times count from its creation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Schedule {
    /// The first round begins then.
    pub after: Duration,
    /// The length of a round.
    pub length: Duration,
    /// The time from the begin of one round to that of the next.
    pub every: Duration,
    /// The time from the begin of the first round to the end of all.
    pub duration: Duration,
    /// The fault only watches for this time afterwards.
    pub recovery: Duration,
}

/// Where a fault is in its schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchedulePhase {
    /// Before the first round.
    Before,
    /// In the round with this number, counted from 1.
    Round(u64),
    /// After a round, and before the end.
    Between,
    /// After the end, while it still watches.
    Recovery,
    /// After that.
    Over,
}

/// A number of tasks or nodes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Limit {
    /// So many.
    Count(u64),
    /// This part of all.
    Share(f64),
}

/// How much a fault may do at a time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Budget {
    /// So many tasks of a service, or nodes, may be hit or missing.
    pub max: Limit,
    /// So many tasks of each service stay healthy and untouched.
    pub min_healthy: Limit,
}

/// An address that is asked while a fault runs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Probe {
    /// `HOST:PORT` of the server.
    pub server: String,
    /// The value of the header `Host`.
    pub host: String,
    /// Path and query.
    pub path: String,
}

/// What should hold in spite of a fault.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Expectations {
    /// At most this part of the requests fails during the rounds.
    pub max_failed: Option<f64>,
    /// No probe takes longer.
    pub max_answer_time: Option<Duration>,
}

impl Policy {
    /// Reads and checks settings.
    pub fn from_settings(settings: &Settings) -> Result<Self, InvalidFault> {
        let from = &mut Reader::new(settings)?;
        let effect = Effect::read(from)?;
        let nobody = || InvalidFault::new("target", "there is none: say whom it hits, such as service=web");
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

    /// Whether a report has something to check.
    pub fn expects(&self) -> bool {
        let Expectations { max_failed, max_answer_time } = self.expectations;
        max_failed.is_some() || max_answer_time.is_some() || !self.schedule.recovery.is_zero()
    }

    fn check(&self) -> Result<(), InvalidFault> {
        let (on_nodes, effect) = (self.target.means_nodes(), &self.effect);
        let refuse = |key, reason: &str| Err(InvalidFault::new(key, reason));
        if !self.target.addresses.is_empty() {
            return refuse("target", "only a peer can be an address");
        }
        if on_nodes && !effect.suits_nodes() {
            return refuse(
                "target",
                &format!("a node can't have {effect}: add a term for its containers, such as service=web"),
            );
        }
        if !on_nodes && *effect == Effect::NodeDown {
            return refuse("target", "node-down takes only node=NAME and node.label=KEY[=VALUE]");
        }
        if on_nodes && self.peer.as_ref().is_some_and(Selector::means_containers) {
            return refuse("peer", "the peers of a node are nodes or addresses");
        }
        if self.budget.most(1) == 0 {
            return refuse("max", "nobody could be hit");
        }
        if self.ports.len() > MAX_PORTS {
            return refuse("port", &format!("a fault has {MAX_PORTS} at most"));
        }
        if self.probes.len() > MAX_PROBES {
            return refuse("probe", &format!("a fault has {MAX_PROBES} at most"));
        }
        if self.expectations.max_answer_time.is_some() && self.probes.is_empty() {
            return refuse("max-answer-time", "it needs a probe");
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
                return refuse("duration", "a fault needs an end: say for how long it is repeated");
            }
            (None, None, None) if matches!(effect, Effect::Kill(_)) => {
                (DEFAULT_SIGNAL_ROUND, DEFAULT_SIGNAL_ROUND)
            }
            (None, None, None) => {
                return refuse("for", "a fault needs an end: say how long it lasts, such as 30s");
            }
            (None, Some(every), Some(duration)) if matches!(effect, Effect::Kill(_)) => (every, duration),
            (None, Some(_), _) => return refuse("for", "say how long each round lasts"),
            (Some(length), _, Some(duration)) => (length, duration),
            (Some(one), None, None) | (None, None, Some(one)) => (one, one),
        };
        if length < MIN_ROUND_DURATION {
            return refuse("for", "a round lasts a second at least");
        }
        if every.is_some_and(|every| every < length) {
            return refuse("every", "it is less than the length of a round");
        }
        if duration < length {
            return refuse("duration", "it is less than the length of a round");
        }
        Ok(Self {
            after: from.time("after")?.unwrap_or_default(),
            length,
            every: every.unwrap_or(duration),
            duration,
            recovery: from.time("recovery")?.unwrap_or_default(),
        })
    }

    /// The time from the creation until nothing is watched any more.
    pub fn whole(&self) -> Duration {
        self.after + self.duration + self.recovery
    }

    /// Where a fault of this age is, and for how long it stays there.
    pub fn at(&self, age: Duration) -> (SchedulePhase, Duration) {
        let Some(gone) = age.checked_sub(self.after) else {
            return (SchedulePhase::Before, self.after - age);
        };
        let Some(left) = self.duration.checked_sub(gone).filter(|left| !left.is_zero()) else {
            let left = self.whole().saturating_sub(age);
            return (if left.is_zero() { SchedulePhase::Over } else { SchedulePhase::Recovery }, left);
        };
        // Seven days have fewer seconds than fit.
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

    /// The number for a group of this size. A part is rounded up, as in a disruption budget of Kubernetes.
    fn for_group_size(self, size: u64) -> u64 {
        match self {
            Self::Count(count) => count,
            // 0.07 × 100 is a little more than 7.
            Self::Share(share) => (share * size as f64 - 1e-9).ceil() as u64,
        }
    }
}

impl Budget {
    /// How many of a group may be hit or missing.
    pub fn most(&self, size: u64) -> u64 {
        self.max.for_group_size(size)
    }

    /// How many of a group must stay whole.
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

    /// Its name in reports.
    pub fn name(&self) -> String {
        format!("http://{}{}", self.host, self.path)
    }
}
