//! The series that the kubelet serves at `/metrics/cadvisor` if `PodAndContainerStatsFromCRI` is enabled.
//!
//! The names and labels are cAdvisor's. The CRI carries only integers, so times are whole seconds.

use crate::api::{self, MetricType};
use crate::container::nanoseconds;
use crate::pod::Pod;
use crate::runtime::Runtime;
use crate::{spec, stats};
use gantry_engine::{NetworkStats, Stats};
use gantry_model::id::ContainerId;
use jiff::Timestamp;

/// A metric's name after `container_`, its description and its value. Counters end in `_total`.
type Series<T> = (&'static str, &'static str, fn(&T) -> u64);

const SECOND: u64 = 1_000_000_000;
const LABELS: [&str; 6] = ["container", "id", "image", "name", "namespace", "pod"];

const OF_CGROUP: &[Series<Stats>] = &[
    ("cpu_usage_seconds_total", "CPU time used", |it| it.cpu.usage / SECOND),
    ("cpu_user_seconds_total", "CPU time used in user mode", |it| it.cpu.user / SECOND),
    ("cpu_system_seconds_total", "CPU time used in the kernel", |it| it.cpu.system / SECOND),
    ("cpu_cfs_periods_total", "Periods of the CPU quota", |it| it.cpu.periods),
    ("cpu_cfs_throttled_periods_total", "Periods in which the quota ran out", |it| it.cpu.throttled_periods),
    ("cpu_cfs_throttled_seconds_total", "Time spent throttled", |it| it.cpu.throttled / SECOND),
    ("memory_usage_bytes", "Memory in use, with all caches", |it| it.memory.usage),
    ("memory_working_set_bytes", "Memory in use, without inactive caches", |it| it.memory.in_use()),
    ("memory_rss", "Anonymous memory in bytes", |it| stats::counter(it, "total_rss", "anon").unwrap_or(0)),
    ("memory_cache", "Page cache in bytes", |it| stats::counter(it, "total_cache", "file").unwrap_or(0)),
    ("fs_reads_bytes_total", "Bytes read from block devices", |it| {
        it.blkio.iter().map(|it| it.read_bytes).sum()
    }),
    ("fs_writes_bytes_total", "Bytes written to block devices", |it| {
        it.blkio.iter().map(|it| it.write_bytes).sum()
    }),
    ("threads", "Number of threads", |it| it.pids),
];

const OF_INTERFACE: &[Series<NetworkStats>] = &[
    ("network_receive_bytes_total", "Bytes received", |it| it.rx_bytes),
    ("network_receive_packets_total", "Packets received", |it| it.rx_packets),
    ("network_receive_errors_total", "Errors while receiving", |it| it.rx_errors),
    ("network_receive_packets_dropped_total", "Received packets that were dropped", |it| it.rx_dropped),
    ("network_transmit_bytes_total", "Bytes sent", |it| it.tx_bytes),
    ("network_transmit_packets_total", "Packets sent", |it| it.tx_packets),
    ("network_transmit_errors_total", "Errors while sending", |it| it.tx_errors),
    ("network_transmit_packets_dropped_total", "Outgoing packets that were dropped", |it| it.tx_dropped),
];

pub fn descriptors() -> Vec<api::MetricDescriptor> {
    let describe = |name: &str, help: &str, more: &[&str]| api::MetricDescriptor {
        name: format!("container_{name}"),
        help: help.to_owned(),
        label_keys: LABELS.iter().chain(more).map(|key| (*key).to_owned()).collect(),
    };
    let of_cgroup = OF_CGROUP.iter().map(|(name, help, _)| describe(name, help, &[]));
    of_cgroup.chain(OF_INTERFACE.iter().map(|(name, help, _)| describe(name, help, &["interface"]))).collect()
}

fn samples<T>(all: &[Series<T>], source: &T, read: Timestamp, labels: &[String]) -> Vec<api::Metric> {
    let sample = |(name, _, value): &Series<T>| api::Metric {
        name: format!("container_{name}"),
        timestamp: nanoseconds(read),
        metric_type: if name.ends_with("_total") { MetricType::Counter } else { MetricType::Gauge }.into(),
        label_values: labels.to_vec(),
        value: Some(api::Unsigned { value: value(source) }),
    };
    all.iter().map(sample).collect()
}

/// Returns the metrics of a pod and its running containers. Leaves out what cannot be read.
pub async fn of_pod(runtime: &Runtime, pod: &Pod) -> api::PodMetrics {
    let metadata = pod.config.metadata.clone().unwrap_or_default();
    let labels = |container: &str, cgroup: &str, image: &str, id: &str| {
        [container, cgroup, image, id, &metadata.namespace, &metadata.name].map(str::to_owned).to_vec()
    };
    let cgroup_of = |id: &ContainerId| spec::cgroup(runtime.engine.config(), pod, id);
    let mut all = api::PodMetrics { id: pod.id.to_string(), ..Default::default() };
    if let Some(cgroup) = pod.cgroup()
        && let Ok(used) = runtime.handle().pod_stats(cgroup.clone(), runtime.pid_in(pod)).await
    {
        all.metrics = samples(OF_CGROUP, &used, used.read, &labels("", &cgroup, "", ""));
        for (name, counters) in used.networks.iter().filter(|_| pod.has_network()) {
            // Common dashboards drop the network series that have no image.
            let mut labels = labels("", &cgroup_of(&pod.id), "pause", pod.id.as_str());
            labels.push(name.clone());
            all.metrics.extend(samples(OF_INTERFACE, counters, used.read, &labels));
        }
    }
    for (container, view) in runtime.containers_of(pod).iter().filter(|(_, view)| view.state.alive()) {
        let Ok(used) = runtime.handle().stats(&container.id).await else { continue };
        let name = container.config.metadata.as_ref().map_or("", |it| &it.name);
        let labels = labels(name, &cgroup_of(&view.id), &view.spec.image, &container.id);
        let metrics = samples(OF_CGROUP, &used, used.read, &labels);
        all.containers.push(api::ContainerMetrics { id: container.id.clone(), metrics });
    }
    all
}
