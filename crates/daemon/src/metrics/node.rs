//! Figures of the node and of the daemon's process.

use super::{Figure, number};
use crate::collection::Kind;
use crate::daemon::Daemon;
use crate::host;

/// All of them.
pub fn figures(daemon: &Daemon) -> Vec<Figure> {
    let counts = daemon.engine.containers.counts();
    let states = [("running", counts.running), ("paused", counts.paused), ("stopped", counts.stopped)];
    let mut figures = vec![
        Figure::gauge("gantry_info", "The version of the daemon")
            .by("version", [(env!("CARGO_PKG_VERSION"), 1.0)]),
        Figure::gauge("gantry_containers", "Containers of this node by their state")
            .by("state", states.map(|(state, count)| (state, number(count)))),
        Figure::gauge("gantry_images", "Images of this node").of(number(daemon.image_count())),
        Figure::gauge("gantry_networks", "Networks of this node").of(number(daemon.networks.list().len())),
        Figure::gauge("machine_cpu_cores", "Processors of the machine").of(number(daemon.host.cpus)),
        Figure::gauge("machine_memory_bytes", "Memory of the machine").of(number(daemon.host.memory)),
    ];
    if let Some(disk) = host::Disk::of(&daemon.settings.data_root) {
        figures.extend([
            Figure::gauge("gantry_data_size_bytes", "Size of the file system with the daemon's data")
                .of(number(disk.size)),
            Figure::gauge("gantry_data_free_bytes", "What the daemon can still use of it")
                .of(number(disk.free)),
        ]);
    }
    figures.extend(collection(daemon));
    figures.extend(process());
    figures
}

fn collection(daemon: &Daemon) -> Vec<Figure> {
    let status = daemon.collector.status();
    let removed =
        Kind::ALL.map(|kind| (kind.as_str(), status.removed.get(&kind).copied().unwrap_or_default()));
    vec![
        Figure::gauge("gantry_data_reclaimable_bytes", "What could still go after the last collection")
            .of(number(status.reclaimable.unwrap_or_default())),
        Figure::counter("gantry_collected", "Things that were removed because nothing used them")
            .by("kind", removed.map(|(kind, (count, _))| (kind, number(count)))),
        Figure::counter("gantry_collected_bytes", "Their size")
            .by("kind", removed.map(|(kind, (_, bytes))| (kind, number(bytes)))),
    ]
}

/// The node's own registry.
pub async fn registry(daemon: &Daemon) -> Vec<Figure> {
    // A bucket would be listed for each scrape, which costs time and money.
    let is_in_folder = daemon.settings.own_registry.storage.is_none();
    let Some(registry) = daemon.registry.clone().filter(|_| is_in_folder) else { return Vec::new() };
    let looked = gantry_task::spawn_blocking(move || registry.usage()).await;
    let Ok(Ok(usage)) = looked else { return Vec::new() };
    vec![
        Figure::gauge("gantry_registry_repositories", "Repositories of this node's registry")
            .of(number(usage.repositories)),
        Figure::gauge("gantry_registry_blobs", "Blobs of this node's registry").of(number(usage.blobs)),
        Figure::gauge("gantry_registry_size_bytes", "Size of these blobs").of(number(usage.bytes)),
    ]
}

/// The daemon's process, as Prometheus' own clients describe theirs.
fn process() -> Vec<Figure> {
    let (descriptors, _) = host::own_use();
    let mut figures =
        vec![Figure::gauge("process_open_fds", "Open descriptors of the daemon").of(number(descriptors))];
    if let Some(own) = Process::read() {
        figures.extend([
            Figure::counter("process_cpu_seconds", "Processor time of the daemon").of(own.cpu_seconds),
            Figure::gauge("process_resident_memory_bytes", "Memory of the daemon").of(own.memory),
            Figure::gauge("process_start_time_seconds", "When the daemon started, since 1970")
                .of(own.started),
        ]);
    }
    figures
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
