//! Endpoints for a container's process list (`top`) and resource usage (`stats`).

use crate::daemon::Shared;
use futures_util::StreamExt;
use gantry_api::container::TopResponse;
use gantry_api::stats::{
    BlkioEntry, BlkioStats, CpuStats, CpuUsage, MemoryStats, PidsStats, StatsResponse, ThrottlingData,
};
use gantry_auth::PinnedId;
use gantry_engine::{ContainerView, Stats, stats as engine_stats};
use gantry_http_server::{Reply, RequestContext, stream};
use gantry_model::qos_class::{QosClass, QosClassUsage};
use std::time::Duration;

pub(super) async fn top(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let arguments = call.query.text("ps_args").unwrap_or("-ef");
    let found = daemon.engine.containers.top(&id, arguments).await?;
    stream::json(&TopResponse { processes: found.rows, titles: found.titles })
}

pub(super) async fn stats(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let container = daemon.engine.containers.get(&id)?;
    let id = container.id.as_str();
    if !call.query.flag_or("stream", true) {
        let before = daemon.engine.containers.stats(id).await?;
        if call.query.flag("one-shot") {
            return stream::json(&response(&container, &before, None));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        let now = daemon.engine.containers.stats(id).await?;
        return stream::json(&response(&container, &now, Some(&before)));
    }
    let readings = daemon.engine.containers.stats_stream(id)?;
    let lines = readings.scan(None, move |before: &mut Option<Stats>, reading| {
        let line = reading.ok().map(|now| {
            let line = response(&container, &now, before.as_ref());
            *before = Some(now);
            line
        });
        std::future::ready(line)
    });
    Ok(stream::json_lines(lines))
}

fn response(container: &ContainerView, now: &Stats, before: Option<&Stats>) -> StatsResponse {
    let time = |stats: Option<&Stats>| {
        let read = stats.map(|stats| stats.read).filter(|read| read.as_second() != 0);
        gantry_api::time::format_or_never(read)
    };
    StatsResponse {
        name: format!("/{}", container.name),
        id: container.id.to_string(),
        os_type: "linux".to_owned(),
        read: time(Some(now)),
        preread: time(before),
        pids_stats: PidsStats { current: Some(now.pids), limit: now.pids_limit },
        blkio_stats: blkio(&now.blkio),
        cpu_stats: cpu(now),
        precpu_stats: before.map(cpu).unwrap_or_default(),
        memory_stats: memory(&now.memory),
        networks: now.networks.clone(),
        gantry_class: container.spec.class.as_ref().map(|class| qos_usage(class, now, before.unwrap_or(now))),
        ..StatsResponse::default()
    }
}

/// Computes a container's resource usage between two samples.
fn qos_usage(class: &QosClass, now: &Stats, before: &Stats) -> QosClassUsage {
    let seconds = now.read.duration_since(before.read).as_secs_f64().max(0.001);
    let rate =
        |count: &dyn Fn(&Stats) -> u64| (count(now).saturating_sub(count(before)) as f64 / seconds) as u64;
    // Disk limits apply per device, and separately to reads and writes.
    let of_disks = |counts: [fn(&engine_stats::BlockStats) -> u64; 2]| {
        let of = |stats: &Stats, disk: (u64, u64), count: fn(&engine_stats::BlockStats) -> u64| {
            stats.blkio.iter().find(|one| (one.major, one.minor) == disk).map_or(0, count)
        };
        let all = now
            .blkio
            .iter()
            .flat_map(|disk| counts.map(|count| rate(&|stats| of(stats, (disk.major, disk.minor), count))));
        all.max().unwrap_or(0)
    };
    QosClassUsage {
        class: class.clone(),
        inward: 8 * rate(&|stats| stats.networks.values().map(|link| link.rx_bytes).sum()),
        outward: 8 * rate(&|stats| stats.networks.values().map(|link| link.tx_bytes).sum()),
        disk_rate: of_disks([|disk| disk.read_bytes, |disk| disk.write_bytes]),
        disk_iops: of_disks([|disk| disk.reads, |disk| disk.writes]),
        cpus: rate(&|stats| stats.cpu.usage) as f64 / 1e9,
        memory: now.memory.in_use(),
    }
}

fn cpu(Stats { cpu, host_cpu, online_cpus, .. }: &Stats) -> CpuStats {
    CpuStats {
        cpu_usage: CpuUsage {
            total_usage: cpu.usage,
            percpu_usage: cpu.per_cpu.clone(),
            usage_in_kernelmode: cpu.system,
            usage_in_usermode: cpu.user,
        },
        system_cpu_usage: Some(*host_cpu),
        online_cpus: Some(*online_cpus),
        throttling_data: ThrottlingData {
            periods: cpu.periods,
            throttled_periods: cpu.throttled_periods,
            throttled_time: cpu.throttled,
        },
    }
}

fn memory(memory: &engine_stats::MemoryStats) -> MemoryStats {
    let some = |value: u64| (value != 0).then_some(value);
    MemoryStats {
        usage: Some(memory.usage),
        max_usage: some(memory.max_usage),
        stats: memory.detail.clone(),
        failcnt: some(memory.failures),
        limit: Some(memory.limit),
    }
}

fn blkio(entries: &[engine_stats::BlockStats]) -> BlkioStats {
    let list = |values: fn(&engine_stats::BlockStats) -> (u64, u64)| {
        let entries = entries.iter().flat_map(|entry| {
            let (read, write) = values(entry);
            let one = |op: &str, value| BlkioEntry {
                major: entry.major,
                minor: entry.minor,
                op: op.to_owned(),
                value,
            };
            [one("read", read), one("write", write)]
        });
        Some(entries.collect())
    };
    BlkioStats {
        io_service_bytes_recursive: list(|entry| (entry.read_bytes, entry.write_bytes)),
        io_serviced_recursive: list(|entry| (entry.reads, entry.writes)),
        ..BlkioStats::default()
    }
}
