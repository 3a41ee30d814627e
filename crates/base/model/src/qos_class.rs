//! Quality classes: what the tasks of a service are promised, and what they get at most (docs/classes.md).
//!
//! A service names its class by a label. The managers copy the class's numbers into its template, so tasks and nodes need nothing else.

use crate::generic_resource::GenericResource;
use crate::names::InvalidName;
use crate::string_enum::{UnknownVariant, string_enum};
use crate::{duration, is_zero, rate, size};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::num::ParseIntError;
use std::time::Duration;

/// The label with the name of a class: on a service that has it, and on the config that defines it. There `LABEL.KEY` is a setting.
pub const LABEL: &str = "gantry.class";
/// The longest name. With its prefix it is the name of a config.
const MAX_NAME_LEN: usize = 50;
/// The generic resources by which the scheduler reserves the two directions of a node's link, in kbit a second.
const RESOURCES: [&str; 2] = ["network-in-kbit", "network-out-kbit"];
/// The classes that every cluster has, unless it defines them otherwise.
const BUILT_IN: [(&str, [(&str, &str); 2]); 2] = [
    ("gold", [("cpu-shares", "4096"), ("network-priority", "high")]),
    ("best-effort", [("cpu-shares", "64"), ("network-priority", "low")]),
];

string_enum! {
    /// Who gets the part of a link that is promised to nobody.
    #[derive(Default)]
    Priority, "priority":
    /// Before all others.
    High = "high",
    /// Together with containers without a class.
    #[default]
    Normal = "normal",
    /// When nobody else wants it.
    Low = "low",
}

/// One direction of the network, in bits a second. Zero means none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Bandwidth {
    /// The part of the node's link that each task can always have.
    pub promised: u64,
    /// The most on each of its networks.
    pub limit: u64,
}

/// What a class says about the network.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkQos {
    /// To the task.
    pub inward: Bandwidth,
    /// From the task.
    pub outward: Bandwidth,
    /// Its claim to the rest.
    pub priority: Priority,
}

impl NetworkQos {
    /// Whether it promises or limits anything. A priority counts only where it can.
    pub fn has_numbers(&self) -> bool {
        (self.inward, self.outward) != Default::default()
    }
}

/// A class. Zero means that it says nothing about that.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct QosClass {
    /// Its name.
    pub name: String,
    /// The network.
    #[serde(skip_serializing_if = "is_zero")]
    pub network: NetworkQos,
    /// The most bytes in a second that are read from each disk, and that are written.
    #[serde(skip_serializing_if = "is_zero")]
    pub disk_rate: u64,
    /// The same for operations.
    #[serde(rename = "DiskIOps", skip_serializing_if = "is_zero")]
    pub disk_iops: u64,
    /// Microseconds. While its operations take longer, the kernel slows the others down.
    #[serde(skip_serializing_if = "is_zero")]
    pub disk_latency: u64,
    /// Its weight at the processors. Others have 1024.
    #[serde(rename = "CPUShares", skip_serializing_if = "is_zero")]
    pub cpu_shares: u64,
    /// So many bytes of its memory are reclaimed last.
    #[serde(skip_serializing_if = "is_zero")]
    pub memory_protection: u64,
}

/// A class as users write it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct QosClassSpec {
    /// Its name.
    pub name: String,
    /// Its settings.
    pub settings: BTreeMap<String, String>,
    /// Whether no user has defined it. Only answers have this.
    pub is_built_in: bool,
    /// The services that have it. Only answers have this.
    pub services: Vec<String>,
}

/// Why settings are no class.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid class {name}: {key}: {reason}")]
pub struct InvalidQosClass {
    /// The class.
    pub name: String,
    /// The setting, or `name`.
    pub key: String,
    /// What is wrong with it.
    pub reason: InvalidSetting,
}

/// Why the name or a setting of a class is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSetting {
    /// No setting has the key.
    #[error("there is no such setting; see `gantry qos-class create --help`")]
    Unknown,
    /// The name of the class is invalid.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// The value is not a rate.
    #[error(transparent)]
    Rate(#[from] rate::InvalidRate),
    /// The value is not a size.
    #[error(transparent)]
    Size(#[from] size::InvalidSize),
    /// The value is not a duration.
    #[error(transparent)]
    Duration(#[from] duration::InvalidDuration),
    /// The value is not a number.
    #[error(transparent)]
    Number(#[from] ParseIntError),
    /// The value is not a [`Priority`].
    #[error(transparent)]
    Priority(#[from] UnknownVariant),
    /// The value is outside this range.
    #[error("it must be {0}")]
    OutOfRange(&'static str),
    /// The guaranteed bandwidth with this key exceeds its limit.
    #[error("it is more than {0}-limit")]
    AboveLimit(&'static str),
}

impl QosClassSpec {
    /// The classes that every cluster has.
    pub fn built_in() -> impl Iterator<Item = Self> {
        BUILT_IN.into_iter().map(|(name, settings)| Self {
            name: name.to_owned(),
            settings: settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            is_built_in: true,
            services: Vec::new(),
        })
    }

    /// Reads and checks the settings.
    pub fn to_qos_class(&self) -> Result<QosClass, InvalidQosClass> {
        let refuse = |key: &str, reason: InvalidSetting| InvalidQosClass {
            name: self.name.clone(),
            key: key.to_owned(),
            reason,
        };
        crate::names::check_short_name(&self.name, MAX_NAME_LEN)
            .map_err(|reason| refuse("name", reason.into()))?;
        let mut class = QosClass { name: self.name.clone(), ..QosClass::default() };
        for (key, text) in &self.settings {
            class.set(key, text).map_err(|reason| refuse(key, reason))?;
        }
        for (key, way) in [("network-in", class.network.inward), ("network-out", class.network.outward)] {
            if way.limit > 0 && way.promised > way.limit {
                return Err(refuse(key, InvalidSetting::AboveLimit(key)));
            }
        }
        Ok(class)
    }
}

fn within<E>(
    number: Result<u64, E>,
    least: u64,
    most: u64,
    range: &'static str,
) -> Result<u64, InvalidSetting>
where
    InvalidSetting: From<E>,
{
    let number = number?;
    if (least..=most).contains(&number) { Ok(number) } else { Err(InvalidSetting::OutOfRange(range)) }
}

impl QosClass {
    fn set(&mut self, key: &str, text: &str) -> Result<(), InvalidSetting> {
        let bits = || rate::parse(text);
        let micros = || duration::parse(text).map(|time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
        match key {
            "network-in" => self.network.inward.promised = bits()?,
            "network-out" => self.network.outward.promised = bits()?,
            "network-in-limit" => self.network.inward.limit = bits()?,
            "network-out-limit" => self.network.outward.limit = bits()?,
            "network-priority" => self.network.priority = text.parse()?,
            "disk-rate" => self.disk_rate = within(size::parse(text), 4 << 10, 1 << 40, "from 4k to 1t")?,
            "disk-iops" => self.disk_iops = within(text.parse::<u64>(), 2, 1 << 30, "a number from 2 on")?,
            "disk-latency" => self.disk_latency = within(micros(), 10, 10_000_000, "from 10us to 10s")?,
            "cpu-shares" => self.cpu_shares = within(text.parse::<u64>(), 2, 262_144, "from 2 to 262144")?,
            "memory-protection" => {
                self.memory_protection = within(size::parse(text), 4 << 20, 1 << 50, "4m at least")?
            }
            _ => return Err(InvalidSetting::Unknown),
        }
        Ok(())
    }

    /// What the scheduler reserves of a node's link.
    pub fn reservations(&self) -> impl Iterator<Item = GenericResource> {
        let promised =
            RESOURCES.into_iter().zip([self.network.inward.promised, self.network.outward.promised]);
        promised
            .filter(|(_, bits)| *bits > 0)
            .map(|(kind, bits)| GenericResource::discrete(kind, bits.div_ceil(1000).cast_signed()))
    }
}

/// What a node offers that can promise so many bits a second in each direction.
pub fn offers(bits: u64) -> [GenericResource; 2] {
    RESOURCES.map(|kind| GenericResource::discrete(kind, (bits / 1000).cast_signed()))
}

/// Whether a kind of generic resource is a direction of a node's link.
pub fn is_link(kind: &str) -> bool {
    RESOURCES.contains(&kind)
}

/// What a container uses now, beside what its class says.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QosClassUsage {
    /// Its class.
    pub class: QosClass,
    /// Bits a second that arrive.
    pub inward: u64,
    /// Bits a second that it sends.
    pub outward: u64,
    /// Bytes a second that it reads from disks or writes, whichever is more.
    pub disk_rate: u64,
    /// The same for operations.
    #[serde(rename = "DiskIOps")]
    pub disk_iops: u64,
    /// The processors that it keeps busy.
    #[serde(rename = "CPUs")]
    pub cpus: f64,
    /// Bytes of memory.
    pub memory: u64,
}

/// One part for each thing of which the class speaks: `out 12mbit (promised 50mbit, limit 100mbit)`.
impl Display for QosClassUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |what: &str, used: u64, promised: u64, limit: u64, show: fn(u64) -> String| {
            let said =
                [("promised", promised), ("limit", limit)].into_iter().filter(|(_, number)| *number > 0);
            let said: Vec<String> = said.map(|(word, number)| format!("{word} {}", show(number))).collect();
            (!said.is_empty()).then(|| format!("{what} {} ({})", show(used), said.join(", ")))
        };
        let (class, NetworkQos { inward, outward, .. }) = (&self.class, self.class.network);
        let mebibytes = |bytes: u64| format!("{:.1}MiB", bytes as f64 / f64::from(1 << 20));
        let latency = duration::format(Duration::from_micros(class.disk_latency));
        let parts = [
            part("in", self.inward, inward.promised, inward.limit, rate::format),
            part("out", self.outward, outward.promised, outward.limit, rate::format),
            part("disk/s", self.disk_rate, 0, class.disk_rate, mebibytes),
            part("iops", self.disk_iops, 0, class.disk_iops, |count| count.to_string()),
            (class.disk_latency > 0).then(|| format!("disk latency within {latency}")),
            (class.cpu_shares > 0)
                .then(|| format!("cpu {:.0}% ({} shares)", self.cpus * 100.0, class.cpu_shares)),
            part("memory", self.memory, class.memory_protection, 0, mebibytes),
        ];
        f.write_str(&parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn class(text: &str) -> Result<QosClass, String> {
        let settings = text
            .split(' ')
            .filter_map(|one| one.split_once('='))
            .map(|(key, value)| (key.into(), value.into()));
        QosClassSpec { name: "c".into(), settings: settings.collect(), ..QosClassSpec::default() }
            .to_qos_class()
            .map_err(|error| error.to_string())
    }

    #[test]
    fn wrong_settings_are_refused_with_their_key() {
        assert!(QosClassSpec::built_in().all(|spec| spec.to_qos_class().is_ok()));
        for (text, error) in [
            ("network-in=2mbit network-in-limit=1mbit", "network-in: it is more than network-in-limit"),
            ("network-out=10", "network-out: invalid rate"),
            ("network-priority=first", "network-priority: invalid priority"),
            ("cpu-shares=1", "cpu-shares: it must be from 2"),
            ("disk-latency=0", "disk-latency: it must be from 10us"),
            ("gpu=1", "gpu: there is no such setting"),
        ] {
            assert!(class(text).unwrap_err().starts_with(&format!("invalid class c: {error}")), "{text}");
        }
    }

    #[test]
    fn use_is_shown_only_beside_what_the_class_says() {
        let class = class("network-out=50mbit network-out-limit=1gbit memory-protection=64m").unwrap();
        assert_eq!(
            class.reservations().collect::<Vec<_>>(),
            [GenericResource::discrete("network-out-kbit", 50_000)]
        );
        let used = QosClassUsage {
            class,
            inward: 9,
            outward: 12_000_000,
            memory: 3 << 19,
            ..QosClassUsage::default()
        };
        assert_eq!(
            used.to_string(),
            "out 12mbit (promised 50mbit, limit 1gbit), memory 1.5MiB (promised 64.0MiB)"
        );
    }
}
