//! Figures of the node and of the daemon's process.

use super::{Metric, number};
use crate::Monitor;
use gantry_gc::Kind;
use gantry_linux::host;

/// All of them.
pub fn metrics(monitor: &Monitor) -> Vec<Metric> {
    let counts = monitor.engine.containers.counts();
    let states = [("running", counts.running), ("paused", counts.paused), ("stopped", counts.stopped)];
    let mut metrics = vec![
        Metric::gauge("gantry_info", "The version of the daemon")
            .by("version", [(env!("CARGO_PKG_VERSION"), 1.0)]),
        Metric::gauge("gantry_containers", "Containers of this node by their state")
            .by("state", states.map(|(state, count)| (state, number(count)))),
        Metric::gauge("gantry_images", "Images of this node").with_value(number(monitor.images.list().len())),
        Metric::gauge("gantry_networks", "Networks of this node")
            .with_value(number(monitor.networks.list().len())),
        Metric::gauge("machine_cpu_cores", "Processors of the machine").with_value(number(monitor.host.cpus)),
        Metric::gauge("machine_memory_bytes", "Memory of the machine")
            .with_value(number(monitor.host.memory)),
    ];
    if let Some(disk) = host::Disk::for_path(&monitor.settings.data_root) {
        metrics.extend([
            Metric::gauge("gantry_data_size_bytes", "Size of the file system with the daemon's data")
                .with_value(number(disk.size)),
            Metric::gauge("gantry_data_free_bytes", "What the daemon can still use of it")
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
        Metric::gauge("gantry_data_reclaimable_bytes", "What could still go after the last collection")
            .with_value(number(status.reclaimable.unwrap_or_default())),
        Metric::counter("gantry_collected", "Things that were removed because nothing used them")
            .by("kind", removed.map(|(kind, (count, _))| (kind, number(count)))),
        Metric::counter("gantry_collected_bytes", "Their size")
            .by("kind", removed.map(|(kind, (_, bytes))| (kind, number(bytes)))),
    ]
}

/// The node's own registry.
pub async fn registry(monitor: &Monitor) -> Vec<Metric> {
    let Some(registry) = monitor.registry.clone() else { return Vec::new() };
    let looked = gantry_task::spawn_blocking(move || registry.usage()).await;
    let Ok(Ok(usage)) = looked else { return Vec::new() };
    vec![
        Metric::gauge("gantry_registry_repositories", "Repositories of this node's registry")
            .with_value(number(usage.repositories)),
        Metric::gauge("gantry_registry_blobs", "Blobs of this node's registry")
            .with_value(number(usage.blobs)),
        Metric::gauge("gantry_registry_size_bytes", "Size of these blobs").with_value(number(usage.bytes)),
    ]
}

/// The daemon's process, as Prometheus' own clients describe theirs.
fn process() -> Vec<Metric> {
    let (descriptors, _) = host::own_use();
    let mut metrics = vec![
        Metric::gauge("process_open_fds", "Open descriptors of the daemon").with_value(number(descriptors)),
    ];
    if let Some(own) = Process::read() {
        metrics.extend([
            Metric::counter("process_cpu_seconds", "Processor time of the daemon")
                .with_value(own.cpu_seconds),
            Metric::gauge("process_resident_memory_bytes", "Memory of the daemon").with_value(own.memory),
            Metric::gauge("process_start_time_seconds", "When the daemon started, since 1970")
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
        // The name before this may hold anything.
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
