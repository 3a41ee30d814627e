//! Resource limits and devices of a container.

use super::DeviceRequest;
use crate::{null_if_empty, nullable};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Resource limits. 0 means no limit unless a field says otherwise.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Resources {
    /// Relative CPU weight, 2 to 262144.
    #[serde(deserialize_with = "nullable")]
    pub cpu_shares: i64,
    /// Memory limit in bytes.
    #[serde(deserialize_with = "nullable")]
    pub memory: i64,
    /// CPU limit in billionths of a CPU.
    #[serde(rename = "NanoCpus", deserialize_with = "nullable")]
    pub nano_cpus: i64,
    /// Parent cgroup.
    #[serde(deserialize_with = "nullable")]
    pub cgroup_parent: String,
    /// Relative weight for block I/O, 10 to 1000.
    #[serde(deserialize_with = "nullable")]
    pub blkio_weight: u16,
    /// Per-device block I/O weights.
    #[serde(deserialize_with = "nullable")]
    pub blkio_weight_device: Vec<WeightDevice>,
    /// Per-device read limits in bytes per second.
    #[serde(deserialize_with = "nullable")]
    pub blkio_device_read_bps: Vec<ThrottleDevice>,
    /// Per-device write limits in bytes per second.
    #[serde(deserialize_with = "nullable")]
    pub blkio_device_write_bps: Vec<ThrottleDevice>,
    /// Per-device read limits in operations per second.
    #[serde(rename = "BlkioDeviceReadIOps", deserialize_with = "nullable")]
    pub blkio_device_read_iops: Vec<ThrottleDevice>,
    /// Per-device write limits in operations per second.
    #[serde(rename = "BlkioDeviceWriteIOps", deserialize_with = "nullable")]
    pub blkio_device_write_iops: Vec<ThrottleDevice>,
    /// Length of a CPU period in microseconds.
    #[serde(deserialize_with = "nullable")]
    pub cpu_period: i64,
    /// Maximum CPU time per `cpu_period`, in microseconds.
    #[serde(deserialize_with = "nullable")]
    pub cpu_quota: i64,
    /// Length of a real-time period in microseconds.
    #[serde(deserialize_with = "nullable")]
    pub cpu_realtime_period: i64,
    /// Maximum real-time CPU time per `cpu_realtime_period`, in microseconds.
    #[serde(deserialize_with = "nullable")]
    pub cpu_realtime_runtime: i64,
    /// Allowed CPUs: `0-2,4`.
    #[serde(deserialize_with = "nullable")]
    pub cpuset_cpus: String,
    /// Allowed memory nodes: `0,1`.
    #[serde(deserialize_with = "nullable")]
    pub cpuset_mems: String,
    /// Host devices to add to the container.
    #[serde(deserialize_with = "nullable")]
    pub devices: Vec<DeviceMapping>,
    /// Device cgroup rules, such as `c 1:3 rwm`.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    #[schemars(with = "Option<Vec<String>>")]
    pub device_cgroup_rules: Vec<String>,
    /// Requests for GPUs and similar devices.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    #[schemars(with = "Option<Vec<DeviceRequest>>")]
    pub device_requests: Vec<DeviceRequest>,
    /// Soft memory limit in bytes.
    #[serde(deserialize_with = "nullable")]
    pub memory_reservation: i64,
    /// Limit on the sum of memory and swap usage, in bytes. If the value is -1, swap is unlimited. If the
    /// value is 0, the sum is limited to twice the memory limit.
    #[serde(deserialize_with = "nullable")]
    pub memory_swap: i64,
    /// Swappiness, 0 to 100. `None` or -1 means the kernel's default.
    #[serde(deserialize_with = "nullable")]
    pub memory_swappiness: Option<i64>,
    /// Whether to pause processes instead of killing them when memory runs out.
    #[serde(deserialize_with = "nullable")]
    pub oom_kill_disable: Option<bool>,
    /// Maximum number of processes. 0 or -1 means unlimited; `None` leaves the limit unchanged.
    pub pids_limit: Option<i64>,
    /// Per-process resource limits.
    #[serde(deserialize_with = "nullable")]
    pub ulimits: Vec<Ulimit>,
}

/// A host device that is mapped into the container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeviceMapping {
    /// Path on the host.
    pub path_on_host: String,
    /// Path inside the container.
    pub path_in_container: String,
    /// Device permissions: any combination of `r`, `w` and `m`.
    #[serde(deserialize_with = "nullable")]
    pub cgroup_permissions: String,
}

/// Rate limit of a block device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ThrottleDevice {
    /// Device node on the host.
    pub path: String,
    /// Bytes or operations per second.
    pub rate: u64,
}

/// The container's relative I/O weight on one block device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct WeightDevice {
    /// Device node on the host.
    pub path: String,
    /// Weight, 10 to 1000.
    pub weight: u16,
}

/// A per-process resource limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Ulimit {
    /// Lowercase name without the `RLIMIT_` prefix, such as `nofile`.
    pub name: String,
    /// Soft limit; -1 means unlimited.
    pub soft: i64,
    /// Hard limit; -1 means unlimited.
    pub hard: i64,
}
