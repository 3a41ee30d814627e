//! Unparsed fault settings and helpers for reading them.

use crate::duration::{self, InvalidDuration};
use crate::size::InvalidSize;
use crate::subnet::InvalidSubnet;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

/// Maximum value of a duration setting.
const MAX_DURATION: Duration = Duration::from_secs(7 * 24 * 3600);

/// The definition of a fault setting.
#[derive(Debug, Clone, Copy)]
pub struct Key {
    /// Name used in files, in the API and as the CLI flag.
    pub name: &'static str,
    /// Value placeholder for help output; empty for a boolean flag.
    pub form: &'static str,
    /// Help section heading.
    pub group: &'static str,
    /// Help text.
    pub help: &'static str,
}

const fn key(group: &'static str, name: &'static str, form: &'static str, help: &'static str) -> Key {
    Key { name, form, group, help }
}

const GROUP_TARGETS: &str = "Targets";
const GROUP_EFFECTS: &str = "Effects (choose one)";
const GROUP_DETAILS: &str = "Effect options";
const GROUP_SCHEDULE: &str = "Schedule";
const GROUP_MONITORING: &str = "Monitoring";

/// All supported fault settings.
#[rustfmt::skip]
pub const KEYS: [Key; 33] = [
    key(GROUP_TARGETS, "target", "TERM", "Target selector: service=NAME, container=NAME, label=KEY[=VALUE], node=NAME or node.label=KEY[=VALUE]; may be repeated"),
    key(GROUP_TARGETS, "max", "COUNT", "Maximum number of tasks per service that may be affected or unavailable at once. Specify a number, a percentage or 'all'. If the targets are nodes, the limit counts nodes instead of tasks [default: 1]"),
    key(GROUP_TARGETS, "min-healthy", "COUNT", "Minimum number of tasks per service that must stay healthy and must not be affected by the fault. Specify a number or a percentage [default: 0]"),
    key(GROUP_EFFECTS, "latency", "TIME", "Delay inbound packets"),
    key(GROUP_EFFECTS, "loss", "PERCENT", "Drop a percentage of packets"),
    key(GROUP_EFFECTS, "duplicate", "PERCENT", "Duplicate a percentage of packets"),
    key(GROUP_EFFECTS, "reorder", "PERCENT", "Reorder a percentage of packets by delaying them 10 ms"),
    key(GROUP_EFFECTS, "bandwidth", "RATE", "Limit network bandwidth (e.g. 1mbit)"),
    key(GROUP_EFFECTS, "cut", "", "Drop all packets"),
    key(GROUP_EFFECTS, "dns", "ANSWER", "Override DNS responses. Specify nxdomain, servfail, timeout, or the IP address to return"),
    key(GROUP_EFFECTS, "dns-delay", "TIME", "Delay DNS responses"),
    key(GROUP_EFFECTS, "disk-full", "PATH", "Simulate a full disk on the mount that contains this path"),
    key(GROUP_EFFECTS, "disk-rate", "SIZE", "Limit disk reads and writes (bytes per second)"),
    key(GROUP_EFFECTS, "disk-iops", "COUNT", "Limit disk reads and writes (operations per second)"),
    key(GROUP_EFFECTS, "cpu", "COUNT", "Generate CPU load by running this many busy threads"),
    key(GROUP_EFFECTS, "memory", "SIZE", "Consume memory. Specify a size to allocate that amount, or a percentage to raise usage to that share of the container's memory limit"),
    key(GROUP_EFFECTS, "clock", "OFFSET", "Skew the wall clock (e.g. +2h or -30s)"),
    key(GROUP_EFFECTS, "pause", "", "Suspend all processes"),
    key(GROUP_EFFECTS, "kill", "SIGNAL", "Send this signal (e.g. KILL or TERM) to the container's main process each time the fault is injected"),
    key(GROUP_EFFECTS, "node-down", "", "Isolate a node from all other nodes and kill its tasks"),
    key(GROUP_DETAILS, "jitter", "TIME", "Maximum random variation in latency"),
    key(GROUP_DETAILS, "peer", "TERM", "Only affect traffic to or from this peer. Use the same selectors as for the target, or address=IP[/PREFIX]. May be repeated"),
    key(GROUP_DETAILS, "port", "PORT", "Only affect TCP and UDP traffic to or from this port; may be repeated"),
    key(GROUP_DETAILS, "direction", "DIRECTION", "Direction of the traffic to affect (in, out or both). Applies to the loss, bandwidth and cut effects [default: 'in' for loss, 'both' for bandwidth and cut]"),
    key(GROUP_DETAILS, "dns-name", "NAME", "Only affect DNS responses for this name. Use *.DOMAIN to match subdomains. May be repeated"),
    key(GROUP_SCHEDULE, "for", "TIME", "Duration of each round"),
    key(GROUP_SCHEDULE, "every", "TIME", "Repeat the fault at this interval, measured from the start of one round to the start of the next round [default: a single round]"),
    key(GROUP_SCHEDULE, "duration", "TIME", "Total duration of the fault [default: one round]"),
    key(GROUP_SCHEDULE, "after", "TIME", "Time to monitor the targets before the fault is first injected"),
    key(GROUP_MONITORING, "probe", "URL [HOST]", "Poll this http:// URL ten times per second. If HOST is given, send HOST as the Host header. May be repeated"),
    key(GROUP_MONITORING, "max-failed", "PERCENT", "Maximum acceptable percentage of failed requests while the fault is injected"),
    key(GROUP_MONITORING, "max-answer-time", "TIME", "Maximum acceptable probe response time"),
    key(GROUP_MONITORING, "recovery", "TIME", "Time to keep monitoring after the fault ends. All tasks must recover within this time"),
];

/// The error returned for invalid fault settings.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {reason}")]
pub struct InvalidFault {
    /// Name of the invalid setting.
    pub key: String,
    /// Description of the problem.
    pub reason: String,
}

impl InvalidFault {
    /// Creates an error for the setting `key`.
    pub fn new(key: &str, reason: impl Display) -> Self {
        Self { key: key.to_owned(), reason: reason.to_string() }
    }
}

/// The error returned when a setting's value cannot be parsed.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidValue {
    #[error(transparent)]
    Duration(#[from] InvalidDuration),
    #[error(transparent)]
    Size(#[from] InvalidSize),
    #[error(transparent)]
    Subnet(#[from] InvalidSubnet),
    #[error("invalid boolean {0:?}: expected true or false")]
    Boolean(String),
    #[error("{0} exceeds the maximum of seven days")]
    TooLong(String),
    #[error("{0} is below the minimum of 1k")]
    TooSmall(String),
    #[error("{text:?} is not a number from 1 to {most}")]
    Count { text: String, most: u64 },
    #[error("invalid percentage {0:?}: expected 0% to 100%, such as 5%")]
    Percentage(String),
    #[error("invalid limit {0:?}: expected a number, a percentage or `all`")]
    Limit(String),
    #[error("{0:?} is not an absolute path")]
    Path(String),
    #[error("{0:?} is not a valid port")]
    Port(String),
    #[error("invalid DNS response {0:?}: expected nxdomain, servfail, timeout or an address")]
    DnsAnswer(String),
    #[error("expected a domain name or *.DOMAIN, not {0:?}")]
    DnsName(String),
    #[error("invalid offset {0}: expected a whole number of seconds, from 1 second to 50 years")]
    ClockOffset(String),
    #[error("expected one of {}, not {text:?}", .known.join(", "))]
    Signal { text: String, known: &'static [&'static str] },
    #[error(
        "invalid probe {0:?}: expected http://HOST[:PORT][/PATH], optionally followed by a space and a \
         hostname"
    )]
    Probe(String),
    #[error(
        "invalid selector {0:?}: expected service=NAME, container=NAME, label=KEY[=VALUE], node=NAME or \
         node.label=KEY[=VALUE]"
    )]
    Term(String),
}

/// Fault settings, as a map from name to values. In JSON, a single value may be given without a list, and
/// numbers and booleans may be unquoted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Settings(pub BTreeMap<String, Vec<String>>);

impl JsonSchema for Settings {
    fn schema_name() -> Cow<'static, str> {
        "FaultSettings".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let property = |key: &Key| {
            let description = format!("{}.", key.help);
            (key.name, json!({"description": description, "type": "array", "items": {"type": "string"}}))
        };
        json_schema!({
            "description": "The targets, effect and schedule of a fault. A request may give a single value \
                without a list, and may leave numbers and booleans unquoted.",
            "type": "object",
            "properties": BTreeMap::from_iter(KEYS.iter().map(property)),
            "additionalProperties": false,
        })
    }
}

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
            let odd = || {
                serde::de::Error::custom(format!(
                    "{key}: expected a string, a number, or a list of strings and numbers"
                ))
            };
            let values = values.ok_or_else(odd)?;
            Ok((key, values))
        };
        BTreeMap::deserialize(from)?.into_iter().map(setting).collect::<Result<_, _>>().map(Self)
    }
}

/// A parser for fault settings. Reading a setting removes it from the map. A setting that is still in the map
/// after parsing does not apply to the fault's effect, so it is rejected.
pub(super) struct Reader(BTreeMap<String, Vec<String>>);

impl Reader {
    pub fn new(settings: &Settings) -> Result<Self, InvalidFault> {
        match settings.0.keys().find(|name| KEYS.iter().all(|key| key.name != *name)) {
            Some(name) => Err(InvalidFault::new(name, "unknown setting; see `gantry fault create --help`")),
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
            return Err(InvalidFault::new(key, "accepts only one value"));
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

    /// Reads a percentage as a fraction between 0 and 1.
    pub fn share(&mut self, key: &str) -> Result<Option<f64>, InvalidFault> {
        self.one(key, share)
    }

    pub fn count(&mut self, key: &str, most: u64) -> Result<Option<u64>, InvalidFault> {
        self.one(key, |text| {
            let count = text.parse().ok().filter(|count| (1..=most).contains(count));
            count.ok_or_else(|| InvalidValue::Count { text: text.to_owned(), most })
        })
    }

    /// Rejects any setting that has not been consumed.
    pub fn finish(&self, effect: &impl Display) -> Result<(), InvalidFault> {
        match self.0.keys().next() {
            Some(key) => Err(InvalidFault::new(key, format!("does not apply to {effect}"))),
            None => Ok(()),
        }
    }
}

/// Parses a percentage such as `12.5%` into a fraction.
pub(super) fn share(text: &str) -> Result<f64, InvalidValue> {
    let percent = text.strip_suffix('%').and_then(|number| number.trim_end().parse::<f64>().ok());
    let percent = percent.filter(|percent| (0.0..=100.0).contains(percent));
    percent.map(|percent| percent / 100.0).ok_or_else(|| InvalidValue::Percentage(text.to_owned()))
}

/// Formats a fraction as a percentage.
pub(super) fn percent(share: f64) -> String {
    format!("{}%", (share * 1e6).round() / 1e4)
}
