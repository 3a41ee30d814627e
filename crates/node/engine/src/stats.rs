//! Statistics of a running container, from its cgroups and its network namespace.

pub use gantry_linux::cgroup::BlockStats;
use jiff::Timestamp;
use std::collections::BTreeMap;

/// A sample of a container's resource usage.
#[derive(Debug, Clone, Default)]
pub struct Stats {
    /// Sample time, or the Unix epoch if the container is not running.
    pub read: Timestamp,
    /// CPU usage and throttling.
    pub cpu: CpuStats,
    /// Memory usage and limit.
    pub memory: MemoryStats,
    /// Number of processes.
    pub pids: u64,
    /// Maximum number of processes, or `None` if unlimited.
    pub pids_limit: Option<u64>,
    /// Block I/O counters per device.
    pub blkio: Vec<BlockStats>,
    /// Network interfaces by name.
    pub networks: BTreeMap<String, InterfaceStats>,
}

/// CPU usage. All times are in nanoseconds.
#[derive(Debug, Clone, Default)]
pub struct CpuStats {
    /// Total CPU time of the container.
    pub total: u64,
    /// CPU time spent in user mode.
    pub user: u64,
    /// CPU time spent in kernel mode.
    pub system: u64,
    /// CPU time of the whole host since boot.
    pub host: u64,
    /// Number of online host CPUs.
    pub online: u32,
    /// CPU time for each CPU (cgroup v1 only).
    pub per_cpu: Vec<u64>,
    /// Number of enforcement periods.
    pub periods: u64,
    /// Number of periods in which the container was throttled.
    pub throttled_periods: u64,
    /// Total time spent throttled.
    pub throttled_time: u64,
}

/// Memory usage in bytes.
#[derive(Debug, Clone, Default)]
pub struct MemoryStats {
    /// Current usage.
    pub usage: u64,
    /// Peak usage (cgroup v1 only).
    pub max_usage: u64,
    /// Memory limit, or total host memory if unlimited.
    pub limit: u64,
    /// Number of times the limit was hit.
    pub failures: u64,
    /// Raw memory counters from the cgroup.
    pub counters: BTreeMap<String, u64>,
}

impl MemoryStats {
    /// Returns the usage excluding inactive page cache, as shown by `docker stats`.
    pub fn in_use(&self) -> u64 {
        let counter = |name: &str| self.counters.get(name).copied();
        let idle = counter("total_inactive_file").or(counter("inactive_file")).unwrap_or_default();
        self.usage.saturating_sub(idle)
    }
}

/// Counters of one network interface.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct InterfaceStats {
    /// Bytes received.
    pub rx_bytes: u64,
    /// Packets received.
    pub rx_packets: u64,
    /// Receive errors.
    pub rx_errors: u64,
    /// Received packets that were dropped.
    pub rx_dropped: u64,
    /// Bytes sent.
    pub tx_bytes: u64,
    /// Packets sent.
    pub tx_packets: u64,
    /// Send errors.
    pub tx_errors: u64,
    /// Outgoing packets that were dropped.
    pub tx_dropped: u64,
}

/// Parses the interface counters in `/proc/PID/net/dev`, excluding loopback.
pub(crate) fn interfaces(text: &str) -> BTreeMap<String, InterfaceStats> {
    let mut found = BTreeMap::new();
    for line in text.lines().skip(2) {
        let Some((name, numbers)) = line.split_once(':') else { continue };
        let n: Vec<u64> = numbers.split_whitespace().map(|n| n.parse().unwrap_or(0)).collect();
        if name.trim() == "lo" || n.len() < 12 {
            continue;
        }
        let stats = InterfaceStats {
            rx_bytes: n[0],
            rx_packets: n[1],
            rx_errors: n[2],
            rx_dropped: n[3],
            tx_bytes: n[8],
            tx_packets: n[9],
            tx_errors: n[10],
            tx_dropped: n[11],
        };
        found.insert(name.trim().to_owned(), stats);
    }
    found
}

/// Parses the host's total CPU time since boot from `/proc/stat`, in nanoseconds. Includes idle time, as in
/// Docker.
pub(crate) fn host_cpu(text: &str, ticks_per_second: u64) -> u64 {
    let line = text.lines().next().unwrap_or_default();
    let ticks: u64 = line.split_whitespace().skip(1).take(7).filter_map(|n| n.parse::<u64>().ok()).sum();
    ticks.saturating_mul(1_000_000_000 / ticks_per_second.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interface_counters_are_read_without_the_loopback() {
        let text = "Inter-|   Receive                                                |  Transmit\n\
            face |bytes    packets errs drop fifo frame compressed multicast|bytes\n\
            lo:     100       1    0    0    0     0          0         0      100       1    0    0    0     0       0          0\n\
            eth0:     200       2    3    4    0     0          0         0      500       6    7    8    0     0       0          0\n";
        let all = interfaces(text);
        assert_eq!(all.len(), 1);
        let eth0 = all["eth0"];
        assert_eq!((eth0.rx_bytes, eth0.rx_packets, eth0.rx_errors, eth0.rx_dropped), (200, 2, 3, 4));
        assert_eq!((eth0.tx_bytes, eth0.tx_packets, eth0.tx_errors, eth0.tx_dropped), (500, 6, 7, 8));
    }

    #[test]
    fn host_cpu_is_in_nanoseconds() {
        assert_eq!(host_cpu("cpu  1 2 3 4 5 6 7 8 9 10\ncpu0 1", 100), 28 * 10_000_000);
    }
}
