//! Container statistics, streamed as one JSON object per second.

pub use gantry_model::network::NetworkStats;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A sample of a container's resource usage. Each sample also includes the CPU counters of the previous
/// sample, so that a client can compute the CPU usage from a single response.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StatsResponse {
    /// Container name with its leading `/`.
    pub name: String,
    /// Container ID.
    pub id: String,
    /// Operating system of the container: `linux`.
    pub os_type: String,
    /// The container's QoS class and corresponding usage (Gantry extension).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gantry_class: Option<gantry_model::qos_class::QosClassUsage>,
    /// Time of this sample (RFC 3339).
    pub read: String,
    /// Time of the previous sample (RFC 3339).
    pub preread: String,
    /// Process count and limit.
    pub pids_stats: PidsStats,
    /// Block I/O statistics.
    pub blkio_stats: BlkioStats,
    /// Number of CPUs (Windows only).
    pub num_procs: u32,
    /// Disk I/O statistics (Windows only).
    pub storage_stats: gantry_model::container::Empty,
    /// CPU statistics of this sample.
    pub cpu_stats: CpuStats,
    /// CPU statistics of the previous sample.
    pub precpu_stats: CpuStats,
    /// Memory statistics.
    pub memory_stats: MemoryStats,
    /// Network statistics, keyed by interface name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub networks: BTreeMap<String, NetworkStats>,
}

/// A container's process count and limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PidsStats {
    /// Current number of processes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<u64>,
    /// Maximum number of processes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
}

/// Block I/O statistics.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BlkioStats {
    /// Bytes by device and operation.
    pub io_service_bytes_recursive: Option<Vec<BlkioEntry>>,
    /// Operations by device.
    pub io_serviced_recursive: Option<Vec<BlkioEntry>>,
    /// Queued requests. Always null.
    pub io_queue_recursive: Option<Vec<BlkioEntry>>,
    /// Request service time. Always null.
    pub io_service_time_recursive: Option<Vec<BlkioEntry>>,
    /// Request wait time. Always null.
    pub io_wait_time_recursive: Option<Vec<BlkioEntry>>,
    /// Merged requests. Always null.
    pub io_merged_recursive: Option<Vec<BlkioEntry>>,
    /// Disk time. Always null.
    pub io_time_recursive: Option<Vec<BlkioEntry>>,
    /// Transferred sectors. Always null.
    pub sectors_recursive: Option<Vec<BlkioEntry>>,
}

/// A block I/O counter for one device and operation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BlkioEntry {
    /// Major device number.
    pub major: u64,
    /// Minor device number.
    pub minor: u64,
    /// Operation: `read` or `write`.
    pub op: String,
    /// Number of bytes or operations.
    pub value: u64,
}

/// CPU statistics.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CpuStats {
    /// CPU time consumed by the container.
    pub cpu_usage: CpuUsage,
    /// Total CPU time of the host, in nanoseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub system_cpu_usage: Option<u64>,
    /// Number of online CPUs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub online_cpus: Option<u32>,
    /// CPU quota throttling counters.
    pub throttling_data: ThrottlingData,
}

/// Cumulative CPU time, in nanoseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CpuUsage {
    /// Total CPU time.
    pub total_usage: u64,
    /// Time per CPU (cgroup v1 only).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub percpu_usage: Vec<u64>,
    /// Time spent in kernel mode.
    pub usage_in_kernelmode: u64,
    /// Time spent in user mode.
    pub usage_in_usermode: u64,
}

/// Statistics on how often and for how long the CPU quota throttled the container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ThrottlingData {
    /// Number of elapsed enforcement periods.
    pub periods: u64,
    /// Number of periods in which the container was throttled.
    pub throttled_periods: u64,
    /// Total throttled time, in nanoseconds.
    pub throttled_time: u64,
}

/// Memory statistics.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemoryStats {
    /// Current usage in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage: Option<u64>,
    /// Peak usage in bytes (cgroup v1 only).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_usage: Option<u64>,
    /// Contents of the cgroup's `memory.stat`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub stats: BTreeMap<String, u64>,
    /// Number of times the limit was hit (cgroup v1 only).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failcnt: Option<u64>,
    /// Limit in bytes, or the host's total memory if there is no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
}
