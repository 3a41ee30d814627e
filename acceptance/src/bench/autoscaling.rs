//! Replays a day of web shop traffic in a few minutes: a quiet night, a sale at noon and an evening peak. The
//! service scales up from zero and back down. Every request is recorded, and the results are charted.

mod chart;

use super::median_ms;
use crate::cluster::up_with_image;
use crate::nodes::Nodes;
use crate::random::Random;
use crate::{request, wait};
use chart::DataPoint;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Wall-clock duration of one simulated hour.
const HOUR: Duration = Duration::from_secs(6);
/// Requests per second for each hour of the day.
const HOURLY_RATES: [u32; 24] =
    [0, 0, 0, 0, 0, 1, 4, 10, 15, 15, 20, 30, 120, 110, 40, 20, 20, 25, 35, 40, 30, 12, 3, 0];
/// Simulated time to render a page.
const RESPONSE_TIME_MS: u32 = 40;
const HOST: &str = "shop.example";
/// Maximum number of concurrent requests.
const CONCURRENCY: usize = 96;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const POLICY: &str = "--label gantry.scale.min=0 --label gantry.scale.max=9 --label gantry.scale.at-once=2 --label gantry.scale.calm=8s --label gantry.scale.idle=8s";

/// The send time, latency and outcome of one request.
struct RequestSample {
    at: Duration,
    took: Duration,
    why_not: Option<String>,
}

/// Replays the day, prints the results and writes the chart.
pub fn run() -> Result<(), String> {
    let nodes = up_with_image(3);
    let flags = format!("--label gantry.http.host={HOST} {POLICY}");
    let shop = nodes.service("shop").flags(&flags).create();
    wait::until("the service scales to zero", Duration::from_secs(60), || {
        let left = shop.containers();
        wait::that(left.is_empty(), format!("{left:?}"))
    });
    let plan = plan();
    let (visits, tasks) = play(&nodes, &plan);
    let lost: Vec<&String> = visits.iter().filter_map(|visit| visit.why_not.as_ref()).collect();
    let moments = data_points(&visits, &tasks);
    let most = moments.iter().map(|moment| moment.tasks).max().unwrap_or_default();
    let mut times: Vec<Duration> = visits.iter().map(|visit| visit.took).collect();
    println!(
        "{} requests in a simulated day of {} s, {} failed; scaled from 0 to {most} tasks; median latency {:.0} ms",
        visits.len(),
        (HOUR * 24).as_secs(),
        lost.len(),
        median_ms(&mut times)
    );
    lost.iter().take(5).for_each(|reason| println!("  failed: {reason}"));
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/images/autoscaling.svg");
    std::fs::write(&path, chart::draw(&moments)).map_err(|e| format!("write {}: {e}", path.display()))?;
    println!("chart written to docs/images/autoscaling.svg");
    if lost.is_empty() { Ok(()) } else { Err(format!("failed requests: {}", lost.len())) }
}

/// Returns the send time of every request.
fn plan() -> Vec<Duration> {
    let mut random = Random::new(24);
    let mut plan = Vec::new();
    for (hour, rate) in (0..).zip(HOURLY_RATES) {
        let count = rate * u32::try_from(HOUR.as_secs()).unwrap_or_default();
        let within =
            |random: &mut Random| HOUR / 10_000 * u32::try_from(random.below(10_000)).unwrap_or_default();
        plan.extend((0..count).map(|_| HOUR * hour + within(&mut random)));
    }
    plan.sort_unstable();
    plan
}

/// Sends the requests across the nodes while sampling the task count.
fn play(nodes: &Nodes, plan: &[Duration]) -> (Vec<RequestSample>, Vec<(Duration, usize)>) {
    let doors = [1, 2, 3].map(|node| format!("{}:80", nodes.address(node)));
    let (next, begun) = (AtomicUsize::new(0), Instant::now());
    let customer = || {
        let mut visits = Vec::new();
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            let Some(due) = plan.get(number) else { return visits };
            std::thread::sleep(due.saturating_sub(begun.elapsed()));
            let at = begun.elapsed();
            let answer = request::get_within(
                REQUEST_TIMEOUT,
                &doors[number % 3],
                HOST,
                &format!("?ms={RESPONSE_TIME_MS}"),
            );
            visits.push(RequestSample { at, took: begun.elapsed() - at, why_not: answer.err() });
        }
    };
    std::thread::scope(|scope| {
        let customers: Vec<_> = (0..CONCURRENCY).map(|_| scope.spawn(customer)).collect();
        let mut tasks = Vec::new();
        while begun.elapsed() < HOUR * 24 {
            let listed = nodes.docker(1).try_run(["service", "ls", "--format", "{{.Replicas}}"]).out;
            let running = listed.split('/').next().and_then(|count| count.trim().parse().ok());
            tasks.push((begun.elapsed(), running.unwrap_or_default()));
            std::thread::sleep(Duration::from_millis(400));
        }
        let visits = customers.into_iter().flat_map(|one| one.join().unwrap_or_default()).collect();
        (visits, tasks)
    })
}

/// Aggregates the samples into buckets of ten simulated minutes.
fn data_points(visits: &[RequestSample], tasks: &[(Duration, usize)]) -> Vec<DataPoint> {
    let step = HOUR / 6;
    let place = |at: Duration| (at.as_millis() / step.as_millis()) as usize;
    let mut times: BTreeMap<usize, Vec<Duration>> = BTreeMap::new();
    for visit in visits {
        times.entry(place(visit.at)).or_default().push(visit.took);
    }
    let moment = |number: usize| {
        let mut took = times.remove(&number).unwrap_or_default();
        took.sort_unstable();
        let running =
            tasks.iter().rev().find(|(at, _)| place(*at) <= number).map_or(0, |(_, running)| *running);
        DataPoint {
            hour: number as f64 / 6.0,
            rate: took.len() as f64 / step.as_secs_f64(),
            tasks: running,
            median: took.get(took.len() / 2).copied(),
            slowest: took.last().copied(),
        }
    };
    (0..24 * 6).map(moment).collect()
}
