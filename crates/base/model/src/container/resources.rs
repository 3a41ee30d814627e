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
    /// Weight of each device.
    #[serde(deserialize_with = "nullable")]
    pub blkio_weight_device: Vec<WeightDevice>,
    /// Bytes read each second.
    #[serde(deserialize_with = "nullable")]
    pub blkio_device_read_bps: Vec<ThrottleDevice>,
    /// Bytes written each second.
    #[serde(deserialize_with = "nullable")]
    pub blkio_device_write_bps: Vec<ThrottleDevice>,
    /// Reads each second.
    #[serde(rename = "BlkioDeviceReadIOps", deserialize_with = "nullable")]
    pub blkio_device_read_iops: Vec<ThrottleDevice>,
    /// Writes each second.
    #[serde(rename = "BlkioDeviceWriteIOps", deserialize_with = "nullable")]
    pub blkio_device_write_iops: Vec<ThrottleDevice>,
    /// Length of a CPU period in microseconds.
    #[serde(deserialize_with = "nullable")]
    pub cpu_period: i64,
    /// CPU time in each period, in microseconds.
    #[serde(deserialize_with = "nullable")]
    pub cpu_quota: i64,
    /// Length of a real-time period in microseconds.
    #[serde(deserialize_with = "nullable")]
    pub cpu_realtime_period: i64,
    /// Real-time CPU time in each period, in microseconds.
    #[serde(deserialize_with = "nullable")]
    pub cpu_realtime_runtime: i64,
    /// Allowed CPUs: `0-2,4`.
    #[serde(deserialize_with = "nullable")]
    pub cpuset_cpus: String,
    /// Allowed memory nodes: `0,1`.
    #[serde(deserialize_with = "nullable")]
    pub cpuset_mems: String,
    /// Devices.
    #[serde(deserialize_with = "nullable")]
    pub devices: Vec<DeviceMapping>,
    /// Device rules: `c 1:3 rwm`.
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
    /// Limit for memory and swap together in bytes. -1 means unlimited swap, and 0 twice the memory limit.
    #[serde(deserialize_with = "nullable")]
    pub memory_swap: i64,
    /// Swappiness, 0 to 100. `None` or -1 means the kernel's default.
    #[serde(deserialize_with = "nullable")]
    pub memory_swappiness: Option<i64>,
    /// Whether to pause processes instead of killing them when memory runs out.
    #[serde(deserialize_with = "nullable")]
    pub oom_kill_disable: Option<bool>,
    /// Limit for the number of processes. 0 or -1 means no limit, and `None` no change.
    pub pids_limit: Option<i64>,
    /// Ulimits of processes.
    #[serde(deserialize_with = "nullable")]
    pub ulimits: Vec<Ulimit>,
}

/// A device of the host for the container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeviceMapping {
    /// Path on the host.
    pub path_on_host: String,
    /// Path inside.
    pub path_in_container: String,
    /// Access rights: some of `rwm`.
    #[serde(deserialize_with = "nullable")]
    pub cgroup_permissions: String,
}

/// Rate limit of a block device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ThrottleDevice {
    /// Device node on the host.
    pub path: String,
    /// Bytes or operations each second.
    pub rate: u64,
}

/// Weight of a block device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct WeightDevice {
    /// Device node on the host.
    pub path: String,
    /// Weight, 10 to 1000.
    pub weight: u16,
}

/// A ulimit of processes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Ulimit {
    /// Name in lower case without `RLIMIT_`: `nofile`.
    pub name: String,
    /// Soft limit; -1 means none.
    pub soft: i64,
    /// Hard limit; -1 means none.
    pub hard: i64,
}
