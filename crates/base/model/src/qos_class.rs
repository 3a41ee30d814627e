//! QoS classes: resource guarantees and limits for a service's tasks (docs/guides/qos-classes.md).
//!
//! A service selects its class with a label. Managers copy the class's values into the task template, so
//! nodes never need to look up the class.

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

/// Label whose value is a QoS class name. On a service, the label selects the service's class, and on a
/// service's volume, the limits for that volume.
pub const LABEL: &str = "gantry.class";
/// Maximum length of a class name.
const MAX_NAME_LEN: usize = 50;
/// Names of the two generic resources that represent inbound and outbound bandwidth. The scheduler reserves
/// these resources in units of kbit/s.
const RESOURCES: [&str; 2] = ["network-in-kbit", "network-out-kbit"];
/// Built-in classes, which a cluster may override.
const BUILT_IN: [(&str, [(&str, &str); 2]); 2] = [
    ("gold", [("cpu-shares", "4096"), ("network-priority", "high")]),
    ("best-effort", [("cpu-shares", "64"), ("network-priority", "low")]),
];

string_enum! {
    /// A task's priority when it competes for bandwidth beyond the guaranteed rates.
    #[derive(Default)]
    Priority, "priority":
    /// Served before all other traffic.
    High = "high",
    /// The same priority as containers without a QoS class.
    #[default]
    Normal = "normal",
    /// Uses only otherwise idle bandwidth.
    Low = "low",
}

/// Bandwidth settings for one direction, in bits per second. Zero means unset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Bandwidth {
    /// Bandwidth on the node's link that is guaranteed to each task.
    pub promised: u64,
    /// Maximum bandwidth on each of the task's networks.
    pub limit: u64,
}

/// The network settings of a QoS class.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkQos {
    /// Inbound bandwidth.
    pub inward: Bandwidth,
    /// Outbound bandwidth.
    pub outward: Bandwidth,
    /// Priority of the task's traffic when it exceeds the guaranteed bandwidth.
    pub priority: Priority,
}

impl NetworkQos {
    /// Returns whether any bandwidth guarantee or limit is set. A priority alone does not count, because
    /// priorities are applied on a best-effort basis.
    pub fn has_numbers(&self) -> bool {
        (self.inward, self.outward) != Default::default()
    }
}

/// A parsed QoS class. Zero means that a setting is unset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct QosClass {
    /// Class name.
    pub name: String,
    /// Network guarantees, limits and priority.
    #[serde(skip_serializing_if = "is_zero")]
    pub network: NetworkQos,
    /// Per-disk limit in bytes per second, applied separately to reads and writes.
    #[serde(skip_serializing_if = "is_zero")]
    pub disk_rate: u64,
    /// Per-disk limit in operations per second, applied separately to reads and writes.
    #[serde(rename = "DiskIOps", skip_serializing_if = "is_zero")]
    pub disk_iops: u64,
    /// Disk latency target in microseconds. While the actual latency exceeds the target, the kernel throttles
    /// other workloads.
    #[serde(skip_serializing_if = "is_zero")]
    pub disk_latency: u64,
    /// Relative CPU weight. Containers without this setting have a weight of 1024.
    #[serde(rename = "CPUShares", skip_serializing_if = "is_zero")]
    pub cpu_shares: u64,
    /// Bytes of memory that the kernel reclaims only as a last resort.
    #[serde(skip_serializing_if = "is_zero")]
    pub memory_protection: u64,
}

/// The settings of a QoS class.
#[derive(Debug, Default, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct QosSettings {
    /// Guaranteed inbound bandwidth, such as `50mbit`.
    pub network_in: String,
    /// Guaranteed outbound bandwidth.
    pub network_out: String,
    /// Maximum inbound bandwidth.
    pub network_in_limit: String,
    /// Maximum outbound bandwidth.
    pub network_out_limit: String,
    /// Priority beyond the guarantees: `high`, `normal` or `low`.
    pub network_priority: String,
    /// Maximum bytes per second on each disk, such as `50m`.
    pub disk_rate: String,
    /// Maximum operations per second on each disk.
    pub disk_iops: String,
    /// Disk latency target, such as `10ms`.
    pub disk_latency: String,
    /// Relative CPU weight. Other tasks have 1024.
    pub cpu_shares: String,
    /// Memory that the kernel reclaims only as a last resort, such as `64m`.
    pub memory_protection: String,
}

/// The user-supplied definition of a QoS class.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct QosClassSpec {
    /// Class name.
    pub name: String,
    /// Settings as key-value pairs.
    pub settings: BTreeMap<String, String>,
    /// Whether the class is built in rather than user-defined. Set only in responses.
    pub is_built_in: bool,
    /// Services that use the class. Set only in responses.
    pub services: Vec<String>,
}

/// The error returned for an invalid QoS class definition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid QoS class {name}: {key}: {reason}")]
pub struct InvalidQosClass {
    /// Class name.
    pub name: String,
    /// Key of the invalid setting, or `name` if the class name is invalid.
    pub key: String,
    /// The reason the value was rejected.
    pub reason: InvalidSetting,
}

/// The error returned for an invalid QoS class name or setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSetting {
    /// The setting key is unknown.
    #[error("unknown setting; see `gantry qos-class create --help`")]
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
    /// The value is out of range. Holds a description of the allowed range.
    #[error("must be {0}")]
    OutOfRange(&'static str),
    /// The given bandwidth guarantee exceeds the corresponding limit.
    #[error("must not exceed {0}-limit")]
    AboveLimit(&'static str),
}

impl QosClassSpec {
    /// Returns the built-in classes.
    pub fn built_in() -> impl Iterator<Item = Self> {
        BUILT_IN.into_iter().map(|(name, settings)| Self {
            name: name.to_owned(),
            settings: settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            is_built_in: true,
            services: Vec::new(),
        })
    }

    /// Parses and validates the settings.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid, a setting is unknown, malformed or out of range, or a bandwidth
    /// guarantee exceeds its limit.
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
            "disk-iops" => self.disk_iops = within(text.parse::<u64>(), 2, 1 << 30, "from 2 to 1073741824")?,
            "disk-latency" => self.disk_latency = within(micros(), 10, 10_000_000, "from 10us to 10s")?,
            "cpu-shares" => self.cpu_shares = within(text.parse::<u64>(), 2, 262_144, "from 2 to 262144")?,
            "memory-protection" => {
                self.memory_protection = within(size::parse(text), 4 << 20, 1 << 50, "at least 4m")?
            }
            _ => return Err(InvalidSetting::Unknown),
        }
        Ok(())
    }

    /// Returns the bandwidth guarantees as generic resources for the scheduler to reserve.
    pub fn reservations(&self) -> impl Iterator<Item = GenericResource> {
        let promised =
            RESOURCES.into_iter().zip([self.network.inward.promised, self.network.outward.promised]);
        promised
            .filter(|(_, bits)| *bits > 0)
            .map(|(kind, bits)| GenericResource::discrete(kind, bits.div_ceil(1000).cast_signed()))
    }
}

/// Returns the generic resources that a node advertises for its inbound and outbound bandwidth. `bits` is the
/// rate that the node can guarantee in each direction, in bits per second.
pub fn offers(bits: u64) -> [GenericResource; 2] {
    RESOURCES.map(|kind| GenericResource::discrete(kind, (bits / 1000).cast_signed()))
}

/// Returns whether a generic resource kind represents a node's network bandwidth.
pub fn is_link(kind: &str) -> bool {
    RESOURCES.contains(&kind)
}

/// A container's current resource usage and its QoS class.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QosClassUsage {
    /// The container's QoS class.
    pub class: QosClass,
    /// Inbound traffic in bits per second.
    pub inward: u64,
    /// Outbound traffic in bits per second.
    pub outward: u64,
    /// Disk read or write rate, whichever is higher, in bytes per second.
    pub disk_rate: u64,
    /// Disk read or write rate, whichever is higher, in operations per second.
    #[serde(rename = "DiskIOps")]
    pub disk_iops: u64,
    /// CPU usage, in CPUs.
    #[serde(rename = "CPUs")]
    pub cpus: f64,
    /// Memory usage in bytes.
    pub memory: u64,
}

/// Formats resource usage, for example as `out 12mbit (guaranteed 50mbit, limit 100mbit)`. A resource is
/// included only if the QoS class has a setting for it.
impl Display for QosClassUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |what: &str, used: u64, promised: u64, limit: u64, show: fn(u64) -> String| {
            let said =
                [("guaranteed", promised), ("limit", limit)].into_iter().filter(|(_, number)| *number > 0);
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
            (class.disk_latency > 0).then(|| format!("disk latency target {latency}")),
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
            ("network-in=2mbit network-in-limit=1mbit", "network-in: must not exceed network-in-limit"),
            ("network-out=10", "network-out: invalid rate"),
            ("network-priority=first", "network-priority: invalid priority"),
            ("cpu-shares=1", "cpu-shares: must be from 2"),
            ("disk-latency=0", "disk-latency: must be from 10us"),
            ("gpu=1", "gpu: unknown setting"),
            ("disk-rate=", "disk-rate: invalid size"),
        ] {
            assert!(class(text).unwrap_err().starts_with(&format!("invalid QoS class c: {error}")), "{text}");
        }
    }

    #[test]
    fn every_key_of_the_schema_is_a_setting() {
        let schema = schemars::schema_for!(QosSettings);
        for key in schema.get("properties").unwrap().as_object().unwrap().keys() {
            assert!(
                !matches!(QosClass::default().set(key, ""), Ok(()) | Err(InvalidSetting::Unknown)),
                "{key}"
            );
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
            "out 12mbit (guaranteed 50mbit, limit 1gbit), memory 1.5MiB (guaranteed 64.0MiB)"
        );
    }
}
