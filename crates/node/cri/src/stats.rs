//! Converts the engine's statistics to the CRI's.

use crate::api::{self, Unsigned};
use crate::container::nanoseconds;
use crate::pod::INTERFACE;
use gantry_engine::Stats;
use jiff::Timestamp;
use std::path::Path;

fn some(value: u64) -> Option<Unsigned> {
    Some(Unsigned { value })
}

pub fn cpu(stats: &Stats) -> api::CpuUsage {
    api::CpuUsage { timestamp: nanoseconds(stats.read), total_nanoseconds: some(stats.cpu.usage) }
}

/// Returns an entry of `memory.stat`, given its names on cgroup v1 and v2.
pub fn counter(stats: &Stats, v1: &str, v2: &str) -> Option<u64> {
    stats.memory.detail.get(v1).or(stats.memory.detail.get(v2)).copied()
}

/// `is_limited` says whether the cgroup has a memory limit.
pub fn memory(stats: &Stats, is_limited: bool) -> api::MemoryUsage {
    let memory = &stats.memory;
    let counter = |v1: &str, v2: &str| counter(stats, v1, v2).and_then(some);
    api::MemoryUsage {
        timestamp: nanoseconds(stats.read),
        working_set_bytes: some(memory.in_use()),
        available_bytes: some(memory.limit.saturating_sub(memory.in_use())).filter(|_| is_limited),
        usage_bytes: some(memory.usage),
        rss_bytes: counter("total_rss", "anon"),
        page_faults: counter("total_pgfault", "pgfault"),
        major_page_faults: counter("total_pgmajfault", "pgmajfault"),
    }
}

pub fn network(stats: &Stats) -> api::NetworkUsage {
    let interfaces = stats.networks.iter().map(|(name, counters)| api::InterfaceUsage {
        name: name.clone(),
        rx_bytes: some(counters.rx_bytes),
        rx_errors: some(counters.rx_errors),
        tx_bytes: some(counters.tx_bytes),
        tx_errors: some(counters.tx_errors),
    });
    let interfaces: Vec<_> = interfaces.collect();
    let default_interface = interfaces.iter().find(|it| it.name == INTERFACE).cloned();
    api::NetworkUsage { timestamp: nanoseconds(stats.read), default_interface, interfaces }
}

pub fn processes(stats: &Stats) -> api::ProcessUsage {
    api::ProcessUsage { timestamp: nanoseconds(stats.read), count: some(stats.pids) }
}

/// The kubelet looks up the file system that contains `dir`. Inodes are not counted.
pub fn filesystem(dir: &Path, used_bytes: u64) -> api::FilesystemUsage {
    api::FilesystemUsage {
        timestamp: nanoseconds(Timestamp::now()),
        mountpoint: Some(api::Id { id: dir.to_string_lossy().into_owned() }),
        used_bytes: some(used_bytes),
        inodes_used: some(0),
    }
}
