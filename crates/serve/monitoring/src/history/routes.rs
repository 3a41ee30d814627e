//! The request history of each route of this node's reverse proxy.

use super::{History, Point, SAMPLE_INTERVAL, Subject, TimeRange, unix_time};
use crate::Monitor;
use crate::metrics::number;
use gantry_endpoints::monitoring::{LatencyBucket, RouteHistory};
use gantry_model::http_ingress::HttpIngressService;
use gantry_router::protocol::{LATENCY_BOUNDS, LATENCY_BUCKETS, RouteMetrics};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

/// The number of values in a sample: see [`rates`].
pub const WIDTH: usize = 3 + LATENCY_BUCKETS;
/// The maximum number of routes with a history. Each takes 47 KB.
const MAX_ROUTES: usize = 1_000;
/// The maximum length of a rule with a history, in bytes.
const MAX_RULE_LEN: usize = 1_024;

/// Names a service together with its team, so that another team does not get the history by reusing the name.
fn key(service: &HttpIngressService) -> String {
    service.team.as_ref().map_or_else(|| service.name.clone(), |team| format!("{}@{team}", service.name))
}

/// Records a sample of each route every ten seconds, and never returns.
pub async fn record(monitor: &Arc<Monitor>) {
    let mut sampler = Sampler::default();
    loop {
        let next = tokio::time::Instant::now() + SAMPLE_INTERVAL;
        sampler.sample(monitor).await;
        let monitor = Arc::clone(monitor);
        drop(gantry_task::spawn_blocking(move || monitor.history.routes.save()).await);
        tokio::time::sleep_until(next).await;
    }
}

/// Turns the reverse proxy's counters into samples.
#[derive(Debug, Default)]
struct Sampler {
    last: Option<(Instant, HashMap<Subject, RouteMetrics>)>,
}

impl Sampler {
    /// Records a sample for each route that has ever had a request.
    async fn sample(&mut self, monitor: &Monitor) {
        let ingress = Arc::clone(&monitor.http_ingress);
        let mut counters = HashMap::new();
        for metrics in gantry_task::spawn_blocking(move || ingress.metrics()).await.unwrap_or_default() {
            let Some(service) = monitor.http_ingress.service(&metrics.service).map(|it| key(&it)) else {
                continue;
            };
            let routes = metrics.routes.into_iter().filter(|(rule, _)| rule.len() <= MAX_RULE_LEN);
            counters.extend(routes.map(|(rule, own)| (Subject::Route(service.clone(), rule), own)));
        }
        let (time, mut tracks) = (unix_time(), monitor.history.routes.lock());
        tracks.retain(|_, track| track.expire(time));
        // The proxy outlives the daemon, and may have failed to respond. Its next counters are a baseline.
        if counters.is_empty() {
            self.last = None;
            return;
        }
        let now = Instant::now();
        let Some((then, before)) = self.last.replace((now, counters.clone())) else { return };
        for (subject, new) in counters {
            if !tracks.contains_key(&subject)
                && (tracks.len() >= MAX_ROUTES || new == RouteMetrics::default())
            {
                continue;
            }
            let old = before.get(&subject).copied().unwrap_or_default();
            tracks.entry(subject).or_default().add(time, rates(old, new, (now - then).as_secs_f64()));
        }
    }
}

/// Returns the requests, 4xx responses, 5xx responses and the requests in each latency bucket, each per
/// second. `f32` is precise enough for charts.
#[allow(clippy::cast_possible_truncation)]
fn rates(old: RouteMetrics, new: RouteMetrics, seconds: f64) -> [f32; WIDTH] {
    // The counters reset when the reverse proxy restarts.
    let has_reset = new.answers.iter().zip(old.answers).any(|(new, old)| *new < old);
    let old = if has_reset { RouteMetrics::default() } else { old };
    let more: [f64; 5] = std::array::from_fn(|class| number(new.answers[class] - old.answers[class]));
    let counts = [more.iter().sum(), more[3], more[4]];
    let count = |index: usize| match index.checked_sub(counts.len()) {
        None => counts[index],
        Some(bucket) => number(new.latencies[bucket].saturating_sub(old.latencies[bucket])),
    };
    std::array::from_fn(|index| (count(index) / seconds.max(0.001)) as f32)
}

impl History {
    /// Returns the history of the routes to `services`.
    pub fn routes<'s>(
        &self,
        services: impl Iterator<Item = &'s HttpIngressService>,
        span: TimeRange,
    ) -> Vec<RouteHistory> {
        let names: HashMap<String, &String> = services.map(|service| (key(service), &service.name)).collect();
        let mut all = Vec::new();
        for (subject, track) in self.routes.lock().iter() {
            let Subject::Route(key, route) = subject else { continue };
            let Some(&service) = names.get(key) else { continue };
            let bounds = LATENCY_BOUNDS.iter().map(|millis| Some(f32::from(*millis) / 1000.0)).chain([None]);
            let latency = bounds.map(|up_to| LatencyBucket { up_to, requests: Vec::new() }).collect();
            let mut own = RouteHistory {
                service: service.clone(),
                route: route.clone(),
                latency,
                ..RouteHistory::default()
            };
            for Point { time, values: [requests, client, server, latencies @ ..] } in track.points(span) {
                own.times.push(time);
                own.requests.push(requests);
                own.client_errors.push(client);
                own.server_errors.push(server);
                own.latency.iter_mut().zip(latencies).for_each(|(bucket, rate)| bucket.requests.push(rate));
            }
            all.push(own);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_rates_survive_a_restart_of_the_proxy() {
        let old = RouteMetrics { answers: [0, 100, 0, 0, 10], latencies: [5; LATENCY_BUCKETS] };
        let new = RouteMetrics { answers: [0, 130, 0, 10, 30], latencies: [10; LATENCY_BUCKETS] };
        assert_eq!(rates(old, new, 10.0)[..4], [6.0, 1.0, 2.0, 0.5]);
        assert_eq!(rates(new, old, 10.0)[..4], [11.0, 0.0, 1.0, 0.5]);
    }
}
