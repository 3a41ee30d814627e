//! Requests for Container Device Interface (CDI) devices.

use crate::{null_if_empty, nullable};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A Docker API request for devices, selected by name or by capability.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeviceRequest {
    /// Device driver. If the driver is `cdi`, devices are selected by fully qualified name, such as
    /// `nvidia.com/gpu=0`. If the driver is empty, devices from any vendor match. Any other value is a vendor
    /// name, such as `nvidia`.
    #[serde(deserialize_with = "nullable")]
    pub driver: String,
    /// Number of devices; -1 means all.
    #[serde(deserialize_with = "nullable")]
    pub count: i64,
    /// Names of the requested devices.
    #[serde(rename = "DeviceIDs", deserialize_with = "nullable", serialize_with = "null_if_empty")]
    #[schemars(with = "Option<Vec<String>>")]
    pub device_ids: Vec<String>,
    /// Required capabilities, as a list of alternative sets. A device matches if it has every capability in
    /// at least one set. The device's CDI class, such as `gpu`, counts as a capability.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    #[schemars(with = "Option<Vec<Vec<String>>>")]
    pub capabilities: Vec<Vec<String>>,
    /// Driver-specific options.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    #[schemars(with = "Option<BTreeMap<String, String>>")]
    pub options: BTreeMap<String, String>,
}

/// The error returned when the host's devices cannot satisfy a [`DeviceRequest`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnmetDeviceRequest {
    /// No CDI spec defines the named devices.
    #[error("no CDI spec defines the device {}", .0.join(", "))]
    UnknownDevices(Vec<String>),
    /// No device kind matches the requested vendor and capabilities.
    #[error(
        "could not select device driver {driver:?} with capabilities: {capabilities:?}: no CDI spec \
         defines a matching device"
    )]
    NoDriver {
        /// The requested driver.
        driver: String,
        /// The requested capabilities.
        capabilities: Vec<Vec<String>>,
    },
    /// The host has fewer devices of this kind than requested.
    #[error("not enough {kind} devices: {requested} requested, {available} available")]
    TooFew {
        /// CDI device kind, such as `nvidia.com/gpu`.
        kind: String,
        /// Number of devices requested.
        requested: usize,
        /// Number of devices on the host.
        available: usize,
    },
}

/// Driver name for requests that use fully qualified device names.
const CDI: &str = "cdi";

impl DeviceRequest {
    /// Creates a request for the device with the given fully qualified name.
    pub fn named(name: &str) -> Self {
        Self { driver: CDI.to_owned(), device_ids: vec![name.to_owned()], ..Self::default() }
    }

    /// Returns whether `text` is a fully qualified CDI device name rather than a path.
    pub fn is_name(text: &str) -> bool {
        text.split_once('=').is_some_and(|(kind, _)| !kind.starts_with('/') && kind.contains('/'))
    }

    /// Selects the host devices that satisfy this request. The `there` argument lists the fully qualified
    /// names of the host's devices, in order.
    ///
    /// # Errors
    ///
    /// Fails if a named device is unknown, no device kind matches the driver and capabilities, or the host
    /// has too few devices.
    pub fn choose(&self, there: &[String]) -> Result<Vec<String>, UnmetDeviceRequest> {
        if self.driver == CDI {
            let missing = self.device_ids.iter().filter(|name| !there.contains(name));
            let missing: Vec<String> = missing.cloned().collect();
            return match missing.is_empty() {
                true => Ok(self.device_ids.clone()),
                false => Err(UnmetDeviceRequest::UnknownDevices(missing)),
            };
        }
        let kinds = there.iter().filter_map(|name| name.split_once('=')).filter(|(kind, _)| self.wants(kind));
        // Prefer NVIDIA, as Docker does. Any other GPU on such a host is usually an integrated one.
        let kind = kinds.min_by_key(|(kind, _)| !kind.starts_with("nvidia.com/"));
        let Some((kind, _)) = kind else {
            return Err(UnmetDeviceRequest::NoDriver {
                driver: self.driver.clone(),
                capabilities: self.capabilities.clone(),
            });
        };
        let whole = |id: &str| format!("{kind}={id}");
        if !self.device_ids.is_empty() {
            let named = self.device_ids.iter().map(|id| whole(id)).collect();
            return Self { driver: CDI.to_owned(), device_ids: named, ..Self::default() }.choose(there);
        }
        let all = whole("all");
        if self.count < 0 && there.contains(&all) {
            return Ok(vec![all]);
        }
        let each = each(kind, there);
        match usize::try_from(self.count) {
            Err(_) => Ok(each),
            Ok(count) if count <= each.len() => Ok(each.into_iter().take(count).collect()),
            Ok(requested) => {
                Err(UnmetDeviceRequest::TooFew { kind: kind.to_owned(), requested, available: each.len() })
            }
        }
    }

    /// Returns whether a device kind (`vendor.com/class`) matches the request.
    fn wants(&self, kind: &str) -> bool {
        let Some((vendor, class)) = kind.split_once('/') else { return false };
        let vendor_is_right = self.driver.is_empty() || vendor.split('.').next() == Some(&self.driver);
        vendor_is_right && self.capabilities.iter().flatten().any(|ability| ability == class)
    }
}

/// Lists the host's devices of the given `kind`. A CDI spec may name the same device twice, by index and by
/// serial number. Such a device is listed only once.
fn each(kind: &str, there: &[String]) -> Vec<String> {
    let ids = there.iter().filter_map(|name| name.strip_prefix(kind)?.strip_prefix('='));
    let ids: Vec<&str> = ids.filter(|id| *id != "all").collect();
    let mut numbers: Vec<u32> = ids.iter().filter_map(|id| id.parse().ok()).collect();
    numbers.sort_unstable();
    match numbers.is_empty() {
        true => ids.into_iter().map(|id| format!("{kind}={id}")).collect(),
        false => numbers.into_iter().map(|id| format!("{kind}={id}")).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn there(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn gpus(count: i64, ids: &[&str]) -> DeviceRequest {
        let capabilities = vec![vec!["gpu".to_owned(), "utility".to_owned()]];
        DeviceRequest { count, device_ids: there(ids), capabilities, ..DeviceRequest::default() }
    }

    #[test]
    fn among_two_vendors_gpus_are_those_of_nvidia() {
        let host = there(&["amd.com/gpu=0", "nvidia.com/gpu=0"]);
        assert_eq!(gpus(-1, &[]).choose(&host).unwrap(), ["nvidia.com/gpu=0"]);
    }

    #[test]
    fn devices_are_chosen_by_number_or_name() {
        let host = there(&[
            "a.org/nic=0",
            "n.com/gpu=0",
            "n.com/gpu=1",
            "n.com/gpu=10",
            "n.com/gpu=2",
            "n.com/gpu=GPU-7",
        ]);
        let chosen = |request: DeviceRequest| request.choose(&host).map(|names| names.join(" "));
        assert_eq!(chosen(gpus(3, &[])).unwrap(), "n.com/gpu=0 n.com/gpu=1 n.com/gpu=2");
        assert_eq!(chosen(gpus(-1, &[])).unwrap(), "n.com/gpu=0 n.com/gpu=1 n.com/gpu=2 n.com/gpu=10");
        assert_eq!(chosen(gpus(0, &["GPU-7"])).unwrap(), "n.com/gpu=GPU-7");
        assert_eq!(chosen(DeviceRequest::named("a.org/nic=0")).unwrap(), "a.org/nic=0");
        assert_eq!(
            chosen(gpus(5, &[])).unwrap_err().to_string(),
            "not enough n.com/gpu devices: 5 requested, 4 available"
        );
        assert!(
            chosen(DeviceRequest::named("a.org/nic=1"))
                .unwrap_err()
                .to_string()
                .ends_with("the device a.org/nic=1")
        );
        assert!(chosen(DeviceRequest { driver: "amd".to_owned(), ..gpus(1, &[]) }).is_err());
        assert_eq!(
            gpus(-1, &[]).choose(&there(&["n.com/gpu=0", "n.com/gpu=all"])).unwrap(),
            ["n.com/gpu=all"]
        );
    }
}
