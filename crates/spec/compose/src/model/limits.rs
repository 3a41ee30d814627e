//! Limits and devices of a container.

use crate::error::{Cause, Fault, Within};
use crate::model::field::{Field, record, wrong};
use crate::model::text::Size;
use crate::output::{Format, Output};
use crate::tree::{Node, Value};
use std::collections::BTreeMap;

/// A process resource limit, such as the number of open files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Ulimit {
    /// Soft limit, which the kernel enforces.
    pub soft: i64,
    /// Hard limit, up to which the process can raise the soft limit.
    pub hard: i64,
    /// Whether both limits were written as a single number.
    single: bool,
}

impl Field for Ulimit {
    fn read(node: &Node) -> Result<Self, Fault> {
        let part = |key: &str| node.get(key).map_or(Ok(0), i64::read).within(key);
        match &node.value {
            Value::Map(_) => Ok(Ulimit { soft: part("soft")?, hard: part("hard")?, single: false }),
            _ => i64::read(node).map(|both| Ulimit { soft: both, hard: both, single: both != 0 }),
        }
    }

    fn show(&self, format: Format) -> Output {
        if self.single {
            return Output::Int(self.soft);
        }
        let entries = [("soft", self.soft), ("hard", self.hard)];
        let shown = entries.into_iter().filter(|(_, value)| format == Format::Yaml || *value != 0);
        Output::Map(shown.map(|(key, value)| (key.to_owned(), Output::Int(value))).collect())
    }

    fn omits(&self, _: Format) -> bool {
        false
    }
}

/// Additional `/etc/hosts` entries, as addresses by hostname.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hosts(pub BTreeMap<String, Vec<String>>);

impl Field for Hosts {
    fn read(node: &Node) -> Result<Self, Fault> {
        let mut hosts: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let mut add = |at: &Node, name: &str, address: &str| {
            if name.is_empty() || name.contains([':', '=']) {
                return Err(at.fault(Cause::form("a hostname", name)));
            }
            let bare = address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
            let addresses = hosts.entry(name.to_owned()).or_default();
            addresses.push(bare.filter(|bare| !bare.is_empty()).unwrap_or(address).to_owned());
            Ok(())
        };
        match &node.value {
            Value::Map(map) => {
                for (name, value) in map {
                    let addresses = value.list().map_or_else(|| std::slice::from_ref(value), Vec::as_slice);
                    addresses
                        .iter()
                        .try_for_each(|one| add(value, name, &one.value.to_string()))
                        .within(name)?;
                }
            }
            Value::List(list) => {
                for (index, item) in list.iter().enumerate() {
                    let text = item.value.to_string();
                    let missing = || item.fault(Cause::form("NAME=ADDRESS", &text));
                    let (name, addresses) = text
                        .split_once('=')
                        .or_else(|| text.split_once(':'))
                        .ok_or_else(missing)
                        .within(index)?;
                    addresses.split(',').try_for_each(|address| add(item, name, address)).within(index)?;
                }
            }
            _ => return Err(wrong(node, "a map or a list of hosts")),
        }
        Ok(Hosts(hosts))
    }

    fn show(&self, _: Format) -> Output {
        let pairs = self.0.iter().flat_map(|(name, all)| all.iter().map(move |one| format!("{name}={one}")));
        let mut pairs: Vec<String> = pairs.collect();
        pairs.sort();
        Output::List(pairs.into_iter().map(Output::Text).collect())
    }

    fn omits(&self, _: Format) -> bool {
        self.0.is_empty()
    }
}

record! {
    /// A host device mapped into a container.
    Device {
        /// Device path on the host.
        source: String = "source",
        /// Device path in the container.
        target: String = "target",
        /// cgroup permissions: any of `r` (read), `w` (write) and `m` (mknod).
        permissions: String = "permissions",
    }
}

record! {
    /// Block I/O limits.
    Blkio {
        /// Relative I/O weight, from 10 to 1000.
        weight: u16 = "weight",
        /// Per-device weights.
        weight_device: Vec<WeightDevice> = "weight_device",
        /// Read limits in bytes per second.
        device_read_bps: Vec<Throttle> = "device_read_bps",
        /// Read limits in operations per second.
        device_read_iops: Vec<Throttle> = "device_read_iops",
        /// Write limits in bytes per second.
        device_write_bps: Vec<Throttle> = "device_write_bps",
        /// Write limits in operations per second.
        device_write_iops: Vec<Throttle> = "device_write_iops",
    }
}

/// I/O weight for a block device.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WeightDevice {
    /// Path of the block device.
    pub path: String,
    /// Relative weight, from 10 to 1000.
    pub weight: u16,
}

/// I/O rate limit for a block device.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Throttle {
    /// Path of the block device.
    pub path: String,
    /// Limit in bytes or operations per second.
    pub rate: Size,
}

/// Serializes a per-device I/O setting as Docker Compose does. No key is omitted, and JSON output capitalizes
/// the keys.
fn device(format: Format, path: &str, key: &str, value: Output) -> Output {
    let name = |key: &str| match format {
        Format::Yaml => key.to_owned(),
        Format::Json => key[..1].to_uppercase() + &key[1..],
    };
    Output::Map(vec![(name("path"), Output::text(path)), (name(key), value)])
}

impl Field for WeightDevice {
    fn read(node: &Node) -> Result<Self, Fault> {
        let map = node.map().ok_or_else(|| wrong(node, "a map"))?;
        use crate::model::field::get;
        Ok(WeightDevice { path: get(map, "path")?, weight: get(map, "weight")? })
    }

    fn show(&self, format: Format) -> Output {
        device(format, &self.path, "weight", Output::Int(self.weight.into()))
    }

    fn omits(&self, _: Format) -> bool {
        false
    }
}

impl Field for Throttle {
    fn read(node: &Node) -> Result<Self, Fault> {
        let map = node.map().ok_or_else(|| wrong(node, "a map"))?;
        use crate::model::field::get;
        Ok(Throttle { path: get(map, "path")?, rate: get(map, "rate")? })
    }

    fn show(&self, format: Format) -> Output {
        device(format, &self.path, "rate", self.rate.show(format))
    }

    fn omits(&self, _: Format) -> bool {
        false
    }
}
