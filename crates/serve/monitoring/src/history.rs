//! Resource usage history of this node and its containers.
//!
//! The last hour is kept as ten-second samples and the last day as five-minute averages, which takes 21 KB
//! per container. The history is saved to a file so that it survives daemon restarts.
//!
//! Each service also has a series of its own, because updates replace its containers. That series sums the
//! usage of the service's containers on this node, and is kept for a day after the last container exits. A
//! volume's size is recorded only while a running container mounts it.

mod file;

mod machine;
mod routes;
mod volumes;

pub use volumes::measure_volumes;

use crate::Monitor;
use gantry_compose::application::{LABEL_PROJECT, LABEL_SERVICE};
use gantry_endpoints::monitoring::Charts;
use gantry_engine::ContainerView;
use gantry_engine::stats::Stats;
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{HashMap, HashSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// The interval between samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// The number of samples in the one-hour series.
const SAMPLES_PER_HOUR: usize = 360;
/// The number of samples averaged into each point of the one-day series.
const SAMPLES_PER_POINT: u16 = 30;
/// The number of points in the one-day series.
const POINTS_PER_DAY: usize = 288;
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

/// A sample with its time in Unix seconds.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Point {
    time: u32,
    values: Values,
}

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
            |read: fn(&gantry_engine::stats::InterfaceStats) -> u64| stats.networks.values().map(read).sum();
        let disk = |read: fn(&gantry_engine::stats::BlockStats) -> u64| stats.blkio.iter().map(read).sum();
        Reading {
            totals: [
                stats.cpu.total,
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

/// The usage history of one node, container, service or volume.
#[derive(Debug, Default)]
struct Series {
    last: Option<(Instant, Reading)>,
    hour: VecDeque<Point>,
    day: VecDeque<Point>,
    /// The running sum of the samples taken since the last five-minute point. Dividing the sum by `count`
    /// gives the next point of the one-day series.
    sum: Values,
    count: u16,
}

impl Series {
    /// Records a reading, and returns the usage since the previous one.
    fn read(&mut self, (at, time): SampleTime, reading: Reading) -> Option<Values> {
        let (before, old) = self.last.replace((at, reading))?;
        let values = rates(&old, &reading, at.duration_since(before).as_secs_f64());
        self.add(time, values);
        Some(values)
    }

    fn add(&mut self, time: u32, values: Values) {
        push(&mut self.hour, Point { time, values }, SAMPLES_PER_HOUR);
        self.sum.iter_mut().zip(values).for_each(|(sum, value)| *sum += value);
        self.count += 1;
        if self.count == SAMPLES_PER_POINT {
            let values = self.sum.map(|sum| sum / f32::from(SAMPLES_PER_POINT));
            push(&mut self.day, Point { time, values }, POINTS_PER_DAY);
            (self.sum, self.count) = (Values::default(), 0);
        }
    }

    /// Returns the average of the samples taken since the last five-minute point. The one-day chart shows
    /// this average as its last point, so that the chart of a new container or service is not empty.
    fn unfinished(&self) -> Option<Point> {
        let time = self.hour.back().filter(|_| self.count > 0)?.time;
        Some(Point { time, values: self.sum.map(|sum| sum / f32::from(self.count)) })
    }

    fn points(&self, span: TimeRange) -> impl Iterator<Item = Point> {
        let (points, first) = match span {
            TimeRange::Hour => (&self.hour, 0),
            TimeRange::Day => (&self.day, 0),
            TimeRange::Now => (&self.hour, self.hour.len().saturating_sub(1)),
        };
        points.iter().skip(first).copied().chain(self.unfinished().filter(|_| span == TimeRange::Day))
    }

    /// Drops expired points, and returns whether any remain.
    fn age(&mut self, now: u32) -> bool {
        for (points, seconds) in [(&mut self.hour, 3_600), (&mut self.day, 86_400)] {
            while points.front().is_some_and(|point| point.time.saturating_add(seconds) < now) {
                points.pop_front();
            }
        }
        !self.hour.is_empty() || !self.day.is_empty()
    }
}

fn push(points: &mut VecDeque<Point>, point: Point, limit: usize) {
    if points.len() >= limit {
        points.pop_front();
    } else if points.len() == points.capacity() {
        // Grow manually, because doubling would allocate beyond the limit.
        points.reserve_exact(points.len().clamp(1, limit - points.len()));
    }
    points.push_back(point);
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
    path: PathBuf,
    tracks: Mutex<HashMap<Subject, Series>>,
    /// The last measured size in bytes of each volume in use.
    volumes: Mutex<HashMap<String, u64>>,
}

impl History {
    /// Loads the history from `path`. If the file cannot be read, starts with an empty history. Losing the
    /// file is acceptable, because it holds only chart data.
    pub fn open(path: PathBuf) -> History {
        let tracks = file::read(&path).unwrap_or_else(|error| {
            tracing::warn!(%error, path = %path.display(), "failed to read the usage history; starting with an empty history");
            HashMap::new()
        });
        History { path, tracks: Mutex::new(tracks), volumes: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Subject, Series>> {
        self.tracks.lock()
    }

    /// Returns a subject's chart data, which is empty if it has no history.
    pub fn charts(&self, subject: &Subject, span: TimeRange) -> Charts {
        let tracks = self.lock();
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
        let point = *self.lock().get(subject)?.hour.back()?;
        (i64::from(point.time) + 60 > now).then_some(point.values)
    }

    fn keep(&self) {
        let bytes = file::write(&self.lock());
        if let Err(error) = gantry_linux::file::replace(&self.path, &bytes) {
            tracing::warn!(%error, path = %self.path.display(), "failed to save the usage history");
        }
    }
}

/// Samples resource usage and periodically saves the history until `stop` is canceled.
pub async fn record(monitor: Arc<Monitor>, stop: CancellationToken) {
    let mut readings: u16 = 0;
    let mut pause = Duration::ZERO;
    let mut routes = routes::Sampler::default();
    while stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_some() {
        let begun = Instant::now();
        read_all(&monitor).await;
        routes.sample(&monitor).await;
        readings += 1;
        if readings == SAMPLES_PER_POINT {
            readings = 0;
            let monitor = Arc::clone(&monitor);
            drop(gantry_task::spawn_blocking(move || monitor.history.keep()).await);
        }
        let taken = begun.elapsed();
        pause = SAMPLE_INTERVAL.saturating_sub(taken).max(taken * DUTY_CYCLE_DIVISOR);
    }
    monitor.history.keep();
}

async fn read_all(monitor: &Monitor) {
    let running = monitor.running(|view| (view.id.to_string(), Subject::service_of(&view))).await;
    let machine = machine::read();
    let running = running.into_iter().map(|((id, service), stats)| (id, service, (&stats).into()));
    let known = monitor.engine.containers.each().map(|view| view.id.to_string()).collect();
    let now = (Instant::now(), u32::try_from(Timestamp::now().as_second()).unwrap_or_default());
    let mut volumes = monitor.history.volumes.lock().clone();
    let exists = |name: &str| monitor.engine.volumes.get(name).is_ok();
    volumes.retain(|name, _| exists(name));
    let mut tracks = monitor.history.lock();
    take(&mut tracks, now, running, &known);
    tracks.retain(|subject, _| !matches!(subject, Subject::Volume(name) if !exists(name)));
    for (name, size) in volumes {
        tracks.entry(Subject::Volume(name)).or_default().add(now.1, of_size(size));
    }
    if let Some(reading) = machine {
        tracks.entry(Subject::Node).or_default().read(now, reading);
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
    tracks: &mut HashMap<Subject, Series>,
    now: SampleTime,
    running: impl Iterator<Item = (String, Option<Subject>, Reading)>,
    known: &HashSet<String>,
) {
    tracks.retain(|subject, track| match subject {
        Subject::Node => true,
        Subject::Container(id) => {
            // Expire by age too. With thousands of containers sampling slows down, and a full buffer would
            // span many hours.
            track.age(now.1);
            known.contains(id)
        }
        Subject::Service(_) | Subject::Volume(_) | Subject::Route(..) => track.age(now.1),
    });
    let mut services: HashMap<Subject, Values> = HashMap::new();
    for (id, service, reading) in running {
        let values = tracks.entry(Subject::Container(id)).or_default().read(now, reading);
        if let (Some(values), Some(service)) = (values, service) {
            let sum = services.entry(service).or_default();
            sum.iter_mut().zip(values).for_each(|(sum, value)| *sum += value);
        }
    }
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
    fn the_day_is_made_of_means_and_nothing_grows_for_ever() {
        let mut track = Series::default();
        let start = Instant::now();
        for count in 0..20_000u32 {
            track.read((start + SAMPLE_INTERVAL * count, count), reading(u64::from(count)));
        }
        assert_eq!((track.hour.len(), track.day.len()), (SAMPLES_PER_HOUR, POINTS_PER_DAY));
        assert_eq!((track.hour.capacity(), track.day.capacity()), (SAMPLES_PER_HOUR, POINTS_PER_DAY));
        // One second of CPU time in ten seconds.
        let wanted = [10.0, 5.0, 100.0, 0.0, 0.0, 0.0, 2.0];
        assert_eq!(track.hour.back().unwrap().values, wanted);
        assert_eq!(track.day.back().unwrap().values, wanted);
    }

    #[test]
    fn a_restart_is_no_peak() {
        assert_eq!(rates(&reading(1000), &reading(0), 10.0)[0], 0.0);
    }

    #[test]
    fn a_service_keeps_what_its_former_containers_used() {
        let mut tracks = HashMap::new();
        let service = Subject::Service("web".into());
        let start = Instant::now();
        let mut look = |count: u32, running: &[&str]| {
            let now = (start + SAMPLE_INTERVAL * count, 1_000_000 + 10 * count);
            let readings =
                running.iter().map(|id| ((*id).to_owned(), Some(service.clone()), reading(u64::from(count))));
            take(&mut tracks, now, readings, &running.iter().map(|id| (*id).to_owned()).collect());
            let used =
                tracks.get(&service).map(|track| track.hour.iter().map(|point| point.values[0]).collect());
            (used.unwrap_or_else(Vec::new), tracks.len())
        };
        assert_eq!(look(0, &["a", "b"]), (vec![], 2));
        assert_eq!(look(1, &["a", "b"]), (vec![20.0], 3));
        // A rolling update replaces the containers one at a time.
        assert_eq!(look(2, &["b", "c"]), (vec![20.0, 10.0], 3));
        assert_eq!(look(3, &["c", "d"]), (vec![20.0, 10.0, 10.0], 3));
        assert_eq!(look(4, &[]).0.len(), 3);
        assert_eq!(look(10_000, &[]), (vec![], 0), "a day later nothing is left");
    }

    #[test]
    fn the_history_survives_the_daemon() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("history");
        let history = History::open(path.clone());
        let a = Subject::Container("a".into());
        assert_eq!(history.charts(&a, TimeRange::Hour), Charts::default());
        let start = Instant::now();
        for count in 0..70 {
            let mut tracks = history.lock();
            let now = (start + SAMPLE_INTERVAL * count, count);
            for subject in [&a, &Subject::Service("b".into()), &Subject::Node] {
                tracks.entry(subject.clone()).or_default().read(now, reading(u64::from(count)));
            }
        }
        history.keep();
        let again = History::open(path.clone());
        for subject in [&a, &Subject::Service("b".into()), &Subject::Node] {
            assert_eq!(again.charts(subject, TimeRange::Hour), history.charts(subject, TimeRange::Hour));
            assert_eq!(again.charts(subject, TimeRange::Day).times.len(), 2);
            assert_eq!(again.charts(subject, TimeRange::Now).times.len(), 1);
        }
        let whole = std::fs::read(&path).unwrap();
        std::fs::write(&path, &whole[..whole.len() / 2]).unwrap();
        assert_eq!(History::open(path).charts(&a, TimeRange::Hour), Charts::default());
    }
}
