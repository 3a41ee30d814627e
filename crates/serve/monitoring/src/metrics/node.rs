//! Metrics for the node and the daemon process.

use super::{Metric, catalog, number};
use crate::Monitor;
use gantry_gc::Kind;
use gantry_linux::host;

/// Collects the node, garbage collection and process metrics.
pub fn metrics(monitor: &Monitor) -> Vec<Metric> {
    let counts = monitor.engine.containers.counts();
    let states = [("running", counts.running), ("paused", counts.paused), ("stopped", counts.stopped)];
    let mut metrics = vec![
        Metric::new(catalog::INFO).by("version", [(env!("CARGO_PKG_VERSION"), 1.0)]),
        Metric::new(catalog::CONTAINERS).by("state", states.map(|(state, count)| (state, number(count)))),
        Metric::new(catalog::IMAGES).with_value(number(monitor.images.list().len())),
        Metric::new(catalog::NETWORKS).with_value(number(monitor.networks.list().len())),
        Metric::new(catalog::MACHINE_CPU_CORES).with_value(number(monitor.host.cpus)),
        Metric::new(catalog::MACHINE_MEMORY_BYTES).with_value(number(monitor.host.memory)),
    ];
    if let Some(disk) = host::Disk::for_path(&monitor.settings.data_root) {
        metrics.extend([
            Metric::new(catalog::DATA_SIZE_BYTES).with_value(number(disk.size)),
            Metric::new(catalog::DATA_FREE_BYTES).with_value(number(disk.free)),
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
        Metric::new(catalog::DATA_RECLAIMABLE_BYTES)
            .with_value(number(status.reclaimable.unwrap_or_default())),
        Metric::new(catalog::GC_REMOVED).by("kind", removed.map(|(kind, (count, _))| (kind, number(count)))),
        Metric::new(catalog::GC_REMOVED_BYTES)
            .by("kind", removed.map(|(kind, (_, bytes))| (kind, number(bytes)))),
    ]
}

/// Collects the metrics of the node's registry, if it has one.
pub async fn registry(monitor: &Monitor) -> Vec<Metric> {
    let Some(registry) = monitor.registry.clone() else { return Vec::new() };
    let looked = gantry_task::spawn_blocking(move || registry.usage()).await;
    let Ok(Ok(usage)) = looked else { return Vec::new() };
    vec![
        Metric::new(catalog::REGISTRY_REPOSITORIES).with_value(number(usage.repositories)),
        Metric::new(catalog::REGISTRY_BLOBS).with_value(number(usage.blobs)),
        Metric::new(catalog::REGISTRY_SIZE_BYTES).with_value(number(usage.bytes)),
    ]
}

/// Collects the standard Prometheus `process_*` metrics for the daemon.
fn process() -> Vec<Metric> {
    let (descriptors, _) = host::own_use();
    let mut metrics = vec![Metric::new(catalog::PROCESS_OPEN_FDS).with_value(number(descriptors))];
    if let Some(own) = Process::read() {
        metrics.extend([
            Metric::new(catalog::PROCESS_CPU_SECONDS).with_value(own.cpu_seconds),
            Metric::new(catalog::PROCESS_RESIDENT_MEMORY_BYTES).with_value(own.memory),
            Metric::new(catalog::PROCESS_START_TIME_SECONDS).with_value(own.started),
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
