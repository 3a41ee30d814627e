//! Limits and devices of a container.

use crate::error::{Cause, Fault, Within};
use crate::model::field::{Field, record, wrong};
use crate::model::text::Size;
use crate::output::{Format, Output};
use crate::tree::{Node, Value};
use std::collections::BTreeMap;

/// A limit of a process, such as the number of its open files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Ulimit {
    /// The limit that holds.
    pub soft: i64,
    /// The most to which the process may raise it.
    pub hard: i64,
    /// Whether the file gives one number for both.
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

/// Names and their fixed addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hosts(pub BTreeMap<String, Vec<String>>);

impl Field for Hosts {
    fn read(node: &Node) -> Result<Self, Fault> {
        let mut hosts: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let mut add = |at: &Node, name: &str, address: &str| {
            if name.is_empty() || name.contains([':', '=']) {
                return Err(at.fault(Cause::form("a host name", name)));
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
    /// A device of the host in a container.
    Device {
        /// The device on the host.
        source: String = "source",
        /// Its path in the container.
        target: String = "target",
        /// What the container may do: `r`, `w`, `m`.
        permissions: String = "permissions",
    }
}

record! {
    /// Limits for disks.
    Blkio {
        /// The weight against other containers, from 10 to 1000.
        weight: u16 = "weight",
        /// Weights for single disks.
        weight_device: Vec<WeightDevice> = "weight_device",
        /// The most bytes that are read in a second.
        device_read_bps: Vec<Throttle> = "device_read_bps",
        /// The most reads in a second.
        device_read_iops: Vec<Throttle> = "device_read_iops",
        /// The most bytes that are written in a second.
        device_write_bps: Vec<Throttle> = "device_write_bps",
        /// The most writes in a second.
        device_write_iops: Vec<Throttle> = "device_write_iops",
    }
}

/// The weight of one disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WeightDevice {
    /// The disk.
    pub path: String,
    /// Its weight, from 10 to 1000.
    pub weight: u16,
}

/// The limit of one disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Throttle {
    /// The disk.
    pub path: String,
    /// Bytes or operations in a second.
    pub rate: Size,
}

/// Docker prints these two with capitals in JSON, and with all their keys.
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
