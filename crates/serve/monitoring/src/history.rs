//! Resource usage history of this node and its containers.
//!
//! The last hour is kept as ten-second samples and the last day as five-minute averages, which takes 21 KB
//! per container. Each sample is on disk before the next one is taken, so the history shows what led to a
//! crash.
//!
//! Each service also has a series of its own, because updates replace its containers. That series sums the
//! usage of the service's containers on this node, and is kept for a day after the last container exits. A
//! volume's size is recorded only while a running container mounts it.

mod file;

mod machine;
mod routes;
mod series;
mod volumes;

pub use volumes::measure_volumes;

use crate::Monitor;
use file::Store;
use gantry_compose::application::{LABEL_PROJECT, LABEL_SERVICE};
use gantry_endpoints::monitoring::Charts;
use gantry_engine::ContainerView;
use gantry_engine::stats::Stats;
use jiff::Timestamp;
use parking_lot::Mutex;
use series::{Point, Series};
use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// The interval between samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// Limits the share of wall-clock time spent on sampling. A value of 50 means that sampling takes at most
/// 1/50 of the time.
const DUTY_CYCLE_DIVISOR: u32 = 50;
/// The maximum length of a service name that is read from container labels. A longer value must have been
/// inherited from an image's labels, so it is ignored.
const MAX_NAME_LEN: usize = 256;
/// The label that holds a container's service ID. If the label is absent, the service is identified by
/// `COMPOSE_LABELS`.
const LABEL_SERVICE_ID: &str = "com.docker.swarm.service.id";
const COMPOSE_LABELS: [&str; 2] = [LABEL_PROJECT, LABEL_SERVICE];

/// The values of one sample, by index:
///
/// - 0: CPU usage, as a percentage of one CPU
/// - 1: memory usage in bytes
/// - 2 and 3: network bytes received and sent per second
/// - 4 and 5: disk bytes read and written per second
/// - 6: number of processes
pub type Values = [f32; 7];

/// A sample's time on the monotonic clock and in Unix seconds.
type SampleTime = (Instant, u32);

/// Raw cumulative counters and current gauge values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Reading {
    /// CPU time in nanoseconds, followed by bytes received, sent, read and written.
    totals: [u64; 5],
    memory: u64,
    processes: u64,
}

impl From<&Stats> for Reading {
    fn from(stats: &Stats) -> Reading {
        let network =
            |read: fn(&gantry_engine::stats::NetworkStats) -> u64| stats.networks.values().map(read).sum();
        let disk = |read: fn(&gantry_engine::stats::BlockStats) -> u64| stats.blkio.iter().map(read).sum();
        Reading {
            totals: [
                stats.cpu.usage,
                network(|all| all.rx_bytes),
                network(|all| all.tx_bytes),
                disk(|all| all.read_bytes),
                disk(|all| all.write_bytes),
            ],
            memory: stats.memory.in_use(),
            processes: stats.pids,
        }
    }
}

/// An object whose usage history is recorded.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Subject {
    /// This node.
    Node,
    /// A container, by full ID.
    Container(String),
    /// The combined usage of a service's containers on this node. The string is the service ID, or
    /// `APPLICATION/NAME` for a Docker Compose service.
    Service(String),
    /// A volume, by name. Its size is stored as the first value of each sample.
    Volume(String),
    /// A route of the reverse proxy, by service and rule. `routes` defines the key of a service, and the
    /// values of its samples.
    Route(String, String),
}

impl Subject {
    /// Returns the service that a container belongs to.
    fn service_of(view: &ContainerView) -> Option<Subject> {
        let labels = &view.spec.program.labels;
        let named = || Some(format!("{}/{}", labels.get(COMPOSE_LABELS[0])?, labels.get(COMPOSE_LABELS[1])?));
        labels
            .get(LABEL_SERVICE_ID)
            .cloned()
            .or_else(named)
            .filter(|name| name.len() <= MAX_NAME_LEN)
            .map(Subject::Service)
    }
}

/// The usage series, by subject.
type Tracks = HashMap<Subject, Series<7>>;

/// The last reading of each container and of the node.
type Readings = HashMap<Subject, (Instant, Reading)>;

/// Records a reading, and returns the usage since the previous one.
fn read(readings: &mut Readings, subject: Subject, at: Instant, reading: Reading) -> Option<Values> {
    let (before, old) = readings.insert(subject, (at, reading))?;
    Some(rates(&old, &reading, at.duration_since(before).as_secs_f64()))
}

/// Computes a sample from two readings. `f32` is precise enough for charts.
#[allow(clippy::cast_precision_loss, clippy::cast_possible_truncation)]
fn rates(old: &Reading, new: &Reading, seconds: f64) -> Values {
    // Counters reset when a container restarts.
    let rate = |place: usize| new.totals[place].saturating_sub(old.totals[place]) as f64 / seconds.max(0.001);
    [
        (rate(0) / 1e7) as f32,
        new.memory as f32,
        rate(1) as f32,
        rate(2) as f32,
        rate(3) as f32,
        rate(4) as f32,
        new.processes as f32,
    ]
}

/// The time range of a history query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeRange {
    /// All samples from the last hour.
    Hour,
    /// Five-minute averages for the last day.
    Day,
    /// Only the latest sample.
    Now,
}

/// All usage series of a node.
#[derive(Debug)]
pub struct History {
    usage: Store<7>,
    routes: Store<{ routes::WIDTH }>,
    /// The last measured size in bytes of each volume in use.
    volumes: Mutex<HashMap<String, u64>>,
}

impl History {
    /// Loads the history from the daemon's data directory. What cannot be read is left out, because it is
    /// only chart data.
    pub fn open(data_root: &Path) -> History {
        let (usage, routes) =
            (Store::open(data_root.join("history")), Store::open(data_root.join("route-history")));
        History { usage, routes, volumes: Mutex::default() }
    }

    /// Returns a subject's chart data, which is empty if it has no history.
    pub fn charts(&self, subject: &Subject, span: TimeRange) -> Charts {
        let tracks = self.usage.lock();
        let mut charts = Charts::default();
        let Some(track) = tracks.get(subject) else { return charts };
        let points = track.points(span);
        if matches!(subject, Subject::Volume(_)) {
            (charts.times, charts.size) = points.map(|point| (point.time, point.values[0])).unzip();
            return charts;
        }
        for Point { time, values: [cpu, memory, received, sent, read, written, processes] } in points {
            charts.times.push(time);
            charts.cpu.push(cpu);
            charts.memory.push(memory);
            charts.received.push(received);
            charts.sent.push(sent);
            charts.read.push(read);
            charts.written.push(written);
            charts.processes.push(processes);
        }
        charts
    }

    /// Returns the latest sample if it is less than a minute old.
    pub fn latest(&self, subject: &Subject) -> Option<Values> {
        let now = Timestamp::now().as_second();
        let point = self.usage.lock().get(subject)?.points(TimeRange::Now).next()?;
        (i64::from(point.time) + 60 > now).then_some(point.values)
    }
}

/// Samples resource usage and requests until `stop` is canceled.
pub async fn record(monitor: Arc<Monitor>, stop: CancellationToken) {
    // The routes have their own loop, because a node with many containers samples those less often.
    stop.run_until_cancelled(futures_util::future::join(record_usage(&monitor), routes::record(&monitor)))
        .await;
}

async fn record_usage(monitor: &Arc<Monitor>) {
    let mut readings = Readings::new();
    loop {
        let begun = Instant::now();
        read_all(monitor, &mut readings).await;
        let next = begun + SAMPLE_INTERVAL.max(begun.elapsed() * (DUTY_CYCLE_DIVISOR + 1));
        let monitor = Arc::clone(monitor);
        drop(gantry_task::spawn_blocking(move || monitor.history.usage.save()).await);
        tokio::time::sleep_until(next.into()).await;
    }
}

fn unix_time() -> u32 {
    u32::try_from(Timestamp::now().as_second()).unwrap_or_default()
}

async fn read_all(monitor: &Monitor, readings: &mut Readings) {
    let running = monitor.running(|view| (view.id.to_string(), Subject::service_of(&view))).await;
    let machine = machine::read();
    let running = running.into_iter().map(|((id, service), stats)| (id, service, (&stats).into()));
    let known = monitor.engine.containers.each().map(|view| view.id.to_string()).collect();
    let now = (Instant::now(), unix_time());
    let mut volumes = monitor.history.volumes.lock().clone();
    let exists = |name: &str| monitor.engine.volumes.get(name).is_ok();
    volumes.retain(|name, _| exists(name));
    let mut tracks = monitor.history.usage.lock();
    take(&mut tracks, readings, now, running, &known);
    tracks.retain(|subject, _| !matches!(subject, Subject::Volume(name) if !exists(name)));
    for (name, size) in volumes {
        tracks.entry(Subject::Volume(name)).or_default().add(now.1, of_size(size));
    }
    if let Some(values) = machine.and_then(|reading| read(readings, Subject::Node, now.0, reading)) {
        tracks.entry(Subject::Node).or_default().add(now.1, values);
    }
}

/// Converts a volume size to a sample. `f32` is precise enough for charts.
#[allow(clippy::cast_precision_loss)]
fn of_size(size: u64) -> Values {
    [size as f32, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0]
}

/// Records each running container's reading in both the container's series and its service's series. Drops
/// the series of removed containers.
fn take(
    tracks: &mut Tracks,
    readings: &mut Readings,
    now: SampleTime,
    running: impl Iterator<Item = (String, Option<Subject>, Reading)>,
    known: &HashSet<String>,
) {
    let exists = |subject: &Subject| !matches!(subject, Subject::Container(id) if !known.contains(id));
    tracks.retain(|subject, track| track.expire(now.1) && exists(subject));
    let mut services: HashMap<Subject, Values> = HashMap::new();
    for (id, service, reading) in running {
        let container = Subject::Container(id);
        let Some(values) = read(readings, container.clone(), now.0, reading) else { continue };
        tracks.entry(container).or_default().add(now.1, values);
        if let Some(service) = service {
            let sum = services.entry(service).or_default();
            sum.iter_mut().zip(values).for_each(|(sum, value)| *sum += value);
        }
    }
    readings.retain(|subject, _| exists(subject));
    for (service, values) in services {
        tracks.entry(service).or_default().add(now.1, values);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(count: u64) -> Reading {
        Reading { totals: [count * 1_000_000_000, count * 1000, 0, 0, 0], memory: 5, processes: 2 }
    }

    #[test]
    fn a_sample_has_the_rates_between_two_readings() {
        // One second of CPU time in ten seconds.
        assert_eq!(rates(&reading(1), &reading(2), 10.0), [10.0, 5.0, 100.0, 0.0, 0.0, 0.0, 2.0]);
    }

    #[test]
    fn a_restart_is_no_peak() {
        assert_eq!(rates(&reading(1000), &reading(0), 10.0)[0], 0.0);
    }

    #[test]
    fn a_service_keeps_what_its_former_containers_used() {
        let (mut tracks, mut last) = Default::default();
        let service = Subject::Service("web".into());
        let start = Instant::now();
        let mut look = |count: u32, running: &[&str]| {
            let now = (start + SAMPLE_INTERVAL * count, 1_000_000 + 10 * count);
            let readings =
                running.iter().map(|id| ((*id).to_owned(), Some(service.clone()), reading(u64::from(count))));
            take(&mut tracks, &mut last, now, readings, &running.iter().map(|id| (*id).to_owned()).collect());
            let used = Tracks::get(&tracks, &service)
                .map(|track| track.points(TimeRange::Hour).map(|point| point.values[0]).collect());
            (Option::<Vec<f32>>::unwrap_or_default(used), tracks.len())
        };
        assert_eq!(look(0, &["a", "b"]), (vec![], 0));
        assert_eq!(look(1, &["a", "b"]), (vec![20.0], 3));
        // A rolling update replaces the containers one at a time.
        assert_eq!(look(2, &["b", "c"]), (vec![20.0, 10.0], 2));
        assert_eq!(look(3, &["c", "d"]), (vec![20.0, 10.0, 10.0], 2));
        assert_eq!(look(4, &[]).0.len(), 3);
        assert_eq!(look(10_000, &[]), (vec![], 0), "a day later nothing is left");
    }
}
