//! Metrics for running containers, with cAdvisor's names and labels.

use super::{Labels, Metric, bound, number};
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
fn each(mut figure: Metric, all: &[ContainerUsage], value: impl Fn(&ContainerUsage) -> f64) -> Metric {
    figure.values = all.iter().map(|used| (used.labels.clone(), value(used))).collect();
    figure
}

/// Fills a metric with several samples per container, distinguished by `label`.
fn parts<'a, I: Iterator<Item = (String, f64)>>(
    mut figure: Metric,
    label: &'static str,
    all: &'a [ContainerUsage],
    values: impl Fn(&'a ContainerUsage) -> I,
) -> Metric {
    for used in all {
        let labelled = values(used).map(|(part, value)| {
            let labels = used.labels.iter().cloned().chain([(label, part)]).collect();
            (labels, value)
        });
        figure.values.extend(labelled);
    }
    figure
}

/// Collects the container metrics. Above the cardinality limit, the oldest containers are kept so that series
/// stay stable.
pub async fn metrics(monitor: &Monitor) -> Vec<Metric> {
    let mut running = monitor.running(|view| view).await;
    running.sort_by_key(|(view, _)| view.created);
    let left_out = bound(&mut running, "gantry_containers_left_out");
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
        each(
            Metric::counter(
                "container_cpu_usage_seconds",
                "Cumulative CPU time consumed by the container, in seconds",
            ),
            all,
            |used| seconds(used.stats.cpu.total),
        ),
        each(
            Metric::counter(
                "container_cpu_user_seconds",
                "Cumulative user CPU time consumed by the container, in seconds",
            ),
            all,
            |used| seconds(used.stats.cpu.user),
        ),
        each(
            Metric::counter(
                "container_cpu_system_seconds",
                "Cumulative system CPU time consumed by the container, in seconds",
            ),
            all,
            |used| seconds(used.stats.cpu.system),
        ),
        each(
            Metric::counter(
                "container_cpu_cfs_throttled_seconds",
                "Cumulative time the container was throttled by its CPU limit, in seconds",
            ),
            all,
            |used| seconds(used.stats.cpu.throttled_time),
        ),
        each(
            Metric::gauge(
                "container_memory_usage_bytes",
                "Container memory usage including caches, in bytes",
            ),
            all,
            |used| number(used.stats.memory.usage),
        ),
        each(
            Metric::gauge("container_memory_working_set_bytes", "Container working set memory, in bytes"),
            all,
            working,
        ),
        each(
            Metric::gauge(
                "container_spec_memory_limit_bytes",
                "Container memory limit in bytes, or 0 if unlimited",
            ),
            all,
            |used| number(used.view.spec.resources.memory),
        ),
        each(
            Metric::gauge("container_processes", "Number of processes and threads in the container"),
            all,
            |used| number(used.stats.pids),
        ),
    ]
}

fn traffic(all: &[ContainerUsage]) -> Vec<Metric> {
    type InterfaceCounter = fn(&gantry_engine::stats::InterfaceStats) -> u64;
    let networks: [(&'static str, &'static str, InterfaceCounter); 8] = [
        ("container_network_receive_bytes", "Total network bytes received", |all| all.rx_bytes),
        ("container_network_receive_packets", "Total network packets received", |all| all.rx_packets),
        ("container_network_receive_errors", "Total network receive errors", |all| all.rx_errors),
        ("container_network_receive_packets_dropped", "Total inbound packets dropped", |all| all.rx_dropped),
        ("container_network_transmit_bytes", "Total network bytes transmitted", |all| all.tx_bytes),
        ("container_network_transmit_packets", "Total network packets transmitted", |all| all.tx_packets),
        ("container_network_transmit_errors", "Total network transmit errors", |all| all.tx_errors),
        ("container_network_transmit_packets_dropped", "Total outbound packets dropped", |all| {
            all.tx_dropped
        }),
    ];
    let networks = networks.into_iter().map(|(name, help, read)| {
        parts(Metric::counter(name, help), "interface", all, move |used| {
            used.stats.networks.iter().map(move |(interface, all)| (interface.clone(), number(read(all))))
        })
    });
    type BlkioCounter = fn(&gantry_engine::stats::BlkioEntry) -> u64;
    let disks: [(&'static str, &'static str, BlkioCounter); 4] = [
        ("container_fs_reads_bytes", "Total bytes read from the block device", |disk| disk.read_bytes),
        ("container_fs_writes_bytes", "Total bytes written to the block device", |disk| disk.write_bytes),
        ("container_fs_reads", "Total read operations on the block device", |disk| disk.reads),
        ("container_fs_writes", "Total write operations on the block device", |disk| disk.writes),
    ];
    let disks = disks.into_iter().map(|(name, help, read)| {
        parts(Metric::counter(name, help), "device", all, move |used| {
            let device = |disk: &gantry_engine::stats::BlkioEntry| format!("{}:{}", disk.major, disk.minor);
            used.stats.blkio.iter().map(move |disk| (device(disk), number(read(disk))))
        })
    });
    networks.chain(disks).collect()
}

fn state(all: &[ContainerUsage]) -> Vec<Metric> {
    let started =
        |used: &ContainerUsage| used.view.state.started_at.map_or(0.0, |time| number(time.as_second()));
    let mut health = Metric::gauge(
        "gantry_container_healthy",
        "Whether the container's health check is passing (1) or not (0)",
    );
    let checked = all.iter().filter_map(|used| Some((used, used.view.state.health.as_ref()?)));
    health.values = checked
        .map(|(used, health)| {
            (used.labels.clone(), f64::from(u8::from(health.status == HealthStatus::Healthy)))
        })
        .collect();
    vec![
        each(
            Metric::gauge(
                "container_start_time_seconds",
                "Container start time in seconds since the Unix epoch",
            ),
            all,
            started,
        ),
        each(
            Metric::counter(
                "gantry_container_restarts",
                "Total container restarts triggered by the restart policy",
            ),
            all,
            |used| number(used.view.restart_count),
        ),
        health,
    ]
}
