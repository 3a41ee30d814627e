//! The settings of a fault, as texts.

use crate::duration::{self, InvalidDuration};
use crate::size::InvalidSize;
use crate::subnet::InvalidSubnet;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

/// The longest time in a setting.
const MAX_DURATION: Duration = Duration::from_secs(7 * 24 * 3600);

/// A setting that faults have.
#[derive(Debug, Clone, Copy)]
pub struct Key {
    /// Its name in files and in the API, and that of its flag.
    pub name: &'static str,
    /// The form of its value; empty for a switch.
    pub form: &'static str,
    /// The group in which help shows it.
    pub group: &'static str,
    /// What it means.
    pub help: &'static str,
}

const fn key(group: &'static str, name: &'static str, form: &'static str, help: &'static str) -> Key {
    Key { name, form, group, help }
}

const GROUP_TARGETS: &str = "Whom it hits";
const GROUP_EFFECTS: &str = "What it does (one of them)";
const GROUP_DETAILS: &str = "Details";
const GROUP_SCHEDULE: &str = "When";
const GROUP_MONITORING: &str = "What is watched";

/// All settings.
#[rustfmt::skip]
pub const KEYS: [Key; 33] = [
    key(GROUP_TARGETS, "target", "TERM", "service=NAME, container=NAME, label=KEY[=VALUE], node=NAME or node.label=KEY[=VALUE]; may be repeated"),
    key(GROUP_TARGETS, "max", "COUNT", "So many tasks of a service, or nodes, may be hit or missing at a time: a number, a percentage or all [default: 1]"),
    key(GROUP_TARGETS, "min-healthy", "COUNT", "So many tasks of each service stay healthy and untouched: a number or a percentage [default: 0]"),
    key(GROUP_EFFECTS, "latency", "TIME", "Delay the packets that arrive"),
    key(GROUP_EFFECTS, "loss", "PERCENT", "Drop a part of the packets"),
    key(GROUP_EFFECTS, "duplicate", "PERCENT", "Let a part of the packets arrive twice"),
    key(GROUP_EFFECTS, "reorder", "PERCENT", "Let a part of the packets arrive 10 ms after those behind them"),
    key(GROUP_EFFECTS, "bandwidth", "RATE", "Limit the network, such as 1mbit"),
    key(GROUP_EFFECTS, "cut", "", "Drop all packets"),
    key(GROUP_EFFECTS, "dns", "ANSWER", "Replace the answers of DNS: nxdomain, servfail, timeout or an address"),
    key(GROUP_EFFECTS, "dns-delay", "TIME", "Delay the answers of DNS"),
    key(GROUP_EFFECTS, "disk-full", "PATH", "Let no file grow on the mount that holds this path"),
    key(GROUP_EFFECTS, "disk-rate", "SIZE", "Limit the bytes that are read from disks, and written to them, in a second"),
    key(GROUP_EFFECTS, "disk-iops", "COUNT", "Limit the reads from disks, and the writes, in a second"),
    key(GROUP_EFFECTS, "cpu", "COUNT", "Keep so many threads busy"),
    key(GROUP_EFFECTS, "memory", "SIZE", "Take so much memory, or fill a container's limit up to a percentage"),
    key(GROUP_EFFECTS, "clock", "OFFSET", "Let the wall clock be off, such as +2h or -30s"),
    key(GROUP_EFFECTS, "pause", "", "Hold all processes"),
    key(GROUP_EFFECTS, "kill", "SIGNAL", "Send a signal to the first process, once in each round: KILL, TERM, …"),
    key(GROUP_EFFECTS, "node-down", "", "Cut a node off from all others, and kill its tasks"),
    key(GROUP_DETAILS, "jitter", "TIME", "The latency of each packet differs by up to this"),
    key(GROUP_DETAILS, "peer", "TERM", "Only packets from or to these: terms as for a target, or address=IP[/PREFIX]; may be repeated"),
    key(GROUP_DETAILS, "port", "PORT", "Only TCP and UDP packets from or to this port; may be repeated"),
    key(GROUP_DETAILS, "direction", "WAY", "For loss, bandwidth and a cut: in, out or both [default: in for loss, else both]"),
    key(GROUP_DETAILS, "dns-name", "NAME", "Only answers for this name, or for *.DOMAIN; may be repeated"),
    key(GROUP_SCHEDULE, "for", "TIME", "The length of a round"),
    key(GROUP_SCHEDULE, "every", "TIME", "Begin a round this often [default: there is one]"),
    key(GROUP_SCHEDULE, "duration", "TIME", "End after this time [default: after one round]"),
    key(GROUP_SCHEDULE, "after", "TIME", "Only watch for this time before the first round"),
    key(GROUP_MONITORING, "probe", "URL [HOST]", "Ask this http:// address ten times a second, with this Host header; may be repeated"),
    key(GROUP_MONITORING, "max-failed", "PERCENT", "Expect that no more requests fail during the rounds"),
    key(GROUP_MONITORING, "max-answer-time", "TIME", "Expect that no probe takes longer"),
    key(GROUP_MONITORING, "recovery", "TIME", "Watch so long after the end, and expect that all tasks run by then"),
];

/// Why settings are no fault.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {reason}")]
pub struct InvalidFault {
    /// The setting.
    pub key: String,
    /// What is wrong with it.
    pub reason: String,
}

impl InvalidFault {
    /// The refusal of one setting.
    pub fn new(key: &str, reason: impl Display) -> Self {
        Self { key: key.to_owned(), reason: reason.to_string() }
    }
}

/// Why the value of a setting does not parse.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidValue {
    #[error(transparent)]
    Duration(#[from] InvalidDuration),
    #[error(transparent)]
    Size(#[from] InvalidSize),
    #[error(transparent)]
    Subnet(#[from] InvalidSubnet),
    #[error("{0:?} is neither true nor false")]
    Boolean(String),
    #[error("{0} is more than seven days")]
    TooLong(String),
    #[error("{0} is less than 1k")]
    TooSmall(String),
    #[error("{text:?} is no number from 1 to {most}")]
    Count { text: String, most: u64 },
    #[error("{0:?} is no percentage from 0% to 100%, such as 5%")]
    Percentage(String),
    #[error("expected a number, a percentage or all, not {0:?}")]
    Limit(String),
    #[error("{0:?} is no absolute path")]
    Path(String),
    #[error("{0:?} is no port")]
    Port(String),
    #[error("expected nxdomain, servfail, timeout or an address, not {0:?}")]
    DnsAnswer(String),
    #[error("{0:?} is neither a name nor *.DOMAIN")]
    DnsName(String),
    #[error("{0} must be whole seconds, from one second to fifty years")]
    ClockOffset(String),
    #[error("expected one of {}, not {text:?}", .known.join(", "))]
    Signal { text: String, known: &'static [&'static str] },
    #[error("expected http://HOST[:PORT][/PATH], and perhaps a host name after a space, not {0:?}")]
    Probe(String),
    #[error(
        "{0:?} is no term: expected service=NAME, container=NAME, label=KEY[=VALUE], node=NAME or node.label=KEY[=VALUE]"
    )]
    Term(String),
}

/// The values of each setting. In JSON a single value needs no list, and a number or `true` no quotes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "FaultSettings")]
pub struct Settings(pub BTreeMap<String, Vec<String>>);

impl<'de> Deserialize<'de> for Settings {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = |value: Value| match value {
            Value::String(text) => Some(text),
            Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
            _ => None,
        };
        let setting = |(key, value): (String, Value)| {
            let values = match value {
                Value::Array(all) => all.into_iter().map(text).collect(),
                one => text(one).map(|one| vec![one]),
            };
            let odd =
                || serde::de::Error::custom(format!("{key}: expected a text, a number, or a list of them"));
            let values = values.ok_or_else(odd)?;
            Ok((key, values))
        };
        BTreeMap::deserialize(from)?.into_iter().map(setting).collect::<Result<_, _>>().map(Self)
    }
}

/// Settings that are being read. Each is taken once, so those that remain have no meaning in this fault.
pub(super) struct Reader(BTreeMap<String, Vec<String>>);

impl Reader {
    pub fn new(settings: &Settings) -> Result<Self, InvalidFault> {
        match settings.0.keys().find(|name| KEYS.iter().all(|key| key.name != *name)) {
            Some(name) => {
                Err(InvalidFault::new(name, "there is no such setting; see `gantry fault create --help`"))
            }
            None => Ok(Self(settings.0.clone())),
        }
    }

    pub fn list<T, E: Display>(
        &mut self,
        key: &str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Result<Vec<T>, InvalidFault> {
        let texts = self.0.remove(key).unwrap_or_default();
        texts.iter().map(|text| parse(text.trim()).map_err(|reason| InvalidFault::new(key, reason))).collect()
    }

    pub fn one<T, E: Display>(
        &mut self,
        key: &str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Result<Option<T>, InvalidFault> {
        let mut all = self.list(key, parse)?;
        if all.len() > 1 {
            return Err(InvalidFault::new(key, "it takes one value"));
        }
        Ok(all.pop())
    }

    pub fn switch(&mut self, key: &str) -> Result<bool, InvalidFault> {
        let parse = |text: &str| text.parse().map_err(|_| InvalidValue::Boolean(text.to_owned()));
        Ok(self.one(key, parse)?.unwrap_or(false))
    }

    pub fn time(&mut self, key: &str) -> Result<Option<Duration>, InvalidFault> {
        self.one(key, |text| match duration::parse(text) {
            Ok(time) if time > MAX_DURATION => Err(InvalidValue::TooLong(text.to_owned())),
            other => other.map_err(InvalidValue::Duration),
        })
    }

    /// A percentage, as a part of one.
    pub fn share(&mut self, key: &str) -> Result<Option<f64>, InvalidFault> {
        self.one(key, share)
    }

    pub fn count(&mut self, key: &str, most: u64) -> Result<Option<u64>, InvalidFault> {
        self.one(key, |text| {
            let count = text.parse().ok().filter(|count| (1..=most).contains(count));
            count.ok_or_else(|| InvalidValue::Count { text: text.to_owned(), most })
        })
    }

    /// Refuses what nobody has taken.
    pub fn finish(&self, effect: &impl Display) -> Result<(), InvalidFault> {
        match self.0.keys().next() {
            Some(key) => Err(InvalidFault::new(key, format!("it has no meaning for {effect}"))),
            None => Ok(()),
        }
    }
}

/// Parses `12.5%` into a part of one.
pub(super) fn share(text: &str) -> Result<f64, InvalidValue> {
    let percent = text.strip_suffix('%').and_then(|number| number.trim_end().parse::<f64>().ok());
    let percent = percent.filter(|percent| (0.0..=100.0).contains(percent));
    percent.map(|percent| percent / 100.0).ok_or_else(|| InvalidValue::Percentage(text.to_owned()))
}

/// Prints a part of one as a percentage.
pub(super) fn percent(share: f64) -> String {
    format!("{}%", (share * 1e6).round() / 1e4)
}
