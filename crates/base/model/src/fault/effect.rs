//! Fault effects.

use super::settings::{InvalidFault, InvalidValue, Reader, percent, share};
use crate::string_enum::string_enum;
use crate::{duration, rate, size};
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

/// Maximum delay. It is bounded because every delayed packet occupies kernel memory.
const MAX_DELAY: Duration = Duration::from_secs(60);
/// Signals that a fault may send. SIGSTOP is excluded because its effect would outlast the fault.
const SIGNALS: [&str; 9] = ["KILL", "TERM", "INT", "HUP", "QUIT", "ABRT", "SEGV", "USR1", "USR2"];

string_enum! {
    /// The direction of the affected traffic, relative to the target container or node.
    Direction, "direction":
    /// Inbound packets.
    In = "in",
    /// Outbound packets.
    Out = "out",
    /// Inbound and outbound packets.
    Both = "both",
}

/// The DNS failure that a fault injects in place of the real response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DnsAnswer {
    /// `NXDOMAIN`: the name does not exist.
    NoSuchName,
    /// `SERVFAIL`: the server failed.
    ServerFailure,
    /// No response, so the query times out.
    Timeout,
    /// A fixed address.
    Address(IpAddr),
}

/// The amount of memory that a fault consumes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Pressure {
    /// A fixed number of bytes.
    Bytes(u64),
    /// Allocate memory until the container's total usage reaches the given fraction of the container's memory
    /// limit.
    UpTo(f64),
}

/// The effect of a fault. Floating-point values are fractions between 0 and 1.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Delays packets without reordering them.
    Latency {
        /// Base delay.
        delay: Duration,
        /// Maximum random deviation from the base delay.
        jitter: Duration,
    },
    /// Drops this fraction of packets.
    Loss(f64, Direction),
    /// Duplicates this fraction of packets.
    Duplicate(f64),
    /// Reorders this fraction of packets.
    Reorder(f64),
    /// Limits bandwidth, in bits per second.
    Bandwidth(u64, Direction),
    /// Drops all packets.
    Cut(Direction),
    /// Replaces or delays DNS responses.
    Dns {
        /// Replacement response, or `None` to keep the real one.
        answer: Option<DnsAnswer>,
        /// Delay added to each response.
        delay: Duration,
        /// The DNS names that the fault affects. Each name is lowercase and may start with `*.`. If the list
        /// is empty, the fault affects all names.
        names: Vec<String>,
    },
    /// Simulates a full disk on the mount that contains this path, so that files cannot grow.
    DiskFull(String),
    /// Throttles disk I/O.
    DiskSlow {
        /// Limit in bytes per second.
        bytes: Option<u64>,
        /// Limit in operations per second.
        operations: Option<u64>,
    },
    /// Loads the CPUs with this number of busy threads.
    Cpu(u64),
    /// Consumes memory.
    Memory(Pressure),
    /// Skews the wall clock by this number of seconds.
    Clock(i64),
    /// Suspends all processes.
    Pause,
    /// Sends this signal to the container's main process.
    Kill(&'static str),
    /// Isolates a node from the network and kills its tasks.
    NodeDown,
}

impl Effect {
    /// Parses the effect, consuming its settings from the reader. Fails unless exactly one effect is
    /// specified.
    pub(super) fn read(from: &mut Reader) -> Result<Self, InvalidFault> {
        let all = [Self::on_packets(from)?, Self::on_processes(from)?].concat();
        match all.as_slice() {
            [one] => one.clone().directed(from),
            [] => {
                Err(InvalidFault::new("effect", "an effect is required, such as latency, cut, pause or kill"))
            }
            [a, b, ..] => Err(InvalidFault::new(
                "effect",
                format!(
                    "cannot combine {a} and {b} in one fault. To apply both effects, create two faults \
                     with the same target"
                ),
            )),
        }
    }

    fn on_packets(from: &mut Reader) -> Result<Vec<Self>, InvalidFault> {
        let latency = match delay(from, "latency")? {
            Some(delay) => match from.time("jitter")?.unwrap_or_default() {
                jitter if jitter > delay => {
                    return Err(InvalidFault::new("jitter", "must not exceed the latency"));
                }
                jitter => Some(Self::Latency { delay, jitter }),
            },
            None => None,
        };
        let dns = match (from.one("dns", dns_answer)?, delay(from, "dns-delay")?) {
            (None, None) => None,
            (answer, delay) => Some(Self::Dns {
                answer,
                delay: delay.unwrap_or_default(),
                names: from.list("dns-name", dns_name)?,
            }),
        };
        let all = [
            latency,
            from.share("loss")?.map(|share| Self::Loss(share, Direction::In)),
            from.share("duplicate")?.map(Self::Duplicate),
            from.share("reorder")?.map(Self::Reorder),
            from.one("bandwidth", rate::parse)?.map(|rate| Self::Bandwidth(rate, Direction::Both)),
            from.switch("cut")?.then_some(Self::Cut(Direction::Both)),
            from.switch("node-down")?.then_some(Self::NodeDown),
            dns,
        ];
        Ok(all.into_iter().flatten().collect())
    }

    fn on_processes(from: &mut Reader) -> Result<Vec<Self>, InvalidFault> {
        let (bytes, operations) = (from.one("disk-rate", bytes)?, from.count("disk-iops", 1_000_000)?);
        let path = |text: &str| match text.starts_with('/') {
            true => Ok(Self::DiskFull(text.to_owned())),
            false => Err(InvalidValue::Path(text.to_owned())),
        };
        let all = [
            from.one("disk-full", path)?,
            bytes.or(operations).map(|_| Self::DiskSlow { bytes, operations }),
            from.count("cpu", 1024)?.map(Self::Cpu),
            from.one("memory", pressure)?.map(Self::Memory),
            from.one("clock", offset)?.map(Self::Clock),
            from.switch("pause")?.then_some(Self::Pause),
            from.one("kill", signal)?.map(Self::Kill),
        ];
        Ok(all.into_iter().flatten().collect())
    }

    fn directed(mut self, from: &mut Reader) -> Result<Self, InvalidFault> {
        if let Self::Loss(_, direction) | Self::Bandwidth(_, direction) | Self::Cut(direction) = &mut self {
            *direction = from.one("direction", str::parse)?.unwrap_or(*direction);
        }
        Ok(self)
    }

    /// If the effect can be restricted to certain peers and ports, returns the direction of the traffic that
    /// it affects. Returns `None` for all other effects.
    pub fn direction(&self) -> Option<Direction> {
        match self {
            Self::Latency { .. } | Self::Duplicate(_) | Self::Reorder(_) => Some(Direction::In),
            Self::Loss(_, direction) | Self::Bandwidth(_, direction) | Self::Cut(direction) => {
                Some(*direction)
            }
            _ => None,
        }
    }

    /// Returns whether the effect is irreversible, such as killing a process. For these effects, targets are
    /// selected only once per injection round.
    pub fn is_once(&self) -> bool {
        matches!(self, Self::Kill(_) | Self::NodeDown)
    }

    /// Returns whether the effect can target an entire node.
    pub fn suits_nodes(&self) -> bool {
        self.direction().is_some()
            || matches!(self, Self::NodeDown | Self::Cpu(_) | Self::Memory(Pressure::Bytes(_)))
    }

    /// Returns whether `self` and `other` cannot be applied to the same container at the same time. Two
    /// effects conflict if both need to trace the container's processes, or if both set the container's
    /// cgroup I/O limit.
    pub fn excludes(&self, other: &Self) -> bool {
        let traces = |effect: &Self| matches!(effect, Self::Pause | Self::Clock(_) | Self::DiskFull(_));
        traces(self) && traces(other)
            || matches!((self, other), (Self::DiskSlow { .. }, Self::DiskSlow { .. }))
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = |time: &Duration| duration::format(*time);
        let way = |direction: &Direction| match direction {
            Direction::Both => String::new(),
            one => format!(" {one}"),
        };
        match self {
            Self::Latency { delay, jitter } if jitter.is_zero() => write!(f, "latency {}", time(delay)),
            Self::Latency { delay, jitter } => write!(f, "latency {} ± {}", time(delay), time(jitter)),
            Self::Loss(share, direction) => write!(f, "loss {}{}", percent(*share), way(direction)),
            Self::Duplicate(share) => write!(f, "duplicate {}", percent(*share)),
            Self::Reorder(share) => write!(f, "reorder {}", percent(*share)),
            Self::Bandwidth(bits, direction) => {
                write!(f, "bandwidth {}{}", rate::format(*bits), way(direction))
            }
            Self::Cut(direction) => write!(f, "cut{}", way(direction)),
            Self::Dns { answer: None, delay, .. } => write!(f, "dns-delay {}", time(delay)),
            Self::Dns { answer: Some(DnsAnswer::NoSuchName), .. } => f.write_str("dns nxdomain"),
            Self::Dns { answer: Some(DnsAnswer::ServerFailure), .. } => f.write_str("dns servfail"),
            Self::Dns { answer: Some(DnsAnswer::Timeout), .. } => f.write_str("dns timeout"),
            Self::Dns { answer: Some(DnsAnswer::Address(address)), .. } => write!(f, "dns {address}"),
            Self::DiskFull(path) => write!(f, "disk-full {path}"),
            Self::DiskSlow { bytes: Some(bytes), .. } => write!(f, "disk-rate {}", sized(*bytes)),
            Self::DiskSlow { operations, .. } => write!(f, "disk-iops {}", operations.unwrap_or_default()),
            Self::Cpu(threads) => write!(f, "cpu {threads}"),
            Self::Memory(Pressure::Bytes(bytes)) => write!(f, "memory {}", sized(*bytes)),
            Self::Memory(Pressure::UpTo(share)) => write!(f, "memory {}", percent(*share)),
            Self::Clock(seconds) => {
                let sign = if *seconds < 0 { '-' } else { '+' };
                write!(f, "clock {sign}{}", time(&Duration::from_secs(seconds.unsigned_abs())))
            }
            Self::Pause => f.write_str("pause"),
            Self::Kill(signal) => write!(f, "kill {signal}"),
            Self::NodeDown => f.write_str("node-down"),
        }
    }
}

/// Formats a byte count in the largest unit that divides it evenly.
fn sized(bytes: u64) -> String {
    let power = (bytes.trailing_zeros() / 10).min(3);
    format!("{}{}", bytes >> (10 * power), ["", "k", "m", "g"][power as usize])
}

fn delay(from: &mut Reader, key: &str) -> Result<Option<Duration>, InvalidFault> {
    match from.time(key)? {
        Some(time) if time.is_zero() || time > MAX_DELAY => {
            Err(InvalidFault::new(key, "must be greater than zero and at most 1m"))
        }
        other => Ok(other),
    }
}

fn dns_answer(text: &str) -> Result<DnsAnswer, InvalidValue> {
    match text.to_ascii_lowercase().as_str() {
        "nxdomain" => Ok(DnsAnswer::NoSuchName),
        "servfail" => Ok(DnsAnswer::ServerFailure),
        "timeout" => Ok(DnsAnswer::Timeout),
        other => match other.parse() {
            Ok(address) => Ok(DnsAnswer::Address(address)),
            Err(_) => Err(InvalidValue::DnsAnswer(text.to_owned())),
        },
    }
}

fn dns_name(text: &str) -> Result<String, InvalidValue> {
    let name = text.trim_end_matches('.').to_ascii_lowercase();
    let plain = name.strip_prefix("*.").unwrap_or(&name);
    let is_name =
        !plain.is_empty() && plain.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if is_name { Ok(name) } else { Err(InvalidValue::DnsName(text.to_owned())) }
}

fn bytes(text: &str) -> Result<u64, InvalidValue> {
    match size::parse(text) {
        Ok(bytes) if bytes < 1024 => Err(InvalidValue::TooSmall(text.to_owned())),
        other => other.map_err(InvalidValue::Size),
    }
}

fn pressure(text: &str) -> Result<Pressure, InvalidValue> {
    if text.ends_with('%') { share(text).map(Pressure::UpTo) } else { bytes(text).map(Pressure::Bytes) }
}

fn offset(text: &str) -> Result<i64, InvalidValue> {
    /// Maximum clock offset in seconds. It is limited to 50 years because many applications cannot handle
    /// times before 1970.
    const MAX_OFFSET_SECS: u64 = 50 * 365 * 24 * 3600;
    let (sign, time) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let time = duration::parse(time)?;
    match time.subsec_nanos() == 0 && (1..=MAX_OFFSET_SECS).contains(&time.as_secs()) {
        true => Ok(sign * time.as_secs().cast_signed()),
        false => Err(InvalidValue::ClockOffset(text.to_owned())),
    }
}

fn signal(text: &str) -> Result<&'static str, InvalidValue> {
    let upper = text.to_ascii_uppercase();
    let name = match upper.strip_prefix("SIG").unwrap_or(&upper) {
        "TRUE" | "9" => "KILL",
        "15" => "TERM",
        name => name,
    };
    let known = SIGNALS.into_iter().find(|known| *known == name);
    known.ok_or_else(|| InvalidValue::Signal { text: text.to_owned(), known: &SIGNALS })
}
