//! Statistics of a running container, from its cgroups and its network namespace.

pub use gantry_linux::cgroup::{BlockStats, CpuStats, MemoryStats};
pub use gantry_model::network::NetworkStats;
use jiff::Timestamp;
use std::collections::BTreeMap;

/// A sample of a container's resource usage.
#[derive(Debug, Clone, Default)]
pub struct Stats {
    /// Sample time, or the Unix epoch if the container is not running.
    pub read: Timestamp,
    /// CPU usage and throttling.
    pub cpu: CpuStats,
    /// CPU time of the whole host since boot, in nanoseconds.
    pub host_cpu: u64,
    /// Number of online host CPUs.
    pub online_cpus: u32,
    /// Memory usage. The limit is at most the host's memory.
    pub memory: MemoryStats,
    /// Number of processes.
    pub pids: u64,
    /// Maximum number of processes, or `None` if unlimited.
    pub pids_limit: Option<u64>,
    /// Block I/O counters per device.
    pub blkio: Vec<BlockStats>,
    /// Network interfaces by name.
    pub networks: BTreeMap<String, NetworkStats>,
}

/// Parses the interface counters in `/proc/PID/net/dev`, excluding loopback.
pub(crate) fn interfaces(text: &str) -> BTreeMap<String, NetworkStats> {
    let mut found = BTreeMap::new();
    for line in text.lines().skip(2) {
        let Some((name, numbers)) = line.split_once(':') else { continue };
        let n: Vec<u64> = numbers.split_whitespace().map(|n| n.parse().unwrap_or(0)).collect();
        if name.trim() == "lo" || n.len() < 12 {
            continue;
        }
        let stats = NetworkStats {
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
