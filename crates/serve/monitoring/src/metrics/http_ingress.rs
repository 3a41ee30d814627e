//! HTTP ingress metrics: per-service requests through this node's reverse proxy.

use super::{Metric, number};
use crate::Monitor;
use gantry_router::protocol::Metrics;
use std::sync::Arc;

/// Collects the HTTP ingress metrics.
pub async fn metrics(monitor: &Monitor) -> Vec<Metric> {
    let http_ingress = Arc::clone(&monitor.http_ingress);
    let all = gantry_task::spawn_blocking(move || http_ingress.metrics()).await.unwrap_or_default();
    // Get service names from the agent, which also has them on workers.
    let name =
        |one: &Metrics| monitor.http_ingress.name_of(&one.service).unwrap_or_else(|| one.service.to_string());
    let mut answers =
        Metric::counter("gantry_front_requests", "Total HTTP ingress requests, by service and status class");
    let mut seconds = Metric::counter(
        "gantry_front_request_seconds",
        "Cumulative response time of HTTP ingress requests, in seconds",
    );
    let mut at_once =
        Metric::gauge("gantry_front_requests_at_once", "Number of HTTP ingress requests in flight");
    for one in &all {
        let name = name(one);
        for (digit, count) in (1..).zip(one.answers) {
            let labels = vec![("service", name.clone()), ("code", format!("{digit}xx"))];
            answers.values.push((labels, number(count)));
        }
        seconds.values.push((vec![("service", name.clone())], one.seconds));
        at_once.values.push((vec![("service", name)], number(one.at_once)));
    }
    vec![answers, seconds, at_once]
}
