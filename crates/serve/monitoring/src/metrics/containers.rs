//! Metrics for running containers, with cAdvisor's names and labels.

use super::{Labels, Metric, bound, catalog, number};
use crate::EXPORTED_LABELS;
use crate::Monitor;
use gantry_engine::stats::Stats;
use gantry_engine::{ContainerView, HealthStatus};

/// A container's statistics and metric labels.
struct ContainerUsage {
    labels: Labels,
    view: ContainerView,
    stats: Stats,
}

/// Fills a metric with one sample per container.
fn each(mut metric: Metric, all: &[ContainerUsage], value: impl Fn(&ContainerUsage) -> f64) -> Metric {
    metric.values = all.iter().map(|used| (used.labels.clone(), value(used))).collect();
    metric
}

/// Fills a metric with several samples per container, distinguished by `label`.
fn parts<'a, I: Iterator<Item = (String, f64)>>(
    mut metric: Metric,
    label: &'static str,
    all: &'a [ContainerUsage],
    values: impl Fn(&'a ContainerUsage) -> I,
) -> Metric {
    for used in all {
        let labelled = values(used).map(|(part, value)| {
            let labels = used.labels.iter().cloned().chain([(label, part)]).collect();
            (labels, value)
        });
        metric.values.extend(labelled);
    }
    metric
}

/// Collects the container metrics. If there are more than `MAX_LABELED_OBJECTS` containers, only the oldest
/// are reported, so that the set of series stays stable.
pub async fn metrics(monitor: &Monitor) -> Vec<Metric> {
    let mut running = monitor.running(|view| view).await;
    running.sort_by_key(|(view, _)| view.created);
    let left_out = bound(&mut running, catalog::CONTAINERS_OMITTED);
    let all: Vec<ContainerUsage> = running
        .into_iter()
        .map(|(view, stats)| ContainerUsage { labels: labels(monitor, &view), view, stats })
        .collect();
    [usage(&all), traffic(&all), state(&all), vec![left_out]].into_iter().flatten().collect()
}

fn labels(monitor: &Monitor, view: &ContainerView) -> Labels {
    let mut labels = vec![
        ("id", view.id.to_string()),
        ("name", view.name.clone()),
        ("image", monitor.engine.image_name(view)),
    ];
    let own = &view.spec.program.labels;
    labels.extend(
        EXPORTED_LABELS.iter().filter_map(|(label, name, _)| Some((*name, own.get(*label)?.clone()))),
    );
    labels
}

fn usage(all: &[ContainerUsage]) -> Vec<Metric> {
    let seconds = |nanoseconds: u64| number(nanoseconds) / 1e9;
    let working = |used: &ContainerUsage| number(used.stats.memory.in_use());
    vec![
        each(Metric::new(catalog::CONTAINER_CPU_USAGE_SECONDS), all, |used| seconds(used.stats.cpu.usage)),
        each(Metric::new(catalog::CONTAINER_CPU_USER_SECONDS), all, |used| seconds(used.stats.cpu.user)),
        each(Metric::new(catalog::CONTAINER_CPU_SYSTEM_SECONDS), all, |used| seconds(used.stats.cpu.system)),
        each(Metric::new(catalog::CONTAINER_CPU_CFS_THROTTLED_SECONDS), all, |used| {
            seconds(used.stats.cpu.throttled)
        }),
        each(Metric::new(catalog::CONTAINER_MEMORY_USAGE_BYTES), all, |used| number(used.stats.memory.usage)),
        each(Metric::new(catalog::CONTAINER_MEMORY_WORKING_SET_BYTES), all, working),
        each(Metric::new(catalog::CONTAINER_SPEC_MEMORY_LIMIT_BYTES), all, |used| {
            number(used.view.spec.resources.memory)
        }),
        each(Metric::new(catalog::CONTAINER_PROCESSES), all, |used| number(used.stats.pids)),
    ]
}

fn traffic(all: &[ContainerUsage]) -> Vec<Metric> {
    type InterfaceCounter = fn(&gantry_engine::stats::NetworkStats) -> u64;
    let networks: [(catalog::Descriptor, InterfaceCounter); 8] = [
        (catalog::CONTAINER_NETWORK_RECEIVE_BYTES, |all| all.rx_bytes),
        (catalog::CONTAINER_NETWORK_RECEIVE_PACKETS, |all| all.rx_packets),
        (catalog::CONTAINER_NETWORK_RECEIVE_ERRORS, |all| all.rx_errors),
        (catalog::CONTAINER_NETWORK_RECEIVE_PACKETS_DROPPED, |all| all.rx_dropped),
        (catalog::CONTAINER_NETWORK_TRANSMIT_BYTES, |all| all.tx_bytes),
        (catalog::CONTAINER_NETWORK_TRANSMIT_PACKETS, |all| all.tx_packets),
        (catalog::CONTAINER_NETWORK_TRANSMIT_ERRORS, |all| all.tx_errors),
        (catalog::CONTAINER_NETWORK_TRANSMIT_PACKETS_DROPPED, |all| all.tx_dropped),
    ];
    let networks = networks.into_iter().map(|(descriptor, read)| {
        parts(Metric::new(descriptor), "interface", all, move |used| {
            used.stats.networks.iter().map(move |(interface, all)| (interface.clone(), number(read(all))))
        })
    });
    type BlkioCounter = fn(&gantry_engine::stats::BlockStats) -> u64;
    let disks: [(catalog::Descriptor, BlkioCounter); 4] = [
        (catalog::CONTAINER_FS_READS_BYTES, |disk| disk.read_bytes),
        (catalog::CONTAINER_FS_WRITES_BYTES, |disk| disk.write_bytes),
        (catalog::CONTAINER_FS_READS, |disk| disk.reads),
        (catalog::CONTAINER_FS_WRITES, |disk| disk.writes),
    ];
    let disks = disks.into_iter().map(|(descriptor, read)| {
        parts(Metric::new(descriptor), "device", all, move |used| {
            let device = |disk: &gantry_engine::stats::BlockStats| format!("{}:{}", disk.major, disk.minor);
            used.stats.blkio.iter().map(move |disk| (device(disk), number(read(disk))))
        })
    });
    networks.chain(disks).collect()
}

fn state(all: &[ContainerUsage]) -> Vec<Metric> {
    let started =
        |used: &ContainerUsage| used.view.state.started_at.map_or(0.0, |time| number(time.as_second()));
    let mut health = Metric::new(catalog::CONTAINER_HEALTHY);
    let checked = all.iter().filter_map(|used| Some((used, used.view.state.health.as_ref()?)));
    health.values = checked
        .map(|(used, health)| {
            (used.labels.clone(), f64::from(u8::from(health.status == HealthStatus::Healthy)))
        })
        .collect();
    vec![
        each(Metric::new(catalog::CONTAINER_START_TIME_SECONDS), all, started),
        each(Metric::new(catalog::CONTAINER_RESTARTS), all, |used| number(used.view.restart_count)),
        health,
    ]
}
