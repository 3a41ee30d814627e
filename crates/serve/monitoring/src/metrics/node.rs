//! Metrics for the node and the daemon process.

use super::{Metric, number};
use crate::Monitor;
use gantry_gc::Kind;
use gantry_linux::host;

/// Collects the node, garbage collection and process metrics.
pub fn metrics(monitor: &Monitor) -> Vec<Metric> {
    let counts = monitor.engine.containers.counts();
    let states = [("running", counts.running), ("paused", counts.paused), ("stopped", counts.stopped)];
    let mut metrics = vec![
        Metric::gauge("gantry_info", "Daemon version information; the value is always 1")
            .by("version", [(env!("CARGO_PKG_VERSION"), 1.0)]),
        Metric::gauge("gantry_containers", "Number of containers on this node, by state")
            .by("state", states.map(|(state, count)| (state, number(count)))),
        Metric::gauge("gantry_images", "Number of images on this node")
            .with_value(number(monitor.images.list().len())),
        Metric::gauge("gantry_networks", "Number of local networks on this node")
            .with_value(number(monitor.networks.list().len())),
        Metric::gauge("machine_cpu_cores", "Number of CPUs on the host")
            .with_value(number(monitor.host.cpus)),
        Metric::gauge("machine_memory_bytes", "Total host memory, in bytes")
            .with_value(number(monitor.host.memory)),
    ];
    if let Some(disk) = host::Disk::for_path(&monitor.settings.data_root) {
        metrics.extend([
            Metric::gauge("gantry_data_size_bytes", "Size of the data directory's filesystem, in bytes")
                .with_value(number(disk.size)),
            Metric::gauge(
                "gantry_data_free_bytes",
                "Available space on the data directory's filesystem, in bytes",
            )
            .with_value(number(disk.free)),
        ]);
    }
    metrics.extend(gc(monitor));
    metrics.extend(process());
    metrics
}

fn gc(monitor: &Monitor) -> Vec<Metric> {
    let status = monitor.collector.status();
    let removed =
        Kind::ALL.map(|kind| (kind.as_str(), status.removed.get(&kind).copied().unwrap_or_default()));
    vec![
        Metric::gauge(
            "gantry_data_reclaimable_bytes",
            "Space still reclaimable after the last garbage collection, in bytes",
        )
        .with_value(number(status.reclaimable.unwrap_or_default())),
        Metric::counter("gantry_collected", "Total objects removed by garbage collection, by kind")
            .by("kind", removed.map(|(kind, (count, _))| (kind, number(count)))),
        Metric::counter("gantry_collected_bytes", "Total bytes reclaimed by garbage collection, by kind")
            .by("kind", removed.map(|(kind, (_, bytes))| (kind, number(bytes)))),
    ]
}

/// Collects the metrics of the node's registry, if it has one.
pub async fn registry(monitor: &Monitor) -> Vec<Metric> {
    let Some(registry) = monitor.registry.clone() else { return Vec::new() };
    let looked = gantry_task::spawn_blocking(move || registry.usage()).await;
    let Ok(Ok(usage)) = looked else { return Vec::new() };
    vec![
        Metric::gauge("gantry_registry_repositories", "Number of repositories in this node's registry")
            .with_value(number(usage.repositories)),
        Metric::gauge("gantry_registry_blobs", "Number of blobs in this node's registry")
            .with_value(number(usage.blobs)),
        Metric::gauge("gantry_registry_size_bytes", "Size of all blobs in this node's registry, in bytes")
            .with_value(number(usage.bytes)),
    ]
}

/// Collects the standard Prometheus `process_*` metrics for the daemon.
fn process() -> Vec<Metric> {
    let (descriptors, _) = host::own_use();
    let mut metrics = vec![
        Metric::gauge("process_open_fds", "Number of file descriptors the daemon has open")
            .with_value(number(descriptors)),
    ];
    if let Some(own) = Process::read() {
        metrics.extend([
            Metric::counter(
                "process_cpu_seconds",
                "Cumulative user and system CPU time of the daemon, in seconds",
            )
            .with_value(own.cpu_seconds),
            Metric::gauge("process_resident_memory_bytes", "Resident memory of the daemon, in bytes")
                .with_value(own.memory),
            Metric::gauge("process_start_time_seconds", "Daemon start time in seconds since the Unix epoch")
                .with_value(own.started),
        ]);
    }
    metrics
}

struct Process {
    cpu_seconds: f64,
    memory: f64,
    started: f64,
}

impl Process {
    fn read() -> Option<Process> {
        let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
        // Split at the last parenthesis, because the command name may contain any character.
        let words: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
        let field = |number: usize| words.get(number - 3)?.parse::<u64>().ok();
        let ticks = number(rustix::param::clock_ticks_per_second());
        let boot = std::fs::read_to_string("/proc/stat").ok()?;
        let boot: u64 = boot.lines().find_map(|line| line.strip_prefix("btime "))?.parse().ok()?;
        Some(Process {
            cpu_seconds: number(field(14)? + field(15)?) / ticks,
            memory: number(field(24)?) * number(rustix::param::page_size()),
            started: number(boot) + number(field(22)?) / ticks,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_process_is_seen() {
        let own = Process::read().unwrap();
        assert!(own.memory > 1e6 && own.started > 1.7e9 && own.cpu_seconds < 1e6);
    }
}
